"""Which restarts may skip the pause of their workload."""

from raftsafe.control.controller.restarting.pauses import MAX_ROLLBACKS, MIN_PAUSE_SECONDS, RESET_AFTER_SECONDS, Pauses


def test_paced_restarts_do_not_lengthen_the_pause():
    pauses = Pauses()
    for version in range(30):
        assert pauses.may_skip("web", {("shop/db", version)})
        pauses.skip("web", version, {("shop/db", version)})
    assert not pauses.is_over("web", 30)
    assert pauses.is_over("web", 29 + MIN_PAUSE_SECONDS)
    assert pauses.begin("web", 29 + MIN_PAUSE_SECONDS) == MIN_PAUSE_SECONDS


def test_each_paced_version_skips_the_pause_once_also_when_two_alternate():
    pauses = Pauses()
    pauses.skip("web", 0, {("shop/db", 2)})
    pauses.skip("web", 1, {("shop/key", 5)})
    assert not pauses.may_skip("web", {("shop/db", 2)})
    assert not pauses.may_skip("web", set())
    assert pauses.may_skip("worker", {("shop/db", 2)})


def test_only_a_few_rollbacks_in_a_row_count_as_paced():
    pauses = Pauses()
    for version in range(MAX_ROLLBACKS):
        together = {("shop/db", version), ("shop/key", version)}
        assert pauses.admit_rollbacks("web", 0, together) == pauses.admit_rollbacks("web", 1, together) == together
    another = {("shop/db", MAX_ROLLBACKS)}
    assert not pauses.admit_rollbacks("web", RESET_AFTER_SECONDS - 1, another)
    assert pauses.admit_rollbacks("worker", RESET_AFTER_SECONDS - 1, another) == another
    assert pauses.admit_rollbacks("web", RESET_AFTER_SECONDS, another) == another
