"""Writes the complete sets of files that `..data` points to, so that a program can watch any directory in them.

    <root>/..g7/token                      a *snapshot*: a generation, or a copy in a mounted directory
    <root>/..g7/db -> ../..dirs/db/1       each of its top-level directories is a link to a *slot*
    <root>/..dirs/db/1/password
    <root>/..dirs/db/0/password -> ..gone  a slot that no snapshot uses has only dangling links

A watch belongs to the directory that its path led to at the time, and ends when that is deleted or moved. The kubelet
therefore updates one directory in place. That is not possible here, because a program that has opened or resolved a
secret's directory is promised the fields of one version. So each version gets another slot, no slot that was shown is
ever deleted, and each change is announced in all of them as the kubelet does it: by a rename to `..data`. The program
then opens its file by the path, which leads to the current slot.
"""

import contextlib
import ctypes
import heapq
import os
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Set
from typing import Final, NamedTuple

from raftsafe.sidecar.files import tree
from raftsafe.sidecar.files.tree import DATA, DATA_TMP, SLOTS, WriteError
from raftsafe.sidecar.wire import reasons

REUSE_AFTER_SECONDS: Final = 60
"""How long a slot stays empty, so that a slow reader finds a file missing, and not one of a later version."""
MAX_SLOTS: Final = 16
"""A directory that has this many slots reuses them sooner, because each takes memory."""
_GONE: Final = "..gone"
"""The target of a dangling link."""
_AT_FDCWD: Final = -100
_AT_SYMLINK_NOFOLLOW: Final = 0x100
_UTIME_NOW: Final = (1 << 30) - 1
_UTIME_OMIT: Final = (1 << 30) - 2

_libc = ctypes.CDLL(None)


class File(NamedTuple):
    data: bytes
    mode: int

    def __repr__(self) -> str:
        return f"File({len(self.data)} bytes, mode {self.mode:04o})"


Contents = Mapping[str, File | str]
"""The files of a snapshot by path. An unchanged file is given as its path in the current snapshot."""


class FreeSlot(NamedTuple):
    reusable_at: float
    path: str


