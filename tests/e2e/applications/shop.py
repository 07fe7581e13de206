"""A team's namespace with a database and its clients, in which a test types the manual's commands."""

import abc
import itertools
import re
import shlex
import tempfile
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

import yaml

from ...lab.host import ROOT, LabError, run, until
from ...unit.docs.database_guide import step_3_of
from ..healing.store import Store
from . import servers
from .load import say
from .servers import Server
from .workloads import PORT, PROGRAMS, Document

ORIGINAL_PASSWORD: Final = "set by/hand@100%"
GUIDE: Final = (ROOT / "docs" / "databases.md").read_text("utf-8")


def blocks(start: str, page: str = GUIDE) -> list[str]:
    """Return the code blocks from the line that starts with this text to the next heading."""
    section = page.split(f"\n{start}")[1].split("\n## ", maxsplit=1)[0]
    return re.findall(r"^```\w+\n(.*?)^```", section, re.MULTILINE | re.DOTALL)


def require(condition: object, problem: str) -> None:
    if not condition:
        raise LabError(problem)


def document(kind: str, name: str, **more: object) -> Document:
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **more}


class Shop(abc.ABC):
    secrets: tuple[str, ...] = ("db",)

    def __init__(self, name: str, server: Server, store: Store, patience_seconds: float) -> None:
        self.server, self.store, self.patience_seconds = server, store, patience_seconds
        self.namespace = f"takeover-{name}"

    @abc.abstractmethod
    def measure(self) -> str:
        """Follow the manual, and return the measurements. Raises LabError."""

    # -- commands ------------------------------------------------------------------------------------------------------

    def type(self, script: str) -> str:
        """Run commands that are written for the namespace `shop`, and return all that they print."""
        script = re.sub(r"(?<=-n )shop\b|(?<= )shop(?=/)", self.namespace, script)
        patient = f'exec 2>&1; safe() {{ command safe "$@" --timeout {min(self.patience_seconds, 600):g}; }}\n'
        # A `safe dev` on this host would take precedence over the lab.
        env = self.store.lab.env | {"SAFE_DEV_MEMORY": str(self.store.lab.folder)}
        said = run("env", "-C", ROOT, "bash", "-euo", "pipefail", "-c", patient + script, env=env)
        say(f"{self.namespace}:\n{script.strip()}\n{said}")
        return said

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return self.store.lab.kubectl("-n", self.namespace, *arguments, stdin=stdin)

    def apply(self, *documents: Document) -> None:
        self.kubectl("apply", "-f", "-", stdin=yaml.safe_dump_all(documents))

    def wait(self, what: str, condition: Callable[[], Any]) -> None:
        until(condition, what, seconds=self.patience_seconds, pause=5)

    def wait_for_rollouts(self) -> None:
        def is_terminating() -> str:
            return self.kubectl("get", "pods", "-o", "jsonpath={..deletionTimestamp}")

        self.kubectl("rollout", "status", "deployment", f"--timeout={self.patience_seconds:g}s")
        self.wait("the old pods are gone", lambda: not is_terminating())

    def remove(self) -> None:
        self.kubectl("delete", "namespace", self.namespace, "--ignore-not-found")
        names = " ".join(f"shop/{name}" for name in (*self.secrets, "applier"))
        self.type(f"safe purge {names} --ignore-not-found --yes")

    # -- the database --------------------------------------------------------------------------------------------------

    def start_database(self) -> None:
        url = f"db://{self.server.user}:{quote(ORIGINAL_PASSWORD, safe='')}@database/shop"
        self.apply(
            document("Namespace", self.namespace),
            document("Secret", "db", stringData={"user": self.server.user, "password": ORIGINAL_PASSWORD, "url": url}),
            document("ConfigMap", "visitor", data={"visitor.py": (PROGRAMS / "visitor.py").read_text()}),
            *servers.manifests(self.server),
        )
        self.wait("the database accepts the original password", self.accepts_original)

    def in_database(self, script: str, stdin: str = "") -> str:
        return self.kubectl("exec", "-i", "database-0", "--", "sh", "-c", script, stdin=stdin)

    def query(self, statement: str) -> str:
        return self.in_database(self.server.admin, f"{statement}\n")

    def accepts_original(self) -> bool:
        try:
            self.in_database(self.server.log_in)
        except LabError as error:
            if self.server.refusal not in str(error):
                raise
            return False
        return True

    def failed_logins(self) -> int:
        """Return the server's own count."""
        if self.server.failures is None:
            # A pod that is stopped in the middle of a visit was not refused.
            refusals = "FATAL: +(?! |connection to client lost)|Access denied"
            return len(re.findall(refusals, self.kubectl("logs", "database-0")))
        query, label = self.server.failures
        return int(self.query(query).split(label)[1].split()[0])

    def visits(self) -> list[tuple[str, float]]:
        """Return the client and the Unix time of each login that the database has recorded."""
        lines = self.query(self.server.visits).strip().splitlines()
        return [(client, float(at)) for client, at in map(str.split, lines)]

    def wait_for_visits(self, *clients: str) -> None:
        now = time.time()
        self.wait(f"{clients} log in", lambda: set(clients) <= {name for name, at in self.visits() if at > now})

    def outages(self, clients: Iterable[str], since: float) -> list[tuple[float, float]]:
        """Return the start and the end of each client's longest time without a login."""
        visits = self.visits()

        def longest(client: str) -> tuple[float, float]:
            times = sorted(at for name, at in visits if name == client and at > since)
            return max(itertools.pairwise([since, *times]), key=lambda gap: gap[1] - gap[0])

        return list(map(longest, clients))

    # -- its clients ---------------------------------------------------------------------------------------------------

    def visitor(self, name: str, account: str, env: list[Document], *options: str) -> Document:
        """Return a pod template for programs/visitor.py."""
        container = {
            "name": "app",
            "image": self.server.client_image,
            "command": ["python3", "/code/visitor.py", self.server.driver, name, *options],
            "env": env,
            "resources": {"requests": {"cpu": "20m"}},
            "volumeMounts": [{"name": "code", "mountPath": "/code"}],
        }
        spec = {
            "serviceAccountName": account,
            "terminationGracePeriodSeconds": 2,
            "securityContext": {"runAsUser": 1000},
            "containers": [container],
            "volumes": [{"name": "code", "configMap": {"name": "visitor"}}],
        }
        return {"metadata": {"labels": {"app": name}}, "spec": spec}

    def deployment(self, name: str, env: list[Document], replicas: int = 1) -> Document:
        template = self.visitor(name, "web", env)
        template["spec"]["containers"][0]["readinessProbe"] = {"httpGet": {"port": PORT}, "periodSeconds": 3}
        spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
        return document("Deployment", name, apiVersion="apps/v1", spec=spec)

    # -- steps 3 to 5 of the guide -------------------------------------------------------------------------------------

    def give_applier_a_login(self) -> None:
        script = blocks("## 3.")[0]
        if self.server is not servers.POSTGRESQL:
            variant = step_3_of(self.server.title).rpartition(" -- ")[0]
            script = f"{script.splitlines()[0]}\n{variant} -- {self.server.admin}\n"
        self.type(script)

    def schedule_command(self) -> str:
        lines = blocks("## 4.")[0].replace("--overlap 1h", "--overlap 10s").splitlines(keepends=True)
        if self.server.keeps_user:
            del lines[1]
        return "".join(lines)

    def applier(self, **more: str) -> list[Document]:
        """Return the guide's ServiceAccount and Deployment, with its variables for this server."""
        account, deployment = yaml.safe_load_all(blocks("## 5.")[0])
        (container,) = deployment["spec"]["template"]["spec"]["containers"]
        if self.server is not servers.POSTGRESQL:
            section = re.split(f"\n### .*{self.server.title}", GUIDE)[1]
            container["env"] = [yaml.safe_load(re.findall(r"`(\{name: .*?\})`", section)[0])]
        variables = {each["name"]: each["value"] for each in container["env"]} | {"TLS_MODE": "insecure"} | more
        container["env"] = [{"name": name, "value": value} for name, value in variables.items()]
        return [account, deployment]

    def start_appliers(self, documents: list[Document]) -> None:
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "applier.yaml").write_text(yaml.safe_dump_all(documents))
            self.type(f"cd {shlex.quote(folder)}\n{blocks('## 5.')[1]}")
