"""Rewrites a container whose variables come from replaced Secrets. Pure.

The references become stand-ins, and the *launcher* (install/images/safe-env.c) sets the variables. It must
arrive at the kubelet's result, although the webhook knows the keys of no Secret and no ConfigMap:

- Each entry of `envFrom` and `env` has a *position*. The last one that defines a variable wins.
- An entry that is not replaced may override a secret's variable. If it certainly does, the sidecar is told so. If that
  depends on a ConfigMap or another Secret, the entry is repeated as a *marker*, under a prefix with its position. The
  launcher sees which markers the kubelet has set, and removes them.
- A `$(NAME)` that may refer to a secret becomes the *placeholder* `<raftsafe:POSITION:NAME=$(NAME):raftsafe>`. The
  kubelet expands the inner reference from all other sources. The launcher replaces the placeholder with the secret's
  value at that position, or else with that result. Its *shadow* tells it from other text (shadows.py).

The kubelet's rules are in makeEnvironmentVariables (pkg/kubelet/kubelet_pods.go).
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from raftsafe.control.injector import commands, pods
from raftsafe.control.injector.annotations import PREFIX, REPLACE_SECRETS, Options, PodDenied, check_growth
from raftsafe.control.injector.pods import (
    LAUNCHER_DIRECTORY,
    PROBE_LAUNCHER,
    REPLACED_VOLUME,
    START_LAUNCHER,
    Container,
)
from raftsafe.control.injector.prefixes import Prefixes
from raftsafe.control.injector.replacement import stand_ins
from raftsafe.control.injector.replacement.shadows import Shadows
from raftsafe.control.injector.replacement.sources import Sources
from raftsafe.model.kube.documents import MutableDocument
from raftsafe.sidecar.settings.replacement import STARTED, VARIABLES, Variables, VariableSource

FIRST_ENV_POSITION: Final = 100_000
"""The position of the first entry of `env`. Those of `envFrom` start at 0, and no object is large enough for more."""
COMMAND_POSITION: Final = 2 * FIRST_ENV_POSITION
"""The position of the command and its arguments, which see the final variables."""
MARKER: Final = "RAFTSAFE_KEEP_"
_HIDDEN_NAME: Final = f"{MARKER}0_HIDDEN_NAME"
"""Tells the launcher where the variables are (access.py). It is named like a marker, so every launcher removes it."""
_MARKED: Final = re.compile(f"{MARKER}[0-9]")
_PLACEHOLDER: Final = re.compile(
    r"<raftsafe:[0-9]+:(?>(?!<raftsafe:)[^=])*+=(\$\((?>(?!<raftsafe:)[^)])*+\)):raftsafe>"
)
"""No attempt to match reads past the next opening, so a search is linear."""
_LIVENESS_LAUNCHER: Final = (*PROBE_LAUNCHER[:-1], f"{LAUNCHER_DIRECTORY}/.")
"""The `/.` marks a liveness probe for the launcher."""


def rewrite(
    container: Container, replaced: Mapping[str, str], options: Options, hidden_name: str
) -> tuple[MutableDocument, Variables]:
    """Return the container without its references, and their sources, which are empty if it has none.

    `replaced` maps each Secret to the full name of the store's secret. Call commands.check() first. Raises PodDenied.
    """
    sources = Sources()
    env_from = _rewrite_env_from(container.get("envFrom") or (), replaced, sources)
    shadows = Shadows()
    env = _rewrite_env(container.get("env") or (), replaced, sources, shadows)
    rewritten = pods.deep_copy(container)
    if not sources.all:
        return rewritten, ()
    command = commands.command_of(container, options)
    assert command is not None
    words = (*command, *(container.get("args") or ()))
    if hidden_name:
        env.append({"name": _HIDDEN_NAME, "value": hidden_name})
    env += shadows.finish(words, COMMAND_POSITION, sources.may_be_secret)
    _set_list(rewritten, "envFrom", env_from)
    _set_list(rewritten, "env", env)
    rewritten["command"] = [*START_LAUNCHER, *(_with_placeholders(word, sources, COMMAND_POSITION) for word in command)]
    _set_list(
        rewritten, "args", [_with_placeholders(word, sources, COMMAND_POSITION) for word in container.get("args") or ()]
    )
    _check_sub_path_expressions(rewritten, sources)
    _keep_probe_texts(container, rewritten)
    for kind in (*pods.PROBES, *pods.HOOKS):
        for action in pods.exec_actions(rewritten, [kind]):
            action["command"] = [
                *(_LIVENESS_LAUNCHER if kind == "livenessProbe" else PROBE_LAUNCHER),
                *action["command"],
            ]
    rewritten["volumeMounts"] = [*_mounts(container["name"]), *(rewritten.get("volumeMounts") or ())]
    return rewritten, tuple(sources.all)


def _rewrite_env_from(
    entries: Sequence[MutableDocument], replaced: Mapping[str, str], sources: Sources
) -> list[MutableDocument]:
    """Return the rewritten entries, followed by their markers, and add the replaced ones to `sources`."""
    kept: list[MutableDocument] = []
    markers = []
    labels = stand_ins.labels([entry for entry in entries if not is_replaced(entry, replaced)])
    for position, entry in enumerate(entries):
        reference = _secret_reference(entry)
        prefix = entry.get("prefix") or ""
        if secret := replaced.get(reference.get("name", "")):
            anchor = stand_ins.anchor(labels, position - len(sources.all))
            sources.add(VariableSource(position, prefix, secret, "", bool(reference.get("optional")), anchor))
            kept.append(stand_ins.stand_in(sources.all[-1]))
            continue
        kept.append(entry)
        if sources.overlaps(prefix):
            markers.append({**entry, "prefix": f"{MARKER}{position}_{prefix}"})
    return kept + markers


def _rewrite_env(
    entries: Sequence[MutableDocument], replaced: Mapping[str, str], sources: Sources, shadows: Shadows
) -> list[MutableDocument]:
    """Return the rewritten entries, followed by their markers, and add to `sources` what the launcher must know."""
    kept: list[MutableDocument] = []
    markers = []
    labels = stand_ins.labels(entries)
    for position, entry in enumerate(entries, FIRST_ENV_POSITION):
        name = entry["name"]
        value_from = entry.get("valueFrom") or {}
        reference = _secret_reference(entry)
        if secret := replaced.get(reference.get("name", "")):
            if not reference.get("key"):
                raise PodDenied(f"the variable {name[:100]} has a secretKeyRef without a key")
            is_optional = bool(reference.get("optional"))
            anchor = stand_ins.anchor(labels, position - FIRST_ENV_POSITION)
            sources.add(VariableSource(position, name, secret, reference["key"], is_optional, anchor))
            kept.append(stand_ins.stand_in(sources.all[-1]))
            continue
        value = entry.get("value")
        kept += shadows.of_variable(entry, position, sources.may_be_secret)
        kept.append({**entry, "value": _with_placeholders(value, sources, position)} if value else entry)
        if not sources.may_be_secret(name):
            continue
        if any(body and body.get("optional") for body in value_from.values()):
            markers.append({**entry, "name": f"{MARKER}{position}_{name}"})
        else:
            sources.add(VariableSource(position, name))
    return kept + markers


def _secret_reference(entry: MutableDocument) -> MutableDocument:
    """Return the reference to a Secret in an entry of `env` or `envFrom`, or {}."""
    return entry.get("secretRef") or (entry.get("valueFrom") or {}).get("secretKeyRef") or {}


def is_replaced(entry: MutableDocument, replaced: Mapping[str, str]) -> bool:
    """Return whether an entry of `env` or `envFrom` refers to a replaced Secret."""
    return _secret_reference(entry).get("name") in replaced


def _with_placeholders(text: str, sources: Sources, position: int) -> str:
    def placeholder(name: str) -> str | None:
        return f"<raftsafe:{position}:{pods.escape(name)}=$({name}):raftsafe>" if sources.may_be_secret(name) else None

    return pods.substitute(text, placeholder)


def _keep_probe_texts(original: Container, rewritten: MutableDocument) -> None:
    """Expand the references in the rewritten container's probes that the kubelet would now expand differently.

    For a probe, it uses only the literal `value` of each entry of `env`, so a Secret's variable is empty.
    """
    if not (actions := pods.exec_actions(rewritten, pods.PROBES)):
        return
    before, after = (
        {entry["name"]: entry.get("value") or "" for entry in container.get("env") or ()}
        for container in (original, rewritten)
    )
    changed = {name: pods.escape(value) for name, value in before.items() if after.get(name) != value}
    referenced = (name for action in actions for word in action["command"] for name in pods.references(word))
    check_growth(sum(len(changed.get(name, "")) for name in referenced), "the variables that its probes repeat")
    for action in actions:
        action["command"] = [pods.substitute(word, changed.get) for word in action["command"]]


def _check_sub_path_expressions(container: Container, sources: Sources) -> None:
    """Raise PodDenied if the kubelet needs a secret's value for a mount of the rewritten container."""
    if not any(mount.get("subPathExpr") for mount in container.get("volumeMounts") or ()):
        return
    prefixes = Prefixes(entry.get("prefix") or "" for entry in container.get("envFrom") or ())
    declared = {entry["name"] for entry in container.get("env") or ()}
    with_placeholder = _variables_with_placeholders(container)
    for mount in container.get("volumeMounts") or ():
        for name in pods.references(mount.get("subPathExpr") or ""):
            source = sources.last(name)
            has_other_source = name in declared or prefixes.of(name)
            is_secret = source is not None and source.secret and (source.key or not has_other_source)
            if name in with_placeholder or is_secret:
                raise PodDenied(
                    f"container {container['name']} mounts {mount['mountPath']} with $({name}) in its subPathExpr, and "
                    "the kubelet cannot expand a variable of a replaced Secret; use a ConfigMap or a literal value"
                )


