"""Each warning about a write, through `safe put`, `safe patch`, `safe apply` and a SafeSecret's Events."""

import base64
import dataclasses
import json
import time
from collections.abc import Callable
from types import SimpleNamespace

import pytest

from raftsafe.cli.commands.seal import manifest
from raftsafe.cli.sealing import seal
from raftsafe.client.connection import Connection
from raftsafe.control.controller.safesecrets.secrets import SecretReconciler
from raftsafe.control.controller.store import Store
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.model.attributes import KEPT
from raftsafe.node.canaries.consumers import ConsumerFinder

from ....fakes.cluster import Refusal
from ....fakes.installation import placed
from ...cli.in_cluster import api, safe
from ...cli.node_view import Kubernetes

__all__ = ["api", "safe"]  # fixtures

pytestmark = pytest.mark.slow

NAME, WEB, APPLIER = "shop/db", "shop/web", "shop/applier"
LOGIN = {"user": "app", "password": "first"}
CHANGED = LOGIN | {"password": "second"}
PATTERN = "[a-z]{20}"
READS_SECRET = {"containers": [{"name": "app", "image": "app:1", "envFrom": [{"secretRef": {"name": "db"}}]}]}


@dataclasses.dataclass
class Change:
    """What a writer is asked for."""

    fields: dict[str, str] = dataclasses.field(default_factory=CHANGED.copy)
    generate: dict[str, str] = dataclasses.field(default_factory=dict)
    settings: dict[str, str] = dataclasses.field(default_factory=dict)
    grants: tuple[str, ...] = ()


class Shop:
    """A namespace with the secret NAME, which is granted to WEB."""

    def __init__(self, safe, api, server, folder):
        self.safe, self.api, self.server, self.folder = safe, api, server, folder
        self.nodes_view = Kubernetes(server.node)
        finder = ConsumerFinder(self.nodes_view, "", SimpleNamespace(now=lambda: 0.0))
        vars(server.node.services)["find_consumers"] = finder.find
        for account in ("default", "web", "applier", "api"):
            self.add("ServiceAccount", account)
        self.add("Pod", "web-0", spec={"serviceAccountName": "web", "containers": [{"name": "app"}]})
        self.run("put", NAME, "--from-json", "-", "--for", WEB, stdin=json.dumps(LOGIN))

    def add(self, kind, name, version="v1", metadata=(), **body):
        metadata = {"namespace": "shop", "name": name, **dict(metadata)}
        placed(self.api.cluster, {"apiVersion": version, "kind": kind, "metadata": metadata, **body})

    def run(self, *words, stdin=""):
        done = self.safe(*words, stdin=stdin.encode())
        assert done.code == 0, done.error
        return done.error

    def put(self, change, command="put"):
        words = [f"--generate={field}={pattern}" for field, pattern in change.generate.items()]
        words += [f"--{option}={value}" for option, value in change.settings.items()]
        words += [f"--for={grant}" for grant in change.grants] + ["--keep-window"] * (command == "put")
        (self.folder / "fields.json").write_text(json.dumps(change.fields))
        return self.run(command, NAME, *words, *[f"--from-json={self.folder}/fields.json"] * bool(change.fields))

    def patch(self, change):
        """A patch names only the fields that differ, and leaves grants to `safe grant`."""
        fields = dict(change.fields.items() - LOGIN.items())
        said = self.put(dataclasses.replace(change, fields=fields, grants=()), "patch")
        return said + (self.run("grant", NAME, *change.grants) if change.grants else "")

    def apply(self, change, *options):
        fields = change.fields | {field: {"generate": pattern} for field, pattern in change.generate.items()}
        secret = {"fields": fields, **change.settings} | ({"for": change.grants} if change.grants else {})
        return self.run("apply", "-f", "-", *options, stdin=json.dumps({"secrets": {NAME: secret}}))

    def safesecret(self, change):
        values = {field: value.encode() for field, value in change.fields.items()}
        resource = manifest(NAME, seal(self.server.node.sealing.public, NAME, values), change.grants, KEPT, "Retain")
        resource["spec"] |= {
            key.replace("-every", "Every").replace("-before", "Before"): value for key, value in change.settings.items()
        }
        resource["spec"] |= {"generate": change.generate} if change.generate else {}
        self.api.cluster.put("raftsafe.io", "safesecrets", resource)
        connection = Connection((self.server.url,), self.folder / "ca.pem", self.folder / "token")
        with Store(connection, self.server.url, 30) as store:
            SecretReconciler(Api(in_cluster(*self.api.account("raftsafe/safe-control"))), store).reconcile(NAME)
        (status,) = (each["status"] for each in self.api.cluster.list("raftsafe.io", "safesecrets", "shop"))
        assert status.get("version"), status
        return "".join(f"{event['message']}\n" for event in self.api.cluster.list("", "events", "shop"))


