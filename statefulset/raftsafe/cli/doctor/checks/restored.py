"""Checks for pods with versions that the store has lost, because its volumes were restored from older copies. Pure."""

from collections.abc import Iterator, Sequence

from raftsafe.cli.doctor.facts import Facts, Unknown
from raftsafe.cli.doctor.finding import Finding, few, node_statuses
from raftsafe.model.api.answers import Sidecar


def check_lost_versions(facts: Facts, sidecars: Sequence[Sidecar]) -> Iterator[Finding]:
    """Report the pods that have a higher version than the store, although every node has applied all that they saw."""
    if isinstance(facts.secrets, Unknown):
        return
    newest = {secret.name: secret.version for secret in facts.secrets}
    applied = min((status.applied for status in node_statuses(facts)), default=0)
    ahead = []
    for sidecar in sidecars:
        names = sorted(name for name, version in sidecar.placed.items() if version > newest.get(name, version))
        if names and sidecar.connected and sidecar.index <= applied:
            ahead.append(f"{sidecar.namespace}/{sidecar.pod} ({few(names)})")
    if ahead:
        what = f"{len(ahead)} with a version that this store does not have: {few(sorted(ahead))}"
        remedy = "the store's volumes were probably restored: put the right values, and then recreate these pods"
        yield Finding("sidecars", "FAIL", what, remedy)
