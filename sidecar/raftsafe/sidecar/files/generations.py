"""Writes the pod's files as generations: complete directories, of which one rename makes the next one current.

    <root>/..g7/                 a generation: directory 0755, files 0444, and ..manifest.json
    <root>/..data -> ..g7        the current generation; replaced by renaming ..data_tmp over it
    <root>/db -> ..data/db       what the application opens; snapshots.py lets it watch a directory

An application therefore never sees half a file, or fields from two generations. This is the kubelet's layout, which
programs that watch mounted secrets already understand. Writing follows no link, and replaces only what the sidecar
created. The current generation stays unchanged until the next is complete, except that removed secrets are deleted in
place if the volume is too full for another generation.

There is no fsync, which does nothing on tmpfs. The files only have to survive the end of this process, and every
completed system call does. Two things differ from the kubelet:

- New links are created before the swap, and dangle for a moment. That is the last step that can run out of space, so it
  must fail while the old generation is still current.
- A superseded generation stays until sweep(), because a reader may just have resolved `..data` to it.

The methods that write are generators. Each bare `yield` follows a change to the file system, and marks a point at which
tests simulate a crash.
"""

import contextlib
import errno
import os
import re
from collections.abc import Iterable, Iterator, Mapping, Set
from dataclasses import dataclass, field, replace
from typing import Final, Protocol

from raftsafe.sidecar.files import in_use, manifest, tree
from raftsafe.sidecar.files.inventory import FilesUpdate
from raftsafe.sidecar.files.manifest import Manifest
from raftsafe.sidecar.files.snapshots import Contents, File, Snapshots
from raftsafe.sidecar.files.tree import DATA, DATA_TMP, STATUS_TMP, WriteError, to_write_error
from raftsafe.sidecar.wire import reasons
from raftsafe.sidecar.wire.messages import Secret

GENERATION: Final = re.compile(r"\.\.g([0-9]{1,18})")
MAX_SUPERSEDED: Final = 4
"""Superseded generations that may wait for sweep(). They share unchanged files through hard links."""


@dataclass(frozen=True, slots=True)
class RenderedFile:
    """A rendered file of the next generation."""

    checksum: int
    """The checksum of the rule and template that produce the file."""
    data: bytes | None = field(default=None, repr=False)
    """The new content, or None to keep the current file."""
    mode: int | None = None
    """The file mode, or None for the pod's default."""


class View(Protocol):
    """Other directories that show the files of the current generation: see mounted.py."""

    def show(self, generation: str, manifest: Manifest) -> None:
        """Show a generation that is about to become current. Raises OSError and WriteError."""

    def reset(self, generation: str, manifest: Manifest) -> None:
        """Show this generation ("" for none), and remove what is left of all others. This never raises."""

    def sweep(self, generations: Iterable[str]) -> None:
        """Remove what is left of these superseded generations."""


def _links(files: Manifest, hold_marker: str) -> set[str]:
    """Return the names that need a link in the volume's root."""
    return files.top_level_names() | ({hold_marker} & {manifest.TRIAL})


