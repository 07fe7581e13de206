"""Names the cause for which a running pod is *cut off*: it exists, but its sidecar is connected to no store node. Pure.

Only Kubernetes knows such a pod, so the cause comes from its status and from its service account.
"""

from typing import Final

ACCOUNT_RECREATED: Final = "account_recreated"
ACCOUNT_DELETED: Final = "account_deleted"
SIDECAR_DOWN: Final = "sidecar_down"
NO_CONNECTION: Final = "no_connection"
CAUSES: Final = {
    ACCOUNT_RECREATED: "its service account was recreated, which revoked its token; replace the pod, or wait up to 50 "
    "minutes for a new token",
    ACCOUNT_DELETED: "its service account was deleted, which revoked its token; create the account, and then replace "
    "the pod",
    SIDECAR_DOWN: "its sidecar is not running; `kubectl describe pod` shows why",
    NO_CONNECTION: "its sidecar reaches no store node, or is refused; check its log, and the NetworkPolicies",
}
"""Each cause and its remedy, separated by a semicolon."""
_RENEWAL_MS: Final = 3_600_000
"""A token lasts this long, so a service account that is older does not explain a refusal."""


def cause(pod_created_ms: int, account_created_ms: int | None, sidecar_down: bool, now_ms: int) -> str:
    """Return the key in CAUSES. `account_created_ms` is None if the account does not exist, and 0 if it is unknown."""
    if account_created_ms is None:
        return ACCOUNT_DELETED
    if sidecar_down:
        return SIDECAR_DOWN
    is_recreated = account_created_ms > max(pod_created_ms, now_ms - _RENEWAL_MS)
    return ACCOUNT_RECREATED if is_recreated else NO_CONNECTION
