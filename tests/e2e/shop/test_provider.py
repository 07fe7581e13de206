"""A right key passes although the provider is slow, or fails some calls."""

from .outcomes import assert_passed, delivered
from .provider import SLOWEST_SECONDS
from .release import CHECK
from .shop import Shop
from .traffic import PROVIDER_DOWN


def test_slow_and_failing_provider(shop: Shop):
    release = shop.release()
    # During the watch, an old pod repeats its check, and a failed call must not count against the key.
    release.set_check(f"{CHECK} watch=20")
    release.install()

    key = release.right_key()
    shop.provider.is_always_slow = True
    with delivered(release, key, "every call takes ten seconds"):
        assert_passed(release.put(key))
    assert {call.seconds for call in release.calls_with(key)} == {SLOWEST_SECONDS}
    shop.provider.is_always_slow = False

    for key in (release.right_key(), release.right_key()):
        with shop.provider.failing(1 / 5), release.measured("one call in five fails"):
            assert_passed(release.put(key))
        release.wait_until_all_have(key)
        first_call = release.calls_with(key)[0]
        assert (first_call.workload, first_call.status) == ("web", None)
    assert set(release.traffic.failures()) == {PROVIDER_DOWN}
