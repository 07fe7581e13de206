"""Translates the annotations of Vault's agent injector, so that a pod can migrate without being rewritten. Pure.

They apply only to a pod that also asks for raftsafe injection; otherwise a cluster with both injectors would inject it
twice. Each unsupported annotation causes an admission warning.

In this module, `vault` holds a pod's non-empty Vault annotations without their prefix. The annotations of one file
share a `suffix`, as in `agent-inject-secret-SUFFIX`.

A *render rule* tells the sidecar to write a file from secrets, as in `raftsafe.io/render`. A secret's *own files* are
those that it gets without a rule.

In a pod with `raftsafe.io/render`, a Vault file is skipped if it would replace another file, or if
`raftsafe.io/secrets` is set and omits its secret. A mode that no container could read is ignored.

If a pod has both sets of annotations, all files are in /vault/secrets, and in a conflict the raftsafe annotation wins,
with a warning.

These annotations work as in Vault: `agent-inject-file-*`, `agent-inject-perms-*`, `agent-pre-populate-only`,
`agent-run-as-user`, `agent-run-as-same-user`, `agent-limits-*`, `agent-requests-*`, `agent-inject-containers` and
`secret-volume-path`. Without `preserve-secret-case`, a file is also written under its name in lower case. A file with a
Go template gets JSON if `agent-inject-secret-*` names its secret, and is otherwise not written. Vault's own injector
skips a pod that was injected here. A pod can use both if `raftsafe.io/path` is outside /vault/secrets.
"""

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

from raftsafe.control.injector import pods
from raftsafe.control.injector.annotations import PREFIX, PodDenied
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
SILENT: Final = FLAGS | {"agent-inject-status", "agent-init-first", DEFAULT_TEMPLATE}
"""The annotations that cause no warning: they are supported, or the sidecar behaves that way anyway. For example, it
always precedes the other init containers.
"""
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
) -> tuple[dict[str, str], list[str]]:
    """Return the raftsafe annotations that correspond to Vault's, and warnings about those that have no equivalent.

    `first_user` is the user of the pod's first container. `always_json` makes every file JSON. An empty annotation
    counts as absent. Raises PodDenied for an invalid secret name or file path.
    """
    vault = {
        key.removeprefix(VAULT): value.strip()
        for key, value in annotations.items()
        if key.startswith(VAULT) and value.strip()
    }
    if vault.get("agent-inject") not in TRUE:
        return {}, []
    translated, warnings = _translate_pod_settings(annotations, vault, first_user)
    rules, used = _render_rules(vault, namespace, always_json, warnings)
    if rules:
        translated[PREFIX + "secrets"] = ",".join(dict.fromkeys(name for rule in rules for name in rule["secrets"]))
    rules = _drop_invalid_paths(annotations, vault, rules, warnings)
    if rules:
        translated[PREFIX + "render"] = json.dumps(rules)
    warnings += _format_warnings(vault, rules, always_json)
    # What is left has no equivalent. SILENT has the annotations that need no warning.
    ignored = sorted(vault.keys() - SILENT - EQUIVALENTS.keys() - RESOURCES.keys() - used)
    unwritten = [key for key in ignored if _is_template_without_secret(vault, key)]
    others = [_ignored_warning(key) for key in ignored if not _is_template_without_secret(vault, key)]
    return translated, [*map(_unwritten_warning, unwritten), *warnings, *others]


