"""The invariants of a world at rest. Those that must hold at every moment are in world.py."""

import contextlib
import re

from ..world import APPLIER, NAME
from . import events
from .events import EVENTS, Event, NothingHappens, newest
from .pods import WEB, WORKER, login_of, logins_in
from .shape import Shape
from .world import World, is_refused

MAX_CHORES = 6
NAMES_A_POD = re.compile(f"shop/({WEB}|{WORKER})")


def happen(world: World, event: Event) -> None:
    """Run an event with its consequences. Raises NothingHappens."""
    event(world)
    world.settle()
    ledger, record, outside = world.ledger, world.member.record, world.outside
    if ledger.is_withdrawn or not ledger.is_granted:
        world.require(not record or not any(pod.files for pod in world.connected), "a withdrawal waits")
    if ledger.may_be_withdrawn and not any(pod.files for pod in world.connected):
        ledger.give_up(ledger.known)  # an undo has led back to the withdrawal
    if record and not ledger.is_lost:
        world.require(bool(record.attributes.applier) == ledger.has_applier, "the applier changes unasked")
    _check_idle_applier(world)
    if outside.job.files and not is_waiting(world) and not ledger.forced and not ledger.is_lost:
        world.require(not (outside.accepted | outside.offered) & ledger.leaked, "a leaked login stays live")
        # Whatever the user gave up earlier, the logins that are delivered now are protected again.
        current = {login_of(pod.files) for pod in world.connected} & outside.accepted
        ledger.given_up, ledger.untold = ledger.given_up - current, ledger.untold - current
        ledger.may_be_withdrawn = False


def _check_idle_applier(world: World) -> None:
    """While no version that waits can be released, the applier has what applications have.

    It never gets a version again that `rotate --now` has replaced, even if a later one has brought its login back.
    """
    record, ledger, in_use = world.member.record, world.ledger, login_of(world.outside.job.files)
    if not (in_use and ledger.has_applier and APPLIER in world.pods) or ledger.is_lost or in_use in ledger.leaked:
        return
    if record.kept and record.kept.withdrawn and in_use in ledger.given_up:
        return
    settled, now_ms = record.settled(), world.outside.clock.wall_ms()
    begins, ends = (record if settled.version == world.outside.job.version else settled).attributes.window
    if record.awaits_applier and not (begins or 0) <= now_ms < (ends or now_ms + 1):
        files = world.pods[APPLIER].files
        world.require(in_use in logins_in(files), "the applier lacks the login in use while nothing can be released")
        delivered = {login_of(pod.files) for pod in world.applications} | ledger.used | {in_use, None}
        world.require(login_of(files) in delivered, "the applier keeps a version that will not be released")


def is_waiting(world: World) -> bool:
    return bool(world.member.record and world.member.record.applying)


def _starts_later(world: World) -> bool:
    """Whether only a canary waits, for the time that the user has set."""
    record = world.member.record
    is_early = (record.attributes.not_before_ms or 0) > world.outside.clock.wall_ms()
    return bool(is_early and record.trying and record.trying.before == world.outside.job.version)


def check_reports(world: World) -> None:
    """What `safe` prints about live values, and its exit code, agree with the pods and the database."""
    if world.member.record and not world.member.record.deleted and world.ledger.is_granted:
        _check_get(world)
        _check_rollout_status(world)
        _check_history(world)


def _check_get(world: World) -> None:
    text, job, ledger = world.safe(f"get {NAME}").text, world.outside.job, world.ledger
    if kept := re.search(r"applications keep version (\d+)(.*)", text):
        named = {int(number) for number in re.findall(r"version (\d+)", kept[0])}
        named |= set(range(int(kept[1]), max(named))) if "earlier" in kept[0] else set()
        is_true = job.version == int(kept[1]) and all(pod.version in named for pod in world.connected if pod.version)
        world.require(is_true, "safe get is wrong about the version that applications keep")
    if settled := re.search(r"(?:pods|the others) have version (\d+)", text):
        world.require(job.version in (0, int(settled[1])), "safe get is wrong about the version outside a canary")
    if "get nothing" in text:
        world.require(not job.files, "safe get says that applications get nothing, but they do")
    if re.search(r"step: +idle", text) and job.files and not (ledger.forced or world.member.record.trying):
        world.require(world.outside.accepted == {login_of(job.files)}, "safe get says idle, but other logins are live")


def _check_rollout_status(world: World) -> None:
    (code, text), record = world.safe(f"rollout status {NAME}"), world.member.record
    all_have_it = all(pod.version == record.version for pod in world.connected)
    if code == 0 and record.grants and (world.applications or not world.ledger.may_be_withdrawn):
        world.require(all_have_it, "safe rollout status succeeds, but pods do not get the version")
    is_complete = all_have_it and all(pod.is_online and pod.version == record.version for pod in world.pods.values())
    worker = world.pods.get(WORKER)
    is_locked_out = worker is not None and worker.loaded not in {None, *logins_in(worker.files)}
    if is_complete and not record.canary and not is_waiting(world) and not is_locked_out:
        is_accepted = code == 0 or "the applier fails its check" in text
        world.require(is_accepted, "safe rollout status fails, but all pods have the version")
    if "no pod gets it any more" in text:
        world.require(not world.outside.job.files, "safe rollout status says expired, but pods get the secret")


