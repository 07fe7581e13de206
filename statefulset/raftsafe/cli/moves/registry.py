"""Reads what an image runs on each platform, with crane, skopeo or Docker."""

import json
import re
import subprocess
from collections.abc import Sequence
from typing import Any, Final

from raftsafe.cli.doctor.moves.objects import dig, dig_list
from raftsafe.control.injector import entrypoint
from raftsafe.control.injector.entrypoint import Entrypoint
from raftsafe.terminal import output

PROGRAMS: Final = ("crane", "skopeo", "docker")
"""Docker knows only a local copy, so it is last."""
ERRORS: Final = (OSError, ValueError, subprocess.SubprocessError)

_TAG_BEFORE_DIGEST: Final = re.compile(r":[\w.-]+(?=@)")
_TIMEOUT_SECONDS: Final = 60
_MAX_ERROR_CHARS: Final = 300


def read(program: str, image: str) -> dict[Entrypoint, set[str]]:
    """Return each entrypoint of an image, with its architectures if the image has an index. Raises ERRORS."""
    architectures = _architectures_by_digest(program, image)
    if not architectures:
        return {_read_entrypoint(program, image): set()}

    name = image.partition("@")[0]
    found: dict[Entrypoint, set[str]] = {}
    errors = {}
    for digest, architecture in architectures.items():
        try:
            command = _read_entrypoint(program, f"{name}@{digest}")
            found.setdefault(command, set()).add(architecture)
        except ERRORS as error:  # a mirror may have only some of the index's images
            errors[architecture] = error
    for architecture, failure in errors.items():
        if not found:
            raise failure
        output.note(f"warning: the entrypoint of {image} is unknown on {architecture}: {why_unread(failure)}")
    return found


def _architectures_by_digest(program: str, image: str) -> dict[str, str]:
    """An index can also list attestations, and images for Windows, where the sidecar does not run."""
    if program == "crane":
        index = _run(["crane", "manifest", "--", image])
    elif program == "skopeo":
        index = _run(["skopeo", "inspect", "--raw", _for_skopeo(image)])
    else:
        return {}
    for_linux = [each for each in dig_list(index, "manifests") if dig(each, "platform", "os") == "linux"]
    return {str(dig(each, "digest")): str(dig(each, "platform", "architecture")) for each in for_linux}


def _read_entrypoint(program: str, image: str) -> Entrypoint:
    commands = {
        "crane": ["crane", "config", "--", image],
        "skopeo": ["skopeo", "--override-os=linux", "inspect", "--config", _for_skopeo(image)],
        "docker": ["docker", "image", "inspect", "--format", '{"config": {{json .Config}}}', "--", image],
    }
    config = dig(_run(commands[program]), "config")
    image_entrypoint = json.dumps(dig(config, "Entrypoint"))
    image_cmd = json.dumps(dig(config, "Cmd"))
    # This is the webhook's parser, so it raises ValueError for an annotation that the webhook would reject.
    return entrypoint.parse(f"{image_entrypoint} {image_cmd}")[entrypoint.ANY_CONTAINER]


def _for_skopeo(image: str) -> str:
    return "docker://" + _TAG_BEFORE_DIGEST.sub("", image)  # skopeo rejects a tag beside a digest


def _run(command: Sequence[str]) -> Any:
    done = subprocess.run(command, input=b"", capture_output=True, timeout=_TIMEOUT_SECONDS, check=True)
    return json.loads(done.stdout)


def why_unread(error: Exception) -> str:
    if isinstance(error, subprocess.TimeoutExpired):
        return f"no response within {_TIMEOUT_SECONDS} seconds"
    stderr = getattr(error, "stderr", None) or b""
    last_line = stderr.decode(errors="replace").strip().rpartition("\n")[2]
    return last_line[-_MAX_ERROR_CHARS:] or "no Entrypoint or Cmd was returned"
