"""What users type and what happens to pods. Each event records in the ledger what the manual lets its user expect."""

import base64
import functools
import json
import re
import secrets
from collections.abc import Callable

from raftsafe.model.canaries import Cause
from raftsafe.node.backup.header import RECOVERY_KEY
from raftsafe.node.store.plan import Plan
from raftsafe.node.store.verdict import Undone, Verdict
from raftsafe.terminal import output

from ....fakes.plans import passed, plan_of, released
from ..world import APPLICATION, APPLIER, NAME
from .pods import SLOTS, WEB, WORKER, Fields, login_of, logins_in
from .shape import Shape
from .world import Backup, World

PATTERNS = {"user": "app_[a-z]{10}", "password": "[a-z]{20}"}
GENERATE = " ".join(f"--generate {field}={pattern}" for field, pattern in PATTERNS.items())
OVERLAP = f"{GENERATE} --overlap 1h"
NO_OVERLAP = f"{GENERATE} --rotate-every 30d --overlap never"
ACCESS = f"--for shop/{APPLICATION} --for shop/{APPLIER}"
BY_HAND = b"shop"
"""The user name that the store has not generated."""
UNDO_WARNING = "is undone, its pods lose their login"
WARNING = re.compile("logins|without overlap")

Event = Callable[[World], None]
EVENTS: dict[str, Event] = {}
SETUP: dict[str, Event] = {}
"""Events that only lead to a starting state, or belong to a single scenario."""


class NothingHappens(Exception):
    """The event is impossible in this state, or `safe` has refused it with this text."""


def event(name: str, among: dict[str, Event] = EVENTS, **options):
    def register(function):
        among[name] = functools.partial(function, **options)
        return function

    return register


def only_if(condition: object) -> None:
    if not condition:
        raise NothingHappens("")


def newest(world: World) -> Fields:
    return next(reversed(world.member.versions().values()), {})


def change(world: World, line: str, stdin: bytes = b"") -> str:
    """Type a command, and return what it printed."""
    before = world.member.record
    code, text = world.safe(line, stdin)
    # The user insists, so that those states are explored too.
    if code and ("its applier would" in text or "without its overlap" in text):
        code, text = world.safe(f"{line} --allow-suspicious", stdin)
    if code:
        after = world.member.record
        world.require((before and before.edited) == (after and after.edited), "safe fails, but changes the secret")
        raise NothingHappens(text)
    if "so pods lose it" in text:
        world.ledger.may_be_withdrawn = True
        world.ledger.give_up(world.ledger.known)
    is_same_canary = bool(before and before.trying and world.member.record.trying)
    world.ledger.knows_of_undo = UNDO_WARNING in text or (is_same_canary and world.ledger.knows_of_undo)
    return text


def write(world: World, line: str, stdin: bytes = b"") -> str:
    """Type a command that makes a version."""
    ledger, in_use = world.ledger, login_of(world.outside.job.files)
    version = world.member.record.version if world.member.record else 0
    knew_of_undo, on_trial = ledger.knows_of_undo, login_of(newest(world))
    text, fields = change(world, line, stdin), newest(world)
    if knew_of_undo and "is discarded" in text and _is_scheduled(world):  # until its date, that is an undo
        ledger.give_up(frozenset([on_trial]))
    if ledger.is_lost and not line.startswith("apply"):  # a store cannot keep values that it never had
        ledger.is_lost = bool(world.member.record.canary)
        ledger.give_up(ledger.known, was_told=is_warned(world, text))
    if not _gives_up_overlap(world, version, was_told=is_warned(world, text)) and "without overlap" in text:
        world.require(in_use not in logins_in(fields) - {login_of(fields)}, "safe says `without overlap`, but has one")
    return text


def _gives_up_overlap(world: World, after_version: int, *, was_told: bool) -> bool:
    """Note whether a new version has no overlap, as the user chose for it or for the one that it goes back to."""
    new = (fields for number, fields in world.member.versions().items() if number > after_version)
    single = [login_of(fields) for fields in new if "password.previous" not in fields]
    for login in single:
        world.ledger.give_up(world.ledger.known - {login}, was_told=was_told)
    return bool(single)


def is_warned(world: World, text: str) -> bool:
    return not world.ledger.has_applier or bool(WARNING.search(text))