def _check_history(world: World) -> None:
    if {pod.loaded for pod in world.connected if pod.files} - {None, login_of(newest(world))}:
        text = world.safe(f"history {NAME} --pods").text
        world.require("you can revoke any other value" not in text, "safe history says to revoke a login in use")


def check_recovery(world: World, recovered: set[int]) -> None:
    """With a healthy applier, one command ends any wait, and a single login remains. This changes the world.

    Many states lead to the same ones on the way, so those that were checked are collected in `recovered`.
    """

    def is_new() -> bool:
        count = len(recovered)
        recovered.add(Shape(world).present)
        return len(recovered) > count

    ledger = world.ledger
    if ledger.is_lost or ledger.is_withdrawn or not (ledger.has_applier and ledger.is_granted):
        return
    if APPLIER not in world.pods or not world.outside.applier_confirms:
        happen(world, events.replace_applier)
    if _lacks_room(world) and not _makes_room(world):
        return
    if is_waiting(world) and is_new():
        _check_corrections(world)
    if world.outside.job.files and not is_waiting(world) and not world.violations and is_new():
        _check_that_one_login_remains(world)


def _lacks_room(world: World) -> bool:
    return world.outside.holds_two and len(logins_in(world.pods[APPLIER].files)) > 2


def _makes_room(world: World) -> bool:
    """A third login gets its turn without a command, once pods have moved on and the overlap has passed.

    If the user has released it without the applier, new pods can log in before that, once its canary has ended.
    """
    for _ in range(MAX_CHORES):
        if _lacks_room(world):
            record, login = world.member.record, login_of(world.outside.job.files)
            is_on_trial = bool(record.trying) and not record.awaits_applier
            may_fail = is_on_trial or login is None or is_refused(login)
            world.require(may_fail or login in world.outside.accepted, "a released login waits for room")
            if not record.trying and record.attributes.has_expired(world.outside.clock.wall_ms()):
                _correct(world, events.put)  # like any secret that has expired, it needs a new value
                break
            happen(world, _next_chore(world, may_undo=is_on_trial) or events.wait)
    world.require(not _lacks_room(world), "a third login waits forever")
    return not _lacks_room(world)


def _check_corrections(world: World) -> None:
    record, job = world.member.record, world.outside.job
    # A canary may wait behind a settled version that expired unconfirmed, if pods would otherwise lose their file.
    has_window = any(record.attributes.window) or (job.files and any(record.settled().attributes.window))
    has_cause = has_window or any(map(is_refused, logins_in(*world.member.versions().values())))
    world.require(has_cause or record.deleted, "a change waits although the applier is healthy")
    if any(map(is_refused, logins_in(*(pod.files for pod in world.applications), job.files))):
        _correct(world, EVENTS["put without overlap"])  # an overlap would keep the refused value that was forced
        return
    if 0 < job.version < record.version:
        saved = world.save()
        _correct(world, lambda world: events.rollback(world, f"--to {job.version}"))
        world.load(saved)
    _correct(world, events.put)


def _correct(world: World, correction: Event) -> None:
    try:
        happen(world, correction)
    except NothingHappens as refusal:
        world.require(NAMES_A_POD.search(str(refusal)), "a correction is refused without naming a pod")
        with contextlib.suppress(NothingHappens):
            happen(world, events.rotate_now)
    if _lacks_room(world) and not _makes_room(world):
        return
    world.require(not is_waiting(world) or _starts_later(world), "a correction does not end the wait")


def _check_that_one_login_remains(world: World) -> None:
    for _ in range(MAX_CHORES):
        if _lacks_room(world) and not _makes_room(world):
            return
        if (chore := _next_chore(world)) is None:
            break
        happen(world, chore)
    if len(world.outside.accepted) > 1:
        happen(world, events.wait)
    loaded = {pod.loaded for pod in world.connected}
    world.require(world.ledger.forced or loaded <= world.outside.accepted, "an application stays locked out")
    world.require(world.ledger.forced or len(world.outside.accepted) == 1, "an unused login outlasts its overlap")


def _next_chore(world: World, *, may_undo: bool = True) -> Event | None:
    """Return what a rotation or a canary still needs before the overlap can begin."""
    if WEB in world.pods and not world.pods[WEB].is_online:
        return events.toggle_web
    if may_undo and world.member.record.trying:
        return EVENTS["rollout undo"]
    if WORKER in world.pods and world.pods[WORKER].started != {} and world.outside.job.files:
        return events.restart_worker
    return None
