"""Once a secret is marked with --always-canary, a wrong key fails no request, although its write asks for no canary."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from . import sharing
from .environment import UNDONE
from .outcomes import assert_nothing_failed
from .release import HELM_TIMEOUT, Release, Source, verify
from .shop import Shop


def install_marked(shop: Shop) -> Release:
    """Staging has one web server, so every request would fail if that got a wrong key."""
    release = shop.install("staging", Source.PUT, verify(hold=True))
    shop.ci.must(f"safe patch {release.secret} --always-canary")
    return release


@contextmanager
def contained_wrong_key(shop: Shop, release: Release) -> Iterator[str]:
    """Yield a wrong key to write. It must reach only one held web server, and be undone."""
    key = release.wrong_key()
    with sharing.calm_store(shop.lab), release.measured("a wrong key without --canary"):
        yield key
        assert release.follow().code == UNDONE
        release.wait_until_all_have(release.first_key)
    assert_nothing_failed(release)
    assert release.reach(key) == {"web": 1}


@pytest.mark.parametrize("command", ["put", "patch"])
def test_marked_secret(shop: Shop, command: str):
    release = install_marked(shop)
    with contained_wrong_key(shop, release) as key:
        shop.ci.must(f"safe {command} {release.secret}", stdin=key)


def test_marked_safesecret(shop: Shop):
    release = shop.install("staging", Source.SAFESECRET, verify(hold=True))
    release.seal(release.first_key, "--always-canary")
    shop.ci.must(release.upgrade())
    with contained_wrong_key(shop, release) as key:
        release.seal(key, options="")
        assert shop.ci.run(release.upgrade(f"--wait {HELM_TIMEOUT}")).code == 1
