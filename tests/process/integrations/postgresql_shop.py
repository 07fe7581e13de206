"""A real store with the secrets of the PostgreSQL example, and logins to its database."""

import os

import psycopg
import yaml

from raftsafe.dev.harness import Options

from ..cluster.rotating import Cluster
from .programs import HOST, ROOT, until

EXAMPLES = ROOT / "docs" / "examples"
# PostgreSQL and PgBouncer refuse to run as root.
UNPRIVILEGED = ["unshare", "--map-user=65534"] if os.getuid() == 0 else []


def connect(port, user, password=None, dbname="shop"):
    return psycopg.connect(host=HOST, port=port, user=user, password=password, dbname=dbname, autocommit=True)


def accepts(port, user, password):
    try:
        connect(port, user, password).close()
    except psycopg.OperationalError as error:
        if "authentication failed" not in str(error):
            raise
        return False
    return True


class Shop(Cluster):
    """A store with the secrets of the PostgreSQL example."""

    def __init__(self):
        super().__init__(Options(port=0, private=True, restart=False, workloads=0))
        self._sidecar_settings = {}

    def _marked(self, env):
        return super()._marked(env | self._sidecar_settings if "SAFE_NODES" in env else env)

    def declare_secrets(self):
        declared = yaml.safe_load(
            (EXAMPLES / "postgresql/secret.yaml").read_text().replace("example-postgresql", "demo")
        )
        declared["secrets"]["demo/db"]["overlap"] = "1s"
        declared["secrets"]["demo/applier"]["value"] = "own"
        self.run("apply", "-f", "-", stdin=yaml.safe_dump(declared).encode())

    def start_pod(self, name, **settings):
        if name != "applier":
            settings.setdefault("SAFE_NOTIFY", "none")  # the tests read an application's files for each login
        self._sidecar_settings = settings
        workload = self.add_workload(name)
        (sidecar,) = self.issuer.api.pods[name]["spec"]["initContainers"]
        sidecar["env"] += [{"name": key, "value": value} for key, value in settings.items()]
        self._wait_complete(workload)
        return workload.mount

    def rotate(self, *options):
        """Complete a rotation, and return the retired user and password."""
        old = self.held("db")
        self.run("rotate", "demo/db", *options)
        until(
            lambda: old["password"] not in self.held("db").values() and self.rotation("db").step == "idle",
            lambda: self.run("get", "demo/db"),
        )
        return old["user"].decode(), old["password"].decode()
