"""Translates the annotations of Vault's agent injector, so that a pod can migrate without being rewritten. Pure.

They apply only to a pod that also asks for raftsafe injection; otherwise a cluster with both injectors would inject it
twice. An annotation that cannot be translated exactly denies the pod, unless it only configures Vault's own agent.

In this module, `vault` holds a pod's non-empty Vault annotations without their prefix. The annotations of one file
share a `suffix`, as in `agent-inject-secret-SUFFIX`.

A *render rule* tells the sidecar to write a file from secrets, as in `raftsafe.io/render`. A secret's *own files* are
those that it gets without a rule.

If a pod has both sets of annotations, all files are in /vault/secrets, and in a conflict the raftsafe annotation wins,
with a warning.

These annotations work as in Vault: `agent-inject-file-*`, `agent-inject-perms-*`, `agent-pre-populate-only`,
`agent-run-as-user`, `agent-run-as-same-user`, `agent-limits-*`, `agent-requests-*`, `agent-inject-containers` and
`secret-volume-path`. Without `preserve-secret-case`, a file is also written under its name in lower case. A file with a
Go template must also be in `raftsafe.io/render`, and a command needs `raftsafe.io/notify`. Vault's own injector skips a
pod that was injected here. A pod can use both if `raftsafe.io/path` is outside /vault/secrets.
"""

import json
import re
from collections.abc import Collection, Mapping
from typing import Any, Final

from raftsafe.control.injector import pods
from raftsafe.control.injector.annotations import PREFIX, PodDenied
from raftsafe.sidecar.settings import render_rules
from raftsafe.sidecar.settings.render_rules import MAX_RULES, is_path
from raftsafe.sidecar.wire import names

VAULT: Final = "vault.hashicorp.com/"
DEFAULT_PATH: Final = "/vault/secrets"
MOUNTS: Final = frozenset({"secret", "kv"})
"""The usual mount names of Vault's key-value engine, which precede the path of a secret."""

EQUIVALENTS: Final[Mapping[str, str]] = {
    "secret-volume-path": "path",
    "agent-inject-containers": "containers",
    "agent-run-as-user": "user",
}
"""The Vault annotations whose value is copied to a raftsafe annotation."""
RESOURCES: Final[Mapping[str, str]] = {
    "agent-limits-cpu": "limits.cpu",
    "agent-limits-mem": "limits.memory",
    "agent-requests-cpu": "requests.cpu",
    "agent-requests-mem": "requests.memory",
}
FLAGS: Final = frozenset({"agent-inject", "agent-pre-populate-only", "agent-run-as-same-user", "preserve-secret-case"})
DEFAULT_TEMPLATE: Final = "agent-inject-default-template"
_OF_ONE_FILE: Final = re.compile(r"(agent-inject-(secret|file|perms|template|command)|preserve-secret-case)-.+")
_AGENT_SETTINGS: Final = re.compile(
    r"role|service|namespace|proxy-address|(auth|ca|client|tls|log|gcp|template|error-on-missing-key)(-.+)?"
    r"|agent-(image|init-first|inject-status|pre-populate|run-as-group|set-security-context|extra-secret|enable-quit)"
    r"|agent-(copy-volume-mounts|(init-)?json-patch|service-account-token-volume-name|(limits|requests)-ephemeral)"
    r"|agent-(revoke-|auto-auth-|cache-(?!enable)|telemetry[.]).+"
)
"""How Vault's agent runs, and how it reaches Vault. The application notices none of these."""
_FALSE: Final = frozenset({"0", "f", "F", "false", "FALSE", "False"})
TRUE: Final = frozenset({"1", "t", "T", "true", "TRUE", "True"})
"""The spellings that Go's strconv.ParseBool reads as true."""
KEY_VALUE_TEMPLATE: Final = (
    "{{% for key, value in secrets['{}'].items() %}}{{{{ key }}}}: {{{{ value }}}}\n{{% endfor %}}"
)
"""The default output of Vault's agent: one line for each field, sorted by name."""
FETCH_ONCE_ANNOTATIONS: Final = (f"{VAULT}agent-inject", f"{VAULT}agent-pre-populate-only")
"""If both are true, the pod gets its files once and has no running sidecar."""
STATUS: Final = VAULT + "agent-inject-status"
SECRET_PREFIX: Final = "agent-inject-secret-"  # noqa: S105 - an annotation prefix
TEMPLATE_PREFIX: Final = "agent-inject-template-"


