"""Reads from a pod's spec which secrets it requests, and how its sidecars are configured.

`store` is the namespace of the store whose sidecars count, or "" for any store. A sidecar's *mode* is "init" if it
exits after writing the files, and "run" if it keeps them updated.
"""

import contextlib
import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import PurePosixPath
from typing import Any, Final, NamedTuple

from raftsafe.model.kube import short_verify
from raftsafe.model.kube.lenient import convert
from raftsafe.model.kube.pod import AnyPod, Container, Probe, decode
from raftsafe.sidecar.settings import render_rules, replacement, route
from raftsafe.sidecar.settings.replacement import Replacement
from raftsafe.sidecar.wire import names

_STORE: Final = re.compile(r"\bsafe-delivery\.([a-z0-9-]+)")
_WORD: Final = re.compile(r"[a-z0-9./-]+")
_REPLACE: Final = "raftsafe.io/replace-secrets"
NOT_REPLACED: Final = "-"
"""Precedes a Secret in `replace-secrets` that the pod reads from Kubernetes again. YAML would take `!` for a tag."""
_STAMP: Final = "@"
"""Follows such a Secret's name, and precedes the stamp of the values that it has been given."""
_NAMING: Final = ("raftsafe.io/secrets", "raftsafe.io/env")
_VAULT_FILE: Final = "vault.hashicorp.com/agent-inject-secret-"
_LOOKUP: Final = re.compile(r"""\bsecret(?:\(|s\[|s\.get\()\s*["'][a-z0-9./-]+["']\s*[,)\]]|["']\s+in\s+secrets\b""")
"""Matches where a template reads a secret by its name."""


class Request(NamedTuple):
    """What one sidecar asks for."""

    mode: str
    named: frozenset[str]
    """The secrets that it names. If there are none, it gets those of `namespace`, and those in `rendered`."""
    excluded: frozenset[str] = frozenset()
    """The secrets that it does not get, because they replace Secrets to which the pod has no reference."""
    namespace: str = ""
    """The pod's namespace, or "" to count every secret as one of it."""
    rendered: frozenset[str] = frozenset()
    """If `named` is empty: the secrets of other namespaces that its variables and rendered files name."""

    def includes(self, secret: str) -> bool:
        """Decide as `policy.asks_for` does for a connected sidecar."""
        if self.named:
            return secret in self.named
        is_own = self.namespace in ("", secret.partition("/")[0])
        return (is_own or secret in self.rendered) and secret not in self.excluded


def _sidecars(pod: AnyPod, store: str) -> Iterator[tuple[str, dict[str, str]]]:
    """Yield the mode and the environment of each of the pod's sidecars that uses this store, or names no store.

    A sidecar's store is the namespace in the addresses of SAFE_NODES.
    """
    spec = decode(pod).spec
    for containers, are_inits in ((spec.init_containers, True), (spec.containers, False)):
        for sidecar in (each for each in containers if each.target is not None):
            env = {variable.name: variable.value for variable in sidecar.env}
            named_stores = _STORE.findall(env.get("SAFE_NODES", ""))
            if not store or not named_stores or store in named_stores:
                yield "init" if are_inits and not sidecar.is_native_sidecar else "run", env


def environments(pod: AnyPod, store: str) -> list[dict[str, str]]:
    """Return the variables of each of the pod's sidecars."""
    return [env for _, env in _sidecars(pod, store)]


def requests(pod: AnyPod, store: str) -> list[Request]:
    """Return what each of the pod's sidecars asks for."""
    pod = decode(pod)
    return [_request(mode, env, pod.metadata.namespace) for mode, env in _sidecars(pod, store)]


def _request(mode: str, env: Mapping[str, str], namespace: str) -> Request:
    if named := frozenset(env.get("SAFE_SECRETS", "").replace(",", " ").split()):
        return Request(mode, named, _excluded(env))
    in_rules = (name for rule in rules_of(env) for name in (*rule.secrets, *names.quoted_in(rule.template)))
    rendered = frozenset(name for name in names.qualified(in_rules, namespace) if not name.startswith(f"{namespace}/"))
    return Request(mode, named, _excluded(env), namespace, rendered)


def replacement_of(env: Mapping[str, str]) -> Replacement | None:
    """Return what a sidecar replaces, or None if that is nothing or invalid."""
    with contextlib.suppress(KeyError, ValueError):
        return replacement.parse(env[replacement.VARIABLE])
    return None


