"""Runs the user's programs for `safe move`: Helm, only as a dry run, and whichever can read an image."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from statefulset import output
from statefulset.cli.moves import _helm_command
from statefulset.cli.moves._release import Release
from statefulset.cli.moves._side_effects import is_our_annotation
from statefulset.cli.moves._values_file import Values, ValuesFile, leaves
from statefulset.client.errors import ClientError, usage
from statefulset.doctor.moves.objects import dig
from statefulset.injector import entrypoint
from statefulset.injector.entrypoint import Entrypoint

_DRY_RUN: Final = ("-f", "-", "-o", "json", "--dry-run=server")
"""In this order, an option at the end of the user's command cannot take --dry-run for its value.

Only with `server` does a chart's `lookup` read the cluster, as it does in the real upgrade.
"""
_ERRORS_WITHOUT_VALUES: Final = re.compile(
    r'"[\w.-]+" has no deployed releases'
    r"|[Kk]ubernetes cluster unreachable"
    r'|(path "[^"]*"|repo \S+) not found'
    r"|open \S+: no such file or directory"
    r"|another operation \S+ is in progress"
    r"|missing in charts/ directory"
    r"|exists and cannot be imported into the current release"
    r"|unknown flag: --[a-z-]+"
)
"""The parts of Helm's errors that are safe to print. The error of a template or a schema can quote any value."""
_TAG_BEFORE_DIGEST: Final = re.compile(r":[\w.-]+(?=@)")
_IMAGE_TIMEOUT_SECONDS: Final = 60
_MAX_IMAGE_ERROR_CHARS: Final = 300


@dataclass(frozen=True)
class _DryRun:
    release: Release | None
    """None if Helm has failed."""
    stderr: str = field(repr=False)


class Helm:
    """Renders the release with the user's command and our values file. All methods raise ClientError."""

    def __init__(self, words: Sequence[str], file: ValuesFile, context: str, *, names_context: bool) -> None:
        """`context` is the one that `safe` uses, and `names_context` says whether the user has chosen it by name."""
        _helm_command.require_repeatable_upgrade(words)
        _helm_command.require_context(words, context, os.environ)
        self._file = file
        # In Helm, the last values file wins. So ours is taken out here, and added at the end of each command.
        self._words = _helm_command.without_values_file(words, file.path)
        if names_context:
            self._words = _helm_command.with_context(self._words, context)

    def current(self) -> Release:
        """Render the release with the file as it is."""
        if self._would_drop_values():
            hint = "add your values files to the command, or --reset-then-reuse-values"
            raise usage(f"with only -f {self._file.path}, Helm would drop the release's other values", hint)
        run = self._dry_run(self._file.text_with({}))
        if run.release is None:
            raise _helm_failure(run.stderr)
        return run.release

    def render(self, additions: Values) -> Release | None:
        """Render the release as if the file had these additions. Return None if Helm fails."""
        return self._dry_run(self._file.text_with(additions)).release

    def next_step(self, release: Release) -> str:
        """Return how the user deploys the file."""
        return _helm_command.next_step(self._words, self._file.path, release)

    def _would_drop_values(self) -> bool:
        """An upgrade without any values reuses the deployed ones. Once it is given our file, it reuses none."""
        if _helm_command.has_values_option(self._words):
            return False
        without_file = self._dry_run("").release
        if without_file is None:
            return False
        dropped = leaves(without_file.values).keys() - leaves(self._file.values).keys()
        return any(not is_our_annotation(path) for path in dropped)

    def _dry_run(self, values_text: str) -> _DryRun:
        command = [*self._words, *_DRY_RUN]
        try:
            done = subprocess.run(command, input=values_text.encode(), capture_output=True, check=False)
        except OSError as error:
            raise usage(f"Helm cannot be started: {error.strerror}", "install Helm 3.14 or later") from None
        stderr = done.stderr.decode(errors="replace")
        last_line = done.stdout.strip().rpartition(b"\n")[2]  # earlier ones report downloads
        if done.returncode != 0 or not last_line.startswith(b"{"):
            return _DryRun(None, stderr)
        return _DryRun(Release(last_line.decode()), stderr)


def _helm_failure(stderr: str) -> ClientError:
    safe_part = _ERRORS_WITHOUT_VALUES.search(stderr)
    cause = safe_part[0] if safe_part else "its error may quote a value"
    hint = "to see all of its error, run your command with `--dry-run=server > /dev/null`"
    return usage(f"Helm has failed: {cause}", hint)


class Images:
    """Reads entrypoints with the user's own programs, because those have their registry logins, mirrors and CAs."""

    def __init__(self) -> None:
        self.entrypoints: dict[str, Entrypoint] = {}
        """By image, for each that was read."""
        self.failures: dict[str, list[str]] = {}
        """By image, for each that was tried: the errors of the programs that failed."""

    def read(self, image: str) -> Entrypoint | None:
        """Return what an image runs, or None if no program can tell. Each image is tried only once."""
        was_tried = image in self.failures
        if was_tried:
            return self.entrypoints.get(image)
        self.failures[image] = []
        for command in _config_commands(image):
            program = command[0]
            if not shutil.which(program):
                continue
            output.note(f"reading the entrypoint of {image} with {program}")
            try:
                self.entrypoints[image] = _read_entrypoint(command)
                break
            except (OSError, ValueError, subprocess.SubprocessError) as error:
                self.failures[image].append(f"{program}: {_why_unread(error)}")
        return self.entrypoints.get(image)


def _config_commands(image: str) -> list[list[str]]:
    """Return the commands that print an image's configuration. Docker knows only a local copy, so it is last."""
    for_skopeo = _TAG_BEFORE_DIGEST.sub("", image)  # skopeo rejects a tag beside a digest
    return [
        ["crane", "config", "--", image],
        ["skopeo", "--override-os=linux", "inspect", "--config", f"docker://{for_skopeo}"],
        ["docker", "image", "inspect", "--format", '{"config": {{json .Config}}}', "--", image],
    ]


def _read_entrypoint(command: Sequence[str]) -> Entrypoint:
    done = subprocess.run(command, input=b"", capture_output=True, timeout=_IMAGE_TIMEOUT_SECONDS, check=True)
    config = dig(json.loads(done.stdout), "config")
    image_entrypoint = json.dumps(dig(config, "Entrypoint"))
    image_cmd = json.dumps(dig(config, "Cmd"))
    # This is the webhook's parser, so it raises ValueError for an annotation that the webhook would reject.
    return entrypoint.parse(f"{image_entrypoint} {image_cmd}")[entrypoint.ANY_CONTAINER]


def _why_unread(error: Exception) -> str:
    stderr = getattr(error, "stderr", None) or b""
    last_line = stderr.decode(errors="replace").strip().rpartition("\n")[2]
    return last_line[-_MAX_IMAGE_ERROR_CHARS:] or "no Entrypoint or Cmd was returned"
