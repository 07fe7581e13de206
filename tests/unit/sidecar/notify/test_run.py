"""The notifier: a burst is one notification, and its result is reported."""

import asyncio
import functools
import socket
import subprocess
import time
from types import SimpleNamespace

import pytest

from raftsafe.sidecar.notify import run as module
from raftsafe.sidecar.notify.run import Notifier
from raftsafe.sidecar.notify.send import Check, Outcome
from raftsafe.sidecar.settings.notify_rule import NotifyRule, VerifyRule

from .... import waiting
from ....fakes.virtual_time import use_virtual_time


@pytest.fixture
async def virtual_time(monkeypatch):
    use_virtual_time()
    clocks = SimpleNamespace(monotonic=asyncio.get_running_loop().time, thread_time=time.thread_time)
    monkeypatch.setattr(module, "time", clocks)


def rig(monkeypatch, answers, verify=None, recheck=0, **options):
    calls, reports = [], []

    async def send(rule, retried_error):
        calls.append(rule)
        return answers.pop(0) if answers else ""

    async def probe(rule, route):
        return Outcome(await send(rule, ""), recheck)

    monkeypatch.setattr(module, "send", send)
    monkeypatch.setattr(module, "probe", probe)
    monkeypatch.setattr(module, "check", lambda rule: Check(is_running=False))
    rule = NotifyRule("signal", "HUP", "app", debounce=0.1, **options)

    def report(one):
        reports.append((one.notify, one.notified, one.notify_failed))

    made = Notifier(rule, verify, lambda: 0.5, report, lambda: reports.append("settled"))
    return made, calls, reports


def change(notifier, app_started=True, index=1):
    notifier.on_files_written(index, True, notifier.follow_up.should_notify(app_started))


eventually = functools.partial(waiting.eventually, seconds=30)


async def test_a_burst_is_one_notification_and_one_report(monkeypatch):
    notifier, calls, reports = rig(monkeypatch, [])
    for _ in range(5):
        change(notifier)
    await eventually(lambda: reports)
    await eventually(lambda: len(reports) == 2)
    assert len(calls) == 1 and reports == ["settled", ("", 1, 0)]


async def test_the_first_set_is_not_notified_unless_asked(monkeypatch, virtual_time):
    notifier, calls, _ = rig(monkeypatch, [])
    change(notifier, False)
    await asyncio.sleep(0.5)
    assert calls == []
    notifier, calls, _ = rig(monkeypatch, [], first=True)
    change(notifier, False)
    await eventually(lambda: calls)


async def test_failed_notification_is_reported_and_retried(monkeypatch, capsys, virtual_time):
    notifier, calls, reports = rig(monkeypatch, ["refused"], retries=1)
    change(notifier)
    await eventually(lambda: reports and reports[-1] == ("", 1, 0))
    assert reports.index("settled") == len(reports) - 2, "not before it is notified"
    assert len(calls) == 2 and "could not be notified: refused" in capsys.readouterr().err


async def test_internal_error_counts_as_a_failed_notification(monkeypatch):
    notifier, _, reports = rig(monkeypatch, [], retries=0)

    async def broken(*_):
        raise RuntimeError("canary")

    monkeypatch.setattr(module, "send", broken)
    change(notifier)
    await eventually(lambda: reports)
    assert reports == [("internal error, RuntimeError", 0, 1)], "and nothing is settled by it"


async def test_a_change_during_an_attempt_is_notified_as_well(monkeypatch):
    notifier, calls, reports = rig(monkeypatch, [])
    gate = asyncio.Event()

    async def slow(rule, retried_error):
        calls.append(rule)
        await gate.wait()
        return ""

    monkeypatch.setattr(module, "send", slow)
    change(notifier)
    await eventually(lambda: calls)
    change(notifier)
    gate.set()
    await eventually(lambda: len(calls) == 2)
    await eventually(lambda: ("", 2, 0) in reports)
    assert reports.count("settled") == 1


async def test_cancel_stops_all_attempts(monkeypatch, virtual_time):
    notifier, calls, reports = rig(monkeypatch, [])
    change(notifier)
    notifier.cancel()
    await asyncio.sleep(0.5)
    assert calls == [] == reports


async def test_health_is_checked_after_the_notification(monkeypatch, capsys, virtual_time):
    verify = VerifyRule("http", "GET", "http://127.0.0.1/healthz", within=0.2, delay=0.0)
    notifier, calls, reports = rig(monkeypatch, ["", "", "", "503", "503"], verify)
    change(notifier)
    await eventually(lambda: notifier.follow_up.confirmed_index == 1)
    assert [type(rule) for rule in calls] == [NotifyRule, VerifyRule] and reports[0] == "settled"
    change(notifier, index=2)
    await eventually(lambda: notifier.follow_up.confirmed_index == 2)
    assert notifier.follow_up.report().unwell == "503" and reports.count("settled") == 2
    assert "the application is unhealthy: 503" in capsys.readouterr().err
    change(notifier, index=3)
    await eventually(lambda: notifier.follow_up.confirmed_index == 3)
    assert notifier.follow_up.health_error == "" and "healthy again" in capsys.readouterr().err
    notifier.cancel()


