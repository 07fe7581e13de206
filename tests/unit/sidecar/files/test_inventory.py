"""Which secrets a pod's inventory accepts, removes and finds after a restart. The session's tests add streams."""

from raftsafe.sidecar.files.inventory import Inventory, SavedState
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import names, reasons


def secret(name="a/b", version=1, index=5):
    return m.Secret(name, version, index, {"value": b"canary"})


def write(made, *secrets, gone=(), index=10, full=True):
    for one in secrets:
        assert made.stage_secret(one)
    for name in gone:
        made.stage_removal(m.Gone(name, reasons.DELETED))
    made.commit(m.Sync(index, False, full))
    action = made.update()
    made.record_written(action)
    return action


def test_floors_survive_a_removal_and_a_restart():
    made = Inventory((), SavedState())
    write(made, secret(version=5))
    action = write(made, gone=["a/b"], full=False)
    assert made.held == {} and action.floors == {"a/b": 5}
    again = Inventory((), SavedState({}, action.floors, 10, True))
    write(again, secret(version=4))
    assert again.held == {}, "older than what was removed"
    write(again, secret(version=5))
    assert again.held == {"a/b": 5}, "granted again"


def test_forgotten_floors_are_those_of_secrets_no_longer_held(monkeypatch):
    monkeypatch.setattr(names, "MAX_SECRETS", 2)
    made = Inventory((), SavedState({"a/z": 1}, {f"a/n{n}": 1 for n in range(6)}))
    made.commit(m.Sync(1, False, False))
    assert list(made.update().floors) == ["a/n3", "a/n4", "a/n5", "a/z"]


def test_staging_reports_when_the_pod_limits_are_exceeded(monkeypatch):
    monkeypatch.setattr(names, "MAX_PENDING", 11)
    made = Inventory((), SavedState())
    assert made.stage_secret(secret("a/b")) and not made.stage_secret(secret("a/c"))


def test_unrequested_secret_is_ignored():
    made = Inventory(("a/b",), SavedState())
    assert made.stage_secret(secret("a/c")) and not made.record_denial(m.Denied("a/c", "not_granted", ""))
    assert not write(made).changes


def test_missing_secret_has_the_reason_from_the_node():
    made = Inventory(tuple(f"a/n{n}" for n in range(10)), SavedState())
    made.record_denial(m.Denied("a/n0", reasons.NOT_YET_VALID, ""))
    made.stage_removal(m.Gone("a/n1", reasons.EXPIRED))
    made.stage_secret(secret("a/n2"))
    assert made.describe_missing().endswith("a/n7 (unavailable) and 2 more"), "no node has said what there is"
    made.commit(m.Sync(10, False, True))
    said = made.describe_missing()
    assert said.startswith("a/n0 (not_yet_valid), a/n1 (expired), a/n2 (not_placed), a/n3 (not_found)")
    made.record_written(made.update())
    assert "a/n2" not in made.describe_missing()


def test_repeated_denial_is_reported_once():
    made = Inventory((), SavedState())
    assert made.record_denial(m.Denied("a/b", "not_granted", "")) and not made.record_denial(
        m.Denied("a/b", "not_granted", "")
    )
    assert made.record_denial(m.Denied("a/b", "expired", ""))


def test_removal_reason_is_logged_after_many_earlier_removals(monkeypatch):
    monkeypatch.setattr(names, "MAX_SECRETS", 3)
    made = Inventory((), SavedState())
    for number in range(10):
        write(made, secret(f"a/n{number}"), full=False)
        made.stage_removal(m.Gone(f"a/n{number}", reasons.EXPIRED))
        assert made.commit(m.Sync(10, False, False)) == [f"a/n{number} will be removed: expired"]
        made.record_written(made.update())
    assert len(made.denied) <= 3


def test_change_committed_during_a_write_stays_pending():
    made = Inventory((), SavedState())
    made.stage_secret(secret("a/b", 1))
    made.commit(m.Sync(10, False, True))
    first = made.update()
    made.stage_secret(secret("a/b", 2, index=11))
    made.stage_secret(secret("a/c", 1, index=11))
    made.commit(m.Sync(11, False, False))
    made.record_written(first)
    assert made.held == {"a/b": 1} and made.written_index == 10 and made.pending
    second = made.update()
    assert set(second.changes) == {"a/b", "a/c"}
    made.record_written(second)
    assert made.held == {"a/b": 2, "a/c": 1} and made.written_index == 11 and not made.pending


def met(store="two", saved=None):
    made = Inventory((), saved or SavedState({"a/b": 4, "a/c": 2}, {"a/gone": 9}, 50, True, "one"))
    made.start_stream_with_hello()
    made.record_welcome(store)
    return made


