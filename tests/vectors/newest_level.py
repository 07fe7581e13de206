"""Uses everything that the newest storage level adds. Rewrite this module for a new level."""

import base64
from typing import Any

from msgspec.structs import replace

from raftsafe.model.attributes import NONE, Attributes
from raftsafe.model.canaries import Cause, Evidence, Gap, Step, Waiver, Way
from raftsafe.node.store import commands, interim, proposing
from raftsafe.node.store.plan import Participant, Plan
from raftsafe.node.store.verdict import Passed, Proof, Undone, Untried

from .recorders import CommandRecorder, NodeRecorder

# Each field has its own value, so that two which change places are noticed.
WEB = Participant(
    workload="demo/Deployment/web",
    account="demo/web",
    way=Way.HOLD,
    turn=1,
    evidence=Evidence.CHECK,
    is_reader=True,
    is_required=True,
    step=Step.WATCHED,
    since_ms=1_700_000_001_000,
    pod="demo/web-new-0",
    uid="uid-of-web",
    revision="new",
    crashes=2,
    watched_until_ms=1_700_000_091_000,
    lost_pods=3,
    old=("old", "older"),
    startup_seconds=12,
    is_failing=True,
    witness="demo/web-old-0",
    ailing=("uid-of-an-ailing-pod",),
    failing_since_ms=1_700_000_002_000,
)
QUEUE = Participant(
    workload="demo/StatefulSet/queue",
    account="demo/queue",
    way=Way.RESTART,
    turn=5,
    evidence=Evidence.PROBE,
    is_reader=True,
    is_required=False,
    step=Step.WANTED,
    obstacle=Gap.UNREADY_POD,
    blocking_pod="demo/queue-1",
    restart_generation=7,
    replaced_uid="uid-queue-1",
)
RUNNING = Plan(participants=(WEB, QUEUE), has_admitted=True, partners=(("demo/partner", 4),))
RELEASED = replace(RUNNING, participants=(replace(WEB, step=Step.PASSED), QUEUE), released_ms=1_700_000_092_000)
BLOCKED = Plan(participants=(replace(QUEUE, is_required=True),), is_blocked=True, behind="demo/earlier")
GAPS = ((QUEUE.workload, Gap.UNREADY_POD), ("demo/field/unused", Gap.UNREAD))
PASSED = Passed((Proof(WEB.workload, WEB.pod, Evidence.CHECK), Proof("demo/Deployment/b", "", Evidence.START)), GAPS)
UNREAD = Untried(Waiver.NO_READER, gaps=GAPS)
FAILED = Undone(Cause.CHECK_FAILED, WEB.pod, "GET /: the answer was 500", was_held=True)
WHY_FAILED = f"{WEB.pod}: {FAILED.detail}"
REQUIRED = NONE.with_always_canary(True)
EXEMPT = NONE.with_always_canary(False)


def command_stories() -> dict[str, CommandRecorder]:
    """Apply the level's new commands and fields, including each rejection. Each story has its own store."""
    return {
        "plans": plan_story(),
        "pauses": pause_story(),
        "undos": undo_story(),
        "edits": edit_story(),
        "canaries of the previous level": upgrade_story(),
        "verified secrets": verified_story(),
        "preserved versions": preserved_story(),
        "tentative puts": tentative_story(),
        "every stored name": names_story(),
    }


def put_fields(name: str, **more: Any) -> dict[str, Any]:
    """Return the fields of a put command for demo/NAME, with a made-up ciphertext."""
    sealed = {"generation": 1, "write_id": name.encode(), "sealed": name.encode() * 4}
    return {"name": f"demo/{name}", "fields": (("value", 8),), **sealed, **more}


def begin(log: CommandRecorder, name: str, plan: Plan | None = None, **more: Any) -> None:
    """Create demo/NAME, and put a second version on trial."""
    log.apply(commands.Put, **put_fields(name))
    log.apply(commands.Put, **put_fields(name, canary=True, **more))
    if plan is not None:
        log.decide(commands.Advance, f"demo/{name}", plan=plan)


