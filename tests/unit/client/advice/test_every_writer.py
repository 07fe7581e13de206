"""What `safe put`, `safe patch`, `safe apply` and a SafeSecret say about a write."""

import base64
import dataclasses
import json

import pytest

from raftsafe.cli.commands.seal import manifest
from raftsafe.cli.sealing import seal
from raftsafe.client.connection import Connection
from raftsafe.control.controller.safesecrets.secrets import SecretReconciler
from raftsafe.control.controller.store import Store
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.model.attributes import KEPT

from ....fakes.installation import placed
from ...cli.in_cluster import api, safe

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


class RefusedError(Exception):
    """A writer has failed with this text."""


class Shop:
    """A namespace with the secret NAME, which is granted to WEB."""

    def __init__(self, safe, api, server, folder):
        self.safe, self.api, self.server, self.folder = safe, api, server, folder
        for account in ("default", "web", "applier", "api"):
            self.add("ServiceAccount", account)
        self.add("Pod", "web-0", spec={"serviceAccountName": "web", "containers": [{"name": "app"}]})
        self.run("put", NAME, "--from-json", "-", "--for", WEB, stdin=json.dumps(LOGIN))

    def add(self, kind, name, version="v1", metadata=(), **body):
        metadata = {"namespace": "shop", "name": name, **dict(metadata)}
        placed(self.api.cluster, {"apiVersion": version, "kind": kind, "metadata": metadata, **body})

    def run(self, *words, stdin=""):
        done = self.safe(*words, stdin=stdin.encode())
        if done.code:
            raise RefusedError(done.error)
        return done.error

    def put(self, change, command="put"):
        words = [f"--generate={field}={pattern}" for field, pattern in change.generate.items()]
        words += [f"--{option}={value}" for option, value in change.settings.items()]
        words += [f"--for={grant}" for grant in change.grants]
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
        if not status.get("version"):
            raise RefusedError(json.dumps(status))
        return "".join(f"{event['message']}\n" for event in self.api.cluster.list("", "events", "shop"))


@pytest.fixture
def shop(safe, api, server, tmp_path):
    return Shop(safe, api, server, tmp_path)


def rotating(pattern=PATTERN, field="password", **settings):
    others = {name: value for name, value in LOGIN.items() if name != field}
    return Change(others, {field: pattern}, {"rotate-every": "30d", "overlap": "1h"} | settings)


WRITERS = ("put", "patch", "apply", "safesecret")


@pytest.mark.parametrize("writer", WRITERS)
@pytest.mark.parametrize(
    ("pattern", "says"), [("[0-9]{4}", "less than 64 bits of randomness"), (f"^{PATTERN}$", "not a regular expression")]
)
def test_each_writer_warns_of_a_doubtful_pattern(shop, writer, pattern, says):
    assert getattr(shop, writer)(rotating(pattern)).count(says) == 1


@pytest.mark.parametrize("writer", WRITERS)
def test_ordinary_change_gets_no_warning(shop, writer):
    shop.add("Deployment", "unmoved", "apps/v1", spec={"template": {"spec": READS_SECRET}})
    assert getattr(shop, writer)(Change(grants=(WEB, "shop/not-deployed"))) == ""


def test_ordinary_put_prints_one_line_and_lists_no_workloads(shop, monkeypatch, tmp_path):
    listed = []

    def recording(group, plural, *rest, original=shop.api.cluster.list, **more):
        listed.append((plural, *rest[:1]))
        return original(group, plural, *rest, **more)

    monkeypatch.setattr(shop.api.cluster, "list", recording)
    (tmp_path / "line").write_text("three\n")
    puts = [
        ("shop/key", ["--for", WEB], "version 1 (3 bytes)"),
        ("shop/key", [], "version 2 (3 bytes)"),
        ("shop/key", ["--file", str(tmp_path / "line")], "version 3 (6 bytes)"),
        ("shop/early", ["--for", "later/not-deployed"], "version 1 (3 bytes)"),
        ("shop/ungranted", [], "version 1 (3 bytes)"),
    ]
    for name, options, result in puts:
        done = shop.safe("put", name, *options, stdin=b"" if "--file" in options else b"one")
        assert (done.code, done.text, done.error) == (0, f"{name} is at {result}\n", "")
    assert set(listed) == {("pods", "raftsafe")}, "it looks only for the store's pods"


HARMFUL_APPLIERS = {
    "without an overlap": Change(LOGIN, settings={"applier": APPLIER}),
    "without an overlap, its": Change(
        {"user": "app"}, {"password": PATTERN}, {"rotate-every": "30d", "applier": APPLIER}
    ),
    "it has no field secret": rotating(field="secret", applier=APPLIER),
}


@pytest.mark.parametrize("writer", WRITERS)
@pytest.mark.parametrize("cause", HARMFUL_APPLIERS)
def test_applier_that_would_end_the_login_is_refused(shop, writer, cause):
    before = shop.server.node.store.get(NAME)
    with pytest.raises(RefusedError, match=cause):
        getattr(shop, writer)(HARMFUL_APPLIERS[cause])
    assert shop.server.node.store.get(NAME) == before


def test_applier_does_not_lose_its_overlap_or_get_an_invented_field_later(shop):
    shop.patch(rotating(applier=APPLIER))
    for options in ((), ("--dry-run",)):
        with pytest.raises(RefusedError, match="without an overlap"):
            shop.apply(Change(), *options)
    with pytest.raises(RefusedError, match="without an overlap"):
        shop.run("patch", NAME, "--overlap", "never")
    with pytest.raises(RefusedError, match="has no field pin"):
        shop.patch(rotating(field="pin"))


def test_applier_without_an_overlap_can_be_chosen_and_then_needs_no_option(shop):
    shop.run("patch", NAME, "--applier", APPLIER, "--allow-suspicious")
    shop.apply(Change(settings={"applier": APPLIER}))
    assert shop.server.node.store.get(NAME).version == 2


def test_value_of_a_kubernetes_secret_or_of_another_secret_arrives_as_its_fields(shop):
    binary = base64.b64encode(b"\xff\x00").decode()
    secret = {"kind": "Secret", "metadata": {"name": "db"}, "data": {"key": binary}, "stringData": {"user": "app"}}
    shop.run("put", "shop/first", "--from-json", "-", stdin=json.dumps(secret))
    printed = shop.safe("get", "shop/first", "--reveal", "--json").text
    assert "--from-json" in shop.safe("put", "shop/whole", stdin=printed.encode()).error
    assert "--from-json" in shop.safe("seal", "shop/whole", stdin=json.dumps(secret).encode()).error
    shop.run("put", "shop/copy", "--from-json", "-", stdin=printed)
    copied = json.loads(shop.safe("get", "shop/copy", "--reveal", "--json").text)["fields"]
    assert copied == {"key": binary, "user": base64.b64encode(b"app").decode()}
    without_values = shop.safe("put", "shop/copy", "--from-json", "-", stdin=shop.safe("get", NAME, "--json").out)
    assert without_values.code == 2 and "--reveal" in without_values.error