def in_seconds(world: World, seconds: int) -> str:
    return output.when(world.outside.clock.wall_ms() + seconds * 1000)


# Writes


@event("put by hand", SETUP)
def put_by_hand(world):
    fields = {"user": BY_HAND.decode(), "password": secrets.token_hex(10)}
    declared = {"fields": fields, "for": [f"shop/{APPLICATION}", f"shop/{APPLIER}"]}
    write(world, "apply -f -", json.dumps({"secrets": {NAME: declared}}).encode())


@event("put")
@event("put --canary", options=f"{OVERLAP} --canary")
@event("put without overlap", options=NO_OVERLAP)
@event("put --canary with a longer password", SETUP, options=f"{OVERLAP.replace('{20}', '{24}')} --canary")
@event("put --canary without overlap", SETUP, options=f"{NO_OVERLAP} --canary")
def put(world, options=OVERLAP):
    only_if(world.member.record and world.member.record.grants)
    _put_anew(world, options)
    world.ledger.is_withdrawn = False


def _put_anew(world: World, options: str) -> None:
    """Clear the schedule and the window unless `options` set them. Repeat the other fields, and a deletion's grants."""
    record = world.member.record
    more = [f"{option} never" for option in ("--rotate-every", "--not-before", "--expires") if option not in options]
    more += [f"--for {grant}" for grant in record.grants] if record and record.deleted else []
    others = {field: value.decode() for field, value in newest(world).items() if field in ("host", "key")}
    more += ["--from-json -"] if others else []
    write(world, f"put {NAME} {options} {' '.join(more)}", json.dumps(others).encode() if others else b"")


@event("put --applier")
def put_with_applier(world):
    """The manual's command."""
    only_if(not world.ledger.has_applier or not world.member.record)
    _put_anew(world, f"{OVERLAP} --rotate-every 30d --applier shop/{APPLIER} {ACCESS}")
    world.ledger.has_applier, world.ledger.is_granted, world.ledger.is_withdrawn = True, True, False


@event("put with a user name", SETUP)
def put_with_user(world):
    """The store does not generate that field, so it has no slots."""
    text = write(
        world,
        f"put {NAME} --field user --generate password={PATTERNS['password']} --overlap 1h",
        secrets.token_hex(4).encode(),
    )
    world.ledger.give_up(world.ledger.known, was_told=is_warned(world, text))


@event("apply from Git")
@event("apply from Git with a canary", SETUP, canary=True)
@event("apply from Git without access", SETUP, with_access=False)
@event("apply from Git for later", starts_in=3000)
def apply(world, canary=False, with_access=True, starts_in=0):
    """It keeps the generated values, and changes another field."""
    ledger, was_deleted = world.ledger, not world.member.record or world.member.record.deleted
    only_if(ledger.has_applier or not ledger.is_lost)  # Git has the applier only if the lost store had it
    only_if(ledger.has_applier or not starts_in)  # otherwise, it withdraws the secret until then
    fields = {field: {"generate": pattern} for field, pattern in PATTERNS.items()} | {"host": secrets.token_hex(4)}
    access = {"applier": f"shop/{APPLIER}", "for": [f"shop/{APPLICATION}", f"shop/{APPLIER}"]} if with_access else {}
    declared = {"fields": fields, "overlap": "1h", "canary": canary, **access}
    declared |= {"not-before": in_seconds(world, starts_in)} if starts_in else {}
    write(world, "apply -f -", json.dumps({"secrets": {NAME: declared}}).encode())
    ledger.has_applier |= with_access
    ledger.is_granted |= with_access
    ledger.is_withdrawn &= not was_deleted


@event("patch the password", choose=lambda fields: secrets.token_hex(10).encode())
@event("patch the same password", choose=lambda fields: fields["password"])
@event("patch a refused password", choose=lambda fields: secrets.token_hex(4).encode())
@event("patch the user name as the password", SETUP, choose=lambda fields: fields["user"])
@event("patch --canary", choose=lambda fields: secrets.token_hex(10).encode(), options="--canary")
def patch_password(world, choose, options=""):
    only_if(world.member.record and world.ledger.has_applier)
    write(world, f"patch {NAME} --field password {options}", choose(newest(world)))


