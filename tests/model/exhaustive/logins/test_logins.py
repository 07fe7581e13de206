"""The first level of the search for lockouts, and longer sequences that once violated an invariant."""

import json
import re

import pytest

from raftsafe.node.rotations import applier

from ..world import APPLIER, NAME
from . import events
from .invariants import happen
from .pods import WEB, WORKER, login_of
from .search import STATES, new_worlds, reach, replay, search
from .world import World

SEQUENCES = [
    "canary | put",
    "two passwords, both in use | put",
    "two passwords, both in use | rotate",
    "two passwords, both in use | put | rotate --force",
    "two passwords, both in use | rotate | rotate --force",
    "two passwords, both in use | put --canary | rotate --force",
    "two passwords, both in use | patch a refused password | rotate --force",
    "two passwords, both in use | the applier is deleted | put | rotate --force | rollback",
    "set by hand | the database holds two logins | add or remove the applier | put --canary | put",
    "set by hand | the database holds two logins | add or remove the applier | put --canary | put --canary",
    "two passwords, both in use | put without overlap | put --canary | put",
    "two passwords, both in use | put without overlap | put --canary | put a value that expires",
    "two passwords, both in use | put without overlap | put --canary without overlap | put",
    "two passwords and a canary | put --not-before without overlap | put --canary | the overlap passes",
    "two passwords, both in use | put --canary | add or remove the applier | add or remove the applier",
    "two passwords, both in use | add or remove the applier | rotate | add or remove the applier",
    "two passwords, both in use | apply from Git for later | put --canary | rotate --force",
    "two passwords and a canary | the applier is deleted | put | a standby takes over",
    "two passwords, one staged | the applier is deleted | web goes offline or returns | put a value that expires",
    "two passwords, both in use | put --canary",
    "two passwords and a canary | put --canary",
    "two passwords, one staged | web goes offline or returns | the canary fails",
    "two logins in use | patch --canary | the canary fails",
    "canary | put --canary | the canary passes",
    "released canary | the canary fails",
    "released canary | a standby takes over",
    "released canary | put --canary | the canary fails",
    "released canary | the applier is deleted | put --canary | a healthy applier starts",
    "canary of another pattern | the canary is released | the worker restarts | rotate --now | the canary fails",
    "set by hand | add or remove the applier | patch --canary | put --not-before",
    "set by hand | add or remove the applier | patch --canary | apply from Git for later",
    "canary at startup | rollback",
    "canary at startup | rollout undo",
    "set by hand | put --applier",
    "idle | patch the password | patch the same password",
    "idle | total loss | the applier is deleted | restore",
    "refused value | total loss | restore",
    "idle | it expires | the applier is deleted | put",
    "refused value | rollback",
    "recreated from Git | a healthy applier starts",
    "idle | rotate --now | an applier starts beside a stale member",
    "no application runs | rotate --now",
    "idle | patch the user name as the password",
    "idle | total loss | apply from Git without access | restore",
    "idle | apply from Git | apply from Git with a canary | the applier is deleted | rollout undo",
    "set by hand | put --canary | add or remove the applier",
    "set by hand | put --canary | rotate --now",
    "set by hand | add or remove the applier | put --canary | put --canary --not-before | put",
    "set by hand | delete or undelete | put --canary --not-before | apply from Git",
    "idle | it expires | put --canary | rotate --now",
    "idle | it expires | put --canary | patch --expires never",
    "idle | rotate | total loss | restore",
    "idle | the applier is deleted | rotate --now | rollback",
    "canary | total loss | restore",
    "canary | delete or undelete | put --canary | rotate --now",
    "canary at startup | rollout undo | patch a refused password",
    "refused value | put --canary --not-before | rotate --force",
    "waiting for an absent applier | put --canary",
    "waiting for an absent applier | put --canary | rollout promote | put --canary",
    "recreated from Git | web goes offline or returns | put --canary --not-before | rollout undo",
    "idle | total loss | put --applier",
    "recreated from Git | put",
    "recreated from Git | put --canary",
    "recreated from Git | patch the password",
    "idle | put without overlap | the worker restarts | put --canary | the canary fails",
    "set by hand | put --canary | add or remove the applier | the canary fails",
    "idle | put --not-before | rotate --now",
    "refused value | put --not-before | put --canary | rotate --now",
    "idle | the applier is deleted | put a value that expires | put --canary | a healthy applier starts | rotate --now",
    "idle | the applier is deleted | it expires | rotate --now | patch --expires never",
    "idle | the applier is deleted | rotate --now | delete or undelete | delete or undelete",
    "set by hand | put --applier | the worker restarts | the overlap passes | restore",
    "idle | put | the worker restarts | the worker starts beside a stale member | the overlap passes",
    "recreated from Git | put --not-before",
    "idle | put --not-before | rotate --force",
    "idle | put with a user name | the worker restarts | put with a user name",
    "idle | the applier is deleted | add or remove the applier | web goes offline or returns | rotate"
    " | add or remove the applier | the database lacks the staged login | web goes offline or returns",
    "recreated from Git | a healthy applier starts | rotate --force",
    "idle | put --not-before | apply another setting",
    "idle | put --not-before | postpone",
    "idle | put --canary --not-before | postpone",
    "idle | the applier stops confirming | put without overlap | put --not-before without overlap",
    "refused value | put --not-before",
    "idle | the applier stops confirming | put --canary | put --canary --not-before",
    "idle | put --not-before | put --canary",
    "canary | the applier stops confirming | put | put --not-before",
    "scheduled without overlap | rotate --now | total loss | restore",
    "scheduled without overlap | put | restore",
    "scheduled without overlap | delete or undelete | restore",
    "idle | put | the applier stops confirming | put a value that expires",
    "idle | the applier stops confirming | put a value that expires, without overlap",
    "idle | the applier stops confirming | put a canary that expires",
    "canary | put --canary | put --not-before without overlap",
    "canary at startup | put --canary | apply from Git for later",
    "set by hand | add or remove the applier | put --canary | put --not-before",
    "idle | total loss | apply from Git for later | restore",
    "idle | total loss | the applier is deleted | put --applier | restore",
    "set by hand | add or remove the applier | apply from Git for later | rotate --now",
    "idle | it expires | put --not-before without overlap | put --canary",
    "three logins in use | put without overlap | put --canary | put --not-before",
    "two logins in use | put --not-before | rotate --force | rollback",
    "three logins in use | put --not-before without overlap | revoke or grant | apply from Git for later",
    "two logins in use | add or remove the applier | put --canary | add or remove the applier",
    "three logins in use | revoke or grant | patch a refused password | apply from Git for later",
    "scheduled without overlap | put --canary | rotate --force | rollback",
    "recreated from Git | put --not-before without overlap | put --canary --not-before | put --canary",
    "three logins in use | revoke or grant | put --canary | revoke or grant",
    "three logins in use | revoke or grant | put --canary --not-before | revoke or grant",
    "idle | rotate --now | the applier is deleted | the majority is lost",
    "canary | a standby takes over",
    "scheduled without overlap | put --canary | the overlap passes | put --not-before without overlap",
    "scheduled without overlap | put --canary | the overlap passes | apply from Git for later",
    "two passwords, both in use | rotate | rotate --force | a standby takes over",
    "two passwords and a canary | put --not-before | rotate --force | put --canary",
    "two passwords, both in use | apply from Git for later | put --canary | the overlap passes",
    "two passwords, one staged | put --not-before | put --canary | the overlap passes",
    "two passwords, both in use | patch a refused password | rotate --force | put",
    "two passwords, both in use | put a value that expires | put --canary | rotate --force",
]