def translate(
    annotations: Mapping[str, str], namespace: str, first_user: int | None = None, always_json: bool = False
) -> dict[str, str]:
    """Return the raftsafe annotations that correspond to Vault's. Raises PodDenied.

    `first_user` is the user of the pod's first container. `always_json` makes every file JSON. An empty annotation
    counts as absent.
    """
    vault = {
        key.removeprefix(VAULT): value.strip()
        for key, value in annotations.items()
        if key.startswith(VAULT) and value.strip()
    }
    if vault.get("agent-inject") not in TRUE:
        return {}
    for key in sorted(vault):
        if obstacle := _obstacle(key, vault[key], annotations, always_json):
            raise PodDenied(f"annotation {VAULT}{key} {obstacle}")
    translated = _translate_pod_settings(annotations, vault, first_user)
    secrets = _secrets(vault, namespace)
    if secrets:
        translated[PREFIX + "secrets"] = ",".join(dict.fromkeys(secrets.values()))
    for suffix in _rewritten_templates(vault, _rendered_paths(annotations)):
        secrets.pop(suffix, None)
    if rules := _render_rules(vault, secrets, always_json):
        translated[PREFIX + "render"] = json.dumps(rules)
    return translated


def _obstacle(key: str, value: str, annotations: Mapping[str, str], always_json: bool) -> str:
    """Return why an annotation cannot be translated, and the remedy, or ""."""
    if key.startswith("agent-inject-command-") and not annotations.get(PREFIX + "notify"):
        return f"is not run; set {PREFIX}notify to notify the application, or to none"
    if key.startswith("agent-inject-perms-") and not re.fullmatch(r"0?[46][0246]{2}", value):
        return "must be a mode such as 0440, which lets its owner read the file, and nobody execute it"
    if key == DEFAULT_TEMPLATE and value.lower() not in ("json", "json" if always_json else "map"):
        return "must be json, because this store writes only JSON" if always_json else "must be json or map"
    # A pod with another spelling may rely on its changes, so it must not lose its sidecar unnoticed.
    if VAULT + key == FETCH_ONCE_ANNOTATIONS[1] and value in TRUE and not _fetches_once(annotations):
        return "" if PREFIX + "mode" in annotations else f"is ambiguous; set {PREFIX}mode to init or native"
    is_known = key in {*FLAGS, *EQUIVALENTS, *RESOURCES, DEFAULT_TEMPLATE} or _OF_ONE_FILE.fullmatch(key)
    if is_known or _AGENT_SETTINGS.fullmatch(key) or value in _FALSE:
        return ""
    return "has no equivalent in raftsafe; remove it if the application works without it"


def _fetches_once(annotations: Mapping[str, str]) -> bool:
    return all(annotations.get(name) == "true" for name in FETCH_ONCE_ANNOTATIONS)


def _translate_pod_settings(
    annotations: Mapping[str, str], vault: Mapping[str, str], first_user: int | None
) -> dict[str, str]:
    """Return the raftsafe annotations for the path, containers, mode, user and resources."""
    translated = {PREFIX + "path": DEFAULT_PATH}
    translated |= {PREFIX + name: vault[key] for key, name in EQUIVALENTS.items() if key in vault}
    if _fetches_once(annotations):
        translated[PREFIX + "mode"] = "init"
    if vault.get("agent-run-as-same-user") in TRUE and first_user:
        translated[PREFIX + "user"] = str(first_user)
    resources = [f"{name}={vault[key]}" for key, name in RESOURCES.items() if key in vault]
    if resources:
        translated[PREFIX + "resources"] = ",".join(resources)
    return translated


def _rendered_paths(annotations: Mapping[str, str]) -> set[str]:
    """Return the files of the pod's own `render`. Raises PodDenied."""
    try:
        return {rule.path for rule in render_rules.parse(annotations.get(PREFIX + "render", ""))}
    except ValueError as error:
        raise PodDenied(f"annotation {PREFIX}render: {error}") from None


def _rewritten_templates(vault: Mapping[str, str], rendered: Collection[str]) -> list[str]:
    """Return the suffix of each file with a Go template. Raise PodDenied unless it is among the `rendered` files."""
    suffixes = []
    for key in sorted(name for name in vault if name.startswith(TEMPLATE_PREFIX)):
        # The key is `agent-inject-template-SUFFIX` or `agent-inject-template-file-SUFFIX`.
        suffix = key.removeprefix(TEMPLATE_PREFIX)
        if SECRET_PREFIX + suffix not in vault:
            suffix = suffix.removeprefix("file-")
        path = _file_path(vault, suffix)
        if path not in rendered and path.lower() not in rendered:
            raise PodDenied(
                f"annotation {VAULT}{key}: raftsafe does not run Go templates; write the file {path[:100]} with "
                f"{PREFIX}render, or remove this annotation to get all fields in the default format"
            )
        suffixes.append(suffix)
    return suffixes