@event("add or remove the applier")
def toggle_applier(world):
    only_if(not world.ledger.is_lost)
    change(world, f"patch {NAME} --applier {'never' if world.ledger.has_applier else f'shop/{APPLIER}'}")
    world.ledger.has_applier = not world.ledger.has_applier
    world.disconnect(APPLIER)


@event("rollback")
@event("rollback --to 1", options="--to 1")
def rollback(world, options=""):
    text = write(world, f"rollback {NAME} {options}")
    is_leaked = login_of(newest(world)) in world.ledger.leaked and newest(world)["user"] != BY_HAND
    world.require(not is_leaked or "brings back" in text, "a rollback brings back a leaked login without a warning")
    announced = (slot for slot in SLOTS if not slot or re.search(f"brings back .*password{slot}", text))
    world.ledger.bring_back({login_of(newest(world), slot) for slot in announced})


@event("rotate")
def rotate(world):
    write(world, f"rotate {NAME}")


@event("rotate --now")
def rotate_now(world):
    in_use = login_of(world.outside.job.files)
    text, ledger = write(world, f"rotate {NAME} --now"), world.ledger
    ledger.give_up(ledger.known, was_told=is_warned(world, text))
    kept = {login for login in ledger.known if login.user == BY_HAND} if "all were kept" in text else set()
    ledger.leaked |= ledger.known - kept
    if in_use in ledger.leaked and APPLIER in world.pods and ledger.has_applier and not ledger.is_lost:
        world.settle()
        world.require(in_use not in world.outside.accepted, "--now waits although the applier runs")


@event("rotate --force")
def rotate_force(world):
    awaits_applier = world.member.record and world.member.record.awaits_applier
    text, ledger = change(world, f"rotate {NAME} --force"), world.ledger
    ledger.give_up(ledger.known, was_told=is_warned(world, text))
    world.require(not awaits_applier or "applier, so logins" in text, "safe does not warn that the applier is skipped")
    ledger.forced |= "applier, so logins" in text
    ledger.is_lost &= "from a lost store" not in text


# Canaries


def _plan(world: World) -> Plan:
    canary = world.member.record and world.member.record.trying
    only_if(canary and canary.plan)
    return canary.plan


def _commit(world: World, *decisions: Plan | Verdict) -> None:
    before = world.member.record
    for decision in decisions:
        world.loop.run_until_complete(world.member.canaries.commit(decision))
    only_if(world.member.record is not before)
    _gives_up_overlap(world, before.version, was_told=world.ledger.knows_of_undo or not world.ledger.has_applier)


@event("the canary is released", SETUP)
def release_canary(world):
    _commit(world, released(_plan(world)))


@event("the canary passes")
def pass_canary(world):
    _commit(world, released(_plan(world)), passed(f"shop/{WEB}"))


@event("the canary fails")
def fail_canary(world):
    _commit(world, Undone(Cause.CHECK_FAILED, _plan(world).participants[0].pod, "it is unhealthy"))


@event("the canary restarts the worker", SETUP)
def try_in_worker(world):
    """Its new pod gets no files until the plan names it."""
    web, *_ = _plan(world).participants
    world.start_pod(WORKER)
    _commit(world, plan_of(web, world.pods[WORKER].as_first_pod()))


@event("rollout undo", verb="undo")
@event("rollout promote", verb="promote")
def end_canary(world, verb):
    only_if(world.member.record and world.member.record.trying)
    if "all pods get it now" in write(world, f"rollout {verb} {NAME}") and not world.ledger.may_be_withdrawn:
        fields, has_begun = newest(world), not world.member.record.attributes.not_before_ms
        world.settle()
        is_true = login_of(world.outside.job.files) in logins_in(fields) or not (has_begun and world.ledger.is_granted)
        world.require(is_true, "safe says that all pods get a version that waits")


# Windows and withdrawals


@event("it expires")
def expire(world):
    only_if(not world.ledger.is_withdrawn)
    change(world, f"patch {NAME} --expires {in_seconds(world, 2)}")
    world.outside.clock.seconds += 2
    world.ledger.withdraw()


@event("patch --expires never")
def extend(world):
    only_if(world.ledger.may_be_withdrawn)
    change(world, f"patch {NAME} --expires never")
    _end_withdrawal(world)


