"""Checks the store nodes' volumes and the backups.

A node keeps a *reserve* of disk space, with which it can still delete secrets when its volume is full.
"""

import math
import re
from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from typing import Any, Final

from msgspec import UNSET

from raftsafe.cli.doctor import commands
from raftsafe.cli.doctor.facts import Facts, Installed, Unknown
from raftsafe.cli.doctor.finding import DAY_MS, Finding, Level, few, newest_warning, node_statuses, why_no_status
from raftsafe.client.volume_faults import volume_faults
from raftsafe.control.injector.annotations import parse_bytes
from raftsafe.install.installation import RECOVERY_KEY
from raftsafe.model.api.answers_cluster import Disk, Status
from raftsafe.terminal import output

Disks = Mapping[str, Disk]
"""The state of each store node's disk, by node name."""
MIB: Final = 1 << 20
MAX_BACKUP_AGE_MS: Final = 2 * DAY_MS
"""The age at which the newest backup is too old. It lets a nightly job fail once, but not twice."""
SCHEDULE_HINT: Final = "`safe install --backup '17 3 * * *'` prints a job that saves and verifies one each night"
JOB_STATUS_HINT: Final = (
    "`kubectl -n {} get jobs,pods,pvc -l app.kubernetes.io/component=backup` shows the job's status"
)
DEFAULT_BACKUPS_KEPT: Final = 14
"""How many backups the job keeps, unless its command has `--keep`."""
NEARLY_FULL: Final = 0.75
"""The fraction of the backup PVC that backups may need without a warning."""
BACKUP_GROWTH_FACTOR: Final = 1.5
"""The suggested PVC size leaves room for backups to grow by this factor."""


def pvc_size(needed_bytes: float) -> str:
    """Return the PVC size to request for this many bytes, plus 10% for the file system."""
    mib = math.ceil(needed_bytes * 1.1 / MIB)
    return f"{mib}Mi" if mib < 1024 else f"{math.ceil(mib / 1024)}Gi"


def _filter_disks(disks: Disks, predicate: Callable[[Disk], object]) -> Disks:
    return {name: disk for name, disk in disks.items() if predicate(disk)}


def _expand_remedy(facts: Facts, disks: Disks, can_purge: bool = True) -> str:
    """Return the remedy for volumes that are too small, sized for the one that needs the most space."""
    name = max(disks, key=lambda node: disks[node].needed_bytes)
    command = f" ({commands.kubectl(facts, f'edit pvc data-{name}')})" if isinstance(facts.installed, Installed) else ""
    size = pvc_size(max(disks[name].needed_bytes, disks[name].volume_bytes))
    expand = f"expand it to at least {size}{command}"
    remove = "remove files that are not the store's"
    return f"{expand}, {remove}, or purge secrets" if can_purge else f"{expand}, or {remove}"


def _check_space(facts: Facts, statuses: Sequence[Status], disks: Disks) -> Iterator[Finding]:
    """Report volumes that are full or too small, and snapshots that fail."""
    full = _filter_disks(disks, lambda disk: disk.full)
    if full:
        voters = max((status.voters for status in statuses), key=len)
        unreachable = set(voters) - disks.keys() - {name for status in statuses for name in status.connected}
        # Writes are refused unless a majority of the voters is reachable and has free space.
        writes_are_refused = 2 * len(set(voters) - full.keys() - unreachable) <= len(voters)
        without_reserve = [status.node for status in statuses if status.node in full and not status.disk_ok]
        effect = (
            "writes are refused, except revoke, delete and purge"
            if writes_are_refused
            else "the other nodes have free space"
        )
        effect += f"; the reserve of {few(without_reserve)} is used up" if without_reserve else ""
        what = f"the volume of {few(list(full))} is full: {effect}"
        # A purge is a write too, which a majority must be able to store.
        can_purge = 2 * len(set(voters) - set(without_reserve) - unreachable) > len(voters)
        remedy = _expand_remedy(facts, full, can_purge)
        yield Finding("storage", "FAIL" if writes_are_refused else "warn", what, remedy)
    too_small = {
        name: disk
        for name, disk in _filter_disks(disks, lambda disk: disk.needed_bytes).items()
        if disk.needed_bytes > disk.volume_bytes and name not in full
    }
    if too_small:
        disk = max(too_small.values(), key=lambda candidate: candidate.needed_bytes)
        sizes = f"{math.ceil(disk.needed_bytes / MIB)} MiB and has {disk.volume_bytes // MIB} MiB"
        what = f"the volume of {few(list(too_small))} needs {sizes}: writes will be refused if the store grows"
        yield Finding("storage", "warn", what, _expand_remedy(facts, too_small))
    if failing := _filter_disks(disks, lambda disk: disk.snapshot_error):
        what = f"snapshots are failing on {few(list(failing))}: {next(iter(failing.values())).snapshot_error}"
        remedy = "the node retries automatically; meanwhile its log grows and purged values stay on its volume"
        yield Finding("storage", "warn", what, remedy)


