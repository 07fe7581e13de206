"""Settings for all tests, and the selection of tests for `pytest --quick`.

`--quick` deselects the tests that are marked `slow` or `extended`. A test is marked `extended` automatically if it uses
the `real_time` fixture, directly or through another fixture. A remaining test is skipped when it tries to start a
process. A test that is marked `nightly` is also `slow`.
"""

import gc
import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import NoReturn

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

# A failed assertion in a helper module shows its values too.
pytest.register_assert_rewrite("tests.e2e", "tests.packaging", "tests.process", "tests.unit")
# Tables wrap if COLUMNS is set, and pytest's workers inherit it from readline.
os.environ.pop("COLUMNS", None)
# A pytest that a test starts must not add to this file.
SKIPPED_FILE = os.environ.pop("RAFTSAFE_SKIPPED", None)
SLOW_FILE = re.compile(r"^pytestmark = .*mark\.(slow|nightly)\b", re.MULTILINE)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--quick", action="store_true", help="run only fast tests that start no process")


def pytest_configure(config: pytest.Config) -> None:
    """Make property tests draw the same cases in every run, unless `--hypothesis-seed` asks for others."""
    repeatable = config.getoption("hypothesis_seed") is None
    # Hypothesis fails a test that takes 200 ms for a case or is slow to draw one. On a busy machine, that says nothing
    # about the test. A test that hangs still meets the timeout in pyproject.toml.
    settings.register_profile(
        "no-clock", derandomize=repeatable, database=None, deadline=None, suppress_health_check=[HealthCheck.too_slow]
    )
    settings.load_profile("no-clock")
    if repeatable:
        # Hypothesis also draws constants from the local modules that happen to be imported, and has no setting for it.
        providers.is_local_module_file = lambda _path: False


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Do not import a file whose tests would all be deselected as slow. Every worker would have to."""
    omits_slow_tests = config.getoption("quick") or config.getoption("markexpr") == "not slow"
    if omits_slow_tests and collection_path.match("test_*.py") and SLOW_FILE.search(collection_path.read_text("utf-8")):
        return True
    return None  # other hooks decide


def pytest_make_parametrize_id(val: object) -> str | None:
    """Name a large parameter by its length. Its content may be random, or too long for PYTEST_CURRENT_TEST."""
    return f"length-{len(val)}" if isinstance(val, bytes | str) and len(val) > 1000 else None


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Append the skipped tests to the file that RAFTSAFE_SKIPPED names, so that CI can run or report them."""
    if SKIPPED_FILE:
        with open(SKIPPED_FILE, "a", encoding="utf-8") as file:
            file.writelines(f"{report.nodeid}\n" for report in terminalreporter.stats.get("skipped", ()))


@pytest.fixture(scope="session")
def real_time() -> None:
    """Marks a test as `extended`. Request it in a fixture whose tests wait for real servers or timers."""


@pytest.hookimpl(tryfirst=True)  # before `-m` reads the marks
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    for item in items:
        if "real_time" in getattr(item, "fixturenames", ()):
            item.add_marker(pytest.mark.extended)
        if item.get_closest_marker("nightly"):
            item.add_marker(pytest.mark.slow)
    if config.getoption("quick"):
        config.hook.pytest_deselected(items=[item for item in items if not _is_quick(item)])
        items[:] = filter(_is_quick, items)


def pytest_collection_finish() -> None:
    """Hide the modules and tests from the garbage collector. Each scan of them pauses the servers in this process."""
    gc.collect()
    gc.freeze()


def _is_quick(item: pytest.Item) -> bool:
    return not (item.get_closest_marker("slow") or item.get_closest_marker("extended"))


@pytest.fixture(scope="session", autouse=True)
def skip_tests_that_start_processes(pytestconfig: pytest.Config) -> Iterator[None]:
    def skip(*_arguments: object, **_options: object) -> NoReturn:
        pytest.skip("starts a process")

    with pytest.MonkeyPatch.context() as patch:
        if pytestconfig.getoption("quick"):
            patch.setattr(subprocess.Popen, "__init__", skip)
            patch.setattr(os, "fork", skip)
            patch.setattr(os, "forkpty", skip)
        yield