@event("put a value that expires")
@event("put a value that expires, without overlap", SETUP, options=NO_OVERLAP)
@event("put a canary that expires", SETUP, options=f"{OVERLAP} --canary")
def put_expiring(world, options=OVERLAP):
    """Its window is its own: pods that never get the value keep what they have.

    A file from a lost store has no window, so it follows the only one that the new store knows.
    """
    put(world, f"{options} --expires {in_seconds(world, 600)}")
    world.settle()
    if login_of(world.outside.job.files) == login_of(newest(world)):
        world.ledger.withdraw()
    world.ledger.withdrawn |= {login_of(newest(world))}
    world.ledger.may_be_withdrawn |= any(pod.volume.former for pod in world.applications)
    world.outside.clock.seconds += 600
    world.settle()
    world.ledger.may_be_withdrawn = True


@event("put --canary --not-before", options=f"{OVERLAP} --canary")
@event("put --not-before")
@event("put --not-before without overlap", options=NO_OVERLAP)
def put_for_later(world, options=OVERLAP):
    only_if("--canary" in options or world.ledger.has_applier)  # otherwise, it withdraws the secret until then
    put(world, f"{options} --not-before {in_seconds(world, 3000)}")


def _is_scheduled(world: World) -> bool:
    record = world.member.record
    return bool(record and (record.attributes.not_before_ms or 0) > world.outside.clock.wall_ms())


@event("postpone")
def postpone(world):
    only_if(world.ledger.has_applier and _is_scheduled(world))
    change(world, f"patch {NAME} --not-before {in_seconds(world, 3300)}")


@event("apply another setting")
def apply_setting(world):
    """The file declares the scheduled version, with its window."""
    only_if(world.ledger.has_applier and _is_scheduled(world) and not world.member.record.deleted)
    attributes = world.member.record.attributes
    only_if(attributes.overlap and not world.member.record.trying and "host" not in newest(world))
    fields = {field: {"generate": pattern} for field, pattern in PATTERNS.items()}
    window = {"not-before": output.when(attributes.not_before_ms)}
    declared = {"fields": fields, "overlap": "1h", "rotate-every": "60d", **window}
    change(world, "apply -f -", json.dumps({"secrets": {NAME: declared}}).encode())


@event("delete or undelete")
def toggle_deletion(world):
    if world.member.record and world.member.record.deleted:
        change(world, f"undelete {NAME}")
        _end_withdrawal(world)
    else:
        change(world, f"delete {NAME}")
        world.ledger.withdraw()


def _end_withdrawal(world: World) -> None:
    world.ledger.is_withdrawn, world.ledger.withdrawn = False, world.ledger.withdrawn & world.ledger.leaked


@event("revoke or grant")
def toggle_grant(world):
    only_if(world.member.record and world.member.record.grants)
    change(world, f"{'revoke' if world.ledger.is_granted else 'grant'} {NAME} shop/{APPLICATION}")
    world.ledger.is_granted = not world.ledger.is_granted
    world.ledger.give_up(world.ledger.known)


@event("the overlap passes")
def wait(world):
    world.outside.clock.seconds += 3600


# Backups


@event("backup")
def take_backup(world):
    member, outside = world.member, world.outside
    only_if(not world.ledger.is_lost and not world.ledger.may_be_withdrawn)
    if not member.store.get(RECOVERY_KEY):
        change(world, f"put {RECOVERY_KEY}", base64.b64encode(member.recovery_key))
    file, logins = world.loop.run_until_complete(member.backup()), logins_in(newest(world)) | outside.offered
    snapshot, then = world.save()
    served, canary = then.job.files, member.record and member.record.trying
    if canary and then.job.version == canary.version:  # a restore holds it back even if it was released, and says so
        served = member.versions()[canary.before]
    outside.backup = Backup(file, snapshot, then.ledger, served, logins, Shape(world).present)


@event("total loss")
def lose_everything(world):
    only_if(world.member.record)
    world.start_member(None)
    world.ledger.is_lost = True