@pytest.mark.parametrize("sequence", SEQUENCES)
def test_sequence_keeps_the_invariants(sequence):
    violations, transcript = replay(*sequence.split(" | "))
    assert not violations, transcript


@pytest.mark.slow
def test_every_event_in_every_state_keeps_the_invariants():
    assert search(STATES, depth=1).shortest == {}


def test_force_retires_the_login_of_a_pod_that_is_not_restarted():
    _, transcript = replay("idle", "put", "rotate --force", "the overlap passes")
    accepted = [line.split()[3:] for line in transcript.partition("# recovery")[0].splitlines() if "database" in line]
    assert [len(logins) for logins in accepted] == [1, 2, 2, 1], transcript


def test_wait_for_room_is_neither_a_refusal_nor_overdue_however_long_the_overlap():
    with new_worlds() as loop:
        world = reach(loop, "two passwords, both in use")
        world.safe(f"patch {NAME} --overlap 2d")
        happen(world, events.restart_worker)
        happen(world, lambda world: world.safe(f"patch {NAME} --field password", b"a third long password"))
        world.outside.clock.seconds += 86_400
        world.settle()
        shown = json.loads(world.safe(f"get {NAME} --json").text)
        assert "waits for room for a third password" in world.safe(f"rollout status {NAME}").text
    assert (shown["applying"]["cause"], shown["rotation"]["overdue"]) == ("not_notified", False)


