"""Tells whether the user can reveal values, which depends on the store's setting for strict reveal. Pure."""

from collections.abc import Mapping

from raftsafe.cli.doctor import commands
from raftsafe.cli.doctor.facts import Facts, Installed, Unknown
from raftsafe.cli.doctor.finding import node_statuses
from raftsafe.install.installation import STRICT_REVEAL


def effective_permissions(facts: Facts, installed: Installed, permissions: Mapping[str, bool]) -> Mapping[str, bool]:
    """Return the user's permissions as the store applies them. One node without strict reveal is enough to reveal."""
    if not permissions.get("reveal") or installed.may_create_values:
        return permissions
    return {**permissions, "reveal": not all(_strict_by_node(facts, installed).values())}


def _strict_by_node(facts: Facts, installed: Installed) -> dict[str, bool]:
    """Return whether each node enforces strict reveal: by its own word, or else by its pod, which a team may list."""
    pods = () if isinstance(installed.pods, Unknown) else installed.pods
    strict = {
        pod["metadata"]["name"]: commands.env_value({"template": pod}, STRICT_REVEAL).lower() == "true"
        for pod in pods
        if "spec" in pod
    }
    # A node before 0.11.0 does not report the setting, and ignores it.
    return strict | {status.node: status.strict_reveal is True for status in node_statuses(facts)}