@event("restore")
def restore(world, replace=False):
    """After a total loss as the runbook says, and otherwise with --replace."""
    ledger, backup, before = world.ledger, world.outside.backup, world.member.record
    has_changed = before and (before.trying or ledger.may_be_withdrawn or not ledger.is_granted)
    is_plain = ledger.is_lost and not (has_changed or replace)
    text = change(world, "backup restore -" + ("" if is_plain else " --replace --yes"), backup.file)
    had_applier = before is not None and before.attributes.applier
    ledger.has_applier = backup.ledger.has_applier or bool(world.member.record.attributes.applier)
    if had_applier and not ledger.has_applier and login_of(newest(world)) not in world.outside.accepted:
        world.require(WARNING.search(text), "a restore removes the applier and changes the login without a warning")
    ledger.is_granted = backup.ledger.is_granted or (is_plain and before is not None)
    ledger.is_lost = ledger.is_withdrawn = False
    ledger.forced |= backup.ledger.forced
    ledger.bring_back(backup.logins)
    unchanged = (logins_in(backup.served) - backup.ledger.given_up) & world.outside.accepted
    ledger.give_up(ledger.known - unchanged, was_told=is_warned(world, text))
    if backup.served and _is_scheduled(world) and not (is_plain or ledger.forced):
        world.settle()
        is_back = login_of(world.outside.job.files) == login_of(backup.served)
        world.require(is_back or not ledger.has_applier, "a restore does not deliver the login that was in use")
    if before is None:
        restored = map(login_of, world.member.versions().values())
        world.require(not backup.served or login_of(backup.served) in restored, "a backup lacks the login in use")


@event("a standby takes over")
def fail_over(world):
    """The standby had the last backup, and gets one of this moment before pods connect."""
    earlier, in_use = world.outside.backup.file, login_of(world.outside.job.files)
    is_working = world.ledger.has_applier and in_use in world.outside.accepted
    take_backup(world)
    lose_everything(world)
    change(world, "backup restore -", earlier)
    restore(world, replace=True)
    world.settle()
    works = login_of(world.outside.job.files) in world.outside.accepted
    world.require(works or not is_working, "a new pod cannot log in after a failover")


@event("the majority is lost")
def recover(world):
    """The survivor was cut off at the time of the backup. `safe recover` warns that logins fail."""
    ledger, backup = world.ledger, world.outside.backup
    only_if(not ledger.is_lost and ledger.has_applier and backup.ledger.has_applier)
    world.start_member(backup.snapshot)
    world.member.store.recover(world.member.keyring.keys_after_recovery(), world.outside.clock.wall_ms())
    world.start_member(world.save()[0])
    ledger.is_granted, ledger.is_withdrawn = backup.ledger.is_granted, False
    ledger.forced |= backup.ledger.forced
    ledger.bring_back(backup.logins | logins_in(*world.member.versions().values()))
    ledger.give_up(ledger.known)


# Pods


@event("the applier is deleted")
def delete_applier(world):
    only_if(APPLIER in world.pods)
    world.end_pod(APPLIER)


@event("a healthy applier starts")
def replace_applier(world):
    world.start_pod(APPLIER)
    world.outside.applier_confirms = True


@event("the applier stops confirming")
def break_applier(world):
    only_if(APPLIER in world.pods and world.outside.applier_confirms)
    world.outside.applier_confirms = False
    world.disconnect(APPLIER)


@event("an applier starts beside a stale member")
def replace_applier_in_minority(world):
    only_if(world.outside.backup.ledger.has_applier)
    current, _ = world.save()
    world.start_member(world.outside.backup.snapshot, stale=True)
    replace_applier(world)
    world.deliver(only=APPLIER)
    world.start_member(current)


@event("the database holds two logins", SETUP)
def limit_database(world):
    world.outside.holds_two = True


@event("the database lacks the staged login", SETUP)
def forget_staged_login(world):
    """It was kept in step by hand, and nobody has added that one yet."""
    world.outside.accepted -= {login_of(newest(world), ".next")}


@event("the worker starts beside a stale member", SETUP)
def restart_worker_in_minority(world):
    current, _ = world.save()
    world.start_member(world.outside.backup.snapshot, stale=True)
    world.start_pod(WORKER)
    world.deliver(only=WORKER)
    world.start_member(current)


@event("the worker restarts")
def restart_worker(world):
    only_if(world.outside.job.files)  # otherwise the new pod does not start, and the old one stays
    world.start_pod(WORKER)


@event("web goes offline or returns")
def toggle_web(world):
    only_if(WEB in world.pods)
    world.pods[WEB].is_online = not world.pods[WEB].is_online
    world.disconnect(WEB)


@event("the applications are deleted", SETUP)
def delete_applications(world):
    world.end_pod(WEB)
    world.end_pod(WORKER)