class Generations:
    """Manages the generations in one pod's volume. Hold volume.lock(), and call recover() before anything else.

    With `track_started`, the manifest records the versions that the application started with; see in_use.py.
    `first_marker` is written with a first set that has a version on trial.
    """

    def __init__(
        self,
        root: str,
        file_mode: int = 0o444,
        file_group: int | None = None,
        view: View | None = None,
        track_started: bool = False,
        first_marker: str = manifest.HELD,
    ) -> None:
        self._first_marker = first_marker
        self._track_started = track_started
        self._root = root
        self.view = view
        """The other directories that show these files, or None if the pod has none."""
        self._mode = file_mode
        # An application that has a view cannot see the generations, and so watches nothing in them.
        self._snapshots = Snapshots(root, file_group, uses_slots=view is None)
        self._current = ""
        """The name of the current generation, or "" if there is none."""
        self._last_number = 0
        """The highest generation number seen."""
        self._superseded: list[str] = []
        """Earlier generations that have not been removed yet, oldest first."""
        self.manifest = Manifest()
        """The manifest of the current generation."""
        self.changed = False
        """Whether the last write changed anything that an application reads."""
        self.notification_pending = False
        """Whether the application still has to be notified of a change."""
        self.hold_marker = ""
        """`first_marker` or manifest.VERIFIED if the current generation has that file, and otherwise ""."""

    def recover(self) -> Manifest:
        """Load the manifest of an earlier run, and clean up after a crash at any step.

        Secrets with missing files are left out of the manifest, so that they are fetched again. Raises OSError if the
        directory cannot be read.
        """
        self._current = self._find_current()
        self._snapshots.recover(self._current)
        self._remove_leftovers()
        saved = (manifest.load(self._path(self._current)) if self._current else None) or Manifest()
        secrets = {
            name: entry
            for name, entry in saved.secrets.items()
            if all(self._is_file(path) for _, path in entry.files())
        }
        rendered = {path: checksum for path, checksum in saved.rendered.items() if self._is_file(path)}
        self.manifest = self._reduce_manifest(saved, secrets, rendered)
        self.notification_pending = bool(self._current) and self._is_file(manifest.NOTIFICATION_PENDING)
        markers = (self._first_marker, manifest.VERIFIED) if saved.trials else ()
        self.hold_marker = next(filter(self._is_file, markers), "")
        self._repair_complete_marker()
        self._reset_view()
        with contextlib.suppress(OSError, WriteError):
            tree.run_steps(tree.make_links(self._root, _links(self.manifest, self.hold_marker), []))
        return self.manifest

    def apply(
        self,
        update: FilesUpdate,
        own_namespace: str,
        rendered: Mapping[str, RenderedFile] | None = None,
        notify: bool = False,
    ) -> bool:
        """Write the next generation: the current secrets with `update` applied, and exactly the files in `rendered`.

        Return whether a new generation was needed. The secrets of `own_namespace` are at the top level. With `notify`,
        a change sets `notification_pending`, which survives a restart until clear_pending_notification(). Raises
        WriteError, in which case the current generation is unchanged.
        """
        before = self._current
        try:
            tree.run_steps(self.steps(update, own_namespace, rendered or {}, notify))
        except WriteError as error:
            if error.code != reasons.NO_SPACE or not self._superseded:
                raise
            self.sweep()  # free the space of superseded generations, and try once more
            tree.run_steps(self.steps(update, own_namespace, rendered or {}, notify))
        return self._current != before

    def remove(
        self, update: FilesUpdate, own_namespace: str, rendered: Mapping[str, RenderedFile], notify: bool = False
    ) -> bool:
        """Apply an update that only removes secrets, even if the volume is full. Return whether the files changed.

        If a new generation does not fit, the secrets and the dropped rendered files are deleted in place. If it still
        does not fit, so are the rendered files that need new content. Raises WriteError, but never for lack of space.
        """
        rewritten = {path for path, file in rendered.items() if file.data is not None}
        dropped = self.manifest.rendered.keys() - rendered.keys()
        stages: list[Set[str]] = [dropped, rewritten]  # the rendered files to delete in place after each failure
        deleted_in_place = False
        while True:
            try:
                swapped = self.apply(update, own_namespace, rendered, notify)
            except WriteError as error:
                if error.code != reasons.NO_SPACE:
                    raise
                # Everything that can be deleted in place is gone, so the removal has taken effect.
                if not stages:
                    return True
            else:
                self.changed = self.changed or deleted_in_place
                return swapped or deleted_in_place
            self._delete_in_place(update.changes, stages.pop(0), notify)
            deleted_in_place = self.changed = True

    def read(self, name: str) -> dict[str, bytes]:
        """Read the fields of a secret from the current generation. Raises WriteError."""
        fields = {}
        for field_name, path in self.manifest.secrets[name].files():
            try:
                fields[field_name] = tree.read(f"{self._path(self._current)}/{path}")
            except OSError as error:
                is_missing = error.errno == errno.ENOENT
                raise WriteError(reasons.WRITE_FAILED, f"{path} cannot be read: {error.strerror}", is_missing) from None
        return fields

    def effective_changes(self, changes: Mapping[str, Secret | None]) -> dict[str, Secret | None]:
        """Return the removals, and the changes whose values differ from the files.

        A higher version can hold the same bytes, for example after a canary was rolled back.
        """
        return {name: secret for name, secret in changes.items() if secret is None or not self._has_same_values(secret)}

    def _has_same_values(self, secret: Secret) -> bool:
        """Return whether the current files contain exactly this secret's values."""
        with contextlib.suppress(WriteError):  # a file that cannot be read is rewritten
            return secret.name in self.manifest.secrets and self.read(secret.name) == secret.fields
        return False

    def has_rendered_files(self, rendered: Mapping[str, RenderedFile]) -> bool:
        """Return whether the current generation has exactly these rendered files, byte for byte."""
        return not self.differing_files(rendered)

    def differing_files(self, rendered: Mapping[str, RenderedFile]) -> set[str]:
        """Return the paths that these rendered files would add to the current generation, remove or rewrite."""
        contents = {path: file.data for path, file in rendered.items() if file.data is not None}
        rewritten = {path for path, data in contents.items() if not self.has_content(path, data)}
        return rewritten | (rendered.keys() ^ self.manifest.rendered.keys())

    def has_content(self, path: str, data: bytes) -> bool:
        """Return whether a file of the current generation holds exactly these bytes."""
        with contextlib.suppress(OSError):
            return tree.read(f"{self._path(self._current)}/{path}") == data
        return False

    def clear_pending_notification(self) -> None:
        """Record that the application has been notified of every change."""
        self.notification_pending = False
        with contextlib.suppress(OSError):
            os.unlink(f"{self._path(self._current)}/{manifest.NOTIFICATION_PENDING}")

    def end_hold(self, *, is_verified: bool) -> None:
        """Let the pod become Ready. With `is_verified`, record that its health check has passed."""
        base = self._path(self._current)
        self.hold_marker = manifest.VERIFIED if is_verified else ""
        with contextlib.suppress(FileNotFoundError):
            if is_verified:
                os.rename(f"{base}/{manifest.HELD}", f"{base}/{manifest.VERIFIED}")
            else:
                os.unlink(f"{base}/{self._first_marker}")
        if self._first_marker == manifest.TRIAL:
            tree.run_steps(self._remove_obsolete())
            self._reset_view()

    @property
    def superseded(self) -> str:
        """The generation that the last swap replaced, or "" if none is left to remove."""
        return self._superseded[-1] if self._superseded else ""

    def sweep(self, only: str = "") -> bool:
        """Remove the superseded generation `only`, or all of them. Return False if something could not be removed.

        Call this a second after the swap, when no reader is still resolving a path into the old generation.
        """
        swept = [name for name in self._superseded if only in ("", name)]
        self._superseded = [name for name in self._superseded if name not in swept]
        if self.view is not None:
            self.view.sweep(swept)
        remaining = [name for name in swept if not self._snapshots.remove(name)]
        return not remaining

    # -- the steps of a write: a crash after any of them leaves a complete generation current -----------------

    def steps(
        self, update: FilesUpdate, own_namespace: str, rendered: Mapping[str, RenderedFile], notify: bool = False
    ) -> Iterator[None]:
        """Do the work of apply(), yielding after each change to the file system, so that tests can simulate a crash."""
        before = self.manifest
        try:
            after = manifest.next_manifest(
                before, update, own_namespace, {path: file.checksum for path, file in rendered.items()}
            )
        except ValueError:
            raise WriteError(reasons.WRITE_FAILED, "a secret or field name is not a valid file name") from None
        changes = self.effective_changes(update.changes)
        after = self._without_former_trials(after)
        # Record the versions that the application started with, for the changes that affect it.
        if self._track_started:
            used = changes.keys() - update.unused
            after = replace(after, started=in_use.next_started_versions(before, after, used, update.removed_fields))
        has_new_content = any(changes.values()) or any(file.data is not None for file in rendered.values())
        # There are three cases: nothing has changed, only the manifest has, or a new generation is needed.
        if self._current and not has_new_content and after.has_same_contents(before):
            return
        changed = has_new_content or before.paths() != after.paths()
        # The files stay as they are, so only their manifest is replaced.
        if self._current and not changed and before.complete == after.complete:
            yield from self._replace_manifest(after)
            return
        notification_pending = notify and (changed or self.notification_pending)
        self._last_number += 1
        yield from self._swap(f"..g{self._last_number}", after, changes, rendered, notification_pending)
        self.manifest = after
        self.changed = changed
        self.notification_pending = notification_pending
        yield
        self._snapshots.announce(self._current)
        yield from self._remove_obsolete()

    def _without_former_trials(self, after: Manifest) -> Manifest:
        """Forget the verified versions when the store changes, because its versions of those numbers are others."""
        if self.hold_marker == manifest.VERIFIED and self.manifest.store != after.store:
            return replace(after, trials={})
        return after

    def _replace_manifest(self, after: Manifest) -> Iterator[None]:
        """Replace only the manifest, because the versions have changed but the contents have not.

        Without a swap, an application that watches its files does not reload them needlessly.
        """
        path = f"{self._path(self._current)}/{manifest.FILE}"
        temporary = f"{path}_tmp"
        try:
            tree.discard(temporary)
            tree.write(temporary, manifest.encode(after), 0o444)
            yield
            os.rename(temporary, path)
        except OSError as error:
            with contextlib.suppress(OSError):
                tree.discard(temporary)
            raise to_write_error(error, self._root) from None
        self.manifest = after
        self.changed = False
        yield

    def _swap(
        self,
        generation: str,
        after: Manifest,
        changes: Mapping[str, Secret | None],
        rendered: Mapping[str, RenderedFile],
        notification_pending: bool,
    ) -> Iterator[None]:
        """Build a generation, and make it current. On failure, undo the steps and raise WriteError.

        Like every part of `steps`, it yields after each change to the file system. `after` is the new generation's
        manifest. With `notification_pending`, the generation records that the application must still be notified.
        """
        created_links = [DATA_TMP]
        hold_marker = self._first_marker if after.trials and not self.manifest.complete else self.hold_marker
        try:
            yield from self._build(generation, after, self._list_files(after, changes, rendered))
            if notification_pending:
                tree.write(f"{self._path(generation)}/{manifest.NOTIFICATION_PENDING}", b"", 0o444)
                yield
            if hold_marker:
                tree.write(f"{self._path(generation)}/{hold_marker}", b"", 0o444)
                yield
            yield from tree.make_links(self._root, _links(after, hold_marker), created_links)
            if self.view is not None:  # first, because the application may start as soon as ..data exists
                self.view.show(generation, after)
            os.symlink(generation, self._path(DATA_TMP))
            yield
            os.rename(self._path(DATA_TMP), self._path(DATA))
        except (OSError, WriteError) as error:
            for name in created_links:
                with contextlib.suppress(OSError):
                    os.unlink(self._path(name))
            self._snapshots.remove(generation)
            self._reset_view()
            raise to_write_error(error, self._root) from None
        # The new generation is now current, so nothing below may raise.
        if self._current:
            self._superseded.append(self._current)
        self._current = generation
        self.hold_marker = hold_marker

    def _build(self, generation: str, after: Manifest, contents: Contents) -> Iterator[None]:
        """Create a generation with the files, the manifest and, for a complete set, the marker file."""
        base = self._path(generation)
        yield from self._snapshots.build(generation, self._current, contents)
        tree.write(f"{base}/{manifest.FILE}", manifest.encode(after), 0o444)
        yield
        if after.complete:
            tree.write(f"{base}/{manifest.COMPLETE}", b"", 0o444)
            yield

    def _list_files(
        self, after: Manifest, changes: Mapping[str, Secret | None], rendered: Mapping[str, RenderedFile]
    ) -> Contents:
        """Return the files of the next generation."""
        contents: dict[str, File | str] = {}
        for name, entry in after.secrets.items():
            secret = changes.get(name)
            current_paths = {} if secret else dict(self.manifest.secrets[name].files())
            for field_name, path in entry.files():
                contents[path] = File(secret.fields[field_name], self._mode) if secret else current_paths[field_name]
        for path, file in rendered.items():
            mode = self._mode if file.mode is None else file.mode
            contents[path] = path if file.data is None else File(file.data, mode)
        return contents

    def _remove_obsolete(self) -> Iterator[None]:
        """Remove the links to files that no longer exist, and the superseded generations above the limit."""
        yield from tree.remove_other_links(self._root, _links(self.manifest, self.hold_marker))
        while len(self._superseded) > MAX_SUPERSEDED:
            self.sweep(self._superseded[0])
            yield

    def _reset_view(self) -> None:
        """Rebuild the view from the current generation, if the pod has one."""
        if self.view is not None:
            self.view.reset(self._current, self.manifest)

    # -- removal on a full volume -----------------------------------------------------------------------------

    def _delete_in_place(self, removed: Iterable[str], paths: Set[str], notify: bool) -> None:
        """Delete these secrets and rendered files from the current generation. Raises WriteError.

        This is not atomic, which is acceptable for files that must no longer be read. The manifest file still lists
        them, but recover() trusts only the files that exist.

        `removed` names the secrets, and `paths` the rendered files. With `notify`, it records that the application must
        still be notified.
        """
        self.sweep()
        base = self._path(self._current)
        secrets = dict(self.manifest.secrets)
        entries = [secrets.pop(name) for name in removed if name in secrets]
        try:
            for path in (*(path for entry in entries for _, path in entry.files()), *paths):
                tree.discard(f"{base}/{path}")
        except OSError as error:
            raise to_write_error(error, self._root) from None
        self._snapshots.announce_everywhere()
        rendered = {path: checksum for path, checksum in self.manifest.rendered.items() if path not in paths}
        self.manifest = self._reduce_manifest(self.manifest, secrets, rendered)
        self._reset_view()
        if notify and not self.notification_pending:
            self.notification_pending = True
            with contextlib.suppress(OSError):
                tree.write(f"{base}/{manifest.NOTIFICATION_PENDING}", b"", 0o444)
        tree.run_steps(self._remove_obsolete())

    def _reduce_manifest(
        self, original: Manifest, secrets: Mapping[str, manifest.SecretEntry], rendered: Mapping[str, int]
    ) -> Manifest:
        """Return `original` with only these secrets and rendered files left.

        The application may still use a secret whose files are lost, so its version is kept in `started`. It is removed
        from `former`, which lists the secrets whose value is from an earlier store.
        """
        started = (
            in_use.started_versions_after_loss(original, original.secrets.keys() - secrets.keys())
            if self._track_started
            else original.started
        )
        return replace(
            original, secrets=secrets, rendered=rendered, former=original.former & secrets.keys(), started=started
        )

    # -- inspection and recovery ------------------------------------------------------------------------------

    def _path(self, name: str) -> str:
        return f"{self._root}/{name}"

    def _find_current(self) -> str:
        """Return the generation that ..data points to, or "" unless that is a real generation directory."""
        with contextlib.suppress(OSError):
            name = os.readlink(self._path(DATA))
            if GENERATION.fullmatch(name) and not os.path.islink(self._path(name)):
                return name if os.path.isdir(self._path(name)) else ""
        return ""

    def _remove_leftovers(self) -> None:
        """Remove the generations, temporary files and dangling links that an interrupted process left behind."""
        for entry in list(os.scandir(self._root)):
            match = GENERATION.fullmatch(entry.name)
            if match and entry.is_dir(follow_symlinks=False):
                self._last_number = max(self._last_number, int(match[1]))
                if entry.name != self._current:
                    self._snapshots.remove(entry.name)
            elif entry.name in (DATA_TMP, STATUS_TMP) or tree.is_dangling_link(self._root, entry.name):
                with contextlib.suppress(OSError):
                    os.unlink(entry.path)
        self._superseded.clear()

    def _repair_complete_marker(self) -> None:
        """Create or delete the marker file of a complete set, so that it agrees with the manifest."""
        if not self._current or self._is_file(manifest.COMPLETE) == self.manifest.complete:
            return
        path = f"{self._path(self._current)}/{manifest.COMPLETE}"
        with contextlib.suppress(OSError):
            if self.manifest.complete:
                tree.write(path, b"", 0o444)
            else:
                os.unlink(path)

    def _is_file(self, path: str) -> bool:
        """Return whether the current generation has a regular file at this path."""
        full_path = f"{self._path(self._current)}/{path}"
        return os.path.isfile(full_path) and not os.path.islink(full_path)