def test_applier_that_returns_makes_room_for_the_login_that_its_removal_has_released():
    toggle = "add or remove the applier"
    violations, transcript = replay("two passwords, both in use", "put", toggle, toggle)
    last = transcript.partition("# recovery")[0].rpartition("the database accepts")[2]
    assert not violations and re.search(r"job has .* uses (\w+)", last)[1] in last.splitlines()[0], transcript


def test_force_shortens_no_overlap_if_the_applier_fails_for_another_reason():
    _, transcript = replay("two logins in use", "the applier stops confirming", "put", "rotate --force")
    accepted = [line.split()[3:] for line in transcript.partition("# recovery")[0].splitlines() if "database" in line]
    assert len(accepted[-1]) == 3, transcript


def test_overlap_ends_while_a_later_version_is_not_valid_yet():
    with new_worlds() as loop:
        world = reach(loop, "idle")
        for event in (events.put, events.restart_worker):
            happen(world, event)
        happen(
            world, lambda world: events.put(world, f"{events.OVERLAP} --not-before {events.in_seconds(world, 5000)}")
        )
        counts = [len(world.outside.accepted)]
        for _ in range(2):
            happen(world, events.wait)
            counts.append(len(world.outside.accepted))
    assert (counts, world.violations) == ([2, 1, 2], set())


def test_restore_keeps_logins_whose_field_has_changed_in_git_since_the_backup():
    def apply(user):
        declared = {"fields": {"user": user, "password": {"generate": "[a-z]{20}"}}, "overlap": "1h"}
        declared |= {"applier": "shop/applier", "for": ["shop/*"]}
        events.change(world, "apply -f -", json.dumps({"secrets": {NAME: declared}}).encode())
        world.settle()

    with new_worlds() as loop:
        world = World(loop)
        world.ledger.has_applier = True
        for pod in (APPLIER, WEB):
            world.start_pod(pod)
        apply("first")
        happen(world, events.take_backup)
        apply("second")
        for event in (events.delete_applier, events.lose_everything):
            happen(world, event)
        apply("second")
        happen(world, events.restore)
        assert world.pods[WEB].loaded in world.outside.accepted
        assert login_of(world.outside.job.files) in world.outside.accepted
        happen(world, events.replace_applier)
        assert world.pods[WEB].loaded.user == b"second" and world.pods[WEB].loaded in world.outside.accepted


@pytest.mark.parametrize("declared_last", ["first-and-long-enough", "second-and-long-enough"])
def test_restore_releases_a_given_password_that_git_has_recreated(declared_last):
    def apply(password):
        declared = {"fields": {"user": "shop", "password": password}, "applier": "shop/applier", "for": ["shop/*"]}
        events.change(world, "apply -f -", json.dumps({"secrets": {NAME: declared}}).encode())
        world.settle()

    with new_worlds() as loop:
        world = World(loop)
        world.ledger.has_applier = True
        for pod in (APPLIER, WEB):
            world.start_pod(pod)
        apply("first-and-long-enough")
        happen(world, events.delete_applier)
        apply(declared_last)
        for event in (events.take_backup, events.lose_everything):
            happen(world, event)
        apply(declared_last)
        happen(world, events.restore)
        assert {login_of(pod.files) for pod in world.connected} == world.outside.accepted
        happen(world, events.replace_applier)
        assert world.pods[WEB].loaded.password.decode() == declared_last


def declare(world, canary=False, overlap=None, **fields):
    declared = {"fields": fields, "canary": canary, "applier": "shop/applier", "for": ["shop/*"]}
    declared |= {"overlap": overlap} if overlap else {}
    events.change(world, "apply -f -", json.dumps({"secrets": {NAME: declared}}).encode())
    world.settle()


def start(loop, *pods):
    world = World(loop)
    world.ledger.has_applier = True
    for pod in (APPLIER, *pods):
        world.start_pod(pod)
    return world