def may_fetch_once(annotations: Mapping[str, str]) -> bool:
    """Return whether the pod's Vault annotations ask for its files only once, so that it may have no sidecar."""
    flags = (annotations.get(name, "").strip() for name in FETCH_ONCE_ANNOTATIONS)
    return all(flag in TRUE for flag in flags)


def must_disable_injector(annotations: Mapping[str, str]) -> bool:
    """Return whether Vault's injector, if it is still installed, must skip this pod.

    It must if it would mount its files at the same path, because the API server rejects such a pod. If the raftsafe
    files are elsewhere, the pod may have both.
    """
    return not {PREFIX + "path", PREFIX + "containers"} & annotations.keys()


def _render_rules(vault: Mapping[str, str], secrets: Mapping[str, str], always_json: bool) -> list[dict[str, Any]]:
    """Return a render rule for each Vault file. `secrets` has the secret of each suffix. Raises PodDenied."""
    files: dict[str, dict[str, Any]] = {}
    lowercase_files: dict[str, dict[str, Any]] = {}
    for suffix, secret in secrets.items():
        path = _file_path(vault, suffix)
        subject = f"annotation {VAULT}agent-inject-file-{suffix}: {path[:100]!r}"
        if not is_path(path):
            raise PodDenied(f"{subject} is not a path inside the mount")
        rule = _render_rule(vault, suffix, secret, always_json or _wants_json(vault, path))
        if files.setdefault(path, rule) != rule:
            raise PodDenied(f"{subject} is also the file of another annotation; choose another name")
        preserve_case = vault.get(f"preserve-secret-case-{suffix}", vault.get("preserve-secret-case")) in TRUE
        if not preserve_case and f"agent-inject-file-{suffix}" not in vault:
            lowercase_files[path.lower()] = rule
    # Vault lowercases the file name, but the manual promises the annotation's spelling. Programs may read either.
    for path, rule in lowercase_files.items():
        if len(files) < MAX_RULES and not any(pods.overlap(path, other) for other in files):
            files[path] = rule
    return [{"path": path, **rule} for path, rule in files.items()]


def _wants_json(vault: Mapping[str, str], path: str) -> bool:
    return vault.get(DEFAULT_TEMPLATE, "json" if path.lower().endswith(".json") else "map").lower() == "json"


def _render_rule(vault: Mapping[str, str], suffix: str, secret: str, as_json: bool) -> dict[str, Any]:
    """Return the render rule for one Vault file, without its path."""
    rule: dict[str, Any] = {"format": "json", "secrets": [secret]}
    if not as_json:
        rule |= {"format": "template", "template": KEY_VALUE_TEMPLATE.format(secret)}
    if mode := vault.get(f"agent-inject-perms-{suffix}"):
        rule["mode"] = mode.zfill(4)
    return rule


def _file_path(vault: Mapping[str, str], suffix: str) -> str:
    """Return the file's path relative to the mount, even if the annotation has a leading slash."""
    text = vault.get(f"agent-inject-file-{suffix}", suffix)
    return "/".join(part for part in text.split("/") if part not in ("", "."))


def _secrets(vault: Mapping[str, str], namespace: str) -> dict[str, str]:
    """Return the name of the secret for each suffix. Raises PodDenied, also if two of Vault's secrets would be one.

    `secret/data/shop/db` and `secret/shop/db` become shop/db. `secret/db` is db in the pod's namespace.
    """
    secrets = {}
    origins: dict[str, tuple[str, list[str]]] = {}
    for key in sorted(name for name in vault if name.startswith(SECRET_PREFIX)):
        subject = f"annotation {VAULT}{key}: {vault[key][:200]!r}"
        remedy = "store the secret under a name of its own, and write secret/data/NAMESPACE/NAME"
        mount, parts = _split_mount(vault[key])
        name = "/".join(parts if len(parts) > 1 else [namespace, *parts])
        if not names.is_secret(name):
            raise PodDenied(f"{subject} is not a valid secret name; {remedy}")
        if mount and mount not in MOUNTS:
            raise PodDenied(f"{subject} would lose its mount, and become {name} like that of any other; {remedy}")
        if origins.setdefault(name, (mount, parts)) != (mount, parts):
            raise PodDenied(f"{subject} would become {name}, as another of the pod's paths does; {remedy}")
        secrets[key.removeprefix(SECRET_PREFIX)] = name
    return secrets


def _split_mount(path: str) -> tuple[str, list[str]]:
    """Return the mount of a Vault path, or "" if the path does not show it, and the remaining parts."""
    parts = [part for part in path.split("/") if part]
    # Version 2 of Vault's key-value engine has "data" between the mount and the secret's path.
    if "data" in parts[1:-1]:
        position = parts.index("data", 1)
        return "/".join(parts[:position]), parts[position + 1 :]
    return (parts[0], parts[1:]) if parts and parts[0] in MOUNTS else ("", parts)