def _check_damage(facts: Facts, disks: Disks) -> Iterator[Finding]:
    """Report corruption that is being repaired or was found in the last day, and damaged files that were kept."""
    for name, disk in _filter_disks(disks, lambda disk: disk.damage).items():
        age = facts.now_ms - disk.damage_ms
        what = f"damage on the volume of {name}, found {output.ago(age / 1000)}: {disk.damage}"
        if disk.repairing:
            remedy = "the node repairs it automatically; do not restart other nodes meanwhile"
            yield Finding("storage", "warn", f"{what}; being repaired", remedy)
        elif age < DAY_MS:
            remedy = "nothing was lost; check the disk of that Kubernetes node, and replace it if this happens again"
            yield Finding("storage", "warn", f"{what}; repaired", remedy)
    if aside := _filter_disks(disks, lambda disk: disk.set_aside_bytes):
        size = math.ceil(sum(disk.set_aside_bytes for disk in aside.values()) / MIB)
        what = f"files set aside on {few(list(aside))}: {size} MiB of a damaged log, kept until the node votes again"
        yield Finding("storage", "warn", what, "the node deletes them automatically; `safe status` shows its progress")


def _check_speed(facts: Facts, statuses: Sequence[Status], stalled: Set[str]) -> Iterator[Finding]:
    """Report the disks on which a write is overdue now (`stalled`), or was recently."""
    slow = [status for status in statuses if status.node in stalled or status.disk.slow_write_ms]
    if not slow:
        return
    unhealthy = [status for status in statuses if not status.disk_ok]
    has_no_leader = not any(status.quorum for status in statuses)
    blocks_writes = 2 * len(unhealthy) >= len(statuses) or (has_no_leader and 2 * len(slow) >= len(statuses))
    what = f"the disk of {few([status.node for status in slow])} does not complete writes in time (SAFE_DISK_STALL)"
    longest_ms = max(status.disk.slow_write_ms for status in slow)
    if longest_ms:
        what += f": a recent one took at least {longest_ms / 1000:.1f} s"
    remedy = (
        "check the node's log, and whether its volume is full, failing or too slow; a node does not lead meanwhile, so "
        "if all disks are slow, raise SAFE_DISK_STALL above that time to let writes through"
    )
    if isinstance(facts.installed, Installed):
        seconds = max(5, math.ceil(3 * longest_ms / 1000))
        remedy += f": {commands.kubectl(facts, f'set env statefulset/safe -c node SAFE_DISK_STALL={seconds}')}"
    yield Finding("storage", "FAIL" if blocks_writes else "warn", what, remedy)


def _check_disks(facts: Facts, statuses: Sequence[Status]) -> Iterator[Finding]:
    """Yield a finding for each problem that the store nodes report about their disks."""
    disks = {status.node: status.disk for status in statuses}
    unhealthy = {status.node: disks[status.node] for status in statuses if not status.disk_ok}
    # It is a failure if the healthy disks are no majority.
    level: Level = "FAIL" if 2 * len(unhealthy) >= len(statuses) else "warn"
    for fault in volume_faults(statuses):
        yield Finding("storage", "FAIL", fault.message, fault.hint)
    yield from _check_space(facts, statuses, disks)
    yield from _check_damage(facts, disks)
    # Full volumes were reported above.
    unhealthy = {name: disk for name, disk in unhealthy.items() if not disk.full}
    with_cause = _filter_disks(unhealthy, lambda disk: disk.trouble)
    if with_cause:
        what = few([f"{name}: {disk.trouble}" for name, disk in with_cause.items()])
        yield Finding("storage", level, what, next(iter(with_cause.values())).remedy)
    yield from _check_speed(facts, statuses, stalled=unhealthy.keys() - with_cause.keys())
    # `lost_ms` is when a node last found that its files had been deleted.
    age_of_loss = {name: facts.now_ms - disk.lost_ms for name, disk in disks.items()}
    rewritten = {name: ms for name, ms in age_of_loss.items() if ms < DAY_MS and name not in with_cause}
    if rewritten:
        ago = f"{output.counted(round(min(rewritten.values()) / 60_000), 'minute')} ago"
        what = f"files were deleted from the volume of {few(list(rewritten))}, last {ago}; they were rewritten"
        yield Finding("storage", "warn", what, "find out what deletes them: a restart at that moment would lose them")


