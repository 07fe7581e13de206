"""Gives the hooks of backup tools the variables of their container. Pure.

A tool executes such a command in the container, which passes by the launcher. So the command gets the prefix of a
probe. A command in the pod's annotations may have one already, from its author or in a pod that was restored, and that
one is replaced. A hook of Velero's own objects, such as a Schedule, gets its prefix only when it is executed.

https://velero.io/docs/main/backup-hooks/
"""

import contextlib
import itertools
import json
import re
from collections.abc import Iterator, Mapping
from typing import Final

from raftsafe.control.injector import pods, variables
from raftsafe.control.injector.annotations import Options
from raftsafe.control.injector.pods import PROBE_LAUNCHER, Pod
from raftsafe.model.kube.pods import replacement_of
from raftsafe.sidecar.settings.render_rules import ENV_PROGRAM

_VELERO_HOOKS: Final = ("hook.backup", "pre.hook.backup", "post.hook.backup", "post.hook.restore")
_VELERO: Final = {f"{hook}.velero.io/command": f"{hook}.velero.io/container" for hook in _VELERO_HOOKS}
_K8UP: Final = {key: f"{key}-container" for key in ("k8up.io/backupcommand", "k8up.syn.tools/backupcommand")}
"""Both have, for each annotation with a command, the one that names its container. The default is the pod's first."""
_K8UP_WORD: Final = re.compile(r"""("[^"]*"|'[^']*'|\S+)""")
_MAX_PREFIX_WORDS: Final = len(PROBE_LAUNCHER) + 2


def _containers(pod: Pod) -> dict[str, str]:
    """Return, for each annotation with a command, the name of the container in which it runs."""
    annotations = pod["metadata"].get("annotations") or {}
    first = (pod["spec"].get("containers") or [{}])[0].get("name", "")
    return {
        key: annotations.get(selector) or first for key, selector in (_VELERO | _K8UP).items() if annotations.get(key)
    }


def changed_annotations(pod: Pod, options: Options) -> dict[str, str]:
    """Return the commands whose prefix has to change. Call it with the references rewritten. Raises PodDenied."""
    changed = {}
    for key, name in _containers(pod).items():
        text = pod["metadata"]["annotations"][key]
        prefixed = (_for_velero if key in _VELERO else _for_k8up)(text, _prefix(pod, options, name))
        if prefixed != text:
            changed[key] = prefixed
    return changed


def with_launcher(annotations: Mapping[str, str]) -> Iterator[str]:
    """Yield the annotations whose command names the launcher, and so fails in a pod without it."""
    return (key for key in _VELERO | _K8UP if ENV_PROGRAM in annotations.get(key, ""))


def prefix_in_running_pod(pod: Pod, name: str) -> list[str]:
    """Return the prefix for a command in a container of an admitted pod, or in its first one if `name` is empty.

    The container's own command shows which launchers it has, whichever release has injected the pod.
    """
    if pods.sidecar(pod) is None:
        return []
    name = name or pod["spec"]["containers"][0]["name"]
    command = next((each.get("command") or [] for each in pods.containers(pod) if each["name"] == name), [])
    prefix: list[str] = []
    for program, argument in itertools.pairwise(map(pods.unescape, command)):
        directory, _, program_name = program.rpartition("/")
        if (program, argument) == pods.START_LAUNCHER[:2]:
            prefix += PROBE_LAUNCHER
        elif program_name == ENV_PROGRAM and argument.startswith(f"{directory}/"):
            prefix += [program, directory + variables.HOOK_MARK + argument.removeprefix(directory)]
    return prefix


def _prefix(pod: Pod, options: Options, name: str) -> list[str]:
    replaced = replacement_of(options.environment)
    prefix = list(PROBE_LAUNCHER) if replaced and name in replaced.containers else []
    for container in pods.targets(pod, options.containers):
        if container["name"] == name:
            prefix += variables.launcher(container, variables.ContainerRules(pod, options), variables.HOOK_MARK)
    return prefix


def _for_velero(text: str, prefix: list[str]) -> str:
    """Velero reads a JSON array of strings, and takes any other text for the name of a program."""
    words = [text]
    with contextlib.suppress(ValueError, RecursionError):
        if text.startswith("[") and all(isinstance(word, str) for word in json.loads(text)):
            words = json.loads(text)
    length = _prefix_length(words)
    return text if words[:length] == prefix or not words else json.dumps(prefix + words[length:])


def _for_k8up(text: str, prefix: list[str]) -> str:
    """K8up splits the text at white space outside quotes. What follows the prefix stays as it is."""
    matches = list(itertools.islice(_K8UP_WORD.finditer(text), _MAX_PREFIX_WORDS))
    length = _prefix_length([match[1].strip("'\"") for match in matches])
    if not length and not prefix:
        return text
    rest = text[matches[length - 1].end() :] if length else text
    return " ".join([*(f'"{word}"' if " " in word else word for word in prefix), rest.lstrip()])


def _prefix_length(words: list[str]) -> int:
    """Return how many of the first words belong to launchers."""
    length = len(PROBE_LAUNCHER) if tuple(words[: len(PROBE_LAUNCHER)]) == PROBE_LAUNCHER else 0
    match words[length : length + 2]:
        case [program, file] if program.endswith(f"/{ENV_PROGRAM}") and not file.startswith("-"):
            return length + 2
    return length
