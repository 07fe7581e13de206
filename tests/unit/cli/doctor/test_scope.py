"""With `-n`, no fact shows another namespace because nobody thought of limiting it."""

import dataclasses

from raftsafe.cli.doctor import scope

from .healthy import facts

# These concern every namespace: they are about the store itself, its Kubernetes nodes, or the user.
SHARED_FACTS = {"where", "now_ms", "version", "namespace", "context", "nodes", "authority", "reviewed"}
SHARED_INSTALLED = {
    *("absent", "unread", "documents", "pods", "control", "warnings", "claims", "handshakes", "review", "identity"),
    *("secrets", "backup", "unreachable_webhooks", "machines", "leases", "replacement", "free_nodes", "imbalance"),
    *("preemptions", "members", "control_troubles", "permissions", "permissions_in", "may_create_values"),
}
# No check lists these. Checks count them, or look up in them the pods and secrets of facts that are limited.
UNLISTED_FACTS = {"versions", "verdicts"}
UNLISTED_INSTALLED = {"blocking_policies", "injected_pods", "census"}


def left_whole(before, after) -> set[str]:
    return {each.name for each in dataclasses.fields(before) if getattr(before, each.name) is getattr(after, each.name)}


def test_every_fact_is_limited_or_has_a_reason_to_stay_whole() -> None:
    """For a new fact, add a line to scope.py and a value to healthy.py, or else add its name above."""
    before = facts(canary_gaps={})
    after = scope.only_in("shop", before)
    assert left_whole(before, after) == SHARED_FACTS | UNLISTED_FACTS
    assert left_whole(before.installed, after.installed) == SHARED_INSTALLED | UNLISTED_INSTALLED
