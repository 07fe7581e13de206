"""The first rejections, and the first of each kind, get an audit line. The others are counted."""

from collections import Counter

from hypothesis import given
from hypothesis import strategies as st

from raftsafe.node.audit.quota import MAX_ACCOUNTS_PER_NAMESPACE, MAX_LINES_PER_WINDOW, WINDOW_SECONDS, RefusalQuota

ME, YOU = (("subject", "me"),), (("subject", "you"),)


def test_many_refusals_of_one_kind_do_not_hide_another():
    quota = RefusalQuota(10)
    assert sum(quota.admit(0.0, ME, "get forbidden") for _ in range(1000)) == MAX_LINES_PER_WINDOW
    assert quota.admit(1.0, ME, "value forbidden") and not quota.admit(1.0, ME, "value forbidden")
    assert quota.admit(1.0, YOU, "get forbidden")
    (window,) = quota.pop_ended(WINDOW_SECONDS)
    assert window.caller == ME and +window.counted == {
        "get forbidden": 1000 - MAX_LINES_PER_WINDOW,
        "value forbidden": 1,
    }
    assert quota.admit(WINDOW_SECONDS, ME, "get forbidden")


def test_window_ends_exactly_after_its_length():
    quota = RefusalQuota(10)
    for _ in range(MAX_LINES_PER_WINDOW + 1):
        quota.admit(5.0, ME, "x")
    assert list(quota.pop_ended(5.0 + WINDOW_SECONDS - 0.1)) == [] and quota.unreported == 1
    assert len(list(quota.pop_ended(5.0 + WINDOW_SECONDS))) == 1 and quota.unreported == 0
    assert list(quota.pop_ended(1e9)) == []


def test_callers_beyond_the_limit_share_one_window():
    quota = RefusalQuota(10)
    lines = sum(quota.admit(0.0, (("peer", str(number)),), "x") for number in range(1000))
    assert lines == 10 + MAX_LINES_PER_WINDOW
    (window,) = quota.pop_ended(WINDOW_SECONDS)
    assert window.caller == () and window.counted == {"x": 1000 - lines}


@given(
    st.lists(st.tuples(st.floats(0, 30), st.integers(0, 5), st.sampled_from("abc")), max_size=400), st.integers(1, 4)
)
def test_each_refusal_is_a_line_or_counted(steps: list[tuple[float, int, str]], callers: int) -> None:
    quota, now = RefusalQuota(callers), 0.0
    asked, told = Counter[str](), Counter[str]()
    for pause, who, kind in steps:
        now += pause / 10
        for window in quota.pop_ended(now):
            told += window.counted
        for _ in range(20):
            asked[kind] += 1
            told[kind] += quota.admit(now, (("subject", str(who)),), kind)
    assert asked.total() - told.total() == quota.unreported
    for window in quota.pop_ended(now + WINDOW_SECONDS):
        told += window.counted
    assert told == asked and quota.unreported == 0


def test_the_service_accounts_of_one_namespace_leave_windows_for_others():
    quota = RefusalQuota(MAX_ACCOUNTS_PER_NAMESPACE + 5)
    for number in range(1000):
        quota.admit(0.0, (("subject", f"system:serviceaccount:lab:job-{number}"),), "get forbidden")
    assert all(quota.admit(0.0, YOU, "get forbidden") for _ in range(MAX_LINES_PER_WINDOW))
    (window,) = quota.pop_ended(WINDOW_SECONDS)
    assert (
        window.caller == (("namespace", "lab"),)
        and window.counted.total() == 1000 - MAX_ACCOUNTS_PER_NAMESPACE - MAX_LINES_PER_WINDOW
    )
    assert not quota._accounts
