"""Adds the secrets that a pod's rendered files use to those that it requests, so none is listed twice. Pure.

A rule in `raftsafe.io/render` may list the only `secrets` that its template can read. Unless `options.limits_secrets`,
the pod gets all secrets that are granted to it, and none has to be added.

With `(referenced)`, a pod that refers to no secret gets no sidecar, or is denied if it has a `render` annotation. The
user must name the secrets of a template that is not inline, or that reads them only under a condition.
"""

from dataclasses import replace
from typing import Final

from raftsafe.control.injector import pods
from raftsafe.control.injector.annotations import PREFIX, REFERENCED, Options, PodDenied, qualified_name
from raftsafe.sidecar.settings.render_rules import RenderRule
from raftsafe.sidecar.wire import names
lazy from raftsafe.control.injector import templates

MAX_PARSED_CHARS: Final = 32 << 10
"""How much template text is parsed for one pod. Parsing blocks all other requests to the webhook."""


def add_rendered_secrets(options: Options, namespace: str) -> tuple[Options, list[str]]:
    """Return the options with the secrets that rendered files need, and warnings. Raises PodDenied for a template that
    can never be rendered.
    """
    # `chars_left` limits how much template text is parsed for one pod.
    wanted = list(options.secrets)
    warnings = []
    chars_left = MAX_PARSED_CHARS
    references: list[tuple[RenderRule, str]] = []
    for rule in options.rules:
        wanted += (qualified_name(name, namespace) for name in rule.secrets)
        if len(rule.template) > chars_left:
            warnings.append(
                f"{PREFIX}render: {rule.path}: the template is too large to be checked before the pod starts"
            )
        elif rule.template:
            chars_left -= len(rule.template)
            required, referenced = _template_secrets(rule, namespace)
            wanted += required
            if not rule.secrets:  # such a template cannot read a private secret
                options = replace(options, shared_secrets=(*options.shared_secrets, *required))
            references += ((rule, name) for name in referenced)
    requested = set(wanted)
    readable = {rule.path: _own_secrets(rule, namespace) for rule in options.rules}
    for rule, name in references:
        if rule.secrets and name not in readable[rule.path]:
            warnings.append(
                f"{PREFIX}render: {rule.path}: the template has no access to {name}; add it to its `secrets`"
            )
        elif options.limits_secrets and name not in requested:
            warnings.append(
                f"{PREFIX}render: {rule.path}: the template has no access to {name}; add it to {PREFIX}secrets"
            )
    if options.limits_secrets:
        listed = ",".join(dict.fromkeys(wanted))
        options = replace(options, environment={**options.environment, "SAFE_SECRETS": listed})
    return options, warnings + _hidden_secret_warnings(options, wanted, namespace)


def needs_sidecar(pod: pods.Pod, options: Options) -> bool:
    """Return False for a pod that asks for only the secrets that it references, and references none.

    Raises PodDenied if such a pod would get other secrets, or would lack a rendered file.
    """
    if not options.only_referenced:
        return True
    if sidecar := pods.sidecar(pod):
        if not any(each["name"] == "SAFE_SECRETS" and each.get("value") for each in sidecar.get("env") or ()):
            raise PodDenied(
                f"annotation {PREFIX}secrets is {REFERENCED}, but the pod already has a container {sidecar['name']} "
                "that gets every granted secret; remove that container, and set the annotation in the pod template"
            )
        return True
    if options.rules and not options.secrets:
        raise PodDenied(
            f"annotation {PREFIX}secrets: the pod references no secret by name; list the secrets that the rendered "
            f"file {options.rules[0].path} uses"
        )
    return bool(options.secrets)


def _template_secrets(rule: RenderRule, namespace: str) -> tuple[list[str], list[str]]:
    """Return the full names of the secrets that the template requires, and of all that it references. Raises PodDenied
    if it can never be rendered.
    """
    prefix = f"annotation {PREFIX}render: {rule.path}: the template can never be rendered"
    try:
        required, referenced = (
            [qualified_name(name, namespace) for name in group] for group in templates.find_secrets(rule.template)
        )
    except ValueError as error:
        raise PodDenied(f"{prefix}: {error}") from None
    readable = _own_secrets(rule, namespace)
    for name in required:
        if not names.is_secret(name):
            raise PodDenied(f"{prefix}: {name[:100]!r} is not a valid secret name")
        if rule.secrets and name not in readable:
            raise PodDenied(f"{prefix}: it reads {name}, which is not in its `secrets`")
    return required, [name for name in referenced if names.is_secret(name)]


def _own_secrets(rule: RenderRule, namespace: str) -> set[str]:
    return {qualified_name(secret, namespace) for secret in rule.secrets}


def _hidden_secret_warnings(options: Options, wanted: list[str], namespace: str) -> list[str]:
    """Return a warning for each requested secret whose file is replaced by a rendered file that does not contain it."""
    return [
        f"{name} has no file: the rendered file {rule.path} uses its path; choose another path for the rendered file"
        for rule in options.rules
        if (name := f"{namespace}/{rule.path}") in wanted and rule.secrets and name not in _own_secrets(rule, namespace)
    ]