def plan_story() -> CommandRecorder:
    log = CommandRecorder()
    begin(log, "running", RUNNING)
    begin(log, "db", BLOCKED)
    log.apply(commands.Advance, name="demo/db", index=1, plan=RUNNING)  # rejected
    log.decide(commands.Advance, "demo/db", plan=RELEASED)
    log.apply(commands.Settle, name="demo/db", index=1, verdict=PASSED)  # rejected
    log.decide(commands.Settle, "demo/db", verdict=PASSED)
    log.decide(commands.Advance, "demo/db", plan=RUNNING)  # rejected
    log.decide(commands.Settle, "demo/db", verdict=PASSED)  # rejected
    log.apply(commands.Put, **put_fields("db", canary=True))
    log.decide(commands.Settle, "demo/db", verdict=UNREAD)
    log.apply(commands.Put, **put_fields("db", attributes=REQUIRED, no_canary=True))
    log.apply(commands.Rollback, name="demo/db", to=2)
    begin(log, "deleted", RUNNING)
    log.apply(commands.Delete, name="demo/deleted")
    log.decide(commands.Advance, "demo/deleted", plan=RELEASED)  # rejected
    log.decide(commands.Settle, "demo/deleted", verdict=PASSED)  # rejected
    return log


def pause_story() -> CommandRecorder:
    log = CommandRecorder()
    begin(log, "resumed", RUNNING, pause=True)
    log.decide(commands.Advance, "demo/resumed", plan=RELEASED)  # rejected
    log.apply(commands.Resume, name="demo/resumed", unchecked=(QUEUE.workload,))
    log.decide(commands.Advance, "demo/resumed", plan=RELEASED)
    begin(log, "promoted", RUNNING, pause=True)
    log.decide(commands.Settle, "demo/promoted", verdict=Untried(Waiver.PROMOTED, "alice", GAPS))
    return log


def undo_story() -> CommandRecorder:
    log = CommandRecorder()
    begin(log, "failed", RELEASED)
    log.apply(commands.Undo, name="demo/failed", why=WHY_FAILED, verdict=FAILED)
    begin(log, "by-hand", RUNNING)
    log.apply(commands.Undo, name="demo/by-hand", why="test", actor="alice")
    log.apply(commands.Put, **put_fields("by-hand"))
    begin(log, "defective", defect="test")
    log.apply(commands.Put, **put_fields("never-valid", canary=True, defect="test"))
    return log


def edit_story() -> CommandRecorder:
    """A new canary undoes a version that a pod may have, and an edit of both versions drops the plan."""
    log = CommandRecorder()
    for name, plan in {"replaced": RUNNING, "superseded": BLOCKED}.items():
        begin(log, name, plan)
        log.apply(commands.Put, **put_fields(name, canary=True))
    begin(log, "continued", RUNNING)
    changes = [put_fields("continued"), put_fields("continued", canary=True, purpose="continue")]
    log.apply(commands.Batch, expect=(("demo/continued", log.store.get("demo/continued").index),), changes=changes)
    return log


def upgrade_story() -> CommandRecorder:
    """The columns of the previous level are still read, and an Admit may be in flight when the level rises."""
    log = CommandRecorder()
    for name in ("planned-again", "replaced"):
        begin(log, name)
        log.decide(commands.Admit, f"demo/{name}", wave=1, pod=WEB.pod)
    log.decide(commands.Advance, "demo/planned-again", plan=RUNNING)
    log.apply(commands.Put, **put_fields("replaced", canary=True))
    begin(log, "passed")
    log.decide(commands.Admit, "demo/passed", wave=4, skipped=interim.as_skipped(PASSED))
    return log


def verified_story() -> CommandRecorder:
    log = CommandRecorder()
    for name in ("db", "shared", "former"):
        log.apply(commands.Put, **put_fields(name))
    log.apply(commands.NoteVerified, names=("demo/shared", "demo/db", "demo/former", "demo/missing"), verified=True)
    log.apply(commands.NoteVerified, names=("demo/former",), verified=False)
    log.apply(commands.Put, **put_fields("db"))  # rejected
    log.apply(commands.Put, **put_fields("db", no_canary=True))
    log.apply(commands.Put, **put_fields("db", canary=True, is_implied=True))
    log.apply(commands.Put, **put_fields("shared", attributes=EXEMPT, if_index=log.store.get("demo/shared").index))
    log.apply(commands.Put, **put_fields("shared"))
    log.apply(commands.PatchMeta, name="demo/former", attributes=Attributes(always_canary=False))
    log.apply(commands.Put, **put_fields("former", clears_always_canary=True))
    return log


def preserved_story() -> CommandRecorder:
    """A put, an undo and a rollback each leave the preserved versions in a full history."""
    log = CommandRecorder()
    for number in range(1, 16):
        log.apply(commands.Put, **put_fields("db", preserves=number == 3))
    log.apply(commands.Put, **put_fields("db", canary=True))
    log.apply(commands.Undo, name="demo/db")
    log.apply(commands.Rollback, name="demo/db", to=15)
    log.apply(commands.Rollback, name="demo/db", to=1)  # rejected
    log.apply(commands.Rollback, name="demo/db", to=2)
    return log