def _variables_with_placeholders(container: Container) -> set[str]:
    """Return the variables of the rewritten container that have a placeholder once the kubelet has expanded them."""
    with_placeholder: set[str] = set()
    for entry in container.get("env") or ():
        value = entry.get("value") or ""
        with_placeholder.discard(entry["name"])
        if _PLACEHOLDER.search(value) or with_placeholder.intersection(pods.references(value)):
            with_placeholder.add(entry["name"])
    return with_placeholder


def warnings(container: Container, sources: Variables) -> Iterator[str]:
    """Yield a warning for each subPathExpr that another source expands, although a replaced Secret may override it."""
    indexed = Sources(sources)
    for mount in container.get("volumeMounts") or ():
        for name in pods.references(mount.get("subPathExpr") or ""):
            if indexed.may_be_secret(name):
                yield (
                    f"{PREFIX}{REPLACE_SECRETS}: the subPathExpr of {mount['mountPath'][:256]} in container "
                    f"{container['name']} gets $({name}) only from sources that are not replaced"
                )


def secret_names(container: Container) -> set[str]:
    """Return the Secrets from which the container takes variables."""
    entries = (entry for key in ("envFrom", "env") for entry in container.get(key) or ())
    return {name for entry in entries if (name := _secret_reference(entry).get("name"))}


