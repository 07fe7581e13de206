"""Checks the status of the SafeSecrets. Pure."""

from collections.abc import Iterator
from typing import Any, Final

from raftsafe.cli.doctor.facts import Facts, Installed, Unknown
from raftsafe.cli.doctor.finding import Finding, few, installation_check, namespaced_name
from raftsafe.kube import pod_status
from raftsafe.terminal import output

DELETION_GRACE_MS: Final = 300_000
"""How long the deletion of a SafeSecret may take. The controller normally needs seconds."""


@installation_check("safesecrets")
def safesecrets(facts: Facts, installed: Installed) -> Iterator[Finding]:
    """Report SafeSecrets that are stuck terminating, not ready, or not reconciled yet."""
    if isinstance(installed.safesecrets, Unknown):
        yield Finding("safesecrets", "skipped", installed.safesecrets.why)
        return
    not_ready = []
    not_reconciled = []
    terminating = []
    for item in installed.safesecrets:
        conditions = {entry["type"]: entry for entry in (item.get("status") or {}).get("conditions") or ()}
        ready = conditions.get("Ready")
        name = namespaced_name(item)
        if facts.now_ms - _deleted_ms(item, facts.now_ms) > DELETION_GRACE_MS:
            terminating.append(name)
        elif ready is None or _has_changed_since(ready, item["metadata"]):
            not_reconciled.append(name)
        elif ready["status"] == "False":  # "Unknown" means that the controller is still trying
            detail = f": {ready['message']}" if ready.get("message") else ""
            not_ready.append(f"{name} ({ready.get('reason') or 'no reason'}{detail})")
    if terminating:
        remedy = (
            "they block namespace deletion. See `kubectl describe safesecret`; to release one and keep its "
            "secret in the store, set its spec.deletionPolicy to Retain"
        )
        minutes = DELETION_GRACE_MS // 60_000
        what = f"{len(terminating)} terminating for more than {minutes} minutes: {few(sorted(terminating))}"
        yield Finding("safesecrets", "FAIL", what, remedy)
    remedy = "correct its file and apply it again; `kubectl get safesecrets -A` shows all"
    if not_ready:
        yield Finding("safesecrets", "FAIL", f"{len(not_ready)} not ready: {few(sorted(not_ready))}", remedy)
    if not_reconciled:
        remedy = "safe-control normally reconciles them within seconds; check that it is running, and read its log"
        yield Finding(
            "safesecrets", "warn", f"{len(not_reconciled)} not reconciled yet: {few(sorted(not_reconciled))}", remedy
        )
    if not not_ready and not not_reconciled and not terminating:
        yield Finding("safesecrets", "ok", f"{output.counted(len(installed.safesecrets), 'is', 'are')} in the store")


def _has_changed_since(condition: Any, metadata: Any) -> bool:
    """Return whether the condition describes an earlier spec. A deletion also raises the generation."""
    return "deletionTimestamp" not in metadata and condition.get("observedGeneration") != metadata.get("generation")


def _deleted_ms(resource: Any, now_ms: int) -> int:
    """Return when an object was deleted, or `now_ms` if it was not."""
    moment = resource["metadata"].get("deletionTimestamp")
    return now_ms if not moment else pod_status.ms(moment)
