"""Decides whether a sidecar in init mode has finished, and why it fails at its deadline. It does no I/O.

In init mode, the sidecar is an init container that writes the files once and exits. `inventory.full` means that a node
has sent the pod's whole set of secrets, and `inventory.pending` that some changes are not written yet. A *partial*
update has only removals. `writes.dropped` are the rendered files that are absent.
"""

from raftsafe.sidecar.actions import Exit, Log
from raftsafe.sidecar.files.inventory import FilesUpdate, Inventory
from raftsafe.sidecar.files.schedule import WriteSchedule
from raftsafe.sidecar.log import counted


def after_write(update: FilesUpdate, inventory: Inventory, writes: WriteSchedule) -> Exit | Log | None:
    """Return Exit if all files are in place, Log if secrets are missing, and None if more is expected."""
    if update.partial or not inventory.full or inventory.pending:
        return None
    if inventory.missing():
        return Log(f"waiting for {inventory.describe_missing()}")
    if writes.dropped or not inventory.complete:
        return None  # a rendered file is missing, and its secret may still be granted
    if not inventory.held:
        return Exit(0, "this pod has no secret: check its serviceAccountName and its grants")
    return Exit(0, f"{counted(len(inventory.held), 'secret')} in place")


def at_deadline(
    deadline_seconds: float, inventory: Inventory, writes: WriteSchedule, *, was_refused: bool, last_failure: str
) -> Exit:
    """Return the exit code and the cause for a run that did not finish in time.

    `was_refused` is whether a node refused the pod's connection.
    """
    waited = f"after {deadline_seconds:g} s"
    if writes.error or writes.dropped:
        missing = f"; missing: {inventory.describe_missing()}" if inventory.missing() else ""
        return Exit(1, f"the files could not be written {waited}: {writes.render or writes.error}{missing}")
    if inventory.full and inventory.pending:  # only templates make a write take time
        return Exit(1, f"the templates were still being rendered {waited}")
    if inventory.full and inventory.missing():
        return Exit(1, f"still missing {waited}: {inventory.describe_missing()}")
    if was_refused:
        return Exit(1, f"{waited}: {last_failure}")
    return Exit(3, f"no node served this pod {waited}: {last_failure or 'no response'}")