@pytest.mark.parametrize("canary", [False, True])
@pytest.mark.parametrize(("user", "password"), [("shop", "second-and-long-enough"), ("other", "third-and-long-enough")])
def test_restore_keeps_a_password_waiting_that_the_applier_never_confirmed(canary, user, password):
    with new_worlds() as loop:
        world = start(loop, WEB)
        declare(world, canary, user="shop", password="first-and-long-enough")
        happen(world, events.delete_applier)
        declare(world, canary, user="shop", password="second-and-long-enough")
        for event in (events.take_backup, events.lose_everything):
            happen(world, event)
        declare(world, canary, user=user, password=password)
        text = world.safe("backup restore -", world.outside.backup.file).text
        world.settle()
        assert {login_of(pod.files) for pod in world.connected} == world.outside.accepted
        assert "wait for the applier" in text and "as declared" not in text
        happen(world, events.replace_applier)
        assert world.pods[WEB].loaded.password.decode() == password


def test_restore_does_not_describe_a_secret_that_it_leaves_alone():
    with new_worlds() as loop:
        world = reach(loop, "waiting for an absent applier")
        assert "waits again" not in world.safe("backup restore -", world.outside.backup.file).text


def test_restore_gives_no_overlap_to_a_login_that_now_has_replaced_in_the_new_store():
    with new_worlds() as loop:
        world = reach(loop, "recreated from Git")
        (leaked,) = world.outside.accepted
        happen(world, events.delete_applier)
        events.change(world, f"rotate {NAME} --now")
        events.change(world, "backup restore -", world.outside.backup.file)
        for event in (events.apply, events.replace_applier):
            happen(world, event)
        assert leaked not in world.outside.accepted


def test_scheduled_put_returns_the_database_from_a_cancelled_canary():
    with new_worlds() as loop:
        world = reach(loop, "idle")
        for name in ("put without overlap", "put --canary without overlap", "put --not-before without overlap"):
            happen(world, (events.EVENTS | events.SETUP)[name])
        assert {login_of(pod.files) for pod in world.connected} == world.outside.accepted


def test_scheduled_put_returns_the_database_from_a_canary_of_a_field_without_slots():
    with new_worlds() as loop:
        world = start(loop, WEB)
        declare(world, user="shop", password="first-and-long-enough")
        declare(world, True, "1h", user="shop", password="second-and-long-enough", key={"generate": "[a-z]{20}"})
        assert login_of(world.outside.job.files) not in world.outside.accepted
        happen(world, events.put_for_later)
        assert {login_of(pod.files) for pod in world.connected} == world.outside.accepted


def test_restore_says_that_now_had_replaced_the_released_login():
    _, transcript = replay("idle", "the applier is deleted", "rotate --now", "backup", "total loss", "restore")
    assert "`rotate --now` had replaced the value of version 1" in transcript


def test_restore_leaves_the_applier_its_file_if_the_backup_lacks_the_secret():
    with new_worlds() as loop:
        world = start(loop, WEB)
        happen(world, events.take_backup)
        for event in (events.apply, events.lose_everything, events.apply):
            happen(world, event)
        events.change(world, "backup restore -", world.outside.backup.file)
        world.settle()
        assert world.pods[APPLIER].files == world.pods[WEB].files != {}


def test_restore_names_a_recreated_secret_that_the_backup_lacks():
    declared = {"fields": {"password": {"generate": "[a-z]{20}"}}, "applier": "shop/applier", "for": ["shop/*"]}
    with new_worlds() as loop:
        world = reach(loop, "idle")
        happen(world, events.lose_everything)
        world.safe("apply -f - --allow-suspicious", json.dumps({"secrets": {"shop/newer": declared}}).encode())
        text = world.safe("backup restore -", world.outside.backup.file).text
    assert "shop/newer: the backup lacks it" in text


@pytest.mark.parametrize("withdrawal", ["delete or undelete", "revoke or grant"])
@pytest.mark.parametrize("reconnects", [False, True])
def test_pod_of_a_cancelled_canary_gets_its_file_back_during_the_wait(withdrawal, reconnects):
    with new_worlds() as loop:
        world = reach(loop, "canary")
        for name in ("the applier is deleted", "put", withdrawal):
            happen(world, events.EVENTS[name])
        if reconnects:
            world.load(world.save())
        happen(world, events.EVENTS[withdrawal])
        assert login_of(world.pods[WEB].files) in world.outside.accepted


@pytest.mark.parametrize("loss", ["delete or undelete", "rotate --now"])
def test_restore_into_a_running_store_delivers_the_login_behind_a_refused_one(loss):
    with new_worlds() as loop:
        world = reach(loop, "refused value")
        had = login_of(world.outside.job.files)
        for name in ("rollback", loss, "restore"):
            happen(world, events.EVENTS[name])
        assert {login_of(pod.files) for pod in world.connected} == world.outside.accepted == {had}


