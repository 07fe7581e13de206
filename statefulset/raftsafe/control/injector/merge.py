"""Merges a pod's raftsafe annotations with those translated from Vault's. Pure.

Both apply. In a conflict the raftsafe annotation wins, and a warning names what is ignored.

Each of *Vault's files* is a rendered file. A secret's *own files* are those that it gets without a rule. A pod with
`raftsafe.io/render` has usually rewritten Vault's templates there, so Vault's files never replace one of its files.
A Vault file that cannot be written denies the pod.
"""

import json
from collections.abc import Iterator, Mapping, Set
from dataclasses import replace
from typing import Final

from raftsafe.control.injector import pods, vault, verify
from raftsafe.control.injector.annotations import (
    DEFAULT_REQUESTS,
    PREFIX,
    InvalidOption,
    Options,
    PodDenied,
    parse_quantity,
    qualified_name,
    read_options,
)
from raftsafe.control.injector.pods import Pod
from raftsafe.sidecar.settings import render_rules
from raftsafe.sidecar.settings.render_rules import MAX_RULES, RenderRule
from raftsafe.sidecar.wire import names

_RENDER: Final = PREFIX + "render"
_SECRETS: Final = PREFIX + "secrets"
_RESOURCES: Final = PREFIX + "resources"
_ORIGINS: Final = {**vault.EQUIVALENTS, "agent-pre-populate-only": "mode", "agent-run-as-same-user": "user"}
"""The raftsafe annotation that each Vault annotation sets, both without their prefix."""


def merge_options(
    pod: Pod,
    annotations: Mapping[str, str],
    translated: Mapping[str, str],
    namespace: str,
    service_ports: Set[int] = frozenset(),
) -> tuple[Options, list[str]]:
    """Return the pod's options and warnings. `translated` is the result of `vault.translate`. Raises PodDenied."""
    check = verify.translate(pod, annotations, service_ports)
    options, warnings = _merge(pod, check.annotations, translated, namespace)
    return replace(options, environment={**options.environment, **check.environment}), warnings


def _merge(
    pod: Pod, annotations: Mapping[str, str], translated: Mapping[str, str], namespace: str
) -> tuple[Options, list[str]]:
    if not translated:
        return read_options(annotations, namespace), []
    options = _read_combined(annotations, translated, namespace)
    warnings = list(_override_warnings(annotations, translated))
    if _RESOURCES in annotations and _RESOURCES in translated:
        options = _merge_resources(options, translated[_RESOURCES], warnings)
    vault_files = [render_rules.parse(json.dumps([rule]))[0] for rule in json.loads(translated.get(_RENDER, "[]"))]
    if _RENDER in annotations and not options.only_referenced:
        vault_files = _compatible_files(options, vault_files, namespace)
    for rule in vault_files[:MAX_RULES]:  # a pod with more files is denied later
        _check_mode(pod, options, rule)
    environment = dict(options.environment)
    if vault_files:
        environment["SAFE_RENDER"] = render_rules.unparse((*options.rules, *vault_files))
    return replace(options, environment=environment), warnings


def _read_combined(annotations: Mapping[str, str], translated: Mapping[str, str], namespace: str) -> Options:
    """Parse both sets of annotations, except for Vault's files. A denial also names the Vault annotation that caused
    it, since the pod does not have the translated one.
    """
    try:
        return read_options({**translated, **annotations, _RENDER: annotations.get(_RENDER, "")}, namespace)
    except InvalidOption as denied:
        origins = [
            vault.VAULT + origin
            for origin, name in (_ORIGINS | dict.fromkeys(vault.RESOURCES, "resources")).items()
            if vault.VAULT + origin in annotations and PREFIX + name not in annotations and name == denied.name
        ]
        raise PodDenied(f"{denied}; it is set by {', '.join(origins)}" if origins else str(denied)) from None


