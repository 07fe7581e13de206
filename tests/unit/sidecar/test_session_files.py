"""The session when files cannot be written or rendered, and what it reports of the application."""

from raftsafe.sidecar.actions import Exit, Log
from raftsafe.sidecar.files import schedule
from raftsafe.sidecar.files.inventory import FilesUpdate, SavedState
from raftsafe.sidecar.settings.notify_rule import RESTART_DUE
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import reasons

from .session_steps import CHANCE, ROUTE, deliver, live, made, of, secret, sent, sync


def test_a_full_volume_keeps_the_batch_and_tries_again():
    session = live(made(saved=SavedState({"a/b": 1}, {}, 1)), heartbeat_ms=60_000)
    session.on_message(1, CHANCE, secret(version=2))
    [update] = of(FilesUpdate, session.on_message(1, CHANCE, sync()))
    [receipt] = sent(m.Receipt, session.on_write_failed(1, 1000, update, reasons.NO_SPACE))
    assert receipt.error == reasons.NO_SPACE and receipt.placed == {"a/b": 1} and receipt.index == 1
    assert session.status(1)["error"] == reasons.NO_SPACE
    session.on_stream_lost(2.5, CHANCE, "gone")
    [update] = of(FilesUpdate, session.on_timer(1 + schedule.RETRY_SECONDS, CHANCE))
    assert update.changes["a/b"].version == 2
    session.on_written(7, 2000, update)
    assert session.held == {"a/b": 2} and session.status(7)["error"] == ""


def test_unwritten_removal_is_not_confirmed():
    """Else a grant given back in the meantime would not be sent again, and the removal would still be carried out."""
    session = live(made(saved=SavedState({"a/b": 1}, {}, 1)))
    session.on_message(1, CHANCE, m.Gone("a/b", reasons.NOT_GRANTED))
    [update] = of(FilesUpdate, session.on_message(1, CHANCE, sync()))
    session.on_write_failed(1, 1000, update, reasons.NO_SPACE)
    session.on_stream_lost(5, CHANCE, "gone")
    [hello] = sent(m.Hello, session.on_connected(5, ROUTE, "token", None))
    assert hello.have == {}


def test_render_failure_is_reported_and_retried_later():
    session = live(made(), heartbeat_ms=60_000)
    session.on_message(1, CHANCE, secret())
    [update] = of(FilesUpdate, session.on_message(1, CHANCE, sync()))
    [receipt] = sent(m.Receipt, session.on_written(1, 1000, update, {}, {"x": "x: " + "long " * 1000}))
    assert receipt.error == reasons.RENDER_FAILED and receipt.report.render.startswith("x: long")
    assert len(receipt.report.render) == m.MAX_TEXT, "what the wire holds"
    assert not of(FilesUpdate, session.on_timer(1 + schedule.RETRY_SECONDS, CHANCE))
    [update] = of(FilesUpdate, session.on_message(2, CHANCE, sync(11, full=False)))  # a SYNC tries at once
    session.on_written(2, 2000, update, {}, {"x": "x: no"})
    [update] = of(FilesUpdate, session.on_timer(2 + schedule.RENDER_RETRY_SECONDS, CHANCE))
    [receipt] = sent(m.Receipt, session.on_written(62, 2000, update))
    assert (receipt.error, receipt.report.render) == ("", "") and session.status(62)["render"] == ""


def test_kept_file_is_reported_and_retried_while_its_secrets_count_as_placed():
    session = live(made(saved=SavedState({"a/a": 1}, {}, 1, complete=True)), heartbeat_ms=60_000)
    session.on_message(1, CHANCE, secret(version=2))
    [update] = of(FilesUpdate, session.on_message(1, CHANCE, sync()))
    actions = session.on_written(1, 1000, update, {}, {"x": "x: no"})
    [receipt] = sent(m.Receipt, actions)
    assert Log("x: no (render_failed); all other files are still updated") in actions and 2 in receipt.placed.values()
    assert (receipt.error, receipt.report.render) == (reasons.RENDER_FAILED, "x: no")
    [again] = of(FilesUpdate, session.on_timer(1 + schedule.RENDER_RETRY_SECONDS, CHANCE))
    assert not again.changes and not of(Log, session.on_written(61, 1000, again, {}, {"x": "x: no"})), "said once"
    [again] = of(FilesUpdate, session.on_timer(61 + schedule.RENDER_RETRY_SECONDS, CHANCE))
    assert sent(m.Receipt, session.on_written(121, 1000, again))[0].error == "" == session.status(121)["render"]