def test_another_store_is_adopted_only_at_its_first_sync():
    made = met()
    assert (
        made.awaited_store == "two" and made.stage_secret(secret(version=1)) and made.stage_secret(secret("a/gone", 1))
    )
    made.end_stream()
    assert (made.awaited_store, made.store, made.index) == ("", "one", 50) and made.held == {"a/b": 4, "a/c": 2}
    made = met()
    action = write(made, secret(version=1), secret("a/gone", 1), index=7)
    assert (action.store, action.index, action.former) == ("two", 7, frozenset({"a/c"}))
    assert made.held == {"a/b": 1, "a/gone": 1, "a/c": 2} and made.current_store_versions() == {"a/b": 1, "a/gone": 1}
    assert made.start_stream_with_hello() == {"a/b": 1, "a/gone": 1} and made.index == 7
    assert (
        Inventory((), SavedState(made.held, action.floors, 7, True, "two", action.former)).start_stream_with_hello()
        == made.start_stream_with_hello()
    )


def test_former_secret_stays_until_the_new_store_removes_it():
    made = met()
    write(made, gone=["a/b"])
    assert made.held == {"a/b": 4, "a/c": 2} and made.former == {"a/b", "a/c"}
    write(made, gone=["a/b"], full=True)
    assert made.held == {"a/b": 4, "a/c": 2}, "it never had it"
    write(made, secret(version=1), full=False)
    write(made, gone=["a/b"], full=False)
    assert made.held == {"a/c": 2} and made.former == {"a/c"}


def test_node_without_a_store_identity_is_accepted_and_the_first_identity_is_recorded():
    assert met("").awaited_store == "" and met("one").awaited_store == ""
    made = met("one", SavedState({"a/b": 4}, {}, 50, True))
    assert made.awaited_store == "" and made.store == "one" and made.start_stream_with_hello() == {"a/b": 4}


def test_store_change_keeps_pending_removals_and_discards_pending_values():
    made = Inventory((), SavedState({"a/b": 4, "a/c": 2}, {}, 50, True, "one"))
    made.start_stream_with_hello()
    made.stage_removal(m.Gone("a/b", reasons.NOT_GRANTED))
    assert made.stage_secret(secret("a/c", 3))
    made.commit(m.Sync(51, False, True))
    made.end_stream()
    made.start_stream_with_hello()
    made.record_welcome("two")
    said = made.commit(m.Sync(7, False, True))
    assert "recreated" in said[0] and "a/c" in said[1] and "a/b" not in said[1]
    removals = made.removals()
    assert removals is not None and removals.index == 0, "no set of this store is in place by it"
    action = made.update()
    assert action.changes == {"a/b": None} and action.former == {"a/c"}
    made.record_written(action)
    assert made.held == {"a/c": 2} and made.current_store_versions() == {}


def test_write_that_ends_after_a_store_change_counts_as_former():
    """Its templates were rendered while the other store took over."""
    made = Inventory((), SavedState({}, {}, 50, True, "one"))
    made.start_stream_with_hello()
    made.stage_secret(secret("a/b", 3))
    made.commit(m.Sync(51, False, True))
    late = made.update()
    made.end_stream()
    made.start_stream_with_hello()
    made.record_welcome("two")
    made.commit(m.Sync(7, False, True))
    made.record_written(late)
    assert made.held == {"a/b": 3} and made.current_store_versions() == {} and made.written_index == 0


def test_secret_revoked_before_it_was_written_is_not_written():
    """The batch outlives its stream, and the next one knows nothing of it: nobody will say GONE."""
    made = Inventory((), SavedState({"a/b": 1}, {}, 9, True))
    made.start_stream_with_hello()
    made.stage_secret(secret("a/c", 1))
    made.commit(m.Sync(10, False, True))
    late = made.update()
    made.end_stream()
    assert made.start_stream_with_hello() == {"a/b": 1}
    made.commit(m.Sync(11, False, True))
    made.record_written(late)  # its templates were being rendered all the while
    write(made, index=12, full=False)
    assert made.held == {"a/b": 1}


def test_restored_store_removes_secrets_that_it_does_not_send():
    for former in (frozenset(), frozenset({"a/c"})):
        made = Inventory((), SavedState({"a/b": 4, "a/c": 2, "a/d": 9}, {}, 50, True, "one", former))
        made.start_stream_with_hello()
        made.denied["a/d"] = reasons.SEALED
        made.record_welcome("two", heir=True)
        action = write(made, secret(version=1), index=7)
        assert action.changes == {"a/b": secret(version=1), "a/c": None} and made.held == {"a/b": 1, "a/d": 9}
        assert made.former == {"a/d"}, "it is there, and cannot be opened now"
        made.start_stream_with_hello()
        made.record_welcome("three")
        write(made)
        assert made.held == {"a/b": 1, "a/d": 9}, "one built anew knows nothing of it"
