"""Adapt one exact release of pysyncobj, which stores the variables of a Raft member. No other module imports it.

The library's protocol handlers never run, and neither do its transport, file journal, serializer and pickle.
tests/unit/node/raft/test_library_faults.py runs each of them and shows why it is replaced.

This module relies on private names. With another release, the library's own handlers could silently stay active, so the
import fails if its sources differ in any byte.
"""

import _socket
import hashlib
import operator
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any, NoReturn

import pysyncobj
import pysyncobj.pickle as library_pickle
import pysyncobj.syncobj as library
from pysyncobj.config import SyncObjConf
from pysyncobj.journal import Journal
from pysyncobj.node import Node
from pysyncobj.transport import Transport

from raftsafe.model.errors import Fatal
from raftsafe.node.raft import codec
from raftsafe.node.raft.log import Log

# On every system, importing the library replaces this function with one for Windows. Restore it.
socket.inet_ntop = _socket.inet_ntop

RELEASE = "0.3.17"
# The sources whose private names or interfaces are used here, and the SHA-256 of their concatenation.
SOURCES = ("syncobj.py", "transport.py", "journal.py", "node.py", "config.py")
DIGEST = "2c6e41d7e045f8715fb9be6b98cf0dafbd508d9c2e1be9b8d18e73ac585df136"

FOLLOWER: int = library._RAFT_STATE.FOLLOWER
CANDIDATE: int = library._RAFT_STATE.CANDIDATE
LEADER: int = library._RAFT_STATE.LEADER

HANDLERS = (
    "_onTick",
    "_SyncObj__onMessageReceived",
    "_SyncObj__onNodeConnected",
    "_SyncObj__onNodeDisconnected",
    "_SyncObj__onBecomeLeader",
    "_SyncObj__applyLogEntries",
)
"""The library's methods that core.py replaces. Calling one of them stops the node."""


def _library_field(name: str) -> Any:
    """Return a property that reads and writes the library's private field `name`."""
    mangled = f"_SyncObj__{name}"

    def write(self: object, value: Any) -> None:
        setattr(self, mangled, value)

    return property(operator.attrgetter(mangled), write)  # attrgetter takes half the time of a function


class Variables(library.SyncObj):
    """Exposes the library's private fields under Raft's names. Do not call the library's methods."""

    role: int = _library_field("raftState")
    """FOLLOWER, CANDIDATE or LEADER. Only core.py changes it."""
    term: int = _library_field("raftCurrentTerm")
    """The current term. It never decreases, and changes only through `RaftState.enter_term`."""
    voted_for: str | None = _library_field("votedForNodeId")
    """The member that got this member's vote in `term`, or None. Once set, it is fixed for that term."""
    election_deadline: float = _library_field("raftElectionDeadline")
    """When a member that is not the leader starts an election."""
    commit_index: int = _library_field("raftCommitIndex")
    """The highest index that is known to be committed. It never decreases while the process runs."""
    last_applied: int = _library_field("raftLastApplied")
    """The highest index that the state machine has applied. Invariant: last_applied <= commit_index."""
    noop_index: int = _library_field("noopIDx")
    """The index of this leader's first entry. It serves no read or membership change until that is committed."""

    def __init__(self, member: str, log: Log, election_timeout: Callable[[], float]) -> None:
        """Initialize the library with the term, vote and commit index from `log`."""
        # The library would draw the timeout from the global random generator, which the simulator does not control.
        self._SyncObj__generateRaftTimeout = election_timeout
        conf = SyncObjConf(autoTick=False)
        # `createJournal` is replaced at the end of this module, so the library uses this object instead of a file.
        conf.journalFile = _Journal(log)
        super().__init__(Node(member), [], conf, nodeClass=Node, transport=Transport(None, None, ()))
        # Verify that the library has created every private field that the properties above refer to.
        fields = [name for name, attribute in vars(Variables).items() if isinstance(attribute, property)]
        if missing := [name for name in fields if not hasattr(self, name)]:
            raise Fatal(f"pysyncobj lacks the fields for {', '.join(missing)}")


class _Journal(Journal):
    """Presents the log to the library's constructor. The log is never empty, so the library adds no entry."""

    def __init__(self, log: Log) -> None:
        self._log = log

    def __len__(self) -> int:
        return len(self._log.entries)

    def __getitem__(self, position: int) -> object:
        return self._log.entries[position]

    def getCurrentTerm(self) -> int:
        return self._log.term

    def getVotedForNodeId(self) -> str | None:
        return self._log.vote

    def getRaftCommitIndex(self) -> int:
        return self._log.commit_hint


def _forbidden_handler(*_: object) -> NoReturn:
    """Stand in for each of the library's HANDLERS, none of which may run."""
    raise Fatal("a pysyncobj handler was called")


def _no_pickle(*_: object, **__: object) -> NoReturn:
    raise RuntimeError("raftsafe does not allow pickle")


def _check() -> None:
    """Raise Fatal unless the installed pysyncobj is exactly the pinned release."""
    folder = Path(pysyncobj.__file__).parent
    digest = hashlib.sha256(b"".join((folder / name).read_bytes() for name in SOURCES)).hexdigest()
    if pysyncobj.version.VERSION != RELEASE or digest != DIGEST:
        raise Fatal(
            f"pysyncobj is release {pysyncobj.version.VERSION} with source hash {digest[:12]}, "
            f"not {RELEASE} with {DIGEST[:12]}",
            hint=f"install pysyncobj=={RELEASE}; node/raft overrides private names of exactly these sources",
        )
    if missing := [name for name in HANDLERS if not hasattr(library.SyncObj, name)]:
        raise Fatal(f"pysyncobj lacks {', '.join(missing)}")


_check()
for _handler in HANDLERS:
    setattr(Variables, _handler, _forbidden_handler)
library_pickle.dumps = lambda value, protocol=None: codec.pack(value)
library_pickle.loads = codec.unpack
library_pickle.dump = library_pickle.load = _no_pickle
library.createJournal = lambda journal: journal
# Only the replaced handlers use these two: sockets belong to asyncio, and snapshots to snapshot.py.
library.createPoller = library.Serializer = lambda *_: None