@pytest.fixture
def shop(safe, api, server, tmp_path):
    return Shop(safe, api, server, tmp_path)


def command(*words, stdin=""):
    return lambda shop: shop.run(words[0], NAME, *words[1:], stdin=stdin)


def cron_job(shop):
    """It has run once, and that pod has ended."""
    shop.add("CronJob", "sweeper", "batch/v1", spec={"jobTemplate": {"spec": {"template": {"spec": READS_SECRET}}}})
    owner = {"apiVersion": "batch/v1", "kind": "Job", "name": "sweeper-29000000", "controller": True}
    shop.add("Pod", "run", metadata={"ownerReferences": [owner]}, spec=READS_SECRET, status={"phase": "Succeeded"})


def pod_with_one_variable(shop):
    shop.nodes_view.add(notify="restart", namespace="shop")
    spec = shop.nodes_view.lists["pods"][-1]["spec"]
    spec["serviceAccountName"] = "web"
    spec["initContainers"][0]["env"].append({"name": "SAFE_ENV", "value": "db:password"})


def with_applier(shop):
    shop.run("grant", NAME, APPLIER)
    shop.run("patch", NAME, "--applier", APPLIER)


@dataclasses.dataclass
class Case:
    says: str
    change: Change = dataclasses.field(default_factory=Change)
    prepare: Callable[[Shop], object] = lambda shop: None
    cannot: dict[str, str] = dataclasses.field(default_factory=dict)
    """The writers that cannot cause or see it, each with the reason."""


def password(value):
    return Change(LOGIN | {"password": value})


def rotating(pattern=PATTERN, field="password", **settings):
    return Change({"user": "app"}, {field: pattern}, {"rotate-every": "30d", "overlap": "1h"} | settings)


