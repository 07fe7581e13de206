import pickle
import re
import socket
import subprocess
import sys
from pathlib import Path

import pysyncobj.pickle as library_pickle
import pytest
from pysyncobj import SyncObj

from raftsafe.model.errors import Fatal
from raftsafe.node.raft import pinned
from raftsafe.node.raft.log import Log

from ....checkout import ROOT


def test_modified_library_source_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pinned, "DIGEST", "0" * 64)
    with pytest.raises(Fatal, match="source hash"):
        pinned._check()


def test_a_missing_handler_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(SyncObj, "_SyncObj__applyLogEntries")
    with pytest.raises(Fatal, match="applyLogEntries"):
        pinned._check()


@pytest.mark.parametrize("handler", pinned.HANDLERS)
def test_calling_a_replaced_handler_stops_the_node(handler: str) -> None:
    with pytest.raises(Fatal, match="pysyncobj handler"):
        getattr(pinned.Variables("a.1", Log(), lambda: 1.0), handler)()


def test_term_and_vote_are_restored_from_the_log() -> None:
    log = Log()
    log.set_term(7, "b.1")
    held = pinned.Variables("a.1", log, lambda: 1.0)
    assert (held.role, held.term, held.voted_for, log.last_index) == (pinned.FOLLOWER, 7, "b.1", 0)


def test_no_other_module_uses_a_private_name_of_the_library() -> None:
    """The import contract cannot see these: RaftState inherits them."""
    held = pinned.Variables("a.1", Log(), lambda: 1.0)
    inherited = {name for name in dir(held) if name[0] == "_" and name[1] != "_"}
    for path in Path(pinned.__file__).parent.glob("*.py"):
        used = set(re.findall(r"_SyncObj__\w+|(?<=state\.)_\w+", path.read_text()))
        assert bool(used & inherited) == (path.name == "pinned.py"), path.name


def test_the_library_cannot_pickle() -> None:
    class Anything:
        pass

    with pytest.raises(TypeError):
        library_pickle.dumps(Anything())
    with pytest.raises(ValueError):
        library_pickle.loads(pickle.dumps([1, 2, 3]))
    for refused in (library_pickle.dump, library_pickle.load):
        with pytest.raises(RuntimeError, match="does not allow pickle"):
            refused(None)


def test_inet_ntop_works_after_the_library_is_imported() -> None:
    """The library replaces a function of the standard library as it is imported."""
    assert socket.inet_ntop(socket.AF_INET6, bytes(15) + b"\x01") == "::1"


NO_PICKLE = """
import asyncio, pickle, tempfile, pathlib

def never(*args, **kwargs):
    raise AssertionError("pickle was used")

pickle.dump = pickle.dumps = pickle.load = pickle.loads = never
pickle._Pickler.__init__ = pickle._Unpickler.__init__ = never
pickle.Pickler, pickle.Unpickler = pickle._Pickler, pickle._Unpickler
pickle._dump = pickle._dumps = pickle._load = pickle._loads = never

from tests.unit.node.raft.trio import Trio

async def main():
    with tempfile.TemporaryDirectory() as place:
        trio = Trio(pathlib.Path(place))
        await trio.start_all()
        leader = await trio.leader()
        for node in trio.nodes.values():
            await node.propose(node.settings.name.encode(), 5.0)
        leader.core.compaction.request()
        leader.kick()
        await trio.eventually(lambda: leader.disk.snapshots.latest() is not None)
        name = leader.settings.name
        await trio.stop(name)
        back = await trio.start(name)
        await trio.eventually(lambda: len(back.machine.seen) == 3)
        for name in list(trio.nodes):
            await trio.nodes.pop(name).stop(0.1)
    print("no pickle")

asyncio.run(main())
"""


def test_cluster_runs_without_pickle() -> None:
    """Votes, writes, a snapshot, a restart: with every way into pickle made to raise before anything is imported."""
    done = subprocess.run(
        [sys.executable, "-c", NO_PICKLE], cwd=ROOT, capture_output=True, text=True, timeout=120, check=False
    )
    assert done.returncode == 0 and "no pickle" in done.stdout, done.stderr[-2000:]