@pytest.mark.parametrize("password", ["given-and-long-enough", {"generate": "[a-z]{20}"}])
@pytest.mark.parametrize("backup_has_it", [False, True])
def test_restore_leaves_pods_their_file_if_the_backup_has_no_released_version(password, backup_has_it):
    with new_worlds() as loop:
        world = start(loop, WEB)
        world.end_pod(APPLIER)
        if backup_has_it:
            declare(world, user="shop", password=password)
        happen(world, events.take_backup)
        declare(world, user="shop", password=password)
        for event in (events.replace_applier, events.delete_applier, events.lose_everything):
            happen(world, event)
        declare(world, user="shop", password=password)
        events.change(world, "backup restore -", world.outside.backup.file)
        for _ in range(2):
            world.settle()
            assert login_of(world.pods[WEB].files) in world.outside.accepted
            happen(world, events.replace_applier)
        assert world.member.record.applying is None or (not backup_has_it and password != "given-and-long-enough")
        events.change(world, f"delete {NAME}")
        world.settle()
        assert not world.pods[WEB].files


@pytest.mark.parametrize(("git_fills_it", "revert_waits"), [(False, False), (True, False), (False, True)])
def test_standby_releases_the_login_of_its_latest_backup(git_fills_it, revert_waits):
    with new_worlds() as loop:
        world, backups = start(loop, WEB), []
        for password in ("first-and-long-enough", "second-and-long-enough"):
            declare(world, user="shop", password=password)
            happen(world, events.take_backup)
            backups.append(world.outside.backup.file)
        happen(world, events.delete_applier)
        if revert_waits:
            declare(world, user="shop", password="first-and-long-enough")
            happen(world, events.take_backup)
            backups[1] = world.outside.backup.file
        for event in (events.toggle_web, events.lose_everything):
            happen(world, event)
        events.change(world, "backup restore -", backups[0])
        if git_fills_it:
            declare(world, user="shop", password="second-and-long-enough")
        events.change(world, "backup restore - --replace --yes", backups[1])
        happen(world, events.toggle_web)
        assert {login_of(pod.files) for pod in world.connected} == world.outside.accepted


def test_now_in_a_canary_of_another_pattern_keeps_both_new_logins():
    with new_worlds() as loop:
        world = reach(loop, "canary of another pattern")
        happen(world, events.rotate_now)
        assert {login_of(pod.files) for pod in world.connected} == world.outside.accepted
        assert len(world.outside.accepted) == 2


@pytest.mark.parametrize("rotated", [False, True])
def test_standby_follows_a_backup_in_which_now_waits(rotated):
    with new_worlds() as loop:
        world = reach(loop, "idle")
        first = world.outside.backup.file
        for event in (events.rotate_now,) * rotated + (events.delete_applier, events.rotate_now, events.take_backup):
            happen(world, event)
        (leaked,) = world.outside.accepted
        for event in (events.toggle_web, events.lose_everything):
            happen(world, event)
        events.change(world, "backup restore -", first)
        events.change(world, "backup restore - --replace --yes", world.outside.backup.file)
        happen(world, events.toggle_web)
        assert login_of(world.outside.job.files) == leaked
        for event in (events.apply, events.replace_applier):
            happen(world, event)
        assert leaked not in world.outside.accepted


def test_standby_with_a_new_applier_releases_what_applications_had():
    with new_worlds() as loop:
        world = reach(loop, "set by hand")
        first, old = world.outside.backup.file, world.pods[WEB].loaded.password.decode()
        happen(world, events.toggle_applier)
        declare(world, user="shop", password="second-and-long-enough")
        happen(world, events.delete_applier)
        declare(world, user="shop", password=old)
        for event in (events.take_backup, events.toggle_web, events.lose_everything):
            happen(world, event)
        events.change(world, "backup restore -", first)
        declare(world, user="shop", password=old)
        events.change(world, "backup restore - --replace --yes", world.outside.backup.file)
        happen(world, events.toggle_web)
        assert {login_of(pod.files) for pod in world.connected} == world.outside.accepted