SEALED = {"safesecret": "safe-control sees only the size, so `safe seal` says it"}
KEEPS = {"patch": "it keeps what it does not name"}
ONLY_DECLARED = dict.fromkeys(("put", "patch"), "it asks for a change, and does not declare a state")
NO_REVOKING = KEEPS | {"put": "it refuses to drop a grant"}
ROTATES = ("patch", "--generate", f"password={PATTERN}", "--rotate-every", "30d")
CLEARS = {"safesecret": "it clears the validity window that it omits"}
EXPIRED, EXPIRING = (command("patch", "--expires", day) for day in ("2020-01-01", "2099-01-01"))
CASES = {
    "empty": Case("replaces the stored value of password in shop/db with an empty one", password("")),
    "echo of an unset variable": Case("as if a variable was not set", password("\n")),
    "new empty field": Case("the field note is empty", Change(LOGIN | {"note": ""})),
    "newline": Case("the field password ends in a newline", password("second\n"), cannot=SEALED),
    "byte-order mark": Case("starts with a byte-order mark", password("\ufeffsecond"), cannot=SEALED),
    "placeholder": Case("is a placeholder", password("${PASSWORD}"), cannot=SEALED),
    "SOPS": Case("encrypted by SOPS", password("ENC[AES256_GCM,data:eA==,iv:eA==,tag:eA==,type:str]"), cannot=SEALED),
    "kept value": Case("to replace it now: safe rotate shop/db", rotating(), cannot=ONLY_DECLARED),
    "manifest": Case("is a whole secret", password("apiVersion: v1\nkind: Secret\n"), cannot=SEALED),
    "broken JSON": Case("JSON", password('{"a": 1'), command("patch", "--field", "password", stdin='{"a": 1}')),
    "removed field": Case("replaces all fields, so user was removed", Change({"password": "second"}), cannot=KEEPS),
    "file becomes directory": Case("as one file, and now have a directory", prepare=command("put", stdin="one")),
    "directory becomes file": Case("as a directory, and now have one file", Change({"value": "one"}), cannot=KEEPS),
    "mistyped field": Case("did you mean password?", Change(LOGIN | {"pasword": "second"}), pod_with_one_variable),
    "unread field": Case("no running pod reads the field user", Change(LOGIN | {"user": "x1"}), pod_with_one_variable),
    "revoked grant": Case("revokes shop/db from shop/web", Change(grants=("shop/api",)), cannot=NO_REVOKING),
    "mistyped account": Case("; did you mean shop/web?", Change(grants=(WEB, "shop/wbe"))),
    "mistyped namespace": Case(
        "shpo/web, which does not exist",
        Change(grants=(WEB, "shpo/web")),
        cannot={"safesecret": "safe-control may not list service accounts"},
    ),
    "inherited expiry": Case("keeps that time, so no pod gets it", prepare=EXPIRED, cannot=CLEARS),
    "inherited start": Case(
        "no pod gets it until 2099-", prepare=command("patch", "--not-before", "2099-01-01"), cannot=CLEARS
    ),
    "inherited applier": Case("the applier is not granted shop/db", prepare=command("patch", "--applier", APPLIER)),
    "later start": Case("pods that have shop/db lose it until 2099-", Change(settings={"not-before": "2099-01-01"})),
    "weak pattern": Case("less than 64 bits of randomness", rotating("[0-9]{4}")),
    "regular expression": Case("is not a regular expression", rotating(f"^{PATTERN}$")),
    "conflict": Case("the overlap (40d) is not shorter", rotating(overlap="40d")),
    "inherited conflict": Case("does not extend the expiry", rotating(), EXPIRING, cannot=CLEARS),
    "rotation ends": Case("no longer generates or rotates shop/db", prepare=command(*ROTATES), cannot=KEEPS),
    "canary of rotations ends": Case(
        "turns off the canary for the rotations",
        rotating(),
        lambda shop: shop.run("purge", NAME, "--yes") + shop.run("put", NAME, *ROTATES[1:], "--canary"),
        cannot=KEEPS,
    ),
    "invented field": Case("shop/db has no field secret", rotating(field="secret"), with_applier),
    "applier without overlap": Case("without an overlap, its applier replaces a value", prepare=with_applier),
    "login outlasts expiry": Case("its login stays valid", Change(settings={"expires": "2099-01-01"}), with_applier),
    "logins at risk": Case("without overlap: logins with a replaced value fail", prepare=with_applier),
    "only the applier": Case("only the applier", Change(grants=(APPLIER,)), with_applier, cannot=NO_REVOKING),
    "Kubernetes Secret": Case("Secret shop/db is still used by CronJob shop/sweeper", prepare=cron_job),
}
WRITERS = ("put", "patch", "apply", "safesecret")


@pytest.mark.parametrize(
    ("case", "writer"), [(name, writer) for name in CASES for writer in WRITERS if writer not in CASES[name].cannot]
)
def test_each_writer_gives_the_warning(shop, case, writer):
    CASES[case].prepare(shop)
    assert CASES[case].says in getattr(shop, writer)(CASES[case].change)


