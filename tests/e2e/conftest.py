"""Fixtures for the cluster that KUBECONFIG names. A failure prints the state of the cluster.

Progress goes to standard output. The tests need `kubectl` and cluster admin access. These variables configure them:

- RAFTSAFE_CONTEXT: the kubeconfig's context, if it is not the current one.
- RAFTSAFE_NODE_IMAGE, RAFTSAFE_CONTROL_IMAGE, RAFTSAFE_SIDECAR_IMAGE: preloaded images. The defaults are the names from
  statefulset/raftsafe/install/images/build.
- RAFTSAFE_BARE_IMAGE: an image with only a static program, `show`, that prints its environment. The default is the node
  image.
- RAFTSAFE_STORAGE_CLASS: empty for volumes without a class. The default is a class with three unbound volumes, then the
  default class, then no volumes.
- RAFTSAFE_VOLUMES: the maximum number of volumes. Most tests need three, and some five.
- RAFTSAFE_E2E_NAMESPACE: the namespace that is created for workloads, and deleted afterwards (raftsafe-e2e).
- RAFTSAFE_PATIENCE: seconds to wait for each condition (300).

Everything that a run creates is labeled raftsafe.io/e2e, and the next run removes any leftovers. Without a package
index, run `pytest tests/e2e -x -s -rs -o timeout=3600` in an environment with `raftsafe[test]`.
"""

import os
from collections.abc import Iterator

import pytest

from .driver import REASON, Driver

LIFE = [
    "test_life.py",
    "test_policies.py",
    "test_proxy.py",
    "test_readers.py",
    "test_reveal.py",
    "test_starts.py",
    "test_teams.py",
    "test_troubles.py",
    "test_uninstall.py",
]
collect_ignore = LIFE if os.environ.get("RAFTSAFE_UPGRADE_FROM") else ["test_upgrade.py"]
collect_ignore = [
    *collect_ignore,
    "test_helm.py",
    "test_platforms.py",
    "test_kms.py",
]  # these need an empty cluster, and run only when named
collect_ignore.append("shop")  # `python -m tests.e2e.shop` runs it


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Iterator[None]:
    outcome = yield
    report = outcome.get_result()  # type: ignore[attr-defined]
    driver = getattr(item, "funcargs", {}).get("driver")
    if report.failed and isinstance(driver, Driver):
        report.sections.append(("state of the cluster", driver.everything()))


@pytest.fixture(scope="session")
def driver() -> Iterator[Driver]:
    running = Driver()
    if problems := running.begin():
        lines = "".join(f"\n- {each}" for each in problems)
        pytest.fail(f"nothing was installed, because of the cluster:{lines}\n\n{running.everything()}", pytrace=False)
    yield running
    running.close()


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    if REASON and "skipped" in terminalreporter.stats:
        terminalreporter.write_line(f"end to end: not run: {REASON}")
