"""Matches grants for reports and pod lists. Delivery decides access in node/delivery/policy.py."""

from collections.abc import Iterable, Sequence


def matching(workload: str) -> set[str]:
    """Return every possible grant that matches `namespace/serviceaccount`, by name or by a wildcard."""
    namespace, _, account = workload.partition("/")
    return {workload, f"{namespace}/*", f"*/{account}", "*/*"}


def cover(grants: Iterable[str], workload: str) -> bool:
    """Return whether one of the grants matches the workload. Only a set of grants is not searched one by one."""
    return not matching(workload).isdisjoint(grants)


def uncovered(grants: Iterable[str], workloads: Iterable[str]) -> list[str]:
    """Return the workloads that none of the grants matches, in linear time."""
    granted = frozenset(grants)
    return [workload for workload in workloads if not cover(granted, workload)]


def accounts_beside(grants: Iterable[str], workload: str, applier: object) -> list[str]:
    """Return the granted service accounts as which a pod of this workload could run instead.

    The secret's applier is left out: it gets values that no application may use yet.
    """
    namespace = workload.partition("/")[0]
    accounts = set()
    for grant in grants:
        granted_namespace, _, account = grant.partition("/")
        if granted_namespace in (namespace, "*") and f"{namespace}/{account}" not in (applier, workload):
            accounts.add(account)
    # Advice to run as `default` would undo a separation that somebody has made on purpose.
    return sorted(accounts - {"*", "default"})


def account_first(accounts: Sequence[str], remedy: str) -> str:
    """Put a wrong service account, the likelier mistake, before a remedy that widens access."""
    if not accounts:
        return remedy
    others = f" (or {', '.join(accounts[1:3])})" if len(accounts) > 1 else ""
    return f"set serviceAccountName: {accounts[0]}{others} in the pod template; if its account is right: {remedy}"
