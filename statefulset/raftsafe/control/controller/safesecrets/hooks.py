"""Finds what is dangerous about a SafeSecret that is a hook, other than its deletion policy (ownership.py). Pure.

A hook has to be applied at every deployment that can change its values, and has to stay afterwards. Otherwise the store
keeps a value that Git no longer has, and `safe rollout status` reports on that. base/deletion.yaml has the same rules.
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final

_EVENTS: Final = "helm.sh/hook"
_DELETED_ON_SUCCESS: Final = {
    "helm.sh/hook-delete-policy": "hook-succeeded",
    "argocd.argoproj.io/hook-delete-policy": "HookSucceeded",
}


def mistakes(resource: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield each mistake with its remedy."""
    annotations = resource["metadata"].get("annotations") or {}
    events = annotations.get(_EVENTS, "")
    is_deployed = "-install" in events or "-upgrade" in events
    is_always_applied = "-upgrade" in events and "-rollback" in events
    # Generated values are not in Git, so neither an upgrade nor a rollback changes them.
    if is_deployed and not is_always_applied and resource["spec"].get("sealed"):
        yield (
            "Helm skips this hook at a rollback or an upgrade, so pods can get a value that the release does not have",
            f"set `{_EVENTS}: pre-install,pre-upgrade,pre-rollback`",
        )
    if events.startswith("test"):
        return  # the secret of a Helm test is meant to end with it
    for key, policy in _DELETED_ON_SUCCESS.items():
        if policy in annotations.get(key, ""):
            yield (
                "this hook is deleted once it has been created, possibly before its values are stored",
                f"remove {policy} from `{key}`",
            )
