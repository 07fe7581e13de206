"""Tells whether an application that is expected to reread its files still has an earlier value of a secret.

It has if it has ever opened a file, the secret has changed that file since, and it has not opened the file again. Its
health check then tests the earlier value. A file that it has never opened says nothing, because a pod also gets
secrets and fields that it does not use.
"""

import asyncio
import contextlib
import json
import os
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Final

from raftsafe.sidecar.files import tree
from raftsafe.sidecar.files.generations import Generations
from raftsafe.sidecar.files.inventory import FilesUpdate
from raftsafe.sidecar.files.opens import Opens, WatchedFile
from raftsafe.sidecar.settings import render_rules, replacement
from raftsafe.sidecar.settings.environment import Settings
from raftsafe.sidecar.wire import names
from raftsafe.sidecar.wire.reasons import NotifyWords

STATE: Final = "..rereads.json"
"""Keeps what is known across a restart of the sidecar: paths and names, but no values."""
POLL_SECONDS: Final = 5.0
"""The interval between looks while the application has not read a change."""


def start(settings: Settings, files: Generations, on_read: Callable[[], None]) -> Rereads:
    """Begin to watch the files that are written from now on. `on_read` is called when `unread` has shrunk."""
    tree.observer = opens = Opens()
    return Rereads(settings, files, opens, on_read)


class Rereads:
    def __init__(self, settings: Settings, files: Generations, opens: Opens, on_read: Callable[[], None]) -> None:
        self._on_read = on_read
        self._settings = settings
        self._files = files
        self._opens = opens
        self._state_path = f"{settings.target}/{STATE}"
        self._saved = b"{}"
        self._current: dict[str, WatchedFile] = {}
        """The files that the application can see, by path."""
        self._missed: dict[str, set[str]] = {}
        """For each path that the application has ever opened, the secrets that have changed the file since."""
        self._trials: Mapping[str, int] = {}
        self._unwatched: set[str] = set()
        """The secrets that have changed while inotify was at its limit."""
        self._has_files = False
        self._reported: tuple[str, ...] = ()
        self._timer: asyncio.TimerHandle | None = None

    def recover(self) -> None:
        """Load what an earlier run knew, and watch the files that it has left."""
        with contextlib.suppress(OSError, ValueError):
            self._missed = {path: set(secrets) for path, secrets in json.loads(tree.read(self._state_path)).items()}
        paths = [path for path, _ in self._visible_files()]
        for path in paths:
            with contextlib.suppress(OSError):
                tree.read(path)  # this watches a file that is not known yet
        self._current = self._opens.look(paths)
        self._has_files = bool(paths)

    def on_files_written(self, update: FilesUpdate, own_namespace: str) -> None:
        """Record which secrets have changed the files that the application uses."""
        inputs = dict(self._visible_files())
        written = self._opens.look(inputs)
        self._note_opened()  # a replaced file may have been opened until just now
        for path in self._missed.keys() & written.keys():
            if path not in self._current or self._current[path].digest != written[path].digest:
                secrets = names.qualified(inputs[path], own_namespace) or update.changes.keys()
                self._missed[path] |= update.changes.keys() & secrets
        if self._opens.is_blind and self._has_files:
            self._unwatched |= update.changes.keys()
        self._has_files = bool(inputs)
        self._current = written
        self._opens.keep_only(written.values())
        if not update.partial:
            self._trials = update.trials or {}
        self._save()

    def problem(self) -> str:
        """Return why a successful health check says nothing about a version on trial, or ""."""
        if self._trials and self._opens.is_blind:
            return (
                f"the sidecar cannot tell whether the application has read the new value of {min(self._trials)}, "
                f"because inotify is at its limit{NotifyWords.REMEDY}set `raftsafe.io/notify` to restart or, if it "
                "rereads its files, to none"
            )
        if not (unread := self._look() & self._trials.keys()):
            return ""
        return (
            f"the application has not read the new value of {min(unread)}{NotifyWords.REMEDY}add "
            "`raftsafe.io/notify: restart` if it reads only at startup, or raise `within` if it rereads slowly"
        )

    def unread(self) -> tuple[str, ...]:
        """Return the secrets of which the application may have an earlier value, for a report."""
        self._reported = tuple(sorted(self._look()))
        if self._reported and self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(POLL_SECONDS, self._poll)
        return self._reported

    def _poll(self) -> None:
        self._timer = None
        reported = self._reported
        if self.unread() != reported:
            self._on_read()

    def _look(self) -> set[str]:
        self._opens.update()
        self._note_opened()
        self._save()
        return self._unwatched.union(*(self._missed.get(path, ()) for path in self._current))

    def _note_opened(self) -> None:
        self._missed |= {path: set() for path, file in self._current.items() if file.is_opened}

    def _visible_files(self) -> Iterator[tuple[str, Collection[str]]]:
        """Yield each path that an application may open, with the secrets in that file, or with none for all."""
        settings = self._settings
        for name, entry in self._files.manifest.secrets.items():
            for _, path in entry.files():
                yield f"{settings.visible_directory}/{path}", (name,)
        replaced = settings.replaced.volumes if settings.replaced else ()
        volumes = {render_rules.volume_path(name): name for name in replaced}
        for rule in settings.render:
            if rule.path not in volumes:
                yield f"{settings.visible_directory}/{rule.path}", rule.secrets
                continue
            directory = replacement.volume_directory(settings.target, volumes[rule.path])
            for parent, _, files in os.walk(f"{directory}/{tree.DATA}"):
                yield from ((f"{parent}/{file}", rule.secrets) for file in files)

    def _save(self) -> None:
        data = json.dumps({path: sorted(secrets) for path, secrets in self._missed.items()}).encode()
        if data == self._saved:
            return
        temporary = f"{self._state_path}_tmp"
        with contextlib.suppress(OSError):  # on a full volume, the next call tries again
            tree.discard(temporary)
            tree.write(temporary, data, 0o444)
            os.rename(temporary, self._state_path)
            self._saved = data
