"""Writes the vectors of the newest storage level, with a real node of this checkout.

    python -m tests.vectors.generate COMMIT tests/vectors

Run it as root, because the user is part of each stored request ID. For a new level, rewrite newest_level.py. The rest
is the same for every level.
"""

import argparse
import signal
import socket
from pathlib import Path
from typing import Any

from raftsafe.dev.harness import Options
from raftsafe.node.store.levels import NEWEST

from .newest_level import command_stories, use_newest_level
from .recorders import CLUSTER, Cluster, NodeRecorder, write_json

YEAR_2100_MS = 4_102_444_800_000


def use_first_level(node: NodeRecorder) -> None:
    """Store what every level has: older versions, a deleted secret, an expiry and a rejection."""
    for number in range(1, 4):
        node.put("demo/history", b"made-up test value %d" % number, grants=["demo/web"])
    node.put("demo/deleted", b"test, deleted and kept")
    node.request("DELETE", "/v1/secrets/demo/deleted")
    node.put("demo/window", b"test", expires_ms=YEAR_2100_MS)
    node.put("demo/history", b"never stored", if_version=1, key="refused at first", status=409)


def record_stores(folder: Path) -> dict[str, Any]:
    """Archive one node twice: killed with only a log, and stopped with a snapshot. Then save its backup.

    Return what each archive holds.
    """
    options = Options(nodes=1, port=0, private=True, restart=False, settings={"SAFE_SNAPSHOT_BYTES": "65536"})
    with Cluster(options) as cluster, socket.socket() as held:
        cluster.end_workload("web")
        node = NodeRecorder(cluster)
        use_first_level(node)
        log_only = node.stop_and_archive(signal.SIGKILL, folder / "log-only.tar.gz")
        # Without an API server, the leader leaves each canary as it is. This socket refuses every connection.
        held.bind(("127.0.0.1", 0))
        cluster.api_server = f"https://127.0.0.1:{held.getsockname()[1]}"
        node.start()
        use_newest_level(node, "early")
        # This fills the log, which triggers a snapshot. It is rejected, so the snapshot stays small.
        node.put("demo/history", bytes(70_000), if_version=99, status=409)
        node.wait_for_snapshot()
        node.stop(signal.SIGTERM)
        node.start()
        use_newest_level(node, "late")
        with_snapshot = node.stop_and_archive(signal.SIGTERM, folder / "with-snapshot.tar.gz")
        node.start()
        (folder / "backup").write_bytes(node.backup())
        node.stop(signal.SIGTERM)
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
