"""The fixture `shop`, and the figures at the end of the output."""

import contextlib
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from ...lab.host import LabError
from ...lab.lab import Lab
from ..healing.store import Store
from .environment import Environment
from .shop import Shop


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    lab = Lab()
    if not lab.is_running:
        pytest.fail("no lab is running: start these tests with `python -m tests.e2e.shop`", pytrace=False)
    with contextlib.ExitStack() as closing:
        yield Shop(Store(lab), tmp_path, closing)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Function) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.when == "call" and "shop" in item.funcargs:
        for environment in item.funcargs["shop"].environments:
            report.user_properties += [("run", str(run)) for run in environment.runs]
            if report.failed:
                report.sections.append((f"state of {environment.namespace}", _state(environment)))
    return report


def _state(environment: Environment) -> str:
    try:
        return environment.report()
    except LabError as error:  # an exception in a hook would end all tests
        return str(error)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    reports = terminalreporter.getreports("passed") + terminalreporter.getreports("failed")
    for report in sorted(reports, key=lambda report: report.nodeid):
        terminalreporter.write_line(f"{report.head_line}: {report.outcome} after {report.duration:.0f} s")
        for _, run in report.user_properties:
            terminalreporter.write_line(f"    {run}")