def _override_warnings(annotations: Mapping[str, str], translated: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning for each Vault annotation that a raftsafe annotation overrides."""
    for origin, name in _ORIGINS.items():
        key = PREFIX + name
        if (
            annotations.get(vault.VAULT + origin, "").strip()
            and key in translated
            and annotations.get(key, translated[key]) != translated[key]
        ):
            yield f"{vault.VAULT}{origin} is ignored: {key} takes precedence"


def _merge_resources(options: Options, vault_resources: str, warnings: list[str]) -> Options:
    """Add Vault's requests and limits to `options`. Skip, with a warning, any that is invalid, is overridden or would
    put a limit below its request.
    """
    for item in vault_resources.split(","):
        try:
            parsed = read_options({_RESOURCES: item}, "")
        except PodDenied:
            parsed = Options()
        combined = replace(
            options, requests={**parsed.requests, **options.requests}, limits={**parsed.limits, **options.limits}
        )
        is_not_overridden = (
            parsed.requests.items() <= combined.requests.items() and parsed.limits.items() <= combined.limits.items()
        )
        if parsed != Options() and is_not_overridden and _limits_cover_requests(combined):
            options = combined
        else:
            warnings.append(f"Vault's annotation for {item[:60]} is ignored: {_RESOURCES} takes precedence")
    return options


def _limits_cover_requests(options: Options) -> bool:
    """Return whether each of the sidecar's limits is zero or at least its request."""
    requests = {**DEFAULT_REQUESTS, **options.requests}
    return all(
        parse_quantity(requests.get(resource, "0")) <= parse_quantity(limit)
        for resource, limit in options.limits.items()
        if parse_quantity(limit)
    )


def _compatible_files(options: Options, files: list[RenderRule], namespace: str) -> list[RenderRule]:
    """Return the Vault files that the pod's rendered files do not include. Raises PodDenied for one that cannot be."""
    accepted: list[RenderRule] = []
    own_rules = (*options.rules, *render_rules.parse_env(options.environment.get("SAFE_ENV", "")).values())
    requested = set(options.secrets)
    for rule in files:
        # `owner` is the secret whose own files would be at this path.
        (secret,) = rule.secrets
        owner = f"{namespace}/{rule.path.partition('/')[0]}"
        conflict = next(
            (existing for existing in (*own_rules, *accepted) if pods.overlap(existing.path, rule.path)), None
        )
        if conflict and conflict.path == rule.path and _may_read(conflict, secret, namespace):
            continue  # the same file in another format
        if conflict:
            cause = f"the rendered file {conflict.path} uses its path"
        elif requested and secret not in requested:
            cause = f"{secret} is not in {_SECRETS}"
        elif owner in requested if requested else names.is_secret(owner):
            cause = f"it would replace the files of {owner}, but {_RENDER} lacks {rule.path}=json:{secret}"
        elif len(own_rules) + len(accepted) >= MAX_RULES:
            cause = f"a pod has at most {MAX_RULES} rendered files"
        else:
            accepted.append(rule)
            continue
        raise PodDenied(f"Vault's file {rule.path} cannot be written: {cause}; change that, or remove its annotation")
    return accepted


def _may_read(rule: RenderRule, secret: str, namespace: str) -> bool:
    listed = [qualified_name(name, namespace) for name in rule.secrets]
    return secret in listed or (not listed and rule.format == render_rules.TEMPLATE)


def _check_mode(pod: Pod, options: Options, rule: RenderRule) -> None:
    """Raise PodDenied if the spec shows that no container could read a file with its `agent-inject-perms` mode."""
    targets = pods.targets(pod, options.containers)
    if rule.mode is None or not targets or any(pods.user(pod, container) is None for container in targets):
        return
    owner = pods.sidecar_user(pod, options)
    if all(pods.may_not_read(pod, options, container, rule.mode, owner) for container in targets):
        raise PodDenied(
            f"no container could read Vault's file {rule.path} with mode {rule.mode:04o}; set {PREFIX}user to the "
            "application's user"
        )