def test_standby_releases_the_login_of_a_backup_that_adds_the_applier():
    with new_worlds() as loop:
        world = reach(loop, "set by hand")
        first = world.outside.backup.file
        for event in (events.put_with_applier, events.rotate_now, events.take_backup, events.delete_applier):
            happen(world, event)
        for event in (events.toggle_web, events.lose_everything):
            happen(world, event)
        events.change(world, "backup restore -", first)
        events.change(world, "backup restore - --replace --yes", world.outside.backup.file)
        happen(world, events.toggle_web)
        assert {login_of(pod.files) for pod in world.connected} == world.outside.accepted


def test_restore_replaces_a_leaked_login_that_a_rollback_has_brought_back():
    with new_worlds() as loop:
        world = reach(loop, "idle")
        (leaked,) = world.outside.accepted
        for name in ("the applier is deleted", "rotate --now", "backup", "a healthy applier starts", "rollback --to 1"):
            happen(world, events.EVENTS[name])
        for event in (events.restart_worker, events.wait, events.restore):
            happen(world, event)
        assert leaked not in world.outside.accepted


@pytest.mark.parametrize("earlier", ["first-and-long-enough", "refused"])
def test_apply_of_a_later_window_alone_is_refused(earlier):
    with new_worlds() as loop:
        world = start(loop, WEB)
        for password in ("first-and-long-enough", earlier, "second-and-long-enough"):
            declare(world, user="shop", password=password)
        declared = {"fields": {"user": "shop", "password": password}, "not-before": events.in_seconds(world, 3000)}
        with pytest.raises(events.NothingHappens, match="pods would lose"):
            events.change(world, "apply -f -", json.dumps({"secrets": {NAME: declared}}).encode())
        world.settle()
        assert world.pods[WEB].files


@pytest.mark.parametrize("write", ["rotate --now", "put without overlap"])
@pytest.mark.parametrize("meanwhile", [(), ("revoke or grant",)])
def test_repeated_restore_keeps_the_version_that_was_forced(write, meanwhile):
    with new_worlds() as loop:
        world = reach(loop, "idle")
        for name in ("the applier is deleted", write, "backup", "a healthy applier starts"):
            happen(world, events.EVENTS[name])
        for name in ("the applier is deleted", "total loss", "restore", "rotate --force", *meanwhile, "restore"):
            happen(world, events.EVENTS[name])
        assert {login_of(pod.files) for pod in world.connected} == world.outside.accepted


@pytest.mark.parametrize("was_deleted", [False, True])
def test_standby_releases_a_login_that_its_first_backup_lacked(was_deleted):
    with new_worlds() as loop:
        world = start(loop, WEB)
        happen(world, events.take_backup)
        first = world.outside.backup.file
        declare(world, user="shop", password="first-and-long-enough")
        for event in (events.take_backup, events.delete_applier, events.lose_everything):
            happen(world, event)
        events.change(world, "backup restore -", first)
        declare(world, user="shop", password="first-and-long-enough")
        if was_deleted:
            events.change(world, f"delete {NAME}")
        events.change(world, "backup restore - --replace --yes", world.outside.backup.file)
        world.settle()
        assert {login_of(world.outside.job.files)} == world.outside.accepted


def test_restore_of_grants_keeps_a_login_that_was_released_since_the_backup():
    with new_worlds() as loop:
        world = reach(loop, "waiting for an absent applier")
        for event in (events.replace_applier, events.restart_worker, events.wait):
            happen(world, event)
        in_use = world.pods[WEB].loaded
        events.change(world, f"grant {NAME} other/*")
        events.change(world, "backup restore - --replace --yes", world.outside.backup.file)
        world.settle()
        assert world.pods[WEB].loaded == in_use and in_use in world.outside.accepted


def test_repeated_restore_of_a_waiting_version_changes_nothing():
    with new_worlds() as loop:
        world = reach(loop, "refused value")
        for event in (events.rotate_now, events.restore):
            happen(world, event)
        version = world.member.record.version
        happen(world, events.restore)
        assert world.member.record.version == version


def test_restore_says_how_to_apply_the_released_login_behind_a_refused_one():
    with new_worlds() as loop:
        world = reach(loop, "refused value")
        for event in (events.rotate_now, events.lose_everything):
            happen(world, event)
        assert "safe rollback" in events.change(world, "backup restore -", world.outside.backup.file)
        events.change(world, f"rollback {NAME}")
        world.settle()
        assert {login_of(pod.files) for pod in world.connected} == world.outside.accepted