def storage(facts: Facts) -> Iterator[Finding]:
    """Report disk problems and PVCs that are not bound."""
    statuses = node_statuses(facts)
    findings = list(_check_disks(facts, statuses))
    yield from findings
    installed = facts.installed
    unbound: list[str] = []
    pvc_count = 0
    if isinstance(installed, Installed) and not isinstance(installed.claims, Unknown):
        pvc_count = len(installed.claims)
        unbound = [
            str(claim["metadata"]["name"])
            for claim in installed.claims
            if (claim.get("status") or {}).get("phase") != "Bound"
        ]
        if unbound:
            uids = {claim["metadata"].get("uid") for claim in installed.claims if claim["metadata"]["name"] in unbound}
            # an earlier PVC may have had the same name
            warning = newest_warning(installed, lambda reference: reference.get("uid") in uids)
            remedy = f"create a matching volume, or its StorageClass: {commands.kubectl(facts, 'describe pvc')}"
            cause = f" ({warning})" if warning else ""
            yield Finding("storage", "FAIL", f"PVCs not bound: {few(unbound)}{cause}", remedy)
    if findings or unbound:
        return
    if not statuses:
        yield Finding("storage", "skipped", why_no_status(facts))
        return
    bound = f", {output.counted(pvc_count, 'PVC is', 'PVCs are')} bound" if pvc_count else ""
    sized = [status.disk for status in statuses if status.disk.volume_bytes]
    free = f"; the fullest has {min(disk.free_bytes for disk in sized) // MIB} MiB free" if sized else ""
    yield Finding("storage", "ok", f"disks of {output.counted(len(statuses), 'node')} accept writes{bound}{free}")


def _backup_objects(facts: Facts) -> Sequence[Any]:
    """Return the CronJob and the PVC of scheduled backups, as far as they are known."""
    objects = facts.installed.backup if isinstance(facts.installed, Installed) else ()
    return () if isinstance(objects, Unknown) else objects


def _check_backup_space(facts: Facts, backup_bytes: int) -> Iterator[Finding]:
    """Warn if the backup PVC is nearly too small for backups of this size.

    It needs room for one more than the job keeps, because a new backup is written before the oldest is removed.
    """
    claim = None
    keep = DEFAULT_BACKUPS_KEPT
    for item in _backup_objects(facts):
        if (job := item["spec"].get("jobTemplate")) is None:
            claim = item
            continue
        container = job["spec"]["template"]["spec"]["containers"][0]
        command_line = " ".join([*container.get("command", ()), *container.get("args", ())])
        keep = int(option[1]) if (option := re.search(r"--keep[ =](\d+)", command_line)) else DEFAULT_BACKUPS_KEPT
    if claim is None:
        return
    capacity = ((claim.get("status") or {}).get("capacity") or claim["spec"]["resources"]["requests"])["storage"]
    needed = (keep + 1) * backup_bytes
    name = claim["metadata"]["name"]
    if needed > NEARLY_FULL * parse_bytes(capacity):
        backups = output.counted(keep, "backup")
        what = f"{backups} of {math.ceil(backup_bytes / MIB)} MiB and the next one take {math.ceil(needed / MIB)} MiB"
        edit = commands.kubectl(facts, f"edit pvc {name}")
        wanted = pvc_size(needed * BACKUP_GROWTH_FACTOR)
        remedy = f"expand it to {wanted} ({edit}, then `--backup-storage-size {wanted}`), or lower `--backup-keep`"
        yield Finding("backups", "warn", f"{what}, and the PVC {name} has {capacity}", remedy)


def _first_backup_remedy(facts: Facts) -> str:
    """Return the remedy for a store without a verified backup.

    `keygen` is suggested only where it is safe: it fails if the store has a recovery key, and before a restore it would
    prevent the old key from being restored.
    """
    schedule_hint = SCHEDULE_HINT
    if any("jobTemplate" in item["spec"] for item in _backup_objects(facts)):
        schedule_hint = f"a job is scheduled, and {JOB_STATUS_HINT.format(facts.namespace)}"
    save = f"`safe backup save FILE --verify`; {schedule_hint}"
    if isinstance(facts.versions, Unknown):
        return f"`safe backup keygen FILE` unless the store has a recovery key, then {save}"
    if RECOVERY_KEY in facts.versions:
        return save
    # A running pod with files from a former store shows that this store replaces a lost one.
    if not isinstance(facts.sidecars, Unknown) and any(
        sidecar.former and not sidecar.left for sidecar in facts.sidecars
    ):
        return "restore the former store's backup first, which also restores its recovery key"
    restore_hint = (
        "" if facts.versions else "if this empty store replaces a lost one, `safe backup restore FILE`; otherwise "
    )
    return f"{restore_hint}`safe backup keygen FILE`, once, then {save}"


def backups(facts: Facts) -> Iterator[Finding]:
    """Warn if there is no recent verified backup, or if the backup PVC is too small."""
    known = [status.proven_backup for status in node_statuses(facts) if status.proven_backup is not UNSET]
    if not known:
        yield Finding("backups", "skipped", f"no node reports them ({why_no_status(facts)}, or they are too old)")
        return
    newest = max((backup for backup in known if backup), key=lambda backup: backup.made_ms, default=None)
    if newest is None:
        yield Finding("backups", "warn", "no backup of this store was ever verified", _first_backup_remedy(facts))
        return
    yield from _check_backup_space(facts, newest.bytes)
    age = facts.now_ms - newest.made_ms
    what = f"the newest verified backup is {output.lasting(age / 1000)} old: {output.counted(newest.secrets, 'secret')}"
    if age > MAX_BACKUP_AGE_MS:
        yield Finding("backups", "warn", what, JOB_STATUS_HINT.format(facts.namespace))
    else:
        yield Finding("backups", "ok", what)
