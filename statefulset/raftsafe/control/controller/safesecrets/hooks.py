"""Finds what is dangerous about a SafeSecret that is a hook, other than its deletion policy (ownership.py). Pure.

Helm does not wait for a hook, so the only safe one is the temporary copy of docs/git.md: it serves the migration of the
first installation, and then makes way for an ordinary SafeSecret. base/deletion.yaml has the same rules.
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final

_EVENTS: Final = "helm.sh/hook"
_DELETE_POLICY: Final = "helm.sh/hook-delete-policy"
_DELETED_ON_SUCCESS: Final = {
    _DELETE_POLICY: "hook-succeeded",
    "argocd.argoproj.io/hook-delete-policy": "HookSucceeded",
}


def mistakes(resource: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield each mistake with its remedy."""
    annotations = resource["metadata"].get("annotations") or {}
    events = annotations.get(_EVENTS, "")
    if events == "pre-install" and "hook-succeeded" in annotations.get(_DELETE_POLICY, ""):
        return  # the temporary copy
    # Generated values are not in Git, so neither an upgrade nor a rollback changes them.
    if ("-install" in events or "-upgrade" in events) and resource["spec"].get("sealed"):
        yield (
            "Helm does not wait for this hook, so a wrong value does not fail the upgrade",
            'make it an ordinary resource, as in "A chart with a migration" of docs/git.md',
        )
    if events.startswith("test"):
        return  # the secret of a Helm test is meant to end with it
    for key, policy in _DELETED_ON_SUCCESS.items():
        if policy in annotations.get(key, ""):
            yield (
                "this hook is deleted once it has been created, possibly before its values are stored",
                f"remove {policy} from `{key}`",
            )
