"""Runs the user's programs for `safe move`: Helm, only as a dry run, and whichever can read an image."""

import functools
import os
import shutil
import subprocess
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from raftsafe.cli.moves import helm_command, helm_errors, local_chart, registry
from raftsafe.cli.moves.release import Release
from raftsafe.cli.moves.side_effects import is_our_annotation
from raftsafe.cli.moves.values_file import Values, ValuesFile, leaves
from raftsafe.client.errors import ClientError, usage
from raftsafe.control.injector.entrypoint import Entrypoint
from raftsafe.terminal import output

_VALUES_FROM_STDIN: Final = "-f=-"
"""It is one word, because the plugin helm-secrets takes the word after -f for the name of a file."""
_USUAL_ARCHITECTURE: Final = "amd64"
"""Assumed if the user may not list nodes. It is crane's default too."""
_NEEDED_VERSIONS: Final = {
    "--take-ownership": "3.17",
    "--reset-then-reuse-values": "3.14",
    "--rollback-on-failure": "4",
}


class Helm:
    """Renders the release with the user's command and our values file. All methods raise ClientError."""

    def __init__(self, words: Sequence[str], file: ValuesFile, context: str, *, names_context: bool) -> None:
        """`context` is the one that `safe` uses, and `names_context` says whether the user has chosen it by name."""
        helm_command.require_repeatable_upgrade(words)
        helm_command.require_context(words, context, os.environ)
        self._file = file
        self._last_error = ""
        # In Helm, the last values file wins. So ours is taken out here, and added at the end of each command.
        self._words = helm_command.without_values_file(words, file.path)
        if names_context:
            self._words = helm_command.with_context(self._words, context)

    @functools.cached_property
    def with_file(self) -> Release | None:
        return self.render({})

    @functools.cached_property
    def _without_file(self) -> Release | None:
        return self._dry_run("")

    def identify(self) -> Release:
        """Render the release before its file is known. This one may be another release's, and make the chart fail."""
        if helm_command.has_values_option(self._words):
            release = self.with_file or self._without_file
        else:  # Helm reuses the deployed values only if it gets no others
            release = self._without_file or self.with_file
        if release is None:
            raise self.failure()
        return release

    def current(self) -> Release:
        """Render the release with the file as it is."""
        if self._would_drop_values():
            hint = "add your values files to the command, or --reset-then-reuse-values"
            raise usage(f"with only -f {self._file.path}, Helm would drop the release's other values", hint)
        if self.with_file is None:
            raise self.failure()
        return self.with_file

    def render(self, additions: Values) -> Release | None:
        """Render the release as if the file had these additions. Return None if Helm fails."""
        return self._dry_run(self._file.text_with(additions))

    def render_without_lookup(self, additions: Values) -> Release | None:
        """Like render(), but the chart's `lookup` finds nothing."""
        return self._dry_run(self._file.text_with(additions), "client")

    def last_error(self) -> str:
        """Return the error of the last rendering that has failed, without values."""
        return helm_errors.without_values(self._last_error, local_chart.templates(self._words))

    def failure(self) -> ClientError:
        cause = self.last_error() or "it printed neither a release nor an error"
        hint = "its error may quote a value; to see all of it, run your command with `--dry-run=server > /dev/null`"
        for flag, version in _NEEDED_VERSIONS.items():
            if flag in cause:
                hint = f"{flag} needs Helm {version} or later"
        return usage(f"Helm has failed: {cause}", hint)

    def next_step(self, release: Release) -> str:
        """Return how the user deploys the file."""
        return helm_command.next_step(self._words, self._file.path, release)

    def _would_drop_values(self) -> bool:
        """An upgrade without any values reuses the deployed ones. Once it is given our file, it reuses none."""
        if helm_command.has_values_option(self._words):
            return False
        if self._without_file is None:
            return False
        dropped = leaves(self._without_file.values).keys() - leaves(self._file.values).keys()
        return any(not is_our_annotation(path) for path in dropped)

    def _dry_run(self, values_text: str, mode: str = "server") -> Release | None:
        """Only with `server` does a chart's `lookup` read the cluster, as it does in the real upgrade."""
        # If the user's last option lacks its value, it takes `-o`, and Helm rejects the rest.
        ours = ["-o", "json", _VALUES_FROM_STDIN, f"--dry-run={mode}"]
        command = [*helm_command.without_dry_run(self._words), *ours]
        try:
            done = subprocess.run(command, input=values_text.encode(), capture_output=True, check=False)
        except OSError as error:
            raise usage(f"Helm cannot be started: {error.strerror}", "install Helm 3.14 or later") from None
        # Other lines report downloads, or come from a plugin.
        documents = [line for line in done.stdout.splitlines() if line.startswith(b"{")]
        if done.returncode != 0 or not documents:
            self._last_error = done.stderr.decode(errors="replace")
            return None
        return Release(documents[-1].decode())


class Images:
    """Reads entrypoints with the user's own programs, because those have their registry logins, mirrors and CAs."""

    def __init__(self, node_architectures: Callable[[], set[str]] = set) -> None:
        self._node_architectures = node_architectures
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
        for program in filter(shutil.which, registry.PROGRAMS):
            output.note(f"reading the entrypoint of {image} with {program}")
            try:
                found = registry.read(program, image)
            except registry.ERRORS as error:
                self.failures[image].append(f"{program}: {registry.why_unread(error)}")
                continue
            self._record(image, found)
            break
        return self.entrypoints.get(image)

    def _record(self, image: str, architectures: Mapping[Entrypoint, set[str]]) -> None:
        """An annotation holds one entrypoint for all nodes, so their architectures must agree."""
        candidates = list(architectures)
        if len(candidates) > 1:
            groups = sorted("/".join(sorted(each)) for each in architectures.values())
            difference = f"differs between {' and '.join(groups)}"
            of_nodes = self._node_architectures() or {_USUAL_ARCHITECTURE}
            candidates = [each for each in candidates if architectures[each] & of_nodes]
            if len(candidates) != 1:
                self.failures[image].append(f"it {difference}")
                return
            chosen = "/".join(sorted(architectures[candidates[0]]))
            advice = f"keep the pods on {chosen}, or state another with --entrypoint"
            output.note(f"warning: the entrypoint of {image} {difference}; {advice}")
        self.entrypoints[image] = candidates[0]
