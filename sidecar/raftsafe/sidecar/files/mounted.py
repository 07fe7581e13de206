"""Maintains the directories that containers mount in a pod with replaced Secrets (settings/replacement.py).

No application can see such a pod's generations, which hold all its secrets. Each mounted directory shows a part of the
current one: a volume or a container's variables from their *bundle* (render/replaced.py), or the ordinary files without
the replaced secrets.
"""

import contextlib
import os
from collections.abc import Collection, Iterable

from raftsafe.sidecar.files import mirror
from raftsafe.sidecar.files.manifest import RAW, TRIAL, Manifest
from raftsafe.sidecar.files.mirror import Files, Mirror
from raftsafe.sidecar.files.tree import NO_SPACE_ERRNOS, WriteError
from raftsafe.sidecar.settings import render_rules, replacement
from raftsafe.sidecar.settings.replacement import Replacement


class MountedDirectories:
    """Mirrors the generations in `root`. Call reset() first.

    `group` applies to the ordinary files. The variables of the `restricted` containers get it too, and `mode`.
    """

    def __init__(
        self,
        root: str,
        replaced: Replacement,
        group: int | None,
        mode: int = 0o444,
        restricted: Collection[str] = (),
        hidden_name: str = "",
    ) -> None:
        self._modes = {render_rules.variables_path(name): mode for name in restricted}
        self._root = root
        self._private = frozenset(replaced.private)
        self._ordinary = Mirror(replaced.files, group, uses_slots=True)
        self._bundles: dict[str, Mirror] = {}
        """The directory of each bundle, by the bundle's path in a generation."""
        for name, volume in replaced.volumes.items():
            self._bundles[render_rules.volume_path(name)] = Mirror(
                replacement.volume_directory(root, name), None, volume.required_paths, volume.mount_points
            )
        for name in replaced.containers:
            self._bundles[render_rules.variables_path(name)] = Mirror(
                replacement.variables_directory(root, name, hidden_name),
                group if name in restricted else None,
                is_hidden=bool(hidden_name),
            )
        self._generation = ""
        """The generation that is shown."""
        self._superseded: dict[str, list[tuple[Mirror, str]]] = {}
        """For each superseded generation, the copies that were replaced with it."""

    def show(self, generation: str, manifest: Manifest) -> None:
        """Show a generation. Raises OSError and WriteError; for lack of space, before any directory has changed."""
        try:
            prepared = self._prepare(generation, manifest, rewrite=True)
        except OSError as error:
            if error.errno not in NO_SPACE_ERRNOS:
                raise
            prepared = self._prepare(generation, manifest, rewrite=False)
            for directory in self._bundles.values():
                if prepared[directory]:
                    directory.touch(prepared[directory])
        superseded = self._superseded.setdefault(self._generation, [])
        for directory, copy in prepared.items():
            if previous := directory.switch(copy):
                superseded.append((directory, previous))
        self._generation = generation

    def _prepare(self, generation: str, manifest: Manifest, *, rewrite: bool) -> dict[Mirror, str]:
        """Prepare the copies of all directories, or of none. Raises OSError.

        With `rewrite`, all files of a changed volume are new, as the kubelet makes them. Some programs reload a key and
        its certificate only if both are.
        """
        prepared: dict[Mirror, str] = {}
        try:
            for bundle, directory in self._directories().items():
                files = self._files(bundle, generation, manifest)
                prepared[directory] = directory.prepare(generation, files, rewrite and bool(bundle))
        except OSError:
            for directory, copy in prepared.items():
                if copy:
                    directory.remove(copy)
            raise
        return prepared

    def reset(self, generation: str, manifest: Manifest) -> None:
        """Show a generation ("" for none) and remove all others, after a crash, a failure or a removal in place.

        A directory that differs and cannot be written is emptied, because it may hold a revoked secret. This never
        raises.
        """
        self._generation = generation
        self._superseded = {}
        directories = self._directories()
        for directory in directories.values():
            directory.remove_copies(keep_current=True)  # first, to free their space
        for bundle, directory in directories.items():
            try:
                self._replace(directory, generation, self._files(bundle, generation, manifest))
            except OSError, WriteError:
                directory.remove_copies(keep_current=False)
                with contextlib.suppress(OSError, WriteError):
                    self._replace(directory, generation, self._files(bundle, generation, manifest))

    def sweep(self, generations: Iterable[str]) -> None:
        """Remove the copies that were replaced together with these generations."""
        for generation in ("", *generations):  # "" stands for the empty copies before the first generation
            for directory, copy in self._superseded.pop(generation, ()):
                directory.remove(copy)

    def _directories(self) -> dict[str, Mirror]:
        """Return each directory by the path of its bundle, which is "" for the ordinary files."""
        return {"": self._ordinary, **self._bundles}

    def _replace(self, directory: Mirror, generation: str, files: Files) -> None:
        directory.create()
        directory.switch(directory.prepare(generation, files))
        directory.remove_copies(keep_current=True)

    def _files(self, bundle: str, generation: str, manifest: Manifest) -> Files:
        """Read the files of one directory from a generation. Raises OSError."""
        base = f"{self._root}/{generation}"
        if bundle:
            files = mirror.unpack(mirror.read(f"{base}/{bundle}").data) if bundle in manifest.rendered else {}
            return {path: file._replace(mode=self._modes.get(bundle, file.mode)) for path, file in files.items()}
        entries = (entry for name, entry in manifest.secrets.items() if name not in self._private and entry.top != RAW)
        paths = {path for entry in entries for _, path in entry.files()} | (manifest.rendered.keys() - self._bundles)
        if os.path.exists(f"{base}/{TRIAL}"):
            paths.add(TRIAL)
        return {path: mirror.read(f"{base}/{path}") for path in paths}
