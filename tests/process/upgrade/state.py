"""Prints the log index and a digest of the state on a stopped node's disk.

    python -m tests.process.upgrade.state IDENTITY CLUSTER FOLDER

The API does not expose the canonical state, so this reads the data directory as a node does at startup.
"""

import hashlib
import sys
from pathlib import Path

# All that these tests know of the node's modules.
from raftsafe.node.crypto.envelope import FileKeys
from raftsafe.node.crypto.rootkey import RootKey
from raftsafe.node.raft.files import Folder
from raftsafe.node.raft.snapshot import SnapshotFolder
from raftsafe.node.raft.wal import Wal
from raftsafe.node.store.store import Store

COMMAND = b"\0"
"""First byte of a log entry."""


def main() -> None:
    identity, cluster, folder = Path(sys.argv[1]), sys.argv[2], Path(sys.argv[3])
    keys, store = FileKeys(RootKey.load(identity), cluster), Store()
    wal = Wal(Folder(folder), keys)
    log = wal.load("no-disk")
    snapshots = SnapshotFolder(folder, keys)
    snapshots.load(store, log.base_index)
    latest = snapshots.latest()
    log.align(latest)
    for data, index, _ in log.entries:
        if data[:1] == COMMAND and (latest is None or index > latest.index):
            store.apply(index, data[1:])
    print(store.index, hashlib.sha256(b"".join(store.capture())).hexdigest())
    wal.close()


if __name__ == "__main__":
    main()
