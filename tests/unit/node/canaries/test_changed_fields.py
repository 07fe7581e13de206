"""A pod proves a version only if it reads a field that the version has changed."""

import json
from types import SimpleNamespace
from typing import Any

import pytest

from raftsafe.node.certificates.trials import TrialChecker
from raftsafe.node.store import commands as c
from raftsafe.node.store.proposing import promotion

from .cluster import Cluster, Pod
from .world import NAME, open_value

pytestmark = pytest.mark.extended


class Keyed(Cluster):
    """Its secret has the fields API_KEY and USER."""

    def __init__(self) -> None:
        super().__init__()
        plaintext: Any = SimpleNamespace(open_value=open_value)
        for driver in self.drivers.values():
            driver._checker = TrialChecker(plaintext)
        self.write(API_KEY="old", USER="app", canary=False)

    def write(self, canary: bool = True, **fields: str) -> None:
        sealed, sizes = json.dumps(fields).encode(), tuple(sorted((key, len(text)) for key, text in fields.items()))
        content = {"fields": sizes, "generation": 1, "write_id": sealed, "sealed": sealed}
        self.do(c.Put, name=NAME, grants=self.grants, canary=canary, **content)

    def reader(self, name: str, *fields: str, account: str = "web", restart: bool = False) -> Pod:
        """Start a pod whose template has these fields, or that gets plain files without any."""
        pod = self.create(name, account, restart=restart)
        text = "".join(f"{{{{ secret('db', '{field}') }}}}" for field in fields)
        rules = [{"path": "app.conf", "format": "template", "template": text}] if fields else []
        pod.object["spec"]["initContainers"][0]["env"].append({"name": "SAFE_RENDER", "value": json.dumps(rules)})
        return pod.start()

    @property
    def unread(self) -> list[str]:
        return [name.removeprefix("shop/field/") for name, reason in self.record.skipped if reason == "unread"]


@pytest.mark.parametrize(
    ("reads", "fields", "outcome", "unread"),
    [
        (["API_KEY"], {"API_KEY": "new", "USER": "app"}, "passed", []),
        (["API_KEY"], {"API_KEY": "old", "USER": "app", "APIKEY": "new"}, "untried", ["APIKEY"]),
        (["API_KEY"], {"API_KEY": "old", "USER": "bob"}, "untried", ["USER"]),
        (["API_KEY"], {"API_KEY": "new", "USER": "bob"}, "passed", ["USER"]),
        (["API_KEY"], {"API_KEY": "old", "USER": "app"}, "passed", []),
        ([], {"API_KEY": "old", "USER": "bob"}, "passed", []),
        ([], {"APIKEY": "new", "USER": "app"}, "untried", ["APIKEY"]),
    ],
)
def test_wave_proves_only_what_its_pods_read(reads, fields, outcome, unread) -> None:
    cluster = Keyed()
    cluster.reader("web-0", *reads)
    cluster.step(100)
    cluster.write(**fields)
    assert (cluster.finish(), cluster.unread) == (outcome, unread)


@pytest.mark.parametrize(("field", "outcome"), [("API_KEY", "passed"), ("APIKEY", "untried")])
def test_restart_proves_only_what_the_new_pod_reads(field: str, outcome: str) -> None:
    cluster = Keyed()
    old = cluster.reader("web-0", "API_KEY", restart=True)
    cluster.step(100)
    cluster.write(**{"API_KEY": "old", "USER": "app", field: "new"})
    cluster.until(lambda: cluster.record.canary.accounts)
    new = cluster.reader("web-1", "API_KEY", restart=True)
    old.delete()
    assert (cluster.finish(), new.versions) == (outcome, [3])


def test_pod_that_reads_no_changed_field_still_fails_the_canary() -> None:
    cluster = Keyed()
    pod = cluster.reader("web-0")
    cluster.step(100)
    cluster.write(API_KEY="old", USER="app", PROXY="wrong")
    cluster.until(lambda: 3 in pod.versions)
    pod.crash()
    assert cluster.finish().startswith("undone: shop/web-0")


def test_promotion_is_untried_after_a_wave_that_read_nothing_new() -> None:
    cluster = Keyed()
    for number in range(8):
        cluster.reader(f"web-{number}", "API_KEY")
    cluster.step(100)
    cluster.write(API_KEY="old", USER="bob")
    cluster.until(lambda: cluster.record.canary.wave > 1)
    origin: Any = {"rid": cluster.token(16), "actor": "me", "t": 1}
    assert promotion(cluster.record, origin, None).untried


@pytest.mark.parametrize("reader", range(4))
def test_first_wave_has_a_pod_that_reads_the_changed_field(reader: int) -> None:
    cluster = Keyed()
    for number in range(4):
        cluster.reader(f"app{number}-0", "API_KEY" if number == reader else "USER")
    cluster.write(API_KEY="new", USER="app")
    cluster.until(lambda: cluster.record.trying.pods)
    assert cluster.record.trying.first == f"shop/app{reader}-0"
