"""The same annotation protects the shop if its web server is Next.js or Rails."""

import pytest

from .environment import PASSED, UNDONE
from .outcomes import assert_all_have, assert_contained, assert_nothing_failed
from .release import Release, verify
from .servers import NEXTJS, RAILS, Server
from .shop import Shop
from .traffic import OK

CONNECT_TO_LOOPBACK = "fetch('http://127.0.0.1:8080/healthz').catch(error => console.log(error.cause.code))"


def install(shop: Shop, server: Server) -> Release:
    return shop.install("production", verify=verify(hold=True, options=server.check_options), web=server.values)


def try_both_keys(release: Release) -> None:
    wrong = release.wrong_key()
    with release.measured("a wrong key, until its undo") as run:
        release.put(wrong)
        assert release.follow().code == UNDONE
        release.wait_until_all_have(release.first_key)
        run.seconds = release.seconds_until_undo(version=2)
    assert_contained(release, wrong, run, hold=True)

    right = release.right_key()
    with release.measured("a right key"):
        release.put(right)
        assert release.follow().code == PASSED
    assert_all_have(release, right)
    assert_nothing_failed(release)


@pytest.mark.usefixtures("only_with_hold")
def test_nextjs(shop: Shop):
    release = install(shop, NEXTJS)
    loopback = release.kubectl("exec", "deployment/web", "-c", "app", "--", "node", "-e", CONNECT_TO_LOOPBACK)
    assert loopback.strip() == "ECONNREFUSED"

    try_both_keys(release)


@pytest.mark.usefixtures("only_with_hold")
def test_rails(shop: Shop):
    release = install(shop, RAILS)
    assert release.traffic.request(release.address(), "/healthz", headers={}) == OK
    assert release.traffic.request(release.address(), "/checkout", headers={}) == "HTTP 301"

    try_both_keys(release)
