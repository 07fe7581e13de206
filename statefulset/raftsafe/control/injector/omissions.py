"""Finds the updates of a workload that would send pods back to an outdated Kubernetes Secret unasked. Pure.

A Helm upgrade without the values file of `safe move` omits a Secret from `replace-secrets`, and so does a rollback or a
revert to before its move. safe-control may read no Secret, so it cannot tell whether somebody has updated it. An update
that is meant to go back therefore says so: it sets `inject` to "false", or lists that Secret as `!NAME`.
"""

from collections.abc import Mapping
from typing import Any

from raftsafe.control.injector.annotations import INJECT, PREFIX, REPLACE_SECRETS
from raftsafe.control.injector.replacement import secret_names
from raftsafe.model.api.answers import History
from raftsafe.model.kube.pods import NOT_REPLACED
from raftsafe.model.kube.workload import template_of
from raftsafe.sidecar.wire.names import is_secret


def dropped(kind: str, stored: Mapping[str, Any], workload: Mapping[str, Any], namespace: str) -> list[str]:
    """Return the full names of the Secrets that an update still refers to, and stops replacing by omission."""
    template = template_of(kind, workload)
    if secret_names.inject_setting(template) == "false":
        return []
    still_needed = secret_names.replaced(template_of(kind, stored)).intersection(secret_names.referenced(template))
    names = still_needed - secret_names.replaced(template) - secret_names.exempted(template)
    return sorted(filter(is_secret, (f"{namespace}/{name}" for name in names)))


def has_changed(history: History) -> bool:
    """Return whether a secret has other values than those that it was imported with. An undone canary changes none.

    Version 1 counts as an import, because releases before 0.12.0 have marked none.
    """
    newest = history.versions[0]
    with_present_values = (each for each in history.versions if each is newest or each.repeated)
    return not any(each.imported or each.version == 1 for each in with_present_values)


def denial_of_changed(name: str) -> str:
    """Return the message for an update that drops a secret which has changed."""
    return f"the pods would go back to the Kubernetes Secret {name}, but it has changed in the store; {_remedy(name)}"


def denial_of_unknown(name: str) -> str:
    """Return the message for an update that drops a secret while the store cannot be asked."""
    return (
        f"the pods would go back to the Kubernetes Secret {name}, and the store does not answer whether it has "
        f"changed; try again, or {_remedy(name)}"
    )


def _remedy(name: str) -> str:
    return (
        f"keep it in {PREFIX}{REPLACE_SECRETS}, as Helm does with the raftsafe.yaml of `safe move`. To go back, run "
        f"`safe move {name} --back -- helm upgrade ...`. Without Helm, copy its values to the Secret, and set "
        f'`{INJECT}: "false"`, or list only this one as `{NOT_REPLACED}{name.partition("/")[2]}`'
    )
