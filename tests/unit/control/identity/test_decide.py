"""Every combination of what a pod can observe, and first starts in which the pods act in any order."""

import dataclasses
import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.control.identity.decide import Create, Observation, RecordKeyId, Refuse, Use, decide

SEEN = [
    Observation(secret, broken, mark, data)
    for secret, broken, mark, data in itertools.product(("", "aa", "bb"), ("", "bad"), ("", "aa"), (False, True))
    if not (secret and broken)
]


def step(*values: object) -> type:
    return type(decide(Observation(*values), "raftsafe"))


def test_each_observation_leads_to_its_step():
    assert step("", "", "", False) is Create
    assert step("aa", "", "", False) is RecordKeyId
    assert step("aa", "", "aa", False) is Use
    # One claim is new, or all are old: the Secret is there.
    assert step("aa", "", "aa", True) is Use
    # An installation of before the ConfigMap, or a crash between the two creations.
    assert step("aa", "", "", True) is RecordKeyId


def test_identity_is_created_only_without_evidence_of_an_earlier_one():
    makers = [seen for seen in SEEN if isinstance(decide(seen, "n"), Create)]
    assert makers == [Observation("", "", "", False)]


def test_only_the_recorded_identity_is_used():
    for seen in SEEN:
        if isinstance(decide(seen, "n"), Use):
            assert seen.secret_key_id == seen.recorded_key_id and not seen.defect


def test_every_refusal_names_the_loss_and_the_remedy():
    refused = [(seen, decide(seen, "team-a")) for seen in SEEN if isinstance(decide(seen, "team-a"), Refuse)]
    assert len(refused) == 9
    for seen, refusal in refused:
        assert isinstance(refusal, Refuse)
        assert "raftsafe-identity" in refusal.message
        exists = seen.secret_key_id or seen.defect
        assert (
            "recovery.md#if-no-store-node-is-running" if exists else "kubectl -n team-a create -f COPY"
        ) in refusal.hint
        assert "delete " not in refusal.hint and "apply" not in refusal.hint
        assert "nothing was changed" in refusal.hint
        if seen.recorded_key_id and not seen.defect:
            assert seen.recorded_key_id in refusal.message


@dataclasses.dataclass
class Cluster:
    """What the API server holds. Creation takes the first of a name."""

    secret_key_id: str = ""
    recorded_key_id: str = ""


@pytest.mark.extended
@given(st.lists(st.integers(0, 4), min_size=30, max_size=60), st.lists(st.integers(0, 4), max_size=10))
def test_pods_in_any_order_end_with_one_identity(turns, deaths):
    """Each pod looks and acts in separate steps; `deaths` end a pod between the two, and it begins again.
    At the end each has as many turns as it may need, were all deaths its own."""
    cluster, seen, used = Cluster(), {}, {}
    dying = list(deaths)
    for turn in [*turns, *(pod for pod in range(5) for _ in range(8 + 2 * len(deaths)))]:
        if turn not in seen:
            seen[turn] = Observation(cluster.secret_key_id, "", cluster.recorded_key_id, False)
            continue
        before = seen.pop(turn)
        if dying and dying[-1] == turn:
            dying.pop()
            continue
        match decide(before, "n"):
            case Create():
                cluster.secret_key_id = cluster.secret_key_id or f"key of {turn}"
            case RecordKeyId():
                cluster.recorded_key_id = cluster.recorded_key_id or before.secret_key_id
            case Use():
                used[turn] = before.secret_key_id
            case Refuse() as refusal:
                raise AssertionError(refusal)
    assert len(used) == 5 and set(used.values()) == {cluster.secret_key_id} == {cluster.recorded_key_id}
