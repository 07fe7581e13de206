"""Finds the updates of a Helm release that would send pods back to an outdated Kubernetes Secret unasked. Pure.

An upgrade without the values file of `safe move` omits the annotations, and so does a rollback to before the move.
`safe move --back` omits none: it sets `inject` to "false", or shortens `replace-secrets`.

Other workloads leave raftsafe by losing their annotations, once their Secrets are up to date. safe-control may read no
Secret, so it could not tell that from a mistake.
"""

from collections.abc import Mapping
from typing import Any, Final

from raftsafe.control.injector.annotations import INJECT, PREFIX, REPLACE_SECRETS
from raftsafe.control.injector.replacement import secret_names
from raftsafe.model.api.answers import History
from raftsafe.model.kube.workload import template_of
from raftsafe.sidecar.wire.names import is_secret

_MANAGED_BY: Final = "app.kubernetes.io/managed-by"


def dropped(kind: str, stored: Mapping[str, Any], workload: Mapping[str, Any], namespace: str) -> list[str]:
    """Return the full names of the Secrets that an update still refers to, and stops replacing by omission."""
    if (stored["metadata"].get("labels") or {}).get(_MANAGED_BY) != "Helm":
        return []
    template = template_of(kind, workload)
    inject = secret_names.inject_setting(template)
    has_list = PREFIX + REPLACE_SECRETS in ((template.get("metadata") or {}).get("annotations") or {})
    if inject == "false" or (inject and has_list):
        return []
    names = secret_names.replaced(template_of(kind, stored)) & secret_names.referenced(template)
    return sorted(filter(is_secret, (f"{namespace}/{name}" for name in names)))


def has_changed(history: History) -> bool:
    """Return whether a secret has other values than those that it was imported with. An undone canary changes none.

    Version 1 counts as an import, because releases before 0.12.0 have marked none.
    """
    newest = history.versions[0]
    with_present_values = (each for each in history.versions if each is newest or each.repeated)
    return not any(each.imported or each.version == 1 for each in with_present_values)


def denial(name: str) -> str:
    """Return the message for an update that drops a secret which has changed."""
    return (
        f"without {PREFIX}{REPLACE_SECRETS}, the pods would read the Kubernetes Secret {name}, although it has changed "
        "in the store; give Helm the values file of `safe move` (raftsafe.yaml), or go back to the Secret with "
        f'`safe move {name} --back -- helm upgrade ...`, which updates it and sets `{INJECT}: "false"`'
    )
