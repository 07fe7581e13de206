"""What doctor says about damage, room, and the volume of the backups."""

import pytest
from msgspec.structs import asdict, replace

from raftsafe.cli.doctor.checks.storage import backups, storage
from raftsafe.cli.doctor.finding import DAY_MS, HOUR_MS
from raftsafe.install import manifests
from raftsafe.model.api.answers_cluster import Disk

from ..healthy import NOW, backup, facts, installed, levels, node, said

MIB, GIB = 1 << 20, 1 << 30
HEALTHY = Disk(volume_bytes=4 * GIB, free_bytes=3 * GIB, needed_bytes=GIB)
FULL = {"full": True, "needed_bytes": 5 * GIB}
DAMAGED = {"damage": "a record is damaged", "damage_ms": NOW - HOUR_MS}


def found(*disks, **more):
    nodes = [node(f"safe-{number}", disk=asdict(replace(HEALTHY, **disk)), **more) for number, disk in enumerate(disks)]
    return [f"{each.level} {each.what} -> {each.remedy}" for each in storage(facts(nodes=nodes))]


@pytest.mark.parametrize(
    ("disks", "begins", "has"),
    [
        (({}, {}, {}), "ok disks of 3 nodes", "3072 MiB free"),
        (({}, FULL, {}), "warn the volume of safe-1 is full", "at least 6Gi"),
        ((FULL, FULL, {}), "FAIL the volume of safe-0, safe-1 is full", "except revoke, delete and purge"),
        (({}, {"needed_bytes": 4100 * MIB}, {}), "warn the volume of safe-1 needs 4100 MiB", "pvc data-safe-1"),
        (
            ({"snapshot_error": "Input/output error"}, {}, {}),
            "warn snapshots are failing on safe-0",
            "Input/output error",
        ),
        (({}, {}, DAMAGED), "warn damage on the volume of safe-2", "a record is damaged; repaired"),
        (({}, {}, DAMAGED | {"damage_ms": NOW - DAY_MS}), "ok", ""),
        (({}, {}, DAMAGED | {"damage_ms": NOW - DAY_MS, "repairing": True}), "warn damage", "being repaired"),
        (({"set_aside_bytes": 3 * MIB}, {}, {}), "warn files set aside on safe-0", "3 MiB"),
    ],
)
def test_each_cause_is_named_once(disks, begins, has):
    (line,) = found(*disks)
    assert line.startswith(begins) and has in line


@pytest.mark.parametrize("disk_ok", [True, False])
def test_a_purge_is_suggested_only_while_the_reserve_lasts(disk_ok):
    (line,) = found(FULL, FULL, FULL, disk_ok=disk_ok)
    assert "expand it" in line and "remove files" in line
    assert ("purge secrets" in line, "is used up" in line) == (disk_ok, not disk_ok)


def test_a_purge_is_suggested_for_a_minority_without_a_reserve():
    stuck = node("safe-0", disk=asdict(replace(HEALTHY, **FULL)), disk_ok=False)
    (finding,) = storage(facts(nodes=[stuck, node("safe-1"), node("safe-2")]))
    assert "is used up" in finding.what and "purge secrets" in finding.remedy


def test_one_full_volume_stops_writes_while_another_node_is_away():
    assert found(FULL, {}, connected=["safe-0", "safe-1"])[0].startswith("FAIL")
    assert found(FULL, {}, connected=["safe-2"])[0].startswith("warn"), "it only does not answer doctor"


@pytest.mark.parametrize(
    ("options", "mib", "named"),
    [
        ({}, 400, None),
        ({}, 450, "11Gi"),
        ({}, 1100, "27Gi"),
        ({"backup_keep": 4}, 1100, None),
        ({"backup_storage_size": "27Gi"}, 1100, None),
    ],
)
def test_nearly_full_backup_pvc_gets_a_warning_with_the_size_to_request(options, mib, named):
    documents = manifests.install(manifests.load(), manifests.Options(backup="17 3 * * *", **options))
    job = [each for each in documents if each["kind"] in ("CronJob", "PersistentVolumeClaim")]
    nodes = [node(proven_backup=backup(HOUR_MS) | {"bytes": mib * MIB})]
    warned = [each for each in backups(facts(nodes=nodes, installed=installed(backup=job))) if each.level != "ok"]
    assert len(job) == 2 and [f"expand it to {named} " in each.remedy for each in warned] == [True] * bool(named)


@pytest.mark.parametrize("scheduled", [False, True])
def test_existing_backup_job_is_suggested_for_inspection_instead_of_installation(scheduled):
    documents = manifests.install(manifests.load(), manifests.Options(backup="17 3 * * *"))
    job = [each for each in documents if scheduled and each["kind"] in ("CronJob", "PersistentVolumeClaim")]
    (found,) = backups(facts(nodes=[node(proven_backup=None)], installed=installed(backup=job)))
    assert ("get jobs,pods,pvc" in found.remedy, "safe install --backup" in found.remedy) == (scheduled, not scheduled)


def test_slow_disks_are_named_between_two_writes() -> None:
    def with_slow_disks(**more):
        return facts(nodes=[node(f"safe-{n}", disk={"slow_write_ms": 1200}, **more) for n in range(3)])

    assert levels(with_slow_disks(), "storage") == ["warn"]
    outage = with_slow_disks(quorum=False)
    assert levels(outage, "storage") == ["FAIL"]
    assert "SAFE_DISK_STALL=5" in said(outage, "storage")
    assert "SAFE_DISK_STALL" in said(outage, "quorum")
    assert "safe recover" not in said(outage, "quorum")