def tentative_story() -> CommandRecorder:
    """One request ID is refused for each reason, is then accepted, and at last gets that result again."""
    log = CommandRecorder()
    log.apply(commands.Put, **put_fields("db", based_on=0))
    index = log.store.get("demo/db").index
    rid = b"the same request"
    log.apply(commands.Put, **put_fields("db", rid=rid, based_on=0))  # rejected
    log.apply(commands.Put, **put_fields("db", rid=rid, based_on=index - 1))  # rejected
    log.apply(commands.Put, **put_fields("missing", rid=rid, based_on=index))  # rejected
    log.apply(commands.Put, **put_fields("db", rid=rid, based_on=index, if_version=9))  # rejected
    log.apply(commands.NoteVerified, names=("demo/db",), verified=True)
    log.apply(commands.Put, **put_fields("db", rid=rid, based_on=index))  # rejected
    log.apply(commands.NoteVerified, names=("demo/db",), verified=False)
    log.apply(commands.Put, **put_fields("db", rid=rid, based_on=index, attributes=EXEMPT))
    log.apply(commands.Put, **put_fields("db", rid=rid, based_on=index))
    return log


def names_story() -> CommandRecorder:
    """Store each member of each enumeration, so that none can be renamed or removed."""
    log = CommandRecorder()
    begin(log, "db")
    for field, members in {"way": Way, "step": Step, "evidence": Evidence, "obstacle": Gap}.items():
        participants = tuple(replace(QUEUE, **{field: member}) for member in members)
        log.decide(commands.Advance, "demo/db", plan=Plan(participants=participants))
    for waiver in Waiver:
        log.decide(commands.Settle, "demo/db", verdict=Untried(waiver))
        log.apply(commands.Put, **put_fields("db", canary=True))
    for cause in Cause:
        log.apply(commands.Undo, name="demo/db", verdict=Undone(cause))
        log.apply(commands.Put, **put_fields("db", canary=True))
    return log


def use_newest_level(node: NodeRecorder, prefix: str) -> None:
    """Store what the level adds. This runs before and after the snapshot, each time with another prefix for names."""
    decisions = {
        "running": [(commands.Advance, {"plan": RUNNING})],
        "blocked": [(commands.Advance, {"plan": BLOCKED})],
        "released": [(commands.Advance, {"plan": RELEASED})],
        "passed": [(commands.Advance, {"plan": RELEASED}), (commands.Settle, {"verdict": PASSED})],
        "passed-earlier": [(commands.Settle, {"verdict": PASSED})],
        "unread": [(commands.Settle, {"verdict": UNREAD})],
        "failed": [(commands.Advance, {"plan": RELEASED}), (commands.Undo, {"why": WHY_FAILED, "verdict": FAILED})],
        "promoted": [(commands.Advance, {"plan": RUNNING})],
        "replaced": [(commands.Advance, {"plan": RUNNING})],
        # These two are as this release stores them at the previous level.
        "interim-running": [(commands.Admit, {"wave": 1, "first_pods": proposing.as_first_pods(RUNNING)})],
        "interim-passed": [(commands.Admit, {"wave": 4, "skipped": interim.as_skipped(PASSED)})],
    }
    secret = f"demo/{prefix}"
    for name in decisions:
        node.put(f"{secret}-{name}", b"test, settled", grants=["demo/*"])
        node.put(f"{secret}-{name}", b"test, on trial", canary=True)
    decisions["running"].append((commands.NoteVerified, {"verified": True}))
    node.decide((kind, f"{secret}-{name}", fields) for name, steps in decisions.items() for kind, fields in steps)

    node.put(f"{secret}-passed-earlier", b"test, untried", always_canary=True, no_canary=True)
    node.put(f"{secret}-exempt", b"test, exempt", always_canary=False)
    copy = {"name": f"{secret}-imported", "fields": {"value": base64.b64encode(b"test").decode()}, "imported": True}
    node.request("POST", "/v1/apply", {"secrets": [copy]})
    node.request("PATCH", f"/v1/secrets/{secret}-promoted", {"promote": True})
    node.put(f"{secret}-replaced", b"test, the second on trial", canary=True)
    node.request("POST", f"/v1/secrets/{secret}-replaced/undo", {"why": "test"})
