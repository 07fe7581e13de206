"""Runs the user's programs for `safe move`: Helm, only as a dry run, and whichever can read an image."""

from __future__ import annotations

import itertools
import json
import os
import re
import shutil
import subprocess
from collections.abc import Sequence
from typing import Final

from node.model import shell
from statefulset import output
from statefulset.cli.moves._plan import Release
from statefulset.cli.moves._values_file import Values, ValuesFile, leaves
from statefulset.client.errors import usage
from statefulset.doctor.moves.objects import dig
from statefulset.injector import entrypoint
from statefulset.injector.annotations import PREFIX

_DRY_RUN: Final = ("-f", "-", "-o", "json", "--dry-run=server")
"""In this order, an option at the end of the user's command cannot take --dry-run for its value."""
_PIPE: Final = re.compile(r"(^|^-f|[=,])(-|/dev/stdin|(/dev|/proc/self)/fd/[0-9]+)($|,)")
_CREDENTIAL: Final = re.compile(r"(?i)(pass|token|key|(?<!existing)secret|dsn)\w*=|^--(password|kube-token)|://[^/]*@")
_ERRORS_WITHOUT_VALUES: Final = re.compile(
    r'"[\w.-]+" has no deployed releases|[Kk]ubernetes cluster unreachable|(path "[^"]*"|repo \S+) not found'
    r"|open \S+: no such file or directory|another operation \S+ is in progress|missing in charts/ directory"
    r"|exists and cannot be imported into the current release|unknown flag: --[a-z-]+"
)


class Helm:
    """All methods raise ClientError."""

    def __init__(self, words: Sequence[str], file: ValuesFile, context: str, *, names_context: bool) -> None:
        """`context` is the one that `safe` uses. Another program than Helm, such as `sh -c`, could ignore --dry-run."""
        if not re.fullmatch(r"(.*/)?helm[-_v0-9.]*", words[0]) or "upgrade" not in words or "--" in words:
            raise usage("the command after -- must be `helm upgrade`", "see `safe move --help`")
        if any(map(_PIPE.search, words)):
            raise usage("the chart is rendered several times, so Helm cannot read a pipe", "use a file in /dev/shm")
        given = dict(itertools.pairwise(part for word in words for part in word.split("=", 1)))
        own_context = given.get("--kube-context") or os.environ.get("HELM_KUBECONTEXT") or context
        if own_context != context or given.keys() & {"--kubeconfig", "--kube-apiserver"}:
            hint = "set KUBECONFIG for both, and name the context before `move`, with --context"
            raise usage(f"Helm may use another cluster than the context {context}", hint)
        self._words = [
            *words,
            *(["--kube-context", context] if names_context and "--kube-context" not in given else []),
        ]
        self._file = file
        self._error = ""
        for position in reversed(range(len(words) - 1)):  # the file always comes last
            if words[position] in ("-f", "--values") and os.path.normpath(words[position + 1]) == str(file.path):
                del self._words[position : position + 2]

    def current(self) -> Release:
        """Render the release with the file as it is."""
        reuses_values = not any(re.match("-f|--values|--set|--reuse-values|--reset-", word) for word in self._words)
        dropped = (
            leaves(bare.values).keys() - leaves(self._file.values) if reuses_values and (bare := self._run("")) else ()
        )
        if any(not str(path[-1]).startswith(PREFIX) for path in dropped):
            hint = "add your values files to the command, or --reset-then-reuse-values"
            raise usage(f"with only -f {self._file.path}, Helm would drop the release's other values", hint)
        if (release := self.render({})) is None:
            known = _ERRORS_WITHOUT_VALUES.search(self._error)
            hint = "to see all of its error, run your command with `--dry-run=server > /dev/null`"
            raise usage(f"Helm has failed: {known[0] if known else 'its error may quote a value'}", hint)
        return release

    def render(self, additions: Values) -> Release | None:
        return self._run(self._file.text_with(additions))

    def _run(self, values: str) -> Release | None:
        try:
            done = subprocess.run([*self._words, *_DRY_RUN], input=values.encode(), capture_output=True, check=False)
        except OSError as error:
            raise usage(f"Helm cannot be started: {error.strerror}", "install Helm 3.14 or later") from None
        self._error = done.stderr.decode(errors="replace")
        last_line = done.stdout.strip().rpartition(b"\n")[2]  # earlier ones report downloads
        return Release(last_line.decode()) if done.returncode == 0 and last_line.startswith(b"{") else None

    def next_step(self, release: Release) -> str:
        """Return what deploys the file. A command that may hold a value is not repeated."""
        file = shell.quoted(str(self._file.path))
        settings = [os.fsencode(each) for each in self._words if "=" in each]
        values = [value for each in release.objects if each.rendering for value in each.rendering.values.values()]
        if "--take-ownership" in self._words:
            return f"commit {file}, and make it your deployment's last values file; do not run that Helm command"
        if any(map(_CREDENTIAL.search, self._words)) or any(
            each in word for each in values if each for word in settings
        ):
            return f"run your Helm command with `-f {file} --wait` at its end"
        return f"{shell.quoted(*self._words)} -f {file}{'' if '--wait' in self._words else ' --wait'}"


class Images:
    """The user's program has their registry logins, mirrors and CAs. Docker knows only a local copy, so it is last."""

    def __init__(self) -> None:
        self.entrypoints: dict[str, entrypoint.Entrypoint] = {}
        self.failures: dict[str, list[str]] = {}

    def read(self, image: str) -> entrypoint.Entrypoint | None:
        without_tag = re.sub(r":[\w.-]+(?=@)", "", image)  # skopeo rejects a tag beside a digest
        commands = (
            ["crane", "config", "--", image],
            ["skopeo", "--override-os=linux", "inspect", "--config", f"docker://{without_tag}"],
            ["docker", "image", "inspect", "--format", '{"config": {{json .Config}}}', "--", image],
        )
        if image not in self.failures:
            self.failures[image] = []
            for command in (each for each in commands if shutil.which(each[0]) and image not in self.entrypoints):
                output.note(f"reading the entrypoint of {image} with {command[0]}")
                self._ask(image, command)
        return self.entrypoints.get(image)

    def _ask(self, image: str, command: list[str]) -> None:
        try:
            done = subprocess.run(command, input=b"", capture_output=True, timeout=60, check=True)
            parts = (json.dumps(dig(json.loads(done.stdout), "config", part)) for part in ("Entrypoint", "Cmd"))
            self.entrypoints[image] = entrypoint.parse(" ".join(parts))[entrypoint.ANY_CONTAINER]
        except (OSError, ValueError, subprocess.SubprocessError) as error:
            said = (getattr(error, "stderr", None) or b"").decode(errors="replace").strip().rpartition("\n")[2]
            self.failures[image].append(f"{command[0]}: {said[-300:] or 'no Entrypoint or Cmd was returned'}")
