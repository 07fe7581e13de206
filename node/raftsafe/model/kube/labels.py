"""Matches labels with the selectors of Kubernetes. Pure."""

from collections.abc import Mapping

from raftsafe.model.kube.documents import Document


def selects(selector: Document, labels: Mapping[str, str]) -> bool:
    """Return whether a LabelSelector matches these labels. An empty selector matches everything."""
    return all(labels.get(key) == value for key, value in (selector.get("matchLabels") or {}).items()) and all(
        holds(requirement, labels) for requirement in selector.get("matchExpressions") or ()
    )


def holds(requirement: Document, labels: Mapping[str, str]) -> bool:
    """Return whether labels meet one requirement of a selector."""
    value = labels.get(requirement["key"])
    values = requirement.get("values") or []
    operator = requirement.get("operator", "In")
    if operator in ("Gt", "Lt"):
        try:
            return int(value or "") > int(values[0]) if operator == "Gt" else int(value or "") < int(values[0])
        except ValueError, IndexError:
            return False
    outcomes = {"In": value in values, "NotIn": value not in values, "Exists": value is not None}
    return (outcomes | {"DoesNotExist": value is None}).get(operator, False)
