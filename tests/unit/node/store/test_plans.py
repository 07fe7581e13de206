"""How the store keeps a canary's plan and verdict, in their own columns and in the older ones."""

import hashlib

import msgpack
import pytest
from msgspec.structs import replace

from raftsafe.model.basic import MAX_INT, MAX_WHY
from raftsafe.model.canaries import Cause, Evidence, Gap, Step, Waiver, Way
from raftsafe.model.errors import Fatal, Rejected, Retry
from raftsafe.model.kube.workload import MAX_WORKLOAD_CHARACTERS
from raftsafe.model.levels import Level
from raftsafe.node.store import commands as c
from raftsafe.node.store import proposing, snapshot, verdict_lookup
from raftsafe.node.store.command_bytes import decode, encode
from raftsafe.node.store.levels import NEWEST, RELEASES
from raftsafe.node.store.plan import MAX_ID_CHARACTERS, MAX_LISTED, MAX_PARTICIPANTS, Participant, Plan
from raftsafe.node.store.store import Store
from raftsafe.node.store.verdict import MAX_GAPS, MAX_PROOFS, Passed, Proof, Undone, Untried

from ....fakes.plans import BOTH_FORMS, first_pod, participant, passed, plan_of, released

NAME = "a/b"
INTERIM = Level.PLANS - 1
WEB = "a/Deployment/web"


@pytest.fixture
def tried(log):
    log.do(log.put(sealed=b"one"))
    log.do(log.put(sealed=b"two", canary=True))
    return log


def record(log):
    return log.store.get(NAME)


def commit(log, command):
    """Apply a command that was encoded for the store's own level."""
    log.version(decode(encode(command, log.store.level)))


def raise_level(log):
    log.do(c.RaiseLevel(level=NEWEST, release=RELEASES[NEWEST], **log.common()))


def reloaded(log):
    other = Store()
    other.adopt(Store.load(log.store.capture()))
    return other.get(NAME)


def noise(length, *seed):
    """Return text that cannot be compressed much."""
    return hashlib.shake_128(repr(seed).encode()).hexdigest(length)[:length]


def workload(number):
    return "a/Deployment/" + noise(MAX_WORKLOAD_CHARACTERS - len("a/Deployment/"), number)


def largest_plan():
    def largest(number):
        ids = tuple(noise(MAX_ID_CHARACTERS, number, each) for each in range(MAX_LISTED))
        pods = {field: f"a/{noise(318, number, field)}" for field in ("pod", "blocking_pod", "witness")}
        counts = ("turn", "crashes", "lost_pods", "restart_generation", "startup_seconds")
        more = pods | dict.fromkeys(counts, MAX_INT) | {"uid": ids[0], "revision": ids[1], "old": ids, "ailing": ids}
        more["replaced_uid"] = ids[2]
        return participant(workload(number), account=f"a/{noise(253, number)}", step=Step.WATCHED, **more)

    partners = tuple((f"a/{noise(200, number)}", MAX_INT) for number in range(MAX_LISTED))
    return plan_of(*map(largest, range(MAX_PARTICIPANTS)), partners=partners)


def largest_verdicts():
    gaps = tuple((workload(number), Gap.CANNOT_START) for number in range(MAX_GAPS))
    proofs = tuple(Proof(workload(number), "a/" + "p" * 318, Evidence.NOTIFICATION) for number in range(MAX_PROOFS))
    user = "\N{KEY}" * c.MAX_ACTOR_CHARACTERS
    undone = Undone(Cause.CHECK_FAILED, proofs[0].pod, "\N{KEY}" * MAX_WHY, was_held=True, by=user)
    return Passed(proofs, gaps), Untried(Waiver.PROMOTED, user, gaps), undone