class Snapshots:
    """The snapshots in one directory. Without `uses_slots`, they contain their directories, as the kubelet's do."""

    def __init__(self, root: str, group: int | None, *, uses_slots: bool) -> None:
        self._root = root
        self._group = group
        self._uses_slots = uses_slots
        self._is_recovered = False
        self._used: dict[str, dict[str, str]] = {}
        """For each snapshot, the slot of each top-level directory."""
        self._free: defaultdict[str, list[FreeSlot]] = defaultdict(list)
        """For each top-level directory, a heap of the empty slots."""
        self._unannounced: dict[str, dict[str, Set[str]]] = {}
        """For each snapshot that has not become current yet, the paths that it changes in each top-level directory."""
        self._never_shown: set[str] = set()
        """The new slots of those snapshots. Nobody can be watching them."""

    def recover(self, current: str) -> None:
        """Take over the slots of an earlier process, and empty those that `current` does not use. This never raises."""
        if self._is_recovered:
            return
        self._is_recovered = True
        used = self._used[current] = {}
        for top in _list(f"{self._root}/{SLOTS}"):
            target = os.path.realpath(f"{self._root}/{current}/{top}") if current else ""
            for slot in self._slots(top):
                if os.path.realpath(slot) == target:
                    used[top] = slot
                else:
                    self._release(top, slot, time.monotonic() + REUSE_AFTER_SECONDS)
        # That process may have ended between a swap and its announcement.
        self.announce_everywhere()

    def build(self, name: str, current: str, contents: Contents) -> Iterator[None]:
        """Write the snapshot `name`, yielding after each step. Raises OSError and WriteError: then call remove()."""
        used = self._used[name] = {}
        changed = self._unannounced[name] = {}
        base = f"{self._root}/{name}"
        tree.make_directory(base, self._group)
        yield
        current_slots = self._used.get(current, {})
        for top, files in _group_by_top(contents).items():
            if "" in files or not self._uses_slots or top.startswith(".."):
                for path, content in files.items():
                    tree.make_directories(os.path.dirname(f"{base}/{top}{path}"), self._group)
                    self._create(f"{base}/{top}{path}", content, current)
                    yield
                continue
            differing = _differing_paths(top, files, current_slots.get(top))
            if differing:
                changed[top] = differing
                used[top] = self._take(top)
                yield from self._fill(top, used[top], files, current)
                os.symlink(self._target(used[top]), f"{base}/{top}")
            else:
                used[top] = current_slots[top]
                # A long target takes a page of the volume, so the snapshots share the link.
                tree.share_link(f"{self._root}/{current}/{top}", f"{base}/{top}", self._target(used[top]))
            yield
        for top in current_slots.keys() - used.keys():
            changed[top] = _files_below(current_slots[top])

    def announce(self, name: str) -> None:
        """Tell the programs that watch a changed directory that this snapshot has become current. This never raises."""
        self._never_shown.difference_update(self._used[name].values())
        for top, paths in self._unannounced.pop(name, {}).items():
            for slot in self._slots(top):
                _announce_in(slot, paths)
            self._announce_on_link(top)

    def announce_everywhere(self) -> None:
        """Tell the programs that watch any directory that its files may have changed. This never raises."""
        for top in _list(f"{self._root}/{SLOTS}"):
            for slot in self._slots(top):
                for directory, _, _ in os.walk(slot):
                    _rename_to_data(directory)
            self._announce_on_link(top)

    def remove(self, name: str) -> bool:
        """Remove a snapshot and the files that only it has. Return False if any of them remains. This never raises."""
        was_shown = self._unannounced.pop(name, None) is None
        reusable_at = time.monotonic() + REUSE_AFTER_SECONDS if was_shown else 0
        results = [tree.remove(f"{self._root}/{name}")]
        unused = self._used.pop(name, {}).items() - {item for used in self._used.values() for item in used.items()}
        results += [self._release(top, slot, reusable_at) for top, slot in unused]
        return all(results)

    def paths(self, name: str) -> set[str]:
        """Return the paths of a snapshot's files."""
        base = f"{self._root}/{name}"
        paths = {path.removeprefix("/") for path in _files_below(base)}
        return paths | {top + path for top, slot in self._used.get(name, {}).items() for path in _files_below(slot)}

    def _announce_on_link(self, top: str) -> None:
        """Announce a change to a program that follows no link, and so watches the link itself, as watchdog does."""
        kept = tree.kept_link(self._root, top)
        with contextlib.suppress(OSError):
            if tree.is_our_link(self._root, top) and not os.path.lexists(kept):
                os.link(f"{self._root}/{top}", kept, follow_symlinks=False)
        _touch(f"{self._root}/{top}")

    def _slots(self, top: str) -> list[str]:
        directory = f"{self._root}/{SLOTS}/{top}"
        return [f"{directory}/{name}" for name in _list(directory) if name.isdigit()]

    def _target(self, slot: str) -> str:
        """Return the path from a snapshot to a slot."""
        return f"..{slot.removeprefix(self._root)}"

    def _temporary(self, top: str) -> str:
        """Return where a file is prepared, unseen by those who watch a slot."""
        return f"{self._root}/{SLOTS}/{top}/new"

    def _take(self, top: str) -> str:
        """Return an empty slot for this directory. Raises OSError."""
        free = self._free[top]
        slots = self._slots(top)
        if free and (free[0].reusable_at <= time.monotonic() or len(slots) >= MAX_SLOTS):
            return heapq.heappop(free).path
        number = max((int(os.path.basename(slot)) + 1 for slot in slots), default=0)
        slot = f"{self._root}/{SLOTS}/{top}/{number}"
        self._never_shown.add(slot)
        return slot

    def _fill(self, top: str, slot: str, files: Contents, current: str) -> Iterator[None]:
        """Put these files into an empty slot. A subdirectory that gets none stays, because it may be watched."""
        for directory, _, names in os.walk(slot):
            for path in (f"{directory}/{name}" for name in names):
                if path.removeprefix(slot) not in files:
                    os.unlink(path)
        temporary = self._temporary(top)
        for path, content in files.items():
            if os.path.isdir(slot + path):
                tree.remove(slot + path)
            tree.make_directories(os.path.dirname(slot + path), self._group)
            self._create(temporary, content, current)
            yield
            os.rename(temporary, slot + path)
            yield

    def _create(self, path: str, content: File | str, current: str) -> None:
        """Create one file. Raises OSError, and WriteError if an unchanged file is missing."""
        if isinstance(content, File):
            tree.write(path, content.data, content.mode, self._group)
            return
        try:
            tree.link_or_copy(f"{self._root}/{current}/{content}", path, self._group)
        except FileNotFoundError:
            raise WriteError(reasons.WRITE_FAILED, f"{content} was removed by another process", damaged=True) from None

    def _release(self, top: str, slot: str, reusable_at: float) -> bool:
        """Empty a slot, and return whether that has succeeded.

        A dangling link replaces each file, because Viper stops watching when it is told that its file was deleted.
        """
        temporary = self._temporary(top)
        with contextlib.suppress(OSError):
            os.unlink(temporary)  # after a failed write, it may hold a value
        if slot in self._never_shown:  # a write that did not fit must give its inodes back
            self._never_shown.remove(slot)
            return tree.remove(slot)
        for path in _files_below(slot):
            try:
                os.symlink(_GONE, temporary)
                os.rename(temporary, slot + path)
            except OSError:  # a full volume has no inode for the link
                for each in (temporary, slot + path):
                    with contextlib.suppress(OSError):
                        os.unlink(each)
        heapq.heappush(self._free[top], FreeSlot(reusable_at, slot))
        return not _files_below(slot)


