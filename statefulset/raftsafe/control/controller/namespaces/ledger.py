"""Decides which namespaces have been deleted, from a record of those that safe-control has seen. Pure.

A missing namespace or a new UID proves nothing by itself, because a restored cluster has both. So the record, the
*ledger*, is a ConfigMap that names its own UID. A restore of etcd takes it back together with the namespaces, and any
other restore gives it a new UID, which voids it. A namespace that a valid ledger lists, and the cluster lacks, has
therefore been deleted here, even if safe-control was not running then.
"""

import json
from collections.abc import Container, Mapping
from dataclasses import dataclass
from typing import Final

from raftsafe.model.kube.documents import Document

NAME: Final = "safe-namespaces"
DELETED: Final = "deleted"
"""The namespace has been deleted, and its grants have yet to be revoked."""
REVOKED: Final = "revoked"
"""The grants have been revoked, but Kubernetes has not removed the namespace yet."""
_UID_CHARS: Final = 12
"""So many random digits tell two namespaces apart, and let 12,000 of the longest names fit into a ConfigMap."""

Ledger = Mapping[str, str]
"""For each namespace, the end of its UID, DELETED or REVOKED."""


@dataclass(frozen=True, slots=True)
class Namespace:
    """A namespace that exists."""

    uid: str
    is_terminating: bool = False

    @classmethod
    def of(cls, document: Document) -> Namespace:
        metadata = document["metadata"]
        return cls(metadata["uid"][-_UID_CHARS:], bool(metadata.get("deletionTimestamp")))


def decode(config_map: Document | None) -> Ledger:
    """Return the ledger in a ConfigMap. It is empty if the ConfigMap is missing, restored or damaged."""
    data = (config_map or {}).get("data") or {}
    if config_map is None or data.get("uid") != config_map["metadata"]["uid"]:
        return {}
    try:
        return dict(json.loads(data["namespaces"]))
    except KeyError, TypeError, ValueError:
        return {}


def encode(ledger: Ledger, config_map: Document) -> Document:
    """Return the ConfigMap with this ledger."""
    text = json.dumps(ledger, separators=(",", ":"), sort_keys=True)
    return {**config_map, "data": {"uid": config_map["metadata"]["uid"], "namespaces": text}}


def is_replaced(entry: str | None, namespace: Namespace) -> bool:
    """Return whether an entry still describes an earlier namespace of this name."""
    return entry not in (None, DELETED, REVOKED, namespace.uid)


def updated(
    ledger: Ledger, existing: Mapping[str, Namespace], emptied: Container[str], served: Container[str]
) -> Ledger:
    """Return the ledger for the namespaces that exist now.

    `emptied` are the terminating namespaces that nothing uses the store from. The others keep their grants for now,
    because their pods may need their files to shut down, and their SafeSecrets would grant them again.

    `served` are the replaced namespaces whose pods may be running already, as after a rollback to a release without
    the ledger. Their grants stay, because nobody can tell which of them were meant for those pods.
    """
    entries = {name: DELETED for name, entry in ledger.items() if name not in existing and entry != REVOKED}
    for name, namespace in existing.items():
        entry = ledger.get(name)
        if entry == REVOKED and namespace.is_terminating:
            entries[name] = REVOKED
        elif entry == DELETED or name in emptied or (is_replaced(entry, namespace) and name not in served):
            entries[name] = DELETED
        else:
            entries[name] = namespace.uid
    return entries


def after_revocation(existing: Mapping[str, Namespace], emptied: Container[str]) -> Ledger:
    """Return the ledger once the grants of all deleted namespaces have been revoked."""
    return {name: REVOKED if name in emptied else namespace.uid for name, namespace in existing.items()}
