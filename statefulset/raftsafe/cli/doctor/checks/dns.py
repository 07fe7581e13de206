"""Reports that cluster DNS fails, from the lookups of members and sidecars.

A failed lookup alone proves nothing: a missing pod has no name, and without external DNS its lookup fails with the same
error as when cluster DNS is down. So only names that must exist count.
"""

from collections.abc import Iterator

from raftsafe.cli.doctor import outages
from raftsafe.cli.doctor.checks.installation import services
from raftsafe.cli.doctor.facts import Facts, Installed, Unknown
from raftsafe.cli.doctor.finding import Finding, few, node_statuses
from raftsafe.kube import pod_status
from raftsafe.model.kube.documents import Document
from raftsafe.sidecar.wire.reasons import UNRESOLVED

_CACHE_MS = 35_000
"""For this long, cluster DNS may still answer that a new name does not exist."""


def dns(facts: Facts) -> Iterator[Finding]:
    """Report failed lookups. There is no `ok`, because nothing looks up a name while it is connected."""
    installed = facts.installed
    if not isinstance(installed, Installed) or _is_service_broken(facts, installed):
        return
    members = _members_without_dns(facts, installed)
    pods = _pods_without_dns(facts, installed)
    effects = [f"{few(members)} cannot resolve the names of running members"] if members else []
    effects += [f"{few(pods)} cannot resolve the store's Service, and cannot start"] if pods else []
    if effects:
        fails = bool(pods) or not any(status.quorum for status in node_statuses(facts))
        remedy = (
            "check that cluster DNS runs (`kubectl -n kube-system get pods -l k8s-app=kube-dns`), and that these pods "
            "can reach it on port 53; they then continue automatically"
        )
        yield Finding("dns", "FAIL" if fails else "warn", f"cluster DNS fails: {'; '.join(effects)}", remedy)


def _is_service_broken(facts: Facts, installed: Installed) -> bool:
    """Return whether a missing or changed Service explains why names do not exist."""
    is_missing = any(name.startswith("Service ") for name in installed.absent)
    return is_missing or any(finding.level == "FAIL" for finding in services(facts))


def _established_members(facts: Facts, installed: Installed) -> set[str]:
    """Return the members that respond, and started before any cached answer. They need not be ready."""
    established = set()
    for pod in outages.own_pods(installed)[0]:
        condition = pod_status.condition(pod, "Initialized")
        age_ms = facts.now_ms - pod_status.ms(condition.get("lastTransitionTime"))
        if condition.get("status") == "True" and age_ms > _CACHE_MS and not pod["metadata"].get("deletionTimestamp"):
            established.add(pod["metadata"]["name"])
    return established & {status.node for status in node_statuses(facts)}


def _members_without_dns(facts: Facts, installed: Installed) -> list[str]:
    """Return the members that cannot resolve another member's name, which exists even while that one is not ready."""
    named = _established_members(facts, installed)
    return sorted(status.node for status in node_statuses(facts) if named.intersection(status.unresolved))


def _pods_without_dns(facts: Facts, installed: Installed) -> list[str]:
    """Return the pods that cannot resolve the Service although it has endpoints and no policy blocks them."""
    if isinstance(installed.pending_pods, Unknown) or not _established_members(facts, installed):
        return []
    failing = {
        f"{pod['metadata']['namespace']}/{pod['metadata']['name']}"
        for pod, last_log_line in installed.pending_pods
        if UNRESOLVED in last_log_line and _uses_cluster_dns(pod["spec"])
    }
    return sorted(failing - installed.blocking_policies.keys())


def _uses_cluster_dns(spec: Document) -> bool:
    policy: str = spec.get("dnsPolicy", "ClusterFirst")
    return policy == "ClusterFirstWithHostNet" or (policy == "ClusterFirst" and not spec.get("hostNetwork"))
