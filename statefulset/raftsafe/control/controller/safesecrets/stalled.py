"""Builds the condition Stalled, which tells a deployment tool that waiting will not help. Pure.

Helm 4 and Flux judge a resource with kstatus, for which Ready=False means "in progress", and only Stalled=True means
"failed". They may then roll a release back, so a refusal that can end without a new spec is not final.

kstatus ignores a condition's own generation. So the condition must be gone when a new generation is observed.

https://github.com/kubernetes-sigs/cli-utils/blob/master/pkg/kstatus/README.md

Helm fails early on Stalled from 4.1.1.
"""

from collections.abc import Mapping
from typing import Any

from raftsafe.client.errors import ClientError
from raftsafe.control.controller.safesecrets import reconcile
from raftsafe.control.controller.safesecrets.reconcile import STALLED, Resource
from raftsafe.sidecar.wire import names


def updated(status: Mapping[str, Any], *, is_final: bool) -> dict[str, Any]:
    """Return `status` with the condition if the failure that Ready reports is final, and otherwise without it."""
    conditions = [condition for condition in status["conditions"] if condition["type"] != STALLED]
    if is_final:
        conditions.append({**reconcile.ready_condition(status), "type": STALLED, "status": "True"})
    return {**status, "conditions": conditions}


def is_final_refusal(resource: Resource, error: ClientError, *, waits_for_applier: bool) -> bool:
    """Return whether the store's error is about the spec itself, and not about the store's present state."""
    spec = resource["spec"]
    if reconcile.is_being_deleted(resource):
        return False
    if error.code == "too_large":
        # A full quota has this code too, and the same deployment may be about to free some of it.
        sealed = spec.get("sealed") or {}
        return sum(map(_unsealed_size, sealed.values())) > names.MAX_SECRET_BYTES
    if not error.request_id:
        return False  # something other than the store has responded, such as a proxy
    if error.subcode:
        return False  # as from a node that has yet to be upgraded
    if waits_for_applier and spec.get("notBefore"):
        return False  # after `safe rotate --now`, a value for later is invalid until the applier has confirmed
    return error.code == "invalid"


def _unsealed_size(sealed: str) -> int:
    """Return the size of a sealed value, which needs no key: after the dot, four characters encode three bytes."""
    _, _, encoded = sealed.partition(".")
    sealed_bytes = len(encoded.rstrip("=")) * 3 // 4
    return sealed_bytes - (4 + 32 + 16)  # sealing adds the key's ID, the encapsulated key and the tag
