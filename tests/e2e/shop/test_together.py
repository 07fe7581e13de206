"""A key and a new build in one `helm upgrade` are tried together: no pod of that build starts with the old key."""

import pytest

from .environment import PASSED, UNDONE
from .outcomes import assert_all_have, assert_contained, assert_nothing_failed, assert_rolled_once
from .release import HELM_TIMEOUT, Release, Source, verify
from .shop import Shop

pytestmark = pytest.mark.usefixtures("only_with_hold")

NEW_BUILD = "2"


def prepare_upgrade(release: Release, key: str) -> set[str]:
    """Set the key and the new build. Return a set that collects the UIDs of that build's pods."""
    uids: set[str] = set()

    def collect() -> None:
        metadata = [pod["metadata"] for pod in release.pods.existing]
        uids.update(each["uid"] for each in metadata if each["labels"]["build"] == NEW_BUILD)

    release.pods.on_change = collect
    release.seal(key)
    release.values["build"] = NEW_BUILD
    return uids


def test_right_key_with_a_new_build(shop: Shop):
    release = shop.install("production", Source.SAFESECRET, verify(hold=True))
    revisions = release.revisions()
    key = release.right_key()
    new_pods = prepare_upgrade(release, key)

    with release.measured("a right key and a new build"):
        shop.ci.must(release.upgrade())
        assert release.follow().code == PASSED

    assert release.keys_seen(new_pods) == {key}
    assert_all_have(release, key)
    assert_nothing_failed(release)
    assert_rolled_once(release, revisions)


def test_wrong_key_with_a_new_build(shop: Shop):
    """After the undo, the new build rolls out with the old key."""
    release = shop.install("production", Source.SAFESECRET, verify(hold=True))
    key = release.wrong_key()
    new_pods = prepare_upgrade(release, key)

    with release.measured("a wrong key and a new build") as run:
        helm = shop.ci.start(release.upgrade(f"--wait {HELM_TIMEOUT}"))
        release.wait_until_tried(key)
        assert release.keys_seen(new_pods) == {key}
        assert release.follow().code == UNDONE
        assert helm.result().code == 1
        release.wait_until_all_have(release.first_key)

    assert_contained(release, key, run, hold=True)
    assert release.reach(key) == {"web": 1}
