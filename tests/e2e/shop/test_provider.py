"""A right key passes although the provider is slow, or fails some calls."""

import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest

from . import sharing
from .environment import PASSED
from .outcomes import assert_all_have, assert_nothing_failed
from .provider import SLOWEST_SECONDS
from .release import Release, verify
from .shop import Shop
from .traffic import PROVIDER_DOWN

pytestmark = pytest.mark.usefixtures("only_with_hold")


def test_every_call_takes_ten_seconds(shop: Shop):
    release = shop.install("staging", verify=verify(hold=True))
    key = release.right_key()
    shop.provider.is_always_slow = True

    with release.measured("a right key"):
        release.put(key)
        assert release.follow().code == PASSED

    assert_all_have(release, key)
    assert_nothing_failed(release)
    assert {call.seconds for call in release.calls_with(key)} == {SLOWEST_SECONDS}


def install_small(shop: Shop, number: int) -> Release:
    """One worker and one request a second, so that ten releases fit on two CPUs. Every other one has two web servers."""
    release = shop.release(f"team{number}")
    release.values["web"]["replicas"] = 1 + number % 2
    release.values["worker"]["replicas"] = 1
    shop.deploy(release, verify=verify(hold=True), pause_seconds=1)
    return release


def change_key(release: Release, key: str) -> int:
    with release.measured(f"the right key of {release.name}"):
        release.put(key)
        return release.follow().code


def test_ten_keys_while_one_call_in_five_fails(shop: Shop):
    with ThreadPoolExecutor(10) as teams, contextlib.ExitStack() as failing:
        releases = list(teams.map(lambda number: install_small(shop, number), range(10)))
        keys = [release.right_key() for release in releases]
        failing.enter_context(sharing.calm_store(shop.lab))
        failing.enter_context(shop.provider.failing(1 / 5))
        codes = list(teams.map(change_key, releases, keys))

    assert codes == [PASSED] * 10
    first_calls = []
    for release, key in zip(releases, keys, strict=True):
        release.wait_until_all_have(key)
        assert set(release.traffic.failures()) == {PROVIDER_DOWN}
        first_calls.append(release.calls_with(key)[0])
    assert {call.workload for call in first_calls} == {"web"}
    assert any(call.status is None for call in first_calls), "the provider failed no held pod's call"
