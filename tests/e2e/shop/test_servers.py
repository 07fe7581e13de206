"""The same annotation protects the shop if its web server is Next.js or Rails."""

from .outcomes import assert_passed, assert_undone, contained, delivered
from .release import CHECK, Release
from .servers import NEXTJS, RAILS
from .shop import Shop
from .traffic import OK

CONNECT_TO_LOOPBACK = "fetch('http://127.0.0.1:8080/healthz').catch(error => console.log(error.cause.code))"


def try_both_keys(release: Release) -> None:
    wrong = release.wrong_key()
    with contained(release, wrong, "a wrong key, until its undo") as run:
        assert_undone(release.put(wrong))
        run.seconds = release.seconds_until_undo(version=2)

    right = release.right_key()
    with delivered(release, right):
        assert_passed(release.put(right))


def test_nextjs(shop: Shop):
    release = shop.release()
    release.values["web"] |= NEXTJS.values
    release.install()
    loopback = release.kubectl("exec", "deployment/web", "-c", "app", "--", "node", "-e", CONNECT_TO_LOOPBACK)
    assert loopback.strip() == "ECONNREFUSED"

    try_both_keys(release)


def test_rails(shop: Shop):
    """measurements.md has its figures, so it has three replicas and the default watch."""
    release = shop.release("production")
    release.values["web"] = RAILS.values | {"replicas": 3}
    release.set_check(f"{CHECK} header=X-Forwarded-Proto:https")
    release.install()
    assert release.traffic.request(release.address(), "/healthz", headers={}) == OK
    assert release.traffic.request(release.address(), "/checkout", headers={}) == "HTTP 301"

    try_both_keys(release)
