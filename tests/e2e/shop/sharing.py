"""Lets tests in several processes share one store, through a lock on a file in the lab's folder."""

import contextlib
import fcntl
from collections.abc import Iterator

from ...lab.lab import Lab


@contextlib.contextmanager
def _locked(lab: Lab, mode: int) -> Iterator[None]:
    with (lab.folder / "shop-store.lock").open("w") as file:
        fcntl.flock(file, mode)
        yield


def calm_store(lab: Lab) -> contextlib.AbstractContextManager[None]:
    """No test kills a store node during the block. For a run whose seconds count."""
    return _locked(lab, fcntl.LOCK_SH)


def disturbed_store(lab: Lab) -> contextlib.AbstractContextManager[None]:
    """The block may kill store nodes. It waits for all runs that need calm."""
    return _locked(lab, fcntl.LOCK_EX)