def test_hidden_secret_is_not_reported_as_placed():
    session = live(made(saved=SavedState({"a/a": 1, "a/b": 1}, {}, 1, complete=True)), heartbeat_ms=60_000)
    [update] = of(FilesUpdate, session.on_message(1, CHANCE, sync(full=False)))
    actions = session.on_written(1, 1000, update, hidden={"a/a": "a/a has no file"})
    assert Log("a/a has no file") in actions and session.held == {"a/a": 1, "a/b": 1}
    assert sent(m.Receipt, actions)[0].placed == {"a/b": 1} and session.status(1)["render"] == "a/a has no file"
    [update] = of(FilesUpdate, session.on_message(2, CHANCE, sync(11, full=False)))
    assert not of(Log, session.on_written(2, 1000, update, hidden={"a/a": "a/a has no file"}))
    [update] = of(FilesUpdate, session.on_message(3, CHANCE, sync(12, full=False)))
    assert sent(m.Receipt, session.on_written(3, 1000, update))[0].placed == {"a/a": 1, "a/b": 1}


def test_an_init_run_waits_for_a_file_that_cannot_be_rendered():
    session = live(made(mode="init", saved=SavedState({"a/a": 1}, {}, 1, complete=True)))
    [update] = of(FilesUpdate, [*session.on_message(1, CHANCE, secret()), *session.on_message(1, CHANCE, sync())])
    assert not of(Exit, session.on_written(1, 1000, update, {"x": "x: no"}, {"x": "x: no"}))
    [end] = of(Exit, session.on_timer(61, CHANCE))
    assert end.code == 1 and "x: no" in end.message


def test_removal_is_written_even_if_the_rest_fails():
    session = live(made(saved=SavedState({"a/a": 1, "a/b": 1}, {}, 1)), heartbeat_ms=60_000)
    session.on_message(1, CHANCE, secret(version=2))
    session.on_message(1, CHANCE, m.Gone("a/a", reasons.EXPIRED))
    [whole] = of(FilesUpdate, session.on_message(1, CHANCE, sync()))
    actions = session.on_write_failed(1, 1000, whole, reasons.NO_SPACE)
    [part] = of(FilesUpdate, actions)
    assert dict(part.changes) == {"a/a": None} and part.partial and part.index == 1, "no SYNC is in place by it"
    [receipt] = sent(m.Receipt, session.on_written(1, 1000, part, {"y": "y is removed"}))
    assert receipt.placed == {"a/b": 1} and receipt.index == 1 and receipt.error == reasons.NO_SPACE
    assert receipt.report.render == "y is removed" == session.status(1)["render"]
    [again] = of(FilesUpdate, session.on_timer(1 + schedule.RETRY_SECONDS, CHANCE))
    assert again.changes.keys() == {"a/b"} and not again.partial and again.index == 10
    assert not of(FilesUpdate, session.on_write_failed(61, 1000, again, reasons.NO_SPACE)), "nothing left to remove"


def test_failed_partial_update_is_retried_only_with_the_full_update():
    session = live(made(saved=SavedState({"a/a": 1}, {}, 1)), heartbeat_ms=60_000)
    session.on_message(1, CHANCE, m.Gone("a/a", reasons.EXPIRED))
    [whole] = of(FilesUpdate, session.on_message(1, CHANCE, sync()))
    [part] = of(FilesUpdate, session.on_write_failed(1, 1000, whole, reasons.NO_SPACE))
    assert not of(FilesUpdate, session.on_write_failed(1, 1000, part, reasons.NO_SPACE)) and session.held == {"a/a": 1}
    [again] = of(FilesUpdate, session.on_timer(1 + schedule.RETRY_SECONDS, CHANCE))
    assert dict(again.changes) == {"a/a": None} and not again.partial