def _excluded(env: Mapping[str, str]) -> frozenset[str]:
    if (replaced := replacement_of(env)) is None:
        return frozenset()
    return frozenset(replaced.excluded(name for rule in rules_of(env) for name in rule.secrets))


def rules_of(env: Mapping[str, str]) -> Iterator[render_rules.RenderRule]:
    """Yield the rules of a sidecar's rendered files and variables. With invalid ones, it does not start."""
    with contextlib.suppress(ValueError):
        yield from render_rules.parse(env.get("SAFE_RENDER", ""))
        yield from render_rules.parse_env(env.get("SAFE_ENV", "")).values()


def variables(pod: AnyPod, store: str) -> frozenset[str]:
    """Return the secrets that the pod reads as environment variables, or from a replaced Secret only at startup.

    The set also has other words from SAFE_ENV, so use it only for membership tests.
    """
    pod = decode(pod)
    words: set[str] = set()
    is_restarted = restarts(pod, store)
    for _, env in _sidecars(pod, store):
        words.update(_WORD.findall(env.get("SAFE_ENV", "")))
        if replaced := replacement_of(env):
            words |= replaced.referenced() if is_restarted else replaced.pinned()
    return frozenset(word if "/" in word else f"{pod.metadata.namespace}/{word}" for word in words)


def _checking_sidecars(pod: AnyPod, store: str) -> Iterator[dict[str, str]]:
    """Yield the variables of each long-running sidecar with a check. An optional check may never ask anything."""
    for mode, env in _sidecars(pod, store):
        if mode == "run" and _first_word(env.get("SAFE_VERIFY", "")) != "none" and not _is_optional(env):
            yield env


def _is_optional(env: Mapping[str, str]) -> bool:
    with contextlib.suppress(ValueError):
        return route.parse(env.get(route.VARIABLE, ""), "").is_optional
    return False


def verifies(pod: AnyPod, store: str) -> bool:
    """Return whether a long-running sidecar is sure to check the health of the pod's application."""
    return any(_checking_sidecars(pod, store))


def holds(pod: AnyPod, store: str) -> bool:
    """Return whether such a check has `hold=yes`. Only the sidecar's report shows whether its image supports that."""
    return any(env.get("SAFE_HOLD") == "true" for env in _checking_sidecars(pod, store))


def notify_kind(pod: AnyPod, store: str) -> str:
    """Return how a long-running sidecar notifies the pod's application: none, signal, http or restart."""
    kinds = (_first_word(env.get("SAFE_NOTIFY", "")) for mode, env in _sidecars(pod, store) if mode == "run")
    return next((kind for kind in kinds if kind != "none"), "none")


def rereads(pod: AnyPod, store: str) -> bool:
    """Return whether an explicit `notify: none` declares that the pod's application rereads its files."""
    return any(env.get("SAFE_NOTIFY", "").strip() == "none" for _, env in _sidecars(pod, store))


def _first_word(rule: str) -> str:
    return next(iter(rule.split()), "none")


def restarts(pod: AnyPod, store: str) -> bool:
    """Return whether a long-running sidecar has `notify: restart`."""
    rules = (env.get("SAFE_NOTIFY", "") for mode, env in _sidecars(pod, store) if mode == "run")
    return any(rule.split()[:1] == ["restart"] for rule in rules)


def has_probe(pod: AnyPod) -> bool:
    """Return whether a container of the application that mounts the secrets has a readiness or startup probe."""
    return bool(_probes(pod))


def probes_only_port(pod: AnyPod) -> bool:
    """Return whether the pod has such probes, and all of them only open a TCP connection."""
    probes = _probes(pod)
    return bool(probes) and all(probe.tcp_socket is not None for probe in probes)


def _probes(pod: AnyPod) -> list[Probe]:
    containers = decode(pod).spec.all_containers
    volumes = {volume for container in containers for volume in _target_volumes(container)}
    applications = [each for each in containers if not each.is_ours and each.name not in short_verify.MESH_PROXIES]
    readers = [each for each in applications if any(mount.name in volumes for mount in each.volume_mounts)]
    return [probe for each in readers or applications for probe in (each.readiness_probe, each.startup_probe) if probe]


def _target_volumes(container: Container) -> list[str]:
    if not (target := PurePosixPath(container.target or "").parts):
        return []
    mounts = ((each.name, PurePosixPath(each.mount_path).parts) for each in container.volume_mounts)
    return [name for name, path in mounts if target[: len(path)] == path]


