"""What a node knows of the pods of a member that it has lost."""

from hypothesis import given, settings
from hypothesis import strategies as st

from raftsafe.node.delivery.orphans import Orphans, pack

NAME = st.text("abc-.0", min_size=1, max_size=8)


def lists(**pods):
    """Member -> the names of its pods; None if it announces no list."""
    return {name: each if each is None else pack(("a", "x", pod, "run") for pod in each) for name, each in pods.items()}


def known(orphans):
    return {name: "".join(each.pod for each in pods) for name, (_, pods) in orphans.receipts().items()}


def orphans_of(packed):
    """Return the pods that remain after a member with this list is lost, or None if they are unknown."""
    orphans = Orphans()
    for present in ("abc", "ab"):
        orphans.update(lists(a="", b="") | {"c": packed}, present, 1)
    if "c" not in orphans.receipts():
        return None
    return {(*receipt.key, receipt.mode) for receipt in orphans.receipts()["c"][1]}


@settings(max_examples=50)
@given(st.sets(st.tuples(NAME, NAME, st.text("ab/", max_size=5), st.sampled_from(["run", "init"]))), st.integers(1, 9))
def test_pod_list_is_decoded_completely_or_not_at_all(pods, cut):
    assert orphans_of(pack(pods)) == pods
    assert orphans_of(pack(pods)[:-cut]) is None and orphans_of(b"x" * cut) is None and orphans_of(None) is None


def test_orphans_are_listed_until_they_or_their_member_reconnect():
    orphans = Orphans()
    orphans.update(lists(a="", b="", c="pqr"), "abc", 1)
    assert known(orphans) == {}
    orphans.update(lists(a="p", b="", c=None), "ab", 2)
    assert known(orphans) == {"c": "qr"}
    orphans.update(lists(a="", b="q", c=None), "ab", 3)
    assert known(orphans) == {"c": "r"} and orphans.receipts()["c"][0] == 2
    orphans.update(lists(a="", b="q", c=None), "abc", 4)
    assert known(orphans) == {}


def test_member_without_a_list_has_no_orphans():
    orphans = Orphans()
    for present in ("abc", "ab"):
        orphans.update(lists(a="", b="", c=None), present, 1)
    assert known(orphans) == {}


def test_isolated_node_forgets_the_lists():
    orphans = Orphans()
    for present in ("abc", "ab", "a", "ab"):
        orphans.update(lists(a="", b="", c="p"), present, 1)
    assert known(orphans) == {}
