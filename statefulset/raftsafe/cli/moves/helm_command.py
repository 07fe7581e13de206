"""Checks the words of the user's `helm upgrade`, and derives the commands to run and to print. Pure."""

import itertools
import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from raftsafe.cli.moves.release import Release
from raftsafe.client.errors import usage
from raftsafe.model import shell

_HELM_PROGRAM: Final = re.compile(r"(.*/)?helm[-_v0-9.]*")
"""Matches `helm`, `helm3` and `bin/helm-v4.0`, but not `helmfile`."""
_PIPE: Final = re.compile(
    r"""
    (^ | ^-f | [=,])                                  # a file is a word, is attached to its option, or is in a list
    (- | /dev/stdin | (/dev|/proc/self)/fd/[0-9]+)    # standard input, or a shell's <(...)
    ($ | ,)
    """,
    re.VERBOSE,
)
_CREDENTIAL: Final = re.compile(
    r"""
    (pass|token|key|secret|dsn)\w*=                 # as in a URL's query
    | ^--set                                        # any value can be a password
    | ^--(password|kube-token)                      # Helm's own logins
    | ://[^/]*@                                     # a login in a URL
    """,
    re.VERBOSE | re.IGNORECASE,
)
_VALUES_OPTION_PREFIXES: Final = ("-f", "--values", "--set", "--reuse-values", "--reset-")


def require_repeatable_upgrade(words: Sequence[str]) -> None:
    """Raise ClientError unless the command can be run as a dry run, several times."""
    # Another program, such as `sh -c`, could ignore --dry-run and deploy. After `--`, it is no option for Helm either.
    if not _HELM_PROGRAM.fullmatch(words[0]) or "upgrade" not in words or "--" in words:
        raise usage("the command after -- must be `helm upgrade`", "see `safe move --help`")
    if any(_PIPE.search(word) for word in words):
        raise usage("the chart is rendered several times, so Helm cannot read a pipe", "use a file in /dev/shm")


def require_context(words: Sequence[str], context: str, environment: Mapping[str, str]) -> None:
    """Raise ClientError if Helm may use another cluster than `safe`, which uses this context."""
    options = _options(words)
    helm_context = options.get("--kube-context") or environment.get("HELM_KUBECONTEXT") or context
    if helm_context != context or "--kubeconfig" in options or "--kube-apiserver" in options:
        hint = "set KUBECONFIG for both, and name the context before `move`, with --context"
        raise usage(f"Helm may use another cluster than the context {context}", hint)


def _options(words: Sequence[str]) -> dict[str, str]:
    """Map each word to the next. That gives an option's value for both `--name value` and `--name=value`."""
    parts = [part for word in words for part in word.split("=", 1)]
    return dict(itertools.pairwise(parts))


def with_context(words: Sequence[str], context: str) -> list[str]:
    if "--kube-context" in _options(words):
        return list(words)
    return [*words, "--kube-context", context]


def without_values_file(words: Sequence[str], path: Path) -> list[str]:
    """Return the command without each `-f PATH`."""
    dropped = set()
    for position, (option, value) in enumerate(itertools.pairwise(words)):
        if option in ("-f", "--values") and os.path.normpath(value) == str(path):
            dropped |= {position, position + 1}
    return [word for position, word in enumerate(words) if position not in dropped]


def has_values_file(words: Sequence[str], path: Path) -> bool:
    return without_values_file(words, path) != list(words)


def without_dry_run(words: Sequence[str]) -> list[str]:
    """Helm accepts --hide-secret only in a dry run."""
    return [word for word in words if word.partition("=")[0] not in ("--dry-run", "--hide-secret")]


def _has_flag(words: Sequence[str], flag: str) -> bool:
    return any(word.partition("=")[0] == flag for word in words)


def has_values_option(words: Sequence[str]) -> bool:
    """Return whether the command gives values, or says what to do with those of the deployed release."""
    return any(word.startswith(_VALUES_OPTION_PREFIXES) for word in words)


def next_step(words: Sequence[str], path: Path, release: Release) -> str:
    """Return how the user deploys the values file."""
    file = shell.quoted(str(path))
    if "--take-ownership" in words or "--take-ownership=true" in words:
        # The objects belong to a tool such as Argo CD, and a real upgrade would take them from it.
        return f"commit {file}, and make it your deployment's last values file; do not run that Helm command"
    ending = f"-f {file}"
    if not _has_flag(words, "--wait"):
        ending += " --wait"
    if not _may_hold_secret_value(words, release):
        return f"{shell.quoted(*without_dry_run(words))} {ending}"

    context = _options(words).get("--kube-context")
    if context:  # the user may have given it only to `safe`
        ending = f"--kube-context {shell.quoted(context)} {ending}"
    step = f"run your Helm command with `{ending}` at its end"
    if _has_flag(words, "--dry-run"):
        step += ", and without --dry-run"
    return step


def _may_hold_secret_value(words: Sequence[str], release: Release) -> bool:
    """Return whether a word looks like a credential, or assigns a value that is in one of the release's Secrets."""
    if any(_CREDENTIAL.search(word) for word in words):
        return True
    assignments = [os.fsencode(word) for word in words if "=" in word]
    secrets = [each.rendering for each in release.objects if each.rendering]
    for secret in secrets:
        for value in secret.values.values():
            if value and any(value in assignment for assignment in assignments):
                return True
    return False