def is_injected_init(container: Mapping[str, Any]) -> bool:
    """Return `Container.is_injected_init` for the webhook."""
    return convert(container, Container).is_injected_init


def template_requests(template: Mapping[str, Any], namespace: str, store: str, secret: str) -> bool:
    """Return whether the pods of a template would request a secret, with their own sidecar or an injected one."""
    pod = decode(template)
    if sidecars := [_request(mode, env, namespace) for mode, env in _sidecars(pod, store)]:
        return bool(mode_for(sidecars, secret))
    annotations = pod.metadata.annotations
    if (pod.metadata.labels | annotations).get("raftsafe.io/inject") != "true":
        return False
    spellings = {secret, secret.removeprefix(f"{namespace}/")}
    is_named = not spellings.isdisjoint(_annotation_words(annotations))
    if not is_named and spellings.intersection(listed_for_replacement(annotations.get(_REPLACE, ""))):
        return bool(spellings.intersection(_referenced_secrets(template.get("spec"))))
    return is_named or (secret.startswith(f"{namespace}/") and not names_any(annotations))


def listed_for_replacement(text: str) -> list[str]:
    """Return the Secrets that this text of `replace-secrets` asks to replace, as they are written there."""
    return [item for item in list_items(text) if not item.startswith(NOT_REPLACED)]


def listed_as_not_replaced(text: str) -> dict[str, str]:
    """Return the other Secrets in this text of `replace-secrets`, as they are written there, with their stamps."""
    return dict(name_and_stamp(item) for item in list_items(text) if item.startswith(NOT_REPLACED))


def list_items(text: str) -> tuple[str, ...]:
    """Split a list at commas and white space. YAML turns the line breaks of a folded block into spaces."""
    return tuple(text.replace(",", " ").split())


def as_not_replaced(name: str, stamp: str) -> str:
    """Return the item of `replace-secrets` for a Secret that has been given the store's values with this stamp."""
    return f"{NOT_REPLACED}{name}{_STAMP}{stamp}"


def name_and_stamp(item: str) -> tuple[str, str]:
    """Return the Secret of any item of `replace-secrets`, as it is written there, and its stamp or ""."""
    name, _, stamp = item.removeprefix(NOT_REPLACED).partition(_STAMP)
    return name, stamp


def names_any(annotations: Mapping[str, str]) -> bool:
    """Return whether a pod's annotations name a secret, so that the webhook limits it to those that they name."""
    if listed_for_replacement(annotations.get(_REPLACE, "")):
        return True
    naming = (text for key, text in annotations.items() if key in _NAMING or key.startswith(_VAULT_FILE))
    rules = rules_of({"SAFE_RENDER": annotations.get("raftsafe.io/render", "")})
    return any(map(str.strip, naming)) or any(rule.secrets or _LOOKUP.search(rule.template) for rule in rules)


def _annotation_words(annotations: Mapping[str, str]) -> Iterator[str]:
    """Yield the words of a pod's annotations that may request a secret."""
    for key, text in annotations.items():
        if key == "raftsafe.io/secrets":
            yield from text.replace(",", " ").split()
        elif key in ("raftsafe.io/env", "raftsafe.io/render"):
            yield from _WORD.findall(text)
        elif key.startswith(_VAULT_FILE):
            *path, name = text.strip().strip("/").split("/")
            yield from (name, "/".join([*path[-1:], name]))


def _referenced_secrets(part: Any) -> Iterator[str]:
    """Yield the Kubernetes Secrets that the variables and volumes in a part of a pod's spec refer to."""
    if isinstance(part, list):
        for item in part:
            yield from _referenced_secrets(item)
    elif isinstance(part, dict):
        for key, value in part.items():
            if key in ("secret", "secretRef", "secretKeyRef") and isinstance(value, dict):
                yield value.get("secretName") or value.get("name") or ""
            else:
                yield from _referenced_secrets(value)


def mode_for(sidecars: Iterable[Request | tuple[str, frozenset[str]]], secret: str) -> str:
    """Return the mode in which a pod with these `requests` gets a secret: "run", "init", or "" if it does not."""
    asked = (each if isinstance(each, Request) else Request(*each) for each in sidecars)
    modes = {each.mode for each in asked if each.includes(secret)}
    return "run" if "run" in modes else "init" if modes else ""


def is_ours(container: Mapping[str, Any]) -> bool:
    """Return whether a container is a sidecar or waits for one, and so is no part of the application."""
    return convert(container, Container).is_ours
