"""Writes the vectors of the newest storage level, with a real node of this checkout.

    python -m tests.vectors.generate COMMIT tests/vectors

Run it as root, because the user is part of each stored request ID. For a new level, rewrite `command_stories` and
`use_newest_level` so that they use everything that the level adds. The rest is the same for every level.
"""

import argparse
import signal
from pathlib import Path
from typing import Any

from raftsafe.dev.harness import DevCluster, Options
from raftsafe.model.attributes import NONE, Attributes
from raftsafe.node.store import commands
from raftsafe.node.store.levels import NEWEST

from .recorders import CLUSTER, CommandRecorder, NodeRecorder, write_json

YEAR_2100_MS = 4_102_444_800_000
REQUIRED = NONE.with_always_canary(True)


def command_stories() -> dict[str, CommandRecorder]:
    """Apply the level's new commands and fields, including each rejection. Each story has its own store."""
    return {"puts": put_story(), "older versions": older_versions_story(), "restores": restore_story()}


def put_story() -> CommandRecorder:
    log = CommandRecorder()
    log.apply(commands.Put, **put_fields("db", no_canary=True))  # it means nothing without the attribute
    log.apply(commands.PatchMeta, name="demo/db", attributes=Attributes(always_canary=True))
    log.apply(commands.Put, **put_fields("db"))  # rejected
    log.apply(commands.Put, **put_fields("db", if_version=1))  # rejected
    log.apply(commands.Put, **put_fields("db", if_index=log.store.get("demo/db").index))
    log.apply(commands.Put, **put_fields("db", canary=True))
    log.apply(commands.Put, **put_fields("db", no_canary=True))
    log.apply(commands.Put, **put_fields("removed", attributes=REQUIRED))
    removal = put_fields("removed", attributes=Attributes(always_canary=False).over(NONE))
    log.apply(commands.Batch, expect=(("demo/removed", log.store.get("demo/removed").index),), changes=[removal])
    log.apply(commands.Put, **put_fields("removed"))
    return log


def older_versions_story() -> CommandRecorder:
    """The attribute comes with a value that does not stay."""
    log = CommandRecorder()
    log.apply(commands.Put, **put_fields("undone"))
    log.apply(commands.Put, **put_fields("undone", canary=True, attributes=REQUIRED))
    log.apply(commands.Undo, name="demo/undone")
    log.apply(commands.Rollback, name="demo/undone", to=1)
    log.apply(commands.Put, **put_fields("defective"))
    log.apply(commands.Delete, name="demo/defective")
    log.apply(commands.Put, **put_fields("defective", canary=True, defect="test", attributes=REQUIRED))
    log.apply(commands.Put, **put_fields("applied"))
    log.apply(commands.Put, **put_fields("applied", attributes=Attributes(applier="demo/applier").over(NONE)))
    log.apply(commands.Put, **put_fields("applied", canary=True, attributes=REQUIRED))
    return log


def restore_story() -> CommandRecorder:
    log = CommandRecorder()
    log.apply(commands.Put, **put_fields("db", attributes=REQUIRED))
    restored = put_fields("db", restore=True, restored_ms=1)
    log.apply(commands.Batch, expect=(("demo/db", log.store.get("demo/db").index),), changes=[restored])
    log.apply(commands.Put, **put_fields("db"))  # the restore has removed the attribute
    log.apply(commands.Rollback, name="demo/db", to=1, with_grants=True)
    log.apply(commands.Put, **put_fields("db"))  # rejected
    return log


def use_newest_level(node: NodeRecorder, prefix: str) -> None:
    """Store what the level adds. This runs before and after the snapshot, each time with another prefix for names."""
    undone = f"demo/{prefix}-undone"
    node.put(undone, b"test, settled", grants=["demo/web"], always_canary=True)
    node.purge_and_restore(undone)
    node.put(undone, b"test, on trial", canary=True, pause=True)
    node.request("POST", f"/v1/secrets/{undone}/undo", {"why": "test"})

    skipped = f"demo/{prefix}-skipped"
    node.put(skipped, b"test, settled", always_canary=True)
    node.put(skipped, b"test, untried", no_canary=True)

    on_trial = f"demo/{prefix}-on-trial"
    node.put(on_trial, b"test, settled")
    node.put(on_trial, b"test, on trial", always_canary=True, canary=True, pause=True)
    node.request("DELETE", f"/v1/secrets/{on_trial}")  # so that no leader changes it


def put_fields(name: str, **more: Any) -> dict[str, Any]:
    """Return the fields of a put command for demo/NAME, with a made-up ciphertext."""
    sealed = {"generation": 1, "write_id": name.encode(), "sealed": name.encode() * 4}
    return {"name": f"demo/{name}", "fields": (("value", 8),), **sealed, **more}


def use_first_level(node: NodeRecorder) -> None:
    """Store what every level has: older versions, a deleted secret, an expiry and a rejection."""
    for number in range(1, 4):
        node.put("demo/history", b"made-up test value %d" % number, grants=["demo/web"])
    node.put("demo/deleted", b"test, deleted and kept")
    node.request("DELETE", "/v1/secrets/demo/deleted")
    node.put("demo/window", b"test", expires_ms=YEAR_2100_MS)
    node.put("demo/history", b"never stored", if_version=1, key="refused at first", status=409)


def record_stores(folder: Path) -> dict[str, Any]:
    """Archive one node twice: killed with only a log, and stopped with a snapshot. Return what each archive holds."""
    options = Options(nodes=1, port=0, private=True, restart=False, settings={"SAFE_SNAPSHOT_BYTES": "65536"})
    with DevCluster(options) as cluster:
        cluster.end_workload("web")
        node = NodeRecorder(cluster)
        use_first_level(node)
        log_only = node.stop_and_archive(signal.SIGKILL, folder / "log-only.tar.gz")
        node.start()
        use_newest_level(node, "early")
        # This fills the log, which triggers a snapshot. It is rejected, so the snapshot stays small.
        node.put("demo/history", bytes(70_000), if_version=99, status=409)
        node.wait_for_snapshot()
        node.stop(signal.SIGTERM)
        node.start()
        use_newest_level(node, "late")
        with_snapshot = node.stop_and_archive(signal.SIGTERM, folder / "with-snapshot.tar.gz")
    return {"log-only": log_only, "with-snapshot": with_snapshot}


def main(arguments: list[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("commit", help="the commit of this checkout, which the vectors name")
    parser.add_argument("folder", type=Path, help="where to write the vectors")
    options = parser.parse_args(arguments)
    stores, answers = options.folder / f"store_v{NEWEST}", options.folder / f"answers_v{NEWEST}.json"
    if stores.exists() or answers.exists():
        parser.error(f"level {NEWEST} has vectors; if it is not released yet, remove {stores} and {answers} first")
    stores.mkdir(parents=True)
    why = f"Commands and answers of level {NEWEST} as {options.commit} packs them: [command, answer, description]."
    write_json(answers, {"why": why, "stories": {name: log.story() for name, log in command_stories().items()}})
    expected = {
        "why": f"What {options.commit} answered (served, requests) and what it read from its own disk (the rest).",
        "keys": "The root key and the CAs in the archives are made up for this test and guard nothing.",
        "cluster": CLUSTER,
        "stores": record_stores(stores),
    }
    write_json(stores / "expected.json", expected)


if __name__ == "__main__":
    main()
