"""Lets tests in several processes share two CPUs and one store, through locks on files in the lab's folder."""

import contextlib
import fcntl
import itertools
import time
from collections.abc import Iterator
from typing import Final

from ...lab.lab import Lab

INSTALLATIONS_AT_ONCE: Final = 3
SECONDS_BETWEEN_RUNS: Final = 15


@contextlib.contextmanager
def _locked(lab: Lab, name: str, mode: int) -> Iterator[None]:
    with (lab.folder / f"shop-{name}.lock").open("w") as file:
        fcntl.flock(file, mode)
        yield


@contextlib.contextmanager
def turn_to_install(lab: Lab) -> Iterator[None]:
    """Keep all shops from starting their pods at once, which would delay the canaries of the first."""
    with contextlib.ExitStack() as holding:
        for place in itertools.cycle(range(INSTALLATIONS_AT_ONCE)):
            try:
                holding.enter_context(_locked(lab, f"installation-{place}", fcntl.LOCK_EX | fcntl.LOCK_NB))
                break
            except BlockingIOError:
                time.sleep(0.5)
        yield


@contextlib.contextmanager
def calm_store(lab: Lab) -> Iterator[None]:
    """No test kills a store node during the block. For a run whose seconds count."""
    with _locked(lab, "store", fcntl.LOCK_SH):
        # Runs that began together would also restart all their pods together. The pause also covers the first seconds
        # of a restarted store node, in which canaries wait.
        with _locked(lab, "start", fcntl.LOCK_EX):
            time.sleep(SECONDS_BETWEEN_RUNS)
        yield


def disturbed_store(lab: Lab) -> contextlib.AbstractContextManager[None]:
    """The block may kill store nodes. Enter it at the start of a test, or it waits for all runs that need calm."""
    return _locked(lab, "store", fcntl.LOCK_EX)
