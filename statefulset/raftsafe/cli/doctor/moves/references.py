"""Finds the references to Kubernetes Secrets in an object."""

import itertools
from collections.abc import Iterator
from typing import Any, Final

from raftsafe.cli.doctor.moves.objects import FieldPath, Object, dig
from raftsafe.control.injector.replacement import secret_names
from raftsafe.kube import secret_references
from raftsafe.kube.secret_references import by_convention, in_pod
from raftsafe.sidecar.wire import names

Reference = secret_references.Reference

_WRITTEN: Final[dict[str, tuple[FieldPath, ...]]] = {
    "Secret": (("metadata", "name"),),
    "Certificate": (("spec", "secretName"),),
    "ExternalSecret": (("spec", "target", "name"), ("metadata", "name")),
    "SealedSecret": (("metadata", "name"),),
    "OnePasswordItem": (("metadata", "name"),),
    "VaultStaticSecret": (("spec", "destination", "name"),),
    "VaultDynamicSecret": (("spec", "destination", "name"),),
    "VaultPKISecret": (("spec", "destination", "name"),),
    "DopplerSecret": (("spec", "managedSecret", "name"),),
}
"""For each kind that produces a Secret, the fields that name it. The first one that is set counts."""
_WITHOUT_REFERENCES: Final = frozenset({"ConfigMap", "CustomResourceDefinition", "SafeSecret", *_WRITTEN})


def written_by(source: Object) -> str:
    """Return the full name of the Secret that an object is or produces, or ""."""
    name = next(filter(None, (dig(source.body, *path) for path in _WRITTEN.get(source.kind, ()))), None)
    return f"{source.namespace}/{name}" if isinstance(name, str) else ""


def find(source: Object) -> list[Reference]:
    """Return an object's references. Those of custom resources are recognized by the names of their fields."""
    if source.kind in _WITHOUT_REFERENCES:
        return []
    if source.kind == "Role":
        found = _in_role(source.body)
    elif source.template_path is not None:
        found = _in_template(source.template, source.template_path)
        if source.nested_templates:
            found = itertools.chain(found, _beside_templates(source))
    else:
        # Nothing reads the Secrets that a ServiceAccount lists, unless they hold its tokens.
        ignored = ("status", "secrets") if source.kind == "ServiceAccount" else ("status",)
        found = by_convention({key: value for key, value in source.body.items() if key not in ignored}, (), "")
    qualified = (
        each if "/" in each.secret else each._replace(secret=f"{source.namespace}/{each.secret}") for each in found
    )
    return [each for each in qualified if names.is_secret(each.secret)]


def _in_template(template: dict[str, Any], path: FieldPath) -> Iterator[Reference]:
    """A reference to Flagger's copy of a replaced Secret counts as one to that Secret, as in the webhook."""
    found = list(in_pod(template["spec"], (*path, "spec")))
    originals = secret_names.flagger_copies(template, {each.secret for each in found})
    return (each._replace(secret=originals.get(each.secret, each.secret)) for each in found)


def _beside_templates(source: Object) -> Iterator[Reference]:
    for each in by_convention(source.body, (), ""):
        if not any(each.path[: len(template)] == template for template in source.nested_templates):
            yield each


def _in_role(role: dict[str, Any]) -> Iterator[Reference]:
    for number, rule in enumerate(role.get("rules") or ()):
        if "secrets" in (rule.get("resources") or ()):
            path = ("rules", number, "resourceNames")
            yield from (Reference(name, path, "possible") for name in rule.get("resourceNames") or ())