@pytest.mark.parametrize(("generated", "overlap"), [("password", {"overlap": "1h"}), ("token", {})])
def test_git_schedules_its_change_again_after_now(generated, overlap):
    with new_worlds() as loop:
        world = start(loop, WEB)
        declare(world, user="shop", password="first-and-long-enough")
        fields = {"user": "shop", "password": "first-and-long-enough", generated: {"generate": "[a-z]{20}"}}
        declared = {"fields": fields, "not-before": events.in_seconds(world, 3000), **overlap}
        for line in ("apply -f -", f"rotate {NAME} --now", "apply -f -"):
            events.change(world, line, json.dumps({"secrets": {NAME: declared}}).encode())
            world.settle()
            assert {login_of(pod.files) for pod in world.connected} == world.outside.accepted
        assert (world.pods[WEB].loaded.password == b"first-and-long-enough") == (generated == "token")


def put_that_expires(world):
    events.put(world, f"{events.OVERLAP} --expires {events.in_seconds(world, 600)}")


def test_now_is_not_repeated_once_a_rollback_has_taken_it_back():
    with new_worlds() as loop:
        world = reach(loop, "idle")
        in_use = world.outside.accepted
        for event in (events.delete_applier, events.rotate_now, events.rollback, put_that_expires, events.wait):
            happen(world, event)
        happen(world, events.replace_applier)
        assert {pod.loaded for pod in world.connected} == world.outside.accepted == in_use


@pytest.mark.parametrize("expires", [False, True])
def test_rollback_of_now_keeps_the_overlap_of_a_login_that_was_set_by_hand(expires):
    with new_worlds() as loop:
        world = reach(loop, "set by hand")
        in_use = world.pods[WORKER].loaded
        for name in ("add or remove the applier", "the applier is deleted", "put", "rotate --now", "rollback --to 1"):
            happen(world, events.EVENTS[name])
        for event in (put_that_expires if expires else events.put, events.wait, events.replace_applier):
            happen(world, event)
        assert in_use in world.outside.accepted


def test_recovered_store_is_no_standby_of_itself():
    with new_worlds() as loop:
        world = reach(loop, "idle")
        for name in ("the applier is deleted", "put without overlap", "backup", "a healthy applier starts"):
            happen(world, events.EVENTS[name])
        earlier = world.outside.backup.file
        for event in (events.delete_applier, events.take_backup, events.recover):
            happen(world, event)
        events.change(world, "backup restore - --replace --yes", earlier)
        world.settle()
        assert {login_of(pod.files) for pod in world.connected} == world.outside.accepted


def test_applier_that_git_has_added_confirms_after_a_recovery():
    with new_worlds() as loop:
        world = World(loop)
        world.start_pod(WEB)
        happen(world, events.SETUP["apply from Git without access"])
        happen(world, lambda world: events.change(world, f"grant {NAME} shop/app"))
        for event in (events.apply, events.take_backup, events.recover, events.replace_applier):
            happen(world, event)
        assert world.member.record.applying is None and world.pods[APPLIER].files == world.pods[WEB].files


@pytest.mark.parametrize(
    ("withdrawal", "end"), [(events.expire, events.extend), (events.toggle_deletion, events.toggle_deletion)]
)
def test_wait_after_a_recovery_begins_when_a_withdrawn_secret_returns(withdrawal, end):
    with new_worlds() as loop:
        world = reach(loop, "idle")
        for event in (withdrawal, events.delete_applier):
            happen(world, event)
        world.member.store.recover(world.member.store.keys, world.outside.clock.wall_ms())
        assert "not confirmed" not in world.safe(f"get {NAME}").text
        happen(world, end)
        assert "not confirmed" in world.safe(f"get {NAME}").text


def test_longer_overlap_applies_while_a_later_version_is_scheduled():
    with new_worlds() as loop:
        world = reach(loop, "idle")
        for event in (events.put, events.restart_worker):
            happen(world, event)
        scheduled = f"{events.OVERLAP} --not-before {events.in_seconds(world, 50_000)}"
        happen(world, lambda world: events.put(world, scheduled))
        events.change(world, f"patch {NAME} --overlap 90m")
        counts = []
        for _ in range(2):
            happen(world, events.wait)
            counts.append(len(world.outside.accepted))
        assert counts == [2, 1]


