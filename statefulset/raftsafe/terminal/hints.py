"""Adds the options that selected a store to the commands that `safe` suggests, so that they act on the same store.

For example, after `safe --context prod list`, the hint `safe doctor` is printed as `safe --context prod doctor`.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Final

from raftsafe.model import shell

_SAFE: Final = r"(?<![\w/.-])safe (?=([a-z]+)\b([^`;,\n]*))"
"""The start of a suggested command. The groups are the command and its arguments."""
_CLUSTER_TOOLS: Final = {
    re.compile(r"\bkubectl (?=-n |(?:apply|auth|create|delete|describe|get|logs|scale|taint) )"): "--context",
    re.compile(r"\bhelm (?=-n )"): "--kube-context",
}
"""The start of another program's command, and its option for the context."""


class _Selection:
    """What was typed before the running command."""

    options: Mapping[str, Sequence[str]] = {}
    """For each command of `safe`: the options to add when it is suggested."""
    kube_context = ""


def select(options: Mapping[str, Sequence[str]] | None = None, kube_context: str = "") -> None:
    """Set the options to add to each command of `safe`, and the context to add to kubectl and helm."""
    _Selection.options = options or {}
    _Selection.kube_context = kube_context


def for_selected_store(text: str) -> str:
    """Return `text` with the selected options in each command that it suggests. A second call changes nothing."""
    if _Selection.options:
        text = re.sub(_SAFE, _with_options, text)
    if _Selection.kube_context:
        for start, option in _CLUSTER_TOOLS.items():
            # Backslashes are doubled, because sub() interprets them in a replacement.
            addition = shell.quoted(option, _Selection.kube_context).replace("\\", r"\\")
            text = start.sub(rf"\g<0>{addition} ", text)
    return text


def _with_options(match: re.Match[str]) -> str:
    """Return the replacement for the word `safe` in one suggested command. Options are not added to a request for help,
    or to an installation that names its own namespace.
    """
    command, arguments = match.groups()
    options = _Selection.options.get(command)
    names_its_store = command == "install" and "--namespace" in arguments
    if not options or names_its_store or "--help" in arguments:
        return match[0]
    return f"safe {shell.quoted(*options)} "
