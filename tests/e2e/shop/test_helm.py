"""The Helm recipe of docs/git.md, in a chart with a migration. The pipeline is one `helm upgrade --wait`."""

import copy

from . import sharing
from .outcomes import assert_nothing_failed, assert_passed, assert_undone, contained, delivered
from .recipe import HELM_OPTIONS
from .release import CHECK, SECRET, Release, Source
from .servers import DJANGO
from .shop import Shop

UNDO_SECONDS = 90
"""The pod's start, 20 s of warm-up, and the default `within` of 30 s."""
PASS_SECONDS = 300
"""What Helm and Flux wait by default."""


def test_django_with_all_defaults(shop: Shop):
    """Both keys end within Helm's default timeout, although the check has no option and the server starts slowly."""
    release = shop.release("production")
    release.values["web"] = DJANGO | {"replicas": 3}
    release.values["worker"]["replicas"] = 2
    release.set_check(CHECK)
    release.install(Source.SAFESECRET)
    assert release.traffic.request(release.address(), "/checkout", {"X-Forwarded-Proto": "https"}) == "HTTP 400"
    assert release.traffic.request(release.address(), "/checkout", {"Host": "shop.example"}) == "HTTP 301"

    wrong = release.wrong_key()
    release.seal(wrong)
    with sharing.calm_store(shop.lab), contained(release, wrong, "a wrong key, until its undo") as run:
        version = release.stored()["version"] + 1
        helm = shop.ci.start(release.upgrade("--wait"))
        release.wait_until_tried(wrong)
        release.run_report()
        assert_undone(helm.result())
        run.seconds = release.seconds_until_undo(version)
    undo_seconds = run.seconds

    right = release.right_key()
    release.seal(right)
    with sharing.calm_store(shop.lab), delivered(release, right) as run:
        shop.ci.must(release.upgrade("--wait --rollback-on-failure"))
    release.run_report()
    assert release.reach(right)["report"] == 1
    assert undo_seconds <= UNDO_SECONDS
    assert run.seconds <= PASS_SECONDS


def test_only_a_worker(shop: Shop):
    release = shop.release()
    release.keep_only_worker()
    release.install(Source.SAFESECRET)

    wrong = release.wrong_key()
    release.seal(wrong)
    with contained(release, wrong):
        assert_undone(release.deploy())

    right = release.right_key()
    release.seal(right)
    with delivered(release, right):
        assert_passed(release.deploy())


def test_revert_and_rollback(shop: Shop):
    release = shop.release()
    # The watch leaves time for the rollback.
    release.set_check(CHECK)
    release.install(Source.SAFESECRET)
    assert set(release.reach(release.key)) == {"web", "worker", "migration"}
    committed = copy.deepcopy(release.values["sealed"])

    wrong = release.wrong_key()
    release.seal(wrong)
    with contained(release, wrong):
        assert_undone(release.deploy())
    release.values["sealed"] = committed
    assert_passed(release.deploy())
    assert not release.stored().get("canary"), "the revert has not ended the report of the undo"

    # This key is right, so nothing but the rollback keeps it from reaching all pods.
    right = release.right_key()
    release.seal(right)
    with release.measured("a rollback to the first revision during a canary"):
        shop.ci.must(release.upgrade(options=""))
        release.wait_until_tried(right)
        shop.ci.must(f"helm rollback shop 1 -n {release.namespace} {HELM_OPTIONS}")
        release.wait_until_all_have(release.key)
    assert_nothing_failed(release)


def test_reinstallation(shop: Shop):
    release = shop.release()
    release.provide_first_key(Source.SAFESECRET)
    assert_passed(release.deploy())

    shop.ci.must(f"helm uninstall shop -n {release.namespace} --wait")
    release.start()

    assert release.reach(release.key) == {"web": 2, "worker": 2, "migration": 2}


def set_build(release: Release, build: str) -> set[str]:
    """Set the build of the next upgrade. Return a set that collects the UIDs of that build's pods."""
    uids: set[str] = set()

    def collect() -> None:
        metadata = [pod["metadata"] for pod in release.pods.existing]
        uids.update(each["uid"] for each in metadata if each["labels"]["build"] == build)

    release.pods.on_change = collect
    release.values["build"] = build
    return uids


def test_a_key_and_a_new_build_are_tried_together(shop: Shop):
    """No pod of the build starts with the old key, until an undo lets the build roll out with that."""
    release = shop.release()
    release.values["web"]["replicas"] = 2
    release.install(Source.SAFESECRET)

    right = release.right_key()
    release.seal(right)
    new_pods = set_build(release, "2")
    with delivered(release, right, "a right key and a new build"):
        assert_passed(release.deploy())
    assert release.keys_seen(new_pods) == {right}

    wrong = release.wrong_key()
    release.seal(wrong)
    new_pods = set_build(release, "3")
    with contained(release, wrong, "a wrong key and a new build"):
        helm = shop.ci.start(release.upgrade())
        release.wait_until_tried(wrong)
        assert release.keys_seen(new_pods) == {wrong}
        assert_undone(helm.result())


def test_one_commit_with_two_secrets(shop: Shop):
    """Each secret has a half of the key, so a process with only one of the new values would be rejected."""
    release = shop.release()

    def seal_halves(key: str) -> None:
        beginning, end = key.split("-")
        release.seal(beginning)
        release.seal(end, name="second")

    release.values["secondSecret"] = "second"
    release.values["podAnnotations"]["raftsafe.io/replace-secrets"] = f"{SECRET},second"
    release.other_secrets.append(f"{release.namespace}/second")
    release.add_safesecret(SECRET)
    release.add_safesecret("second")
    seal_halves(release.key)
    release.start()

    wrong = release.wrong_key()
    seal_halves(wrong)
    with contained(release, wrong):
        assert_undone(release.deploy())

    right = release.right_key()
    seal_halves(right)
    with delivered(release, right):
        assert_passed(release.deploy())
    assert release.keys_seen() == {release.first_key, wrong, right}


def test_a_field_is_renamed(shop: Shop):
    """The migration reads the field too, so this takes three upgrades. The new value shows which field a process read."""
    release = shop.release()
    release.install(Source.SAFESECRET)
    key = release.right_key()

    with release.measured("the field is added"):
        release.seal(key, field="newer")
        assert_passed(release.deploy())
    assert not release.reach(key)

    with release.measured("the new field is read"):
        release.values["field"] = "newer"
        assert_passed(release.deploy())
    assert set(release.reach(key)) == {"web", "worker", "migration"}

    with release.measured("the old field is removed"):
        del release.values["sealed"][SECRET]["value"]
        assert_passed(release.deploy())
    assert [field["name"] for field in release.stored()["fields"]] == ["newer"]
    release.wait_until_all_have(key)
    assert_nothing_failed(release)