@pytest.mark.parametrize(("recheck", "checks"), [(0, 1), (60, 10)])
async def test_healthy_application_is_checked_again_only_if_it_asks(monkeypatch, virtual_time, recheck, checks):
    notifier, calls, reports = rig(monkeypatch, [], VerifyRule("http", "POST", "http://127.0.0.1/"), recheck)
    change(notifier, app_started=False)
    await asyncio.sleep(590)
    assert len(calls) == checks and len(reports) == 1, "a check that finds nothing is not reported"
    notifier.allow_health_checks(False)
    await asyncio.sleep(600)
    assert len(calls) == checks, "without a quorum, an applier's files may be outdated"
    notifier.cancel()


async def test_failed_recheck_is_reported_until_one_passes(monkeypatch, virtual_time):
    answers = ["", "503", "503"]
    notifier, calls, _ = rig(monkeypatch, answers, VerifyRule("http", "POST", "http://127.0.0.1/", within=300), 60)
    change(notifier, app_started=False)
    for seconds, unwell, checks in ((30, "", 1), (33, "503", 2), (10, "", 4), (60, "", 5)):
        await asyncio.sleep(seconds)
        report = notifier.follow_up.report()
        assert (report.told, report.unwell, len(calls)) == (1, unwell, checks)
    notifier.cancel()


async def test_slow_application_is_checked_as_soon_as_it_listens(monkeypatch, virtual_time):
    answers = ["GET /: connection refused"] * 9
    notifier, _, _ = rig(monkeypatch, answers, VerifyRule("http", "GET", "http://127.0.0.1/"))
    change(notifier, app_started=False)
    await asyncio.sleep(9.2)  # by the pauses alone, the next check is at 16 s
    answers.clear()
    monkeypatch.setattr(module, "check", lambda rule: Check(is_running=True))
    await asyncio.sleep(0.6)
    assert notifier.follow_up.confirmed_index == 1
    notifier.cancel()


async def test_a_new_pod_confirms_its_files_once_its_application_listens(monkeypatch):
    monkeypatch.setattr(module, "WAITING_CHECK_SECONDS", 0.01)
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        reports = []
        rule = NotifyRule("http", "POST", f"http://127.0.0.1:{server.getsockname()[1]}/reload")
        notifier = Notifier(rule, None, lambda: 0.5, reports.append)
        change(notifier, app_started=False, index=7)
        await asyncio.sleep(0.03)
        assert notifier.follow_up.report().told == 0
        server.listen()
        await eventually(lambda: reports)
    assert [(report.told, report.notified) for report in reports] == [(7, 0)]
    notifier.cancel()


async def test_a_failed_check_is_reported_until_the_process_starts(monkeypatch, tmp_path, capsys):
    monkeypatch.setattr(module, "WAITING_CHECK_SECONDS", 0.01)
    pid_file, reports = tmp_path / "app.pid", []
    notifier = Notifier(NotifyRule("signal", "TERM", str(pid_file)), None, lambda: 0.5, reports.append)
    change(notifier, app_started=False, index=7)
    await eventually(lambda: reports)
    assert str(pid_file) in reports[0].notify_check
    assert (reports[0].told, reports[0].notify, reports[0].unwell) == (0, "", "")
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as application:
        pid_file.write_text(str(application.pid))
        await eventually(lambda: reports[-1].told == 7)
        notifier.cancel()
    assert reports[-1].notify_check == ""
    assert application.returncode == 0, "the check sends no real signal"
    assert capsys.readouterr().err == "", "an application that is still starting is no cause for a log line"


async def test_a_process_that_stays_missing_is_looked_for_less_and_less_often(monkeypatch, tmp_path):
    notifier, pauses = Notifier(NotifyRule("signal", "TERM", str(tmp_path / "pid")), None, lambda: 0.5, print), []
    monkeypatch.setattr(notifier, "_report_soon", lambda: None)
    for _ in range(20):
        notifier._check_application()
        pauses.append(round(notifier._next_check.when() - asyncio.get_running_loop().time()))
        notifier.cancel()
    assert pauses[0] <= 1 and pauses[-1] > 10


@pytest.mark.parametrize(
    ("waited", "cpu_seconds", "pause"),
    [(0, 0.01, 1), (9, 0.0003, 3), (9, 0.01, 9), (600, 0.0003, 15), (600, 0.01, 50), (600, 1, 60)],
)
def test_a_costly_search_for_a_process_is_repeated_less_often(waited, cpu_seconds, pause):
    assert module.seconds_until_check(waited, cpu_seconds) == pytest.approx(pause)