@pytest.mark.parametrize("store_level", BOTH_FORMS)
def test_plan_survives_the_log_and_a_snapshot(tried):
    held = first_pod("a/web-0", way=Way.HOLD, old=("5d8f",), witness="a/web-1", restart_generation=4)
    job = participant("a/Job/migrate", way=Way.NONE, evidence=Evidence.NONE, obstacle=Gap.JOB)
    plan = plan_of(held, job, is_blocked=True, behind="a/c", partners=(("a/d", 3),))
    edited = record(tried).edited
    commit(tried, tried.advancement(plan))
    assert record(tried).trying.plan == plan and reloaded(tried) == record(tried)
    assert record(tried).edited == edited, "a step of the leader is no edit"


@pytest.mark.level(INTERIM)
def test_canary_goes_on_when_the_level_rises(tried):
    plan = plan_of("a/web-0")
    commit(tried, tried.advancement(plan))
    late = tried.advancement(released(plan))
    raise_level(tried)
    assert record(tried).trying.plan == plan
    commit(tried, late)
    assert record(tried).trying.plan == released(plan), "a step that was built before the rise still counts"
    blocked = replace(released(plan), is_blocked=True)
    commit(tried, tried.advancement(blocked))
    assert reloaded(tried).trying.plan == blocked
    commit(tried, tried.settlement())
    assert verdict_lookup.latest(reloaded(tried)) == (2, passed("a/web-0"))


@pytest.mark.level(INTERIM)
def test_older_columns_name_the_pods_that_reload_for_a_rollback(tried):
    def catch_up():
        origin = {"rid": bytes([record(tried).index]) * 16, "t": 1, "actor": "node safe-0"}
        command = proposing.wave_admission(record(tried), origin, INTERIM)
        if command is not None:
            commit(tried, command)
        return command is not None

    plan = plan_of(first_pod("a/web-0", way=Way.RELOAD))
    commit(tried, tried.advancement(plan))
    assert [catch_up(), catch_up()] == [True, False]
    canary = record(tried).trying
    assert (canary.named_pods, canary.wave, canary.last) == (["a/web-0"], 1, ())
    assert all(first.outcome == "waived" for first in canary.first_pods), "the last release would wait for another"
    commit(tried, tried.advancement(released(plan)))
    assert [catch_up(), catch_up()] == [True, False]
    assert record(tried).trying.wave == 3 and reloaded(tried).trying.plan == released(plan)


@pytest.mark.level(INTERIM)
def test_undo_after_the_rise_remembers_an_earlier_release(tried):
    commit(tried, tried.advancement(released(None)))
    raise_level(tried)
    commit(tried, tried.make(c.Undo))
    assert record(tried).canary.plan.released_ms


@pytest.mark.level(INTERIM)
def test_store_below_the_level_takes_neither_command_and_no_verdict_of_an_undo(tried):
    index = record(tried).index
    for command in (
        tried.make(c.Advance, index=index, plan=Plan()),
        tried.make(c.Settle, index=index, verdict=passed()),
    ):
        with pytest.raises(Retry):
            encode(command, INTERIM)
    undo = tried.make(c.Undo, why="a/web-0: HTTP 500")
    assert encode(replace(undo, verdict=Undone(Cause.CRASHED)), INTERIM) == encode(undo, INTERIM)


@pytest.mark.level(INTERIM)
def test_plan_that_is_too_large_for_the_older_columns_waits_for_the_level(tried):
    plan = largest_plan()
    with pytest.raises(Rejected, match=f"waits for level {Level.PLANS:d}"):
        tried.advancement(plan)
    raise_level(tried)
    commit(tried, tried.advancement(plan))
    assert reloaded(tried).trying.plan == plan


@pytest.mark.level(INTERIM)
def test_older_columns_have_room_for_the_most_workloads_of_a_usual_size(tried):
    def usual(number):
        name = noise(20, number)
        ids = {"uid": noise(36, name), "revision": noise(10, name, 1), "old": (noise(10, name, 2),)}
        return first_pod(f"a/{name}-{noise(16, name, 3)}", witness=f"a/{name}-{noise(16, name, 4)}", **ids)

    plan = plan_of(*map(usual, range(MAX_PARTICIPANTS)))
    commit(tried, tried.advancement(plan))
    assert reloaded(tried).trying.plan == plan


