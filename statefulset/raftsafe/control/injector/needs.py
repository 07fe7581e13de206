"""Decides which secrets a pod requests. Pure.

A pod that names a secret in any annotation requests only those that it names. Any other pod lists none, and gets the
granted secrets of its own namespace (node/delivery/policy.py).

A pod that replaces Secrets and refers to none gets no sidecar, or is denied if it has a `render` annotation. The
webhook cannot read a template that is not inline, so the user must name its secrets.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from raftsafe.control.injector import pods
from raftsafe.control.injector.annotations import PREFIX, REFERENCED, Options, PodDenied, env_secrets, qualified_name
from raftsafe.model.kube.pod import decode
from raftsafe.sidecar.settings.render_rules import RenderRule
from raftsafe.sidecar.wire import names
lazy from raftsafe.control.injector import templates

MAX_PARSED_CHARS: Final = 32 << 10
"""How much template text is parsed for one pod. Parsing blocks all other requests to the webhook."""


def add_rendered_secrets(options: Options, namespace: str) -> tuple[Options, list[str]]:
    """Return the options with the secrets that all annotations name, and warnings. Raises PodDenied for a template
    that can never be rendered.
    """
    # `chars_left` limits how much template text is parsed for one pod.
    in_variables = env_secrets(options.environment.get("SAFE_ENV", ""))
    wanted = [*options.secrets, *(qualified_name(name, namespace) for name in in_variables)]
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
    readable = {rule.path: _own_secrets(rule, namespace) for rule in options.rules}
    for rule, name in references:
        if rule.secrets and name not in readable[rule.path]:
            warnings.append(
                f"{PREFIX}render: {rule.path}: the template has no access to {name}; add it to its `secrets`"
            )
    conditional = [name for rule, name in references if not rule.secrets]
    return _limited(options, wanted, conditional), [*warnings, *_hidden_secret_warnings(options, wanted, namespace)]


def _limited(options: Options, required: list[str], conditional: list[str]) -> Options:
    """Return the options of a pod that requests only these secrets and its replaced ones, if there are any."""
    if not (required or conditional or options.replace_secrets or options.only_referenced):
        return options
    settings = {"SAFE_SECRETS": ",".join(dict.fromkeys((*required, *conditional)))}
    if optional := set(conditional).difference(required):
        settings["SAFE_OPTIONAL_SECRETS"] = ",".join(sorted(optional))
    return replace(
        options,
        environment={**options.environment, **settings},
        only_referenced=options.only_referenced or not options.secrets,
    )


def needs_sidecar(pod: pods.Pod, options: Options) -> bool:
    """Return False for a pod that asks for only the secrets that it references, and references none.

    Raises PodDenied if such a pod would get other secrets, or would lack a rendered file.
    """
    if not options.only_referenced:
        return True
    if sidecar := pods.sidecar(pod):
        is_limited = any(each["name"] == "SAFE_SECRETS" and each.get("value") for each in sidecar.get("env") or ())
        # Any other pod may be a copy of one that 0.11.0 has injected, which must still start.
        if not is_limited and REFERENCED in decode(pod).metadata.annotations.get(f"{PREFIX}secrets", ""):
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


def _hidden_secret_warnings(options: Options, wanted: list[str], namespace: str) -> Iterator[str]:
    """Yield a warning for each requested secret whose file is replaced by a rendered file that does not contain it.

    Raises PodDenied if the pod has listed such a secret, and gets it in no other way.
    """
    in_rules = [
        *env_secrets(options.environment.get("SAFE_ENV", "")),
        *(name for rule in options.rules for name in rule.secrets),
    ]
    for rule in options.rules:
        name = f"{namespace}/{rule.path}"
        if name in wanted and rule.secrets and name not in _own_secrets(rule, namespace):
            text = f"{name} has no file: the rendered file {rule.path} uses its path; choose another path for that"
            if name in options.secrets and name not in names.qualified(in_rules, namespace):
                raise PodDenied(text)
            yield text