def needs_launcher(container: Container, replaced: Mapping[str, str]) -> bool:
    """Return whether the container takes a variable from a replaced Secret."""
    return any(name in replaced for name in secret_names(container))


def check_no_placeholder(container: Container) -> None:
    """Raise PodDenied if another webhook has copied a placeholder into a container that was not rewritten."""
    if any(_PLACEHOLDER.search(text) for text in pods.expanded_texts(container)):
        raise PodDenied(
            f"annotation {PREFIX}{REPLACE_SECRETS}: container {container['name']} was added with a copy of a variable "
            "that depends on a replaced Secret; declare that container in the pod's template, or keep the Secret"
        )


def _mounts(container: str) -> list[MutableDocument]:
    """Return the launcher's mounts. The kubelet creates the second directory, which every user can write to."""
    variables, started = (
        {"name": REPLACED_VOLUME, "mountPath": f"{LAUNCHER_DIRECTORY}/{part}", "subPath": f"{part}/{container}"}
        for part in (VARIABLES, STARTED)
    )
    return [{**variables, "readOnly": True}, started]


def _set_list(container: MutableDocument, key: str, entries: Sequence[Any]) -> None:
    """Set a list, or omit it if it is empty, as the API server does."""
    container.pop(key, None)
    if entries:
        container[key] = list(entries)


def has_stand_ins(container: Container, known: Mapping[str, VariableSource]) -> bool:
    """Return whether the container has a stand-in for one of these sources, which are indexed by their tags."""
    return any(stand_ins.tag_of(entry) in known for key in ("envFrom", "env") for entry in container.get(key) or ())


def restore(
    container: Container, sources: Variables, known: Mapping[str, VariableSource] | None = None
) -> MutableDocument:
    """Undo rewrite(), and keep what other webhooks have added since. The command and probes stay equivalent.

    `known` has the sources of all containers by their tags, because a webhook may have copied their stand-ins.
    """
    restored = pods.deep_copy(container)
    _restore_variables(restored, sources, known or stand_ins.by_tag(sources))
    for key in ("command", "args"):
        words = _without(restored.get(key) or (), START_LAUNCHER)
        _set_list(restored, key, [_PLACEHOLDER.sub(r"\1", word) for word in words])
    for action in pods.exec_actions(restored):
        action["command"] = _without(action["command"], PROBE_LAUNCHER)
    own_paths = {mount["mountPath"] for mount in _mounts(container["name"])}
    mounts = restored.get("volumeMounts") or ()
    _set_list(restored, "volumeMounts", [mount for mount in mounts if mount["mountPath"] not in own_paths])
    return restored


def is_marker(name: str) -> bool:
    """Return whether a variable or a prefix is meant for the launcher."""
    return name == pods.OWN_VARIABLES or bool(_MARKED.match(name))


def _restore_variables(restored: MutableDocument, sources: Variables, known: Mapping[str, VariableSource]) -> None:
    """Remove the markers and placeholders from `envFrom` and `env`, and insert the references again."""
    for key, field, first_position in (("envFrom", "prefix", 0), ("env", "name", FIRST_ENV_POSITION)):
        entries = [entry for entry in restored.get(key) or () if not is_marker(entry.get(field) or "")]
        for entry in (entry for entry in entries if entry.get("value")):
            entry["value"] = _PLACEHOLDER.sub(r"\1", entry["value"])
        own = [source for source in sources if source.secret and bool(source.key) == (key == "env")]
        _set_list(restored, key, stand_ins.restore(entries, own, known, first_position))


def _without(words: Sequence[str], launcher: Sequence[str]) -> list[str]:
    """Remove the launcher from a command, before which another webhook may have put its own program."""
    if launcher[0] not in words:
        return list(words)
    start = words.index(launcher[0])
    return [*words[:start], *words[start + len(launcher) :]]
