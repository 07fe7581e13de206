"""Types the recipe "A chart with a migration" of docs/git.md, and checks each row of its table with Helm 4."""

import re
from collections.abc import Callable

import pytest
import yaml

from ...checkout import ROOT
from . import sharing
from .environment import PASSED, UNDONE
from .outcomes import assert_nothing_failed
from .pipeline import Step
from .release import INJECTED, SECRET, SHORT_FORM, Release
from .shop import Shop

SECTION = (ROOT / "docs/git.md").read_text("utf-8").split("\n## A chart with a migration\n")[1].partition("\n## ")[0]
TEMPLATE, PIPELINE = re.findall(r"^```\w+\n(.*?)^```", SECTION, re.MULTILINE | re.DOTALL)
ALL = {"web", "worker", "migration"}


def commands(release: Release) -> list[str]:
    """Write the values, and return the guide's commands with the shop's names."""
    release.upgrade()
    script = PIPELINE.replace("payments/db", release.secret).replace("-n payments", f"-n {release.namespace}")
    return (
        script.replace("--install api", "--install shop")
        .replace("production.yaml", f"{release.name}.yaml")
        .splitlines()
    )


def deploy(release: Release) -> Step:
    return release.ci.run("\n".join(commands(release)))


def seal(release: Release, field: str, key: str) -> None:
    manifest = release.ci.must(f"safe seal {release.secret} --field {field}", stdin=key)
    release.values["sealed"] |= yaml.safe_load(manifest)["spec"]["sealed"]


def install(shop: Shop, name: str) -> Release:
    """The field `unused` is one that an earlier release has read."""
    template = TEMPLATE.replace("name: db", f"name: {SECRET}").replace("[api,", "[shop,")
    (shop.folder / "chart/templates/safesecret.yaml").write_text(template)
    release = shop.release(name)
    release.values |= {
        "existingSecret": SECRET,
        "podAnnotations": INJECTED | {"raftsafe.io/verify": SHORT_FORM},
        "migration": {"preInstall": True},
        "worker": {"replicas": 1},
        "sealed": {},
    }
    seal(release, "value", release.first_key)
    seal(release, "unused", "unused")
    with sharing.turn_to_install(shop.lab):
        assert_deploys(release, release.first_key)
    assert set(release.reach(release.first_key)) == ALL
    return release


def assert_deploys(release: Release, key: str) -> None:
    assert deploy(release).code == PASSED
    assert release.have_all_started(key)
    release.wait_until_all_have(key)


def stored_fields(release: Release) -> set[str]:
    return {field["name"] for field in release.store.ask("get", release.secret)["fields"]}


def right_key(release: Release) -> None:
    key = release.right_key()
    seal(release, "value", key)
    assert_deploys(release, key)
    assert release.reach(release.first_key)["migration"] == 2


def wrong_key(release: Release) -> None:
    key = release.wrong_key()
    committed = dict(release.values["sealed"])
    seal(release, "value", key)
    assert deploy(release).code == UNDONE
    assert set(release.reach(key)) == {"web"}

    release.values["sealed"] = committed
    assert_deploys(release, release.first_key)
    assert not release.store.ask("get", release.secret).get("canary"), "the revert has ended the report of the undo"


def new_field(release: Release) -> str:
    key = release.right_key()
    seal(release, "newer", key)
    release.values["field"] = "newer"
    assert_deploys(release, key)
    assert set(release.reach(key)) == ALL
    return key


def renamed_field(release: Release) -> None:
    """Its first deployment is that of a new field. The value differs, to show which field each process has read."""
    key = new_field(release)
    del release.values["sealed"]["value"]
    assert_deploys(release, key)
    assert stored_fields(release) == {"newer", "unused"}


def removed_field(release: Release) -> None:
    del release.values["sealed"]["unused"]
    assert_deploys(release, release.first_key)
    assert stored_fields(release) == {"value"}


def rollback_during_canary(release: Release) -> None:
    """The key is right, so nothing but the rollback keeps it from reaching all pods."""
    key = release.right_key()
    seal(release, "value", key)
    upgrade, status = commands(release)
    release.ci.must(upgrade)
    release.wait_until_tried(key)
    assert release.is_rolling_out()

    assert release.ci.run(f"helm rollback shop -n {release.namespace} --wait --timeout 15m\n{status}").code == PASSED
    release.wait_until_all_have(release.first_key)


CHANGES = [right_key, rollback_during_canary, renamed_field, wrong_key, removed_field]


@pytest.mark.parametrize("change", CHANGES, ids=lambda change: change.__name__)
def test_recipe_after_a_first_installation(shop: Shop, change: Callable[[Release], None]):
    release = install(shop, "staging")
    release.send_requests()
    with release.measured(change.__name__):
        change(release)
    assert_nothing_failed(release)


def test_recipe_in_a_reinstallation_and_a_new_environment(shop: Shop):
    staging = install(shop, "staging")
    staging.ci.must(f"helm uninstall shop -n {staging.namespace} --wait")
    assert_deploys(staging, staging.first_key)
    assert staging.reach(staging.first_key)["migration"] == 2

    preview = install(shop, "preview")
    assert preview.keys_seen() == {preview.first_key}
    assert staging.keys_seen() == {staging.first_key}
