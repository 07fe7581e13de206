"""Keeps a set of files in a directory that a container mounts, in the layout of the kubelet's Secret volumes.

    <directory>/..g7-5f3a/            a *copy*: all the files
    <directory>/..data -> ..g7-5f3a   the current copy; replaced by one rename
    <directory>/key -> ..data/key     what the application opens

The directory itself is never replaced, so a mount of it follows every change. A new copy is made only if a file
differs. Methods raise OSError and WriteError unless they say otherwise.
"""

import contextlib
import os
import stat
from collections.abc import Iterable, Mapping
from typing import Final

import msgpack

from raftsafe.sidecar.files import tree
from raftsafe.sidecar.files.snapshots import File, Snapshots
from raftsafe.sidecar.files.tree import DATA, DATA_TMP, WriteError

_COPY_PREFIX: Final = "..g"


Files = Mapping[str, File]
"""Files by their relative path."""


def pack(files: Files) -> bytes:
    """Encode files as one bundle. Equal files give equal bytes."""
    bundle: bytes = msgpack.packb(sorted(files.items()))
    return bundle


def unpack(bundle: bytes) -> Files:
    return {path: File(*file) for path, file in msgpack.unpackb(bundle)}


def read(path: str) -> File:
    return File(tree.read(path), stat.S_IMODE(os.stat(path).st_mode))


class Mirror:
    """One mounted directory. A change takes two steps, of which only prepare() needs space.

    The links of `required_paths` stay while their files are absent. The kubelet then fails to start a container that
    mounts one as a subPath, instead of creating a directory in its place. `mount_points` are empty directories, which
    the runtime could not create in a read-only mount. `uses_slots` lets programs watch subdirectories too. With
    `is_hidden`, the directory's parent cannot be listed, so only those who know its name can find it.
    """

    def __init__(
        self,
        path: str,
        group: int | None = None,
        required_paths: Iterable[str] = (),
        mount_points: Iterable[str] = (),
        uses_slots: bool = False,
        is_hidden: bool = False,
    ) -> None:
        self.path = path
        self._group = group
        self._is_hidden = is_hidden
        self._snapshots = Snapshots(path, group, uses_slots=uses_slots)
        self._permanent_links = _top_level_names(required_paths)
        self._mount_points = tuple(mount_points)

    def create(self) -> None:
        """Create the directory and its mount points, unless they exist."""
        if self._is_hidden:
            tree.make_unlistable_directory(os.path.dirname(self.path))
        for directory in (self.path, *(f"{self.path}/{point}" for point in self._mount_points)):
            tree.make_directories(directory, self._group)

    def prepare(self, generation: str, files: Files, rewrite: bool = False) -> str:
        """Write a copy that is not current yet, and return its name. Return "" if the current one has these files.

        Unchanged files are shared with the current copy, unless `rewrite` is set.
        """
        current = self._current()
        unchanged = {path for path, file in files.items() if current and self._has(f"{current}/{path}", file)}
        if current and unchanged == files.keys() == self._snapshots.paths(current):
            return ""
        copy = f"{generation or _COPY_PREFIX}-{os.urandom(4).hex()}"  # a generation may be shown again
        contents = {path: path if path in unchanged and not rewrite else file for path, file in files.items()}
        try:
            tree.run_steps(self._snapshots.build(copy, current, contents))
        except OSError, WriteError:
            self.remove(copy)
            raise
        return copy

    def switch(self, copy: str) -> str:
        """Make a prepared copy current, and return the name of the previous one, or "". "" only repairs the links."""
        previous = self._current()
        present = _top_level_names(self._snapshots.paths(copy or previous))
        links = (present | self._permanent_links) - _top_level_names(self._mount_points)
        links = {name for name in links if not self._is_kubelets_directory(name)}
        tree.run_steps(tree.make_links(self.path, links, []))
        if copy:
            tree.discard(temporary := f"{self.path}/{DATA_TMP}")
            os.symlink(copy, temporary)
            os.rename(temporary, f"{self.path}/{DATA}")
            self._snapshots.announce(copy)
        tree.run_steps(tree.remove_other_links(self.path, links))
        return previous if copy else ""

    def touch(self, copy: str) -> None:
        """Give all files of a copy the current time."""
        for path in self._snapshots.paths(copy):
            os.utime(f"{self.path}/{copy}/{path}")

    def remove(self, copy: str) -> None:
        """Remove one copy. This never raises."""
        self._snapshots.remove(copy)

    def remove_copies(self, *, keep_current: bool) -> None:
        """Remove all copies, or all but the current one. This never raises."""
        kept = self._current() if keep_current else ""
        self._snapshots.recover(kept)
        with contextlib.suppress(OSError):
            for name in os.listdir(self.path):
                if name.startswith(_COPY_PREFIX) and name != kept:
                    self.remove(name)

    def _current(self) -> str:
        """Return the name of the current copy, or "" if there is none."""
        return os.readlink(f"{self.path}/{DATA}") if os.path.isdir(f"{self.path}/{DATA}") else ""

    def _has(self, path: str, file: File) -> bool:
        try:
            return read(f"{self.path}/{path}") == file
        except OSError:
            return False

    def _is_kubelets_directory(self, name: str) -> bool:
        """Return whether the kubelet has created a directory of this name, for a missing optional subPath.

        It stays, as in a Secret volume: the kubelet could not start the container again with a file in its place.
        """
        path = f"{self.path}/{name}"
        return os.path.isdir(path) and not os.path.islink(path)


def _top_level_names(paths: Iterable[str]) -> set[str]:
    return {path.partition("/")[0] for path in paths}