def _translate_pod_settings(
    annotations: Mapping[str, str], vault: Mapping[str, str], first_user: int | None
) -> tuple[dict[str, str], list[str]]:
    """Return the raftsafe annotations for the path, containers, mode, user and resources, and any warnings."""
    translated = {PREFIX + "path": DEFAULT_PATH}
    translated |= {PREFIX + name: vault[key] for key, name in EQUIVALENTS.items() if key in vault}
    warnings: list[str] = []
    if annotations[VAULT + "agent-inject"] != "true":
        warnings.append(
            f'{VAULT}agent-inject counts as "true", so Vault\'s annotations decide which files the pod gets, and '
            'where; write "true", or remove it'
        )
    # Mode init needs the exact spelling "true" in both annotations. With any other, the sidecar keeps running.
    if all(annotations.get(name) == "true" for name in FETCH_ONCE_ANNOTATIONS):
        translated[PREFIX + "mode"] = "init"
    elif vault.get("agent-pre-populate-only") in TRUE and PREFIX + "mode" not in annotations:
        warnings.append(
            f'{VAULT}agent-pre-populate-only applies only if it and agent-inject are spelled "true": the sidecar '
            f"keeps running and rotates the files; {PREFIX}mode: init fetches them once"
        )
    if vault.get("agent-run-as-same-user") in TRUE and first_user:
        translated[PREFIX + "user"] = str(first_user)
    resources = [f"{name}={vault[key]}" for key, name in RESOURCES.items() if key in vault]
    if resources:
        translated[PREFIX + "resources"] = ",".join(resources)
    return translated, warnings


def _drop_invalid_paths(
    annotations: Mapping[str, str], vault: Mapping[str, str], rules: list[dict[str, Any]], warnings: list[str]
) -> list[dict[str, Any]]:
    """Return the rules whose path is inside the mount.

    Any other rule raises PodDenied. In a pod with `raftsafe.io/render`, it only adds a warning.
    """
    valid = []
    for rule in rules:
        if is_path(rule["path"]):
            valid.append(rule)
            continue
        cause = f"{rule['path'][:100]!r} is not a path inside the mount"
        if PREFIX + "render" not in annotations:
            raise PodDenied(f"annotation {VAULT}agent-inject-file-{_suffix_for(vault, rule['path'])}: {cause}")
        warnings.append(f"a Vault file is not written: {cause}")
    return valid


def _format_warnings(vault: Mapping[str, str], rules: list[dict[str, Any]], always_json: bool) -> Iterator[str]:
    """Yield a warning if the files may not have the format that the pod's author expects."""
    if always_json and vault.get(DEFAULT_TEMPLATE, "json").lower() != "json":
        yield f"{VAULT}{DEFAULT_TEMPLATE} is ignored: this installation writes JSON (SAFE_VAULT_JSON)"
    if DEFAULT_TEMPLATE not in vault and any(rule["format"] == "template" for rule in rules):
        yield f"files contain `key: value` lines, as with Vault; {VAULT}{DEFAULT_TEMPLATE}: json makes them JSON"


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


def _render_rules(
    vault: Mapping[str, str], namespace: str, always_json: bool, warnings: list[str]
) -> tuple[list[dict[str, Any]], set[str]]:
    """Return a render rule for each Vault file, and the annotations that were used. If two annotations name one file,
    the last in alphabetical order wins.
    """
    files: dict[str, dict[str, Any]] = {}
    lowercase_files: dict[str, dict[str, Any]] = {}
    used: set[str] = set()
    for key in sorted(name for name in vault if name.startswith(SECRET_PREFIX)):
        suffix = key.removeprefix(SECRET_PREFIX)
        path = _file_path(vault, suffix)
        secret = _secret_name(vault[key], namespace, VAULT + key)
        rule = _render_rule(vault, suffix, secret, always_json or _wants_json(vault, suffix, path))
        if files.get(path, rule)["secrets"] != rule["secrets"]:
            warnings.append(
                f"Vault's file {path} contains {secret}, not {files[path]['secrets'][0]}; rename one of them with "
                f"{VAULT}agent-inject-file-*"
            )
        files[path] = rule
        used |= {key, f"agent-inject-file-{suffix}", f"preserve-secret-case-{suffix}"}
        used |= {f"agent-inject-perms-{suffix}"} if "mode" in rule else set()
        preserve_case = vault.get(f"preserve-secret-case-{suffix}", vault.get("preserve-secret-case")) in TRUE
        if not preserve_case and f"agent-inject-file-{suffix}" not in vault:
            lowercase_files[path.lower()] = rule
    # Vault lowercases the file name, but the manual promises the annotation's spelling. Programs may read either.
    for path, rule in lowercase_files.items():
        if len(files) < MAX_RULES and not any(pods.overlap(path, other) for other in files):
            files[path] = rule
            if rule["secrets"] == [f"{namespace}/{path}"]:
                warnings.append(
                    f"Vault's file {path} is also written in lowercase, and replaces the secret's own files; "
                    f'{VAULT}preserve-secret-case: "true" keeps those'
                )
    return [{"path": path, **rule} for path, rule in files.items()], used


