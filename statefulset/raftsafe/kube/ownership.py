"""Pure functions that tell who manages an object's fields.

A field manager is a client that has written fields of an object. The API server lists each one in
`metadata.managedFields`, with its fields in `fieldsV1`, where every key has the prefix "f:". APPLIED is the annotation
in which client-side `kubectl apply` keeps the last manifest.

https://kubernetes.io/docs/reference/using-api/server-side-apply/#field-management
"""

import json
from collections.abc import Mapping
from typing import Any, Final

from raftsafe.install.installation import APPLIED, CONTROL
from raftsafe.model.kube.documents import Document

MANAGER: Final = "raftsafe"
"""Our field manager, which the API server takes from the User-Agent."""
OURS: Final = (MANAGER, CONTROL)
"""The field managers of raftsafe. The second is the name that safe-control uses for server-side apply."""
RELEASE: Final = "meta.helm.sh/release-name"
RELEASE_NAMESPACE: Final = "meta.helm.sh/release-namespace"
"""Annotations of what Helm has installed."""


def annotations_of(document: Document) -> Mapping[str, str]:
    return (document.get("metadata") or {}).get("annotations") or {}


def managers(document: Document) -> list[dict[str, Any]]:
    return list((document.get("metadata") or {}).get("managedFields") or ())


def tools(document: Document) -> list[dict[str, Any]]:
    """Return the field managers that are other deployment tools. That excludes raftsafe, kubectl, writers of a
    subresource such as the status, and whoever maintains kubectl's last-applied annotation.
    """
    return [
        entry
        for entry in managers(document)
        if not (entry["manager"] in OURS or entry["manager"].startswith("kubectl") or entry.get("subresource"))
        and f"f:{APPLIED}" not in entry["fieldsV1"].get("f:metadata", {}).get("f:annotations", {})
    ]


def is_applied(document: Document) -> bool:
    """Return whether the object comes from a manifest, through `kubectl apply`, Helm or server-side apply by others."""
    by_others = any(entry["operation"] == "Apply" and entry["manager"] not in OURS for entry in managers(document))
    return by_others or not {APPLIED, RELEASE}.isdisjoint(annotations_of(document))


def last_applied(document: Document) -> dict[str, Any]:
    """Return the manifest of the last `kubectl apply`. It is empty once Helm or server-side apply has taken the object
    over, because they leave an outdated annotation behind.
    """
    if RELEASE in annotations_of(document) or any(entry["operation"] == "Apply" for entry in tools(document)):
        return {}
    return dict(json.loads(annotations_of(document).get(APPLIED) or "{}"))
