"""Finds what is wrong with a SafeSecret that is a hook. Pure.

Helm does not wait for a hook, so the only safe one is the temporary copy of docs/git.md: it serves the migration of the
first installation, and then makes way for an ordinary SafeSecret. base/deletion.yaml denies the hooks that cannot work.
"""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

_EVENTS: Final = "helm.sh/hook"
_DELETE_POLICY: Final = "helm.sh/hook-delete-policy"
_DELETED_ON_SUCCESS: Final = {
    _DELETE_POLICY: "hook-succeeded",
    "argocd.argoproj.io/hook-delete-policy": "HookSucceeded",
}
_ORDINARY: Final = 'make it an ordinary resource, as in "A chart with a migration" of docs/git.md'


class Mistake(NamedTuple):
    what: str
    remedy: str
    is_denied: bool = True


def mistake(resource: Mapping[str, Any]) -> Mistake | None:
    """Return the worst mistake in the resource's hook annotations."""
    annotations = resource["metadata"].get("annotations") or {}
    events = annotations.get(_EVENTS, "")
    is_temporary_copy = events == "pre-install" and "hook-succeeded" in annotations.get(_DELETE_POLICY, "")
    if is_temporary_copy or events.startswith("test"):
        return None
    for key, policy in _DELETED_ON_SUCCESS.items():
        if policy in annotations.get(key, ""):
            what = "this hook is deleted once it has been created, possibly before its values are stored"
            return Mistake(what, f"remove {policy} from `{key}`")
    # Generated values are not in Git, so neither an upgrade nor a rollback changes them.
    if not resource["spec"].get("sealed") or not ("-install" in events or "-upgrade" in events):
        return None
    if "-upgrade" not in events or "-rollback" not in events:
        return Mistake("an upgrade or a rollback skips this hook, so pods keep another release's value", _ORDINARY)
    return Mistake("Helm does not wait for this hook, so a wrong value does not fail the upgrade", _ORDINARY, False)


def warnings(resource: Mapping[str, Any]) -> dict[str, str]:
    """Return the warning about a hook, by the reason of its Event."""
    found = mistake(resource)
    return {"UnsafeHook": f"{found.what}; {found.remedy}"} if found else {}