def _wants_json(vault: Mapping[str, str], suffix: str, path: str) -> bool:
    """Return whether the file is written as JSON. One with a Go template always is: the template is not translated, and
    JSON contains all fields.
    """
    if {f"agent-inject-template-{suffix}", f"agent-inject-template-file-{suffix}"} & vault.keys():
        return True
    return vault.get(DEFAULT_TEMPLATE, "json" if path.lower().endswith(".json") else "map").lower() == "json"


def _render_rule(vault: Mapping[str, str], suffix: str, secret: str, as_json: bool) -> dict[str, Any]:
    """Return the render rule for one Vault file, without its path."""
    rule: dict[str, Any] = {"format": "json", "secrets": [secret]}
    if not as_json:
        rule |= {"format": "template", "template": KEY_VALUE_TEMPLATE.format(secret)}
    mode = vault.get(f"agent-inject-perms-{suffix}", "")
    if re.fullmatch(r"[0-7]{3,4}", mode):  # the closest supported mode: readable by its owner, never executable
        rule["mode"] = f"{int(mode, 8) & 0o666 | 0o400:04o}"
    return rule


def _file_path(vault: Mapping[str, str], suffix: str) -> str:
    """Return the file's path relative to the mount, even if the annotation has a leading slash."""
    text = vault.get(f"agent-inject-file-{suffix}", suffix)
    return "/".join(part for part in text.split("/") if part not in ("", "."))


def _suffix_for(vault: Mapping[str, str], path: str) -> str:
    """Return the suffix of the annotations that define the file at `path`."""
    suffixes = (key.removeprefix(SECRET_PREFIX) for key in vault if key.startswith(SECRET_PREFIX))
    return next(suffix for suffix in suffixes if _file_path(vault, suffix).lower() == path.lower())


def _secret_name(path: str, namespace: str, annotation: str) -> str:
    """Convert a Vault path to a secret's name, or raise PodDenied.

    `secret/data/shop/db` and `secret/shop/db` become shop/db. `secret/db` is db in the pod's namespace.
    """
    parts = [part for part in path.strip("/").split("/") if part]
    # Version 2 of Vault's key-value engine has "data" between the mount and the secret's path.
    if "data" in parts[1:-1]:
        parts = parts[parts.index("data", 1) + 1 :]
    elif parts and parts[0] in MOUNTS:
        parts = parts[1:]
    name = "/".join(parts if len(parts) > 1 else [namespace, *parts])
    if not names.is_secret(name):
        raise PodDenied(
            f"annotation {annotation}: {path[:200]!r} is not a valid secret name; store the secret as namespace/name "
            f"and list it in {PREFIX}secrets"
        )
    return name


def _is_template_without_secret(vault: Mapping[str, str], key: str) -> bool:
    """Returns whether this is a template, inline or in a file, whose secret no annotation names."""
    # The key is `agent-inject-template-SUFFIX` or `agent-inject-template-file-SUFFIX`.
    name = key.removeprefix(TEMPLATE_PREFIX)
    return (
        key.startswith(TEMPLATE_PREFIX)
        and not {SECRET_PREFIX + name, SECRET_PREFIX + name.removeprefix("file-")} & vault.keys()
    )


def _unwritten_warning(key: str) -> str:
    return f"{VAULT}{key}: the file is not written, because Go templates are not executed; write it with {PREFIX}render"


def _ignored_warning(key: str) -> str:
    if key.startswith(TEMPLATE_PREFIX):
        return f"{VAULT}{key} is not translated: the file contains JSON; use {PREFIX}render for another format"
    if key.startswith("agent-inject-command-"):
        return f"{VAULT}{key} is not run; use {PREFIX}notify to notify the application"
    if key == "role" or key.startswith("auth-"):
        return f"{VAULT}{key} has no effect: a workload receives what is granted to its service account"
    return f"{VAULT}{key} is not supported and was ignored"