@pytest.mark.level(INTERIM)
def test_older_columns_have_room_for_the_largest_pass(tried):
    verdict = largest_verdicts()[0]
    commit(tried, tried.settlement(verdict))
    without_pods = tuple(proof._replace(pod="") for proof in verdict.proofs)
    assert verdict_lookup.latest(reloaded(tried)) == (2, Passed(without_pods, verdict.gaps))


def test_paused_canary_is_not_released(log):
    log.do(log.put())
    log.do(log.put(canary=True, pause=True))
    commit(log, log.advancement(plan_of("a/web-0")))
    assert log.code(log.advancement(released(None))) == "conflict"


NO_PROOFS = [(), (Proof(WEB, "a/web-0", Evidence.NONE),)]


@pytest.mark.parametrize("proofs", NO_PROOFS)
def test_pass_cannot_be_built_without_proof(proofs):
    with pytest.raises(ValueError, match="needs proof"):
        Passed(proofs)


@pytest.mark.parametrize(
    "verdict",
    [*(("passed", proofs, ()) for proofs in NO_PROOFS), ("undone", "user"), ("untried", "whim"), (), "passed", None],
)
def test_command_that_would_settle_without_proof_or_waiver_is_rejected(tried, verdict):
    packed = msgpack.packb(msgpack.unpackb(encode(tried.settlement(), NEWEST)) | {"verdict": verdict})
    with pytest.raises(Rejected):
        decode(packed)


def test_pass_without_proof_in_a_snapshot_is_reported_as_damage(tried):
    commit(tried, tried.settlement())
    header, *chunks = [msgpack.unpackb(chunk, use_list=False) for chunk in tried.store.capture()]
    at = header["columns"][0].index("verdict") + 1
    rows = [
        (*row[:at], ("passed", (), ()), *row[at + 1 :]) if row[0] == 2 else row for chunk in chunks for row in chunk
    ]
    with pytest.raises(Fatal, match="damaged"):
        Store.load([msgpack.packb(header), msgpack.packb(rows)])


def test_plan_with_too_many_workloads_cannot_be_encoded(tried):
    many: tuple[Participant, ...] = (participant(),) * (MAX_PARTICIPANTS + 1)
    with pytest.raises(Rejected):
        encode(tried.advancement(plan_of(*many)), NEWEST)


def assert_estimate_covers_snapshot(log):
    assert sum(map(len, log.store.capture())) <= snapshot.estimate(log.store._state)
    assert reloaded(log) == record(log)


def test_estimate_covers_a_snapshot_with_the_largest_plan(tried):
    commit(tried, tried.advancement(largest_plan()))
    assert_estimate_covers_snapshot(tried)


@pytest.mark.parametrize("verdict", largest_verdicts(), ids=["passed", "untried", "undone"])
def test_estimate_covers_a_snapshot_with_a_history_of_the_largest_verdicts(make_log, verdict):
    log = make_log()
    log.do(log.put())
    for _ in range(12):
        log.do(log.put(canary=True))
        is_undo = isinstance(verdict, Undone)
        commit(log, log.make(c.Undo, why=verdict.detail, verdict=verdict) if is_undo else log.settlement(verdict))
        assert_estimate_covers_snapshot(log)


def test_canary_advances_and_ends_in_a_full_store(make_log):
    log = make_log(stored_bytes=1000)
    log.do(log.put(sealed=bytes(400)))
    log.do(log.put(sealed=bytes(400), canary=True))
    assert log.code(log.put("a/more")) == "too_large"
    commit(log, log.advancement(largest_plan()))
    commit(log, log.settlement(largest_verdicts()[0]))
    assert record(log).canary is None