def _group_by_top(contents: Contents) -> dict[str, Contents]:
    """Split each path into its first component and the rest, which is "" or begins with a slash."""
    groups: defaultdict[str, dict[str, File | str]] = defaultdict(dict)
    for path, content in contents.items():
        top = path.partition("/")[0]
        groups[top][path.removeprefix(top)] = content
    return dict(groups)


def _differing_paths(top: str, files: Contents, slot: str | None) -> Set[str]:
    """Return the paths that `files` add to the current slot of `top`, remove from it or rewrite."""
    present = _files_below(slot) if slot else set()
    return {path for path, content in files.items() if content != top + path} | (files.keys() ^ present)


def _list(directory: str) -> list[str]:
    """Return the names in a directory, or none if it cannot be read or is a link."""
    with contextlib.suppress(OSError):
        return [] if os.path.islink(directory) else os.listdir(directory)
    return []


def _files_below(directory: str) -> set[str]:
    """Return the paths of all regular files, each beginning with a slash. No link is followed."""
    paths = set()
    with contextlib.suppress(OSError), os.scandir(directory) as entries:
        for entry in entries:
            if entry.is_dir(follow_symlinks=False):
                paths |= {f"/{entry.name}{path}" for path in _files_below(entry.path)}
            elif entry.is_file(follow_symlinks=False):
                paths.add(f"/{entry.name}")
    return paths


def _announce_in(slot: str, paths: Iterable[str]) -> None:
    """Announce a change of these files in each directory on the way to them."""
    directories = set()
    for path in paths:
        _touch(slot + path)  # a program that finds no `..data` may wait for an event of the file itself
        directories |= {slot + path[:position] for position, character in enumerate(path) if character == "/"}
    for directory in directories:
        _rename_to_data(directory)


def _touch(path: str) -> None:
    """Cause the event of a write, if the path exists. os.utime() sets both times, which inotify reports like chmod."""
    times = (ctypes.c_long * 4)(0, _UTIME_OMIT, 0, _UTIME_NOW)
    _libc.utimensat(_AT_FDCWD, os.fsencode(path), times, _AT_SYMLINK_NOFOLLOW)


def _rename_to_data(directory: str) -> None:
    """Cause the events of the kubelet's swap. The link does not stay, because programs take every entry for a field."""
    with contextlib.suppress(OSError):
        tree.discard(f"{directory}/{DATA_TMP}")
        os.symlink(_GONE, f"{directory}/{DATA_TMP}")
        os.rename(f"{directory}/{DATA_TMP}", f"{directory}/{DATA}")
        os.unlink(f"{directory}/{DATA}")
