"""Finds the updates of a workload that would send pods back to an outdated Kubernetes Secret unasked. Pure.

A Helm upgrade without the values file of `safe move` omits a Secret from `replace-secrets`, and so does a rollback or a
revert to before its move. safe-control may read no Secret, so it cannot tell whether somebody has updated it. An update
that is meant to go back therefore says which values the Secret has been given, by listing it as `-NAME@STAMP`. A
rollback to that template is denied once the store has other values.

The *stamp* is the time at which those values were written. A restore keeps that time, but not the version's number.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from raftsafe.control.injector.annotations import INJECT, PREFIX, REPLACE_SECRETS
from raftsafe.control.injector.replacement import secret_names
from raftsafe.model.api.answers import History, Version
from raftsafe.model.kube.pods import as_not_replaced
from raftsafe.model.kube.workload import template_of
from raftsafe.sidecar.wire.names import is_secret
from raftsafe.version import DOCS


def dropped(kind: str, stored: Mapping[str, Any], workload: Mapping[str, Any], namespace: str) -> dict[str, str]:
    """Return the Secrets that an update still refers to and stops replacing, by full name, with their stamps or ""."""
    replaced = secret_names.replaced(template_of(kind, stored))
    if not replaced:
        return {}
    template = template_of(kind, workload)
    names = replaced.intersection(secret_names.referenced(template)) - secret_names.replaced(template)
    stamps = secret_names.stamps(template)
    return {f"{namespace}/{name}": stamps.get(name, "") for name in sorted(names) if is_secret(f"{namespace}/{name}")}


def newest_stamp(history: History) -> str:
    return str(history.versions[0].created_ms)


def has_changed(history: History, stamp: str) -> bool:
    """Return whether a secret has other values than at its import and at `stamp`. An undone canary changes none."""
    newest = history.versions[0]
    with_present_values = (each for each in history.versions if each is newest or each.repeated)
    return not any(_is_import(each) or str(each.created_ms) == stamp for each in with_present_values)


def _is_import(version: Version) -> bool:
    """Releases before 0.12.0 have marked no import, so a first version counts as one, unless it is restored."""
    return bool(version.imported) or (version.version == 1 and not version.restored)


def describe_changed(stamps: Mapping[str, str]) -> str:
    """Return the message for an update that drops secrets which have changed. `stamps` has their newest ones."""
    entries = ", ".join(as_not_replaced(name.partition("/")[2], stamp) for name, stamp in stamps.items())
    return (
        f"the pods would read {', '.join(stamps)} from Kubernetes again, which may lack a change in the store; keep "
        "the annotations of raftsafe as they are, with Helm by passing the raftsafe.yaml of `safe move`. To go back, "
        f"run `safe move {' '.join(stamps)} --back -- helm upgrade ...`. Without Helm, first copy the values "
        f"({DOCS}/operating.md#2-copy-the-secrets), and then write `{entries}` in {PREFIX}{REPLACE_SECRETS}"
    )


def describe_unknown(names: Iterable[str]) -> str:
    """Return the message for an update that drops secrets while the store cannot be asked."""
    return (
        f"the pods would read {', '.join(names)} from Kubernetes again, and the store does not answer whether it has "
        f'newer values; if they cannot wait for the store, set `{INJECT}: "false"` and change no other annotation'
    )


def warn_of_unknown(names: Iterable[str]) -> str:
    """Return the warning for such an update that is allowed."""
    return f"the store does not answer, so {', '.join(names)} may be outdated in Kubernetes"