@pytest.mark.parametrize("writer", WRITERS)
def test_ordinary_change_gets_none(shop, writer):
    annotations = {"raftsafe.io/inject": "true", "raftsafe.io/replace-secrets": "other, db"}
    template = {"metadata": {"annotations": annotations}, "spec": READS_SECRET}
    shop.add("Deployment", "moved", "apps/v1", spec={"template": template})
    shop.add("Pod", "ended", spec=READS_SECRET, status={"phase": "Succeeded"})
    assert getattr(shop, writer)(Change(grants=(WEB, "shop/api"))) == ""


@pytest.mark.parametrize("option", ["--dry-run", "--dry-run=client"])
@pytest.mark.parametrize("case", ["empty", "revoked grant", "inherited expiry", "Kubernetes Secret"])
def test_dry_run_gives_it_too(shop, case, option):
    CASES[case].prepare(shop)
    assert CASES[case].says in shop.apply(CASES[case].change, option)


def test_writers_that_clear_the_validity_window_say_so(shop):
    for write in (lambda: shop.run("put", NAME, "--field", "password", stdin="x"), lambda: shop.safesecret(Change())):
        EXPIRING(shop)
        assert "removed the validity window of shop/db" in write()


def test_repeated_apply_is_quiet(shop):
    cron_job(shop)
    change = Change({"password": "\n"}, grants=("shop/wbe",))
    assert shop.apply(change).count("\n") == 5 and shop.apply(change) == ""


def test_large_file_names_each_lost_grant_and_limits_its_notes(shop):
    def applied(**secret):
        return shop.run("apply", "-f", "-", stdin=json.dumps({"secrets": {f"shop/s{n}": secret for n in range(30)}}))

    applied(fields=LOGIN, **{"for": [WEB]})
    said = applied(fields={"password": "second"}, **{"for": []})
    assert (said.count("revokes"), said.count("so user was removed")) == (30, 10)
    assert "similar notes about shop/s10, " in said


@pytest.mark.parametrize("trouble", ["forbidden", "failing", "slow"])
@pytest.mark.parametrize("writer", ["put", "patch"])
def test_search_for_workloads_neither_fails_nor_holds_up_a_write(shop, monkeypatch, writer, trouble):
    def troubled(group, plural, *rest, listed=shop.api.cluster.list, **more):
        if plural == "cronjobs" and trouble == "slow":
            time.sleep(8)
        elif plural == "cronjobs":
            raise Refusal(403 if trouble == "forbidden" else 500, "no")
        return listed(group, plural, *rest, **more)

    monkeypatch.setattr(shop.api.cluster, "list", troubled)
    said = getattr(shop, writer)(Change())
    assert shop.server.node.store.get(NAME).version == 2
    assert {"forbidden": not said, "failing": "it is unknown whether" in said, "slow": "timed out" in said}[trouble]


def test_value_of_a_kubernetes_secret_or_of_another_secret_arrives_as_its_fields(shop):
    binary = base64.b64encode(b"\xff\x00").decode()
    secret = {"kind": "Secret", "metadata": {"name": "db"}, "data": {"key": binary}, "stringData": {"user": "app"}}
    shop.run("put", "shop/first", "--from-json", "-", stdin=json.dumps(secret))
    printed = shop.safe("get", "shop/first", "--reveal", "--json").text
    assert "--from-json" in shop.run("put", "shop/whole", stdin=printed)
    assert "--from-json" in shop.run("seal", "shop/whole", stdin=json.dumps(secret))
    shop.run("put", "shop/copy", "--from-json", "-", stdin=printed)
    copied = json.loads(shop.safe("get", "shop/copy", "--reveal", "--json").text)["fields"]
    assert copied == {"key": binary, "user": base64.b64encode(b"app").decode()}
    without_values = shop.safe("put", "shop/copy", "--from-json", "-", stdin=shop.safe("get", NAME, "--json").out)
    assert without_values.code == 2 and "--reveal" in without_values.error