def test_dropped_file_is_logged_once_and_reported_while_it_is_absent():
    session = live(made(saved=SavedState({"a/a": 1}, {}, 1)), heartbeat_ms=60_000)
    session.on_message(1, CHANCE, m.Gone("a/a", reasons.EXPIRED))
    [update] = of(FilesUpdate, session.on_message(1, CHANCE, sync()))
    actions = session.on_written(1, 1000, update, {"y": "y is removed"})
    [receipt] = sent(m.Receipt, actions)
    assert Log("y is removed") in actions and receipt.error == "" and receipt.report.render == "y is removed"
    [update] = of(FilesUpdate, session.on_message(2, CHANCE, sync(11, full=False)))
    actions = session.on_written(2, 1000, update, {"y": "y is removed"})
    assert not of(Log, actions) and session.status(2)["render"] == "y is removed"
    [update] = of(FilesUpdate, session.on_message(3, CHANCE, sync(12, full=False)))
    assert sent(m.Receipt, session.on_written(3, 1000, update))[0].report.render == "" == session.status(3)["render"]


def test_init_run_waits_for_a_dropped_file():
    session = live(made(mode="init"))
    [update] = of(FilesUpdate, [*session.on_message(1, CHANCE, secret()), *session.on_message(1, CHANCE, sync())])
    assert not of(Exit, session.on_written(1, 1000, update, {"y": "y is removed"}))
    [end] = of(Exit, session.on_timer(61, CHANCE))
    assert end.code == 1 and "y is removed" in end.message


def test_notification_result_is_in_every_later_receipt():
    session = live(made())
    [receipt] = sent(m.Receipt, session.on_report(1, 1000, m.Report("", "refused", 3, 1, told=9, unwell="refused")))
    assert (receipt.report.notify, receipt.report.notified, receipt.report.notify_failed) == ("refused", 3, 1)
    assert (receipt.report.told, receipt.report.unwell, session.status(1)["unwell"]) == (9, "refused", "refused")
    session.on_message(1, CHANCE, secret())
    [update] = of(FilesUpdate, session.on_message(1, CHANCE, sync()))
    [receipt] = sent(m.Receipt, session.on_written(1, 1000, update, report=m.Report("", "", 3, 1, told=9)))
    assert receipt.report.notified == 3 and session.status(1)["notify_failed"] == 1
    assert receipt.index == 10 and receipt.report.told == session.status(1)["told"] == 9, "it has not heard of it yet"
    session.on_stream_lost(2, CHANCE, "x")
    assert not sent(m.Receipt, session.on_report(3, 1000, m.Report("", "", 4, 1))), "nobody to tell"


def test_render_failure_makes_the_application_unhealthy():
    session = live(made())
    session.on_message(1, CHANCE, secret())
    [update] = of(FilesUpdate, session.on_message(1, CHANCE, sync()))
    [receipt] = sent(m.Receipt, session.on_written(1, 1000, update, {}, {"x": "x: no such field"}))
    assert (receipt.report.told, receipt.report.unwell) == (10, "x: no such field")
    [receipt] = sent(m.Receipt, session.on_written(2, 2000, update))
    assert (receipt.report.told, receipt.report.unwell) == (10, "")


def test_dropped_file_is_logged_once():
    session = live(made())
    for index, logged in ((10, True), (11, False)):
        session.on_message(1, CHANCE, secret(version=index))
        [update] = of(FilesUpdate, session.on_message(1, CHANCE, sync(index)))
        assert (Log("y is removed") in session.on_written(1, 1000, update, {"y": "y is removed"})) is logged
    assert session.status(1)["render"] == "y is removed"


def test_no_restart_is_requested_before_the_first_write():
    session = live(made())
    assert not sent(m.Receipt, session.on_report(1, 1000, m.Report(notify=RESTART_DUE)))
    deliver(session, sync())
    assert sent(m.Receipt, session.on_report(2, 1000, m.Report(notify=RESTART_DUE)))
