"""Which member initializes a new store, and when none does."""

import pytest

from raftsafe.node.raft.bootstrap import ADMISSION_WARNING_SECONDS, SOLE_POD_WAIT_SECONDS, FirstStart

THREE = {"safe-0", "safe-1", "safe-2"}
BLANK, STORE = {"blank": True}, {"blank": False}


@pytest.mark.parametrize(
    ("member", "greetings", "begins"),
    [
        ("safe-0.a", {"safe-1.b": BLANK, "safe-2.c": BLANK}, True),
        ("safe-0.a", {"safe-1.b": BLANK, "safe-2.c": BLANK, "safe-3.d": BLANK}, True),
        ("safe-0.a", {"safe-1.b": BLANK}, False),  # one is not here yet
        ("safe-1.b", {"safe-0.a": BLANK, "safe-2.c": BLANK}, False),  # not the one to decide
        ("safe-0.a", {"safe-1.b": BLANK, "safe-2.c": STORE}, False),  # a wiped disk
        ("safe-0.a", {"safe-1.b": BLANK, "safe-2.c": BLANK, "safe-3.d": STORE}, False),  # all that is left
        ("safe-0.a", {"safe-1.b": BLANK, "safe-2.c": {}}, False),
    ],
)
def test_first_pod_forms_the_store_once_all_disks_are_connected_and_blank(member, greetings, begins) -> None:
    found = FirstStart(0.0, unlisted_peers=False).voters(member, THREE, greetings, 0.0)
    assert found == (("safe-0.a", "safe-1.b", "safe-2.c") if begins else ())


def test_only_configured_pod_looks_for_other_pods_before_forming_a_store() -> None:
    begun = FirstStart(5.0, unlisted_peers=True)
    assert begun.voters("safe-0.a", {"safe-0"}, {}, 5.0 + SOLE_POD_WAIT_SECONDS - 0.1) == ()
    assert begun.voters("safe-0.a", {"safe-0"}, {"safe-1.b": STORE}, 5.0 + SOLE_POD_WAIT_SECONDS) == ()
    assert begun.voters("safe-0.a", {"safe-0"}, {}, 5.0 + SOLE_POD_WAIT_SECONDS) == ("safe-0.a",)


def test_volumes_that_block_a_new_disk_are_reported_periodically() -> None:
    waits = FirstStart(0.0, unlisted_peers=False)
    greetings = {"safe-1.b": BLANK, "safe-3.d": STORE}
    said = [
        waits.blockers_to_report(greetings, float(second)) for second in range(round(2 * ADMISSION_WARNING_SECONDS) + 1)
    ]
    assert [each for each in said if each] == [["safe-3"]] * 2
    assert waits.blockers_to_report({"safe-1.b": BLANK}, 1e6) == []
