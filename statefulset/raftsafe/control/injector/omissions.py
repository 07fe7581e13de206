"""Finds the updates of a workload that would send pods back to an outdated Kubernetes Secret unasked. Pure.

A Helm upgrade without the values file of `safe move` omits a Secret from `replace-secrets`, and so does a rollback or a
revert to before its move. safe-control may read no Secret, so it cannot tell whether somebody has updated it. An update
that is meant to go back therefore says so: it sets `inject` to "false", or lists that Secret as `-NAME`.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from raftsafe.control.injector.annotations import INJECT, PREFIX, REPLACE_SECRETS
from raftsafe.control.injector.replacement import secret_names
from raftsafe.model.api.answers import History
from raftsafe.model.kube.pods import NOT_REPLACED
from raftsafe.model.kube.workload import template_of
from raftsafe.sidecar.wire.names import is_secret
from raftsafe.version import DOCS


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


def denial_of_changed(names: Sequence[str]) -> str:
    """Return the message for an update that drops secrets which have changed."""
    listed = ", ".join(names)
    return f"the pods would read {listed} from Kubernetes again, but the store has newer values; {_remedy(names)}"


def denial_of_unknown(names: Sequence[str]) -> str:
    """Return the message for an update that drops secrets while the store cannot be asked."""
    return (
        f"the pods would read {', '.join(names)} from Kubernetes again, and the store does not answer whether it has "
        f"newer values; try again, or {_remedy(names)}"
    )


def _remedy(names: Sequence[str]) -> str:
    exempted = ", ".join(NOT_REPLACED + name.partition("/")[2] for name in names)
    return (
        f"keep {PREFIX}{REPLACE_SECRETS} as it is, with Helm by passing the raftsafe.yaml of `safe move`. To go back, "
        f"run `safe move {' '.join(names)} --back -- helm upgrade ...`. Without Helm, first copy the values "
        f"({DOCS}/operating.md#2-copy-the-secrets), and then write `{exempted}` in that list, or turn all of raftsafe "
        f'off with `{INJECT}: "false"`'
    )
