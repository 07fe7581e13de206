"""Maintains the plain view: a second directory in which optional rendered files do not hide a secret's own files.

    <root>/db                    a rendered file, as Vault's annotations request
    <root>/..plain/db/password   the secret's own file, which the generation keeps below ..raw

A pod mounts both directories, because its application may be written for either layout. The view has generations and
links like the root. Its files are hard links, so they use no space and keep their owner and mode.

A *mirror* is a generation's copy in the view. A rendered file is *optional* if the pod can start without it.
"""

import contextlib
import os
from collections.abc import Iterable
from typing import Final

from raftsafe.sidecar.files import tree
from raftsafe.sidecar.files.manifest import RAW, Manifest, paths_collide
from raftsafe.sidecar.files.tree import DATA, WriteError
from raftsafe.sidecar.settings.environment import PLAIN_VIEW

_GENERATION_PREFIX: Final = "..g"


class PlainView:
    """Mirrors the generations in `root`. Call reset() first.

    `optional` are the paths of the rendered files that a secret's own files replace in the view.
    """

    def __init__(self, root: str, optional: Iterable[str], group: int | None) -> None:
        self._root = root
        self._directory = f"{root}/{PLAIN_VIEW}"
        self._optional = frozenset(optional)
        self._group = group
        self._current = ""
        """The name of the current mirror, or "" if there is none."""

    def show(self, generation: str, manifest: Manifest) -> None:
        """Mirror a generation, and make it current with one rename. Raises OSError and WriteError.

        The previous mirror stays until sweep().
        """
        files = self._map_paths(manifest)
        mirror = f"{generation}-{os.urandom(4).hex()}"  # unique, because the current generation may be mirrored again
        for directory in sorted({mirror, *(parent for path in files for parent in _parents(f"{mirror}/{path}"))}):
            tree.make_directory(f"{self._directory}/{directory}", self._group)
        for path, source in files.items():
            tree.link_or_copy(f"{self._root}/{generation}/{source}", f"{self._directory}/{mirror}/{path}", self._group)
        top_level_names = {path.partition("/")[0] for path in files}
        tree.run_steps(tree.make_links(self._directory, top_level_names, []))
        tree.discard(temporary := f"{self._directory}/{DATA}_tmp")
        os.symlink(mirror, temporary)
        os.rename(temporary, f"{self._directory}/{DATA}")
        self._current = mirror
        tree.run_steps(tree.remove_other_links(self._directory, top_level_names))

    def reset(self, generation: str, manifest: Manifest) -> None:
        """Mirror a generation ("" for none) and remove all others, after a crash, a failure or a removal in place.

        If that fails, the view is left empty, because older files may hold revoked secrets. This never raises.
        """
        self._current = ""
        with contextlib.suppress(OSError, WriteError):
            if not os.path.isdir(self._directory):
                tree.make_directory(self._directory, self._group)
            if generation:
                self.show(generation, manifest)
        self._remove(name for name in self._list_mirrors() if name != self._current)

    def sweep(self, generations: Iterable[str]) -> None:
        """Remove the mirrors of these superseded generations."""
        swept = set(generations)
        self._remove(name for name in self._list_mirrors() if name.partition("-")[0] in swept)

    def _map_paths(self, manifest: Manifest) -> dict[str, str]:
        """Map each path in the view to its path in the generation.

        A required rendered file takes precedence over a secret's own files, and those over an optional rendered file.
        """
        required = manifest.rendered.keys() - self._optional
        secret_files: dict[str, str] = {}
        for entry in manifest.secrets.values():
            paths = {path.removeprefix(f"{RAW}/"): path for _, path in entry.files()}
            if not any(paths_collide(path, other) for path in paths for other in required):
                secret_files |= paths
        return secret_files | {
            path: path for path in manifest.rendered if not any(paths_collide(path, other) for other in secret_files)
        }

    def _list_mirrors(self) -> list[str]:
        with contextlib.suppress(OSError):
            return [name for name in os.listdir(self._directory) if name.startswith(_GENERATION_PREFIX)]
        return []

    def _remove(self, names: Iterable[str]) -> None:
        for name in names:
            tree.remove(f"{self._directory}/{name}")


def _parents(path: str) -> list[str]:
    """Return the parent directories of a path: "a" and "a/b" for "a/b/c"."""
    return [path[:at] for at, char in enumerate(path) if char == "/"]
