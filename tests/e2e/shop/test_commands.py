"""With `verify` alone, each command fails for a wrong key, which fails no request and no job, and delivers a right key."""

import json

import pytest

from .outcomes import assert_passed, assert_undone, contained, delivered
from .pipeline import Step
from .release import Release
from .shop import Shop


@pytest.fixture(params=["whole", "worker"])
def release(shop: Shop, request: pytest.FixtureRequest) -> Release:
    release = shop.release()
    if request.param == "worker":
        release.keep_only_worker()
    return release


def put(release: Release, key: str) -> Step:
    return release.put(key)


def patch(release: Release, key: str) -> Step:
    return release.ci.run(f"safe patch {release.secret}", stdin=key)


def apply(release: Release, key: str) -> Step:
    return release.ci.run("safe apply -f -", stdin=json.dumps({"secrets": {release.secret: {"value": key}}}))


def test_put_patch_and_apply(release: Release):
    release.install()

    for write in (put, patch, apply):
        wrong = release.wrong_key()
        with contained(release, wrong, f"a wrong key by {write.__name__}"):
            assert_undone(write(release, wrong))

        right = release.right_key()
        with delivered(release, right, f"a right key by {write.__name__}"):
            assert_passed(write(release, right))


def generate_next(release: Release, key: str) -> None:
    """Have the next rotation generate this key, with a random end. Pods keep their key until then."""
    release.ci.must(f"safe patch {release.secret} --generate 'value={key}_[a-z]{{32}}' --rotate-every never")


def rotate(release: Release) -> Step:
    return release.ci.run(f"safe rotate {release.secret}")


def test_rotation(release: Release):
    release.install()

    wrong = release.wrong_key()
    generate_next(release, wrong)
    with contained(release, wrong):
        assert_undone(rotate(release))

    right = release.right_key()
    generate_next(release, right)
    with delivered(release, right):
        assert_passed(rotate(release))
