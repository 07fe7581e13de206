"""Takes the manifests out of what `helm upgrade --dry-run` prints, as text, JSON or YAML. No error quotes it. Pure."""

import base64
import contextlib
import re
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from raftsafe.cli.doctor.moves.objects import Operation, dig, dig_list
from raftsafe.client.errors import usage

_PREAMBLE: Final = re.compile(r"\A(?:(?:Pulled|Digest): \S+\r?\n)+")
"""What Helm prints before a chart from an OCI registry."""
_HEADER: Final = re.compile(r"^NAMESPACE: (\S+)\s*\nSTATUS: (\S+)\s*\nREVISION: ", re.MULTILINE)
_ERROR: Final = re.compile(r"^Error: (UPGRADE|INSTALLATION) FAILED: ", re.MULTILINE)
_HIDDEN: Final = re.compile(r"^# HIDDEN: The Secret output has been suppressed", re.MULTILINE)
_OPERATIONS: Final[dict[str, Operation]] = {"pending-install": "install", "pending-upgrade": "upgrade", "deployed": ""}
"""The statuses of a dry run, and of the release that `helm get all` prints."""


class Release(NamedTuple):
    namespace: str
    manifests: str
    """The hooks, and then the ordinary objects."""
    inputs: bytes | None = None
    """The values and the chart's own files, which only JSON and YAML output has."""

    def __repr__(self) -> str:
        return "Release()"


def without_preamble(text: str) -> str:
    """Lines keep their numbers."""
    return _PREAMBLE.sub(lambda found: "\n" * found[0].count("\n"), text)


def from_text(text: str, file: str) -> Release | None:
    """Return the release if this is Helm's text output. Lines keep their numbers. Raises ClientError."""
    if _ERROR.search(text):
        raise usage(f"{file} says that Helm has failed", "run Helm without the pipe to see its error")
    if not (header := _HEADER.search(text)):
        return None
    lines = [line.rstrip("\r") for line in text.split("\n")]
    if "MANIFEST:" not in lines:
        raise usage(f"{file} is Helm's output without the manifests", "add --dry-run=server to the Helm command")
    middle = lines.index("MANIFEST:")
    start = max((number for number in range(middle) if lines[number] == "HOOKS:"), default=middle)
    end = lines.index("NOTES:", middle) if "NOTES:" in lines[middle:] else len(lines)
    kept = ("" if number <= start or number == middle else line for number, line in enumerate(lines[:end]))
    return _checked(Release(header[1], "\n".join(kept) + "\n"), header[2], file)


def from_document(value: Any, file: str) -> Release | None:
    """Return the release if this is Helm's output with `-o json` or `-o yaml`. Raises ClientError.

    A finding's line number then counts within the hooks and manifests, and not within the file.
    """
    if not isinstance(value, dict) or "kind" in value or not {"name", "info", "namespace"} <= value.keys():
        return None
    hooks = (f"---\n# Source: {dig(hook, 'path')}\n{dig(hook, 'manifest')}\n" for hook in dig_list(value, "hooks"))
    manifests = f"{''.join(hooks)}{value.get('manifest') or ''}"
    inputs = b"\0".join(_inputs(value)) if value.get("chart") else None
    return _checked(Release(str(value["namespace"]), manifests, inputs), dig(value, "info", "status"), file)


def operation(output: str | dict[str, Any]) -> Operation:
    """Return what Helm does with the release that `from_text` or `from_document` has found in this output."""
    header = _HEADER.search(output) if isinstance(output, str) else None
    return _OPERATIONS[header[2] if header else dig(output, "info", "status")]


def _checked(release: Release, status: object, file: str) -> Release:
    if str(status) not in _OPERATIONS:
        raise usage(
            f"{file} describes a Helm release that has failed or ended", "check `helm upgrade --dry-run=server`"
        )
    if _HIDDEN.search(release.manifests):
        raise usage(f"Helm has left the Secrets out of {file}", "remove --hide-secret; the check prints no value")
    return release


def _inputs(release: dict[str, Any]) -> Iterator[bytes]:
    pending = [release.get("config"), dig(release, "chart", "values"), dig(release, "chart", "metadata")]
    while pending:
        if isinstance(value := pending.pop(), dict):
            pending += [*value, *value.values()]
        elif isinstance(value, list):
            pending += value
        else:
            yield str(value).encode(errors="replace")
    for file in (each for group in ("templates", "files") for each in dig_list(release, "chart", group)):
        with contextlib.suppress(ValueError):
            yield base64.b64decode(str(dig(file, "data")))
