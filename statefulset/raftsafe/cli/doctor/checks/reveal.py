"""Checks whether every store node enforces strict reveal, without which a read-only role can read values. Pure."""

from collections.abc import Iterator, Mapping

from raftsafe.cli.doctor import commands
from raftsafe.cli.doctor.facts import Facts, Installed, Unknown
from raftsafe.cli.doctor.finding import Finding, few, node_statuses, why_no_status
from raftsafe.install.installation import STATEFULSET, STRICT_REVEAL, TAG_BEFORE_STRICT_REVEAL
from raftsafe.model.kube.documents import Document
from raftsafe.version import DOCS


def reveal(facts: Facts) -> Iterator[Finding]:
    """Warn while strict reveal is off, and fail if it was asked for and a node does not enforce it."""
    strict = _strict_by_node(facts)
    lax = sorted(name for name, is_strict in strict.items() if not is_strict)
    risk = "a read-only role with a wildcard in raftsafe.io can reveal values"
    if lax and _is_requested(facts, strict):
        what = f"strict reveal is not enforced by {few(lax)}, so {risk}"
        rollout = commands.kubectl(facts, "rollout status statefulset/safe")
        remedy = f"every node needs {STRICT_REVEAL}=true and release 0.11.0 or later; finish the rollout: {rollout}"
        yield Finding("reveal", "FAIL", what, remedy)
    elif lax:
        yield Finding("reveal", "warn", f"strict reveal is off, so {risk}", _how_to_turn_on(facts))
    elif not node_statuses(facts):
        yield Finding("reveal", "skipped", why_no_status(facts))
    else:
        yield Finding("reveal", "ok", "reading a value needs create on safesecrets/value, which no read-only role has")


def effective_permissions(facts: Facts, installed: Installed, permissions: Mapping[str, bool]) -> Mapping[str, bool]:
    """Return the user's permissions as the store applies them. One node without strict reveal is enough to reveal."""
    if not permissions.get("reveal") or installed.may_create_values:
        return permissions
    strict = _strict_by_node(facts)
    if strict:
        return {**permissions, "reveal": not all(strict.values())}
    others = {action: allowed for action, allowed in permissions.items() if action != "reveal"}
    return {**others, "reveal unless the store has --strict-reveal": True}


def _strict_by_node(facts: Facts) -> dict[str, bool]:
    """Return whether each node enforces strict reveal: by its own word, or else by its pod, which a team may list."""
    strict = {}
    for pod in _store_pods(facts):
        spec = {"template": pod}
        is_too_old = TAG_BEFORE_STRICT_REVEAL.search(commands.main_container(spec).get("image", ""))
        strict[pod["metadata"]["name"]] = _sets_variable(spec) and not is_too_old
    # A node before 0.11.0 does not report the setting, and ignores it.
    return strict | {status.node: status.strict_reveal is True for status in node_statuses(facts)}


def _is_requested(facts: Facts, strict: Mapping[str, bool]) -> bool:
    """Return whether the StatefulSet has the variable. For a user who may not read that, one pod or node decides."""
    if isinstance(facts.installed, Installed):
        spec = facts.installed.documents.get(f"StatefulSet {STATEFULSET}", {}).get("spec", {})
        if "template" in spec:
            return _sets_variable(spec)
    return any(strict.values()) or any(_sets_variable({"template": pod}) for pod in _store_pods(facts))


def _store_pods(facts: Facts) -> list[Document]:
    if isinstance(facts.installed, Unknown) or isinstance(facts.installed.pods, Unknown):
        return []
    return [pod for pod in facts.installed.pods if "spec" in pod]


def _sets_variable(spec: Document) -> bool:
    return commands.env_value(spec, STRICT_REVEAL).lower() == "true"


def _how_to_turn_on(facts: Facts) -> str:
    step = f"start the nodes with {STRICT_REVEAL}=true, which `safe install --strict-reveal` does"
    if isinstance(facts.installed, Installed) and f"StatefulSet {STATEFULSET}" in facts.installed.documents:
        step = f"turn it on: {commands.reapply(facts, strict_reveal=True)}"
    return f"give create on safesecrets/value to your own roles that read values, then {step}; see {DOCS}/access.md"