@pytest.mark.parametrize("is_generated", [True, False])
def test_now_ends_the_login_even_if_its_replacement_expires_before_the_applier_returns(is_generated):
    with new_worlds() as loop:
        world = reach(loop, "idle" if is_generated else "set by hand")
        if not is_generated:
            happen(world, events.toggle_applier)
        (leaked,) = world.outside.accepted
        for event in (events.delete_applier, put_that_expires):
            happen(world, event)
        for event in (events.rotate_now, events.wait, events.replace_applier):
            happen(world, event)
        assert {login_of(pod.files) for pod in world.connected} == world.outside.accepted != {leaked}


def test_scheduled_put_is_not_overdue_at_its_release():
    with new_worlds() as loop:
        world = reach(loop, "idle")
        scheduled = f"{events.OVERLAP} --not-before {events.in_seconds(world, 7000)}"
        happen(world, lambda world: events.put(world, scheduled))
        overdue = []
        for _ in range(3):
            happen(world, events.wait)
            overdue.append("overdue" in world.safe(f"get {NAME}").text)
        assert overdue == [False, False, True]


def test_apply_says_that_it_has_kept_a_later_start():
    with new_worlds() as loop:
        world = reach(loop, "idle")
        start_time = events.in_seconds(world, 3000)
        for name in ("apply from Git for later", "apply from Git"):
            happen(world, events.EVENTS[name])
        assert f"is not valid before {start_time}" in world.transcript[-1]


def test_applier_is_not_removed_while_it_keeps_a_scheduled_version_from_pods():
    with new_worlds() as loop:
        world = reach(loop, "scheduled without overlap")
        with pytest.raises(events.NothingHappens, match="pods would lose"):
            events.toggle_applier(world)


def test_expiry_before_a_scheduled_version_is_refused_with_the_way_out():
    with new_worlds() as loop:
        world = reach(loop, "scheduled without overlap")
        code, text = world.safe(f"patch {NAME} --expires {events.in_seconds(world, 60)}")
        assert code == 1 and "version 2" in text and f"safe rollback {NAME}" in text


def test_refused_value_is_rolled_back_above_the_quota():
    with new_worlds() as loop:
        world = start(loop, WEB)
        for password in ("first-and-long-enough", "refused"):
            declare(world, user="shop", password=password)
        events.change(world, "quota set shop --bytes 1")
        happen(world, events.rollback)
        assert world.member.record.applying is None
        assert world.safe(f"patch {NAME} --field password", b"a" * 100).code == 1


@pytest.mark.parametrize("is_restored", [False, True])
@pytest.mark.parametrize("writes_a_field", [False, True])
def test_pods_follow_the_store_once_it_is_restored_and_the_applier_is_removed(is_restored, writes_a_field):
    """The backup lacks the secret. Before the restore, the store cannot know that, so pods keep their login."""
    password = {"generate": "[a-z]{20}"}
    with new_worlds() as loop:
        world = start(loop, WEB)
        happen(world, events.take_backup)
        declare(world, user="shop", password=password)
        for event in (events.delete_applier, events.lose_everything):
            happen(world, event)
        lost = login_of(world.pods[WEB].files)
        declare(world, user="shop", password=password)
        if is_restored:
            events.change(world, "backup restore -", world.outside.backup.file)
        world.settle()
        assert lost and login_of(world.pods[WEB].files) == lost
        declared = {"fields": {"user": "other", "password": password}, "overlap": "1h", "applier": "never"}
        apply = "apply -f -", json.dumps({"secrets": {NAME: declared}}).encode()
        assert "logins" in events.change(world, *(apply if writes_a_field else [f"patch {NAME} --applier never"]))
        world.settle()
        assert login_of(world.pods[WEB].files) == (login_of(events.newest(world)) if is_restored else lost)


def test_declared_schedule_without_overlap_is_refused():
    declared = {"fields": {"password": {"generate": "[a-z]{20}"}}, "applier": "shop/applier", "rotate-every": "30d"}
    with new_worlds() as loop:
        text = World(loop).safe("apply -f -", json.dumps({"secrets": {NAME: declared}}).encode()).text
    assert "without an overlap" in text


def test_reveal_says_that_applications_do_not_have_the_value():
    with new_worlds() as loop:
        world = reach(loop, "refused value")
        texts = [world.safe(f"get {NAME} --reveal --json {options}").text for options in ("", "--version 1")]
    assert ["waits for the applier" in text for text in texts] == [True, False]


def test_search_reports_a_store_that_does_not_wait_for_the_applier(monkeypatch):
    monkeypatch.setattr(applier, "cause", lambda *_: None)
    assert "an application is locked out, after `patch a refused password`" in search(["idle"], depth=1).shortest
