"""Leads to `always_canary` where a workload has `hold=yes`, which protects it only during a canary. Pure."""

from collections.abc import Iterable, Iterator
from typing import Final

from raftsafe.client.advice.note import Note
from raftsafe.client.advice.write import Answer, Write
from raftsafe.model import shell
from raftsafe.model.api.answers import HIDDEN, Pod, Version
from raftsafe.model.api.requests import Declared
from raftsafe.terminal import output

_MAX_NAMED: Final = 5


def remedy(name: str) -> str:
    return f"to try every new value first: safe patch {shell.names(name)} --always-canary"


def accounts_that_hold(pods: Iterable[Pod]) -> list[str]:
    """Return the service accounts of the pods with `hold=yes`, without those that the user may not see."""
    holding = (pod for pod in pods if pod.holds and pod.connected and pod.namespace != HIDDEN)
    return sorted({f"{pod.namespace}/{pod.serviceaccount}" for pod in holding})


def may_bypass_hold(write: Write, answer: Answer) -> bool:
    """Return whether a write gives new values to all pods, and nobody has said that it should."""
    if write.stored is None or write.stored.deleted or not write.stored.grants:
        return False  # no pod has a value to lose
    if not write.changes_values(answer) or write.is_tried(answer):
        return False
    if isinstance(write.request, Declared):
        return not write.request.removes_always_canary
    return not write.request.no_canary


def is_repeat(answer: Answer, versions: Iterable[Version]) -> bool:
    """Return whether the history shows that a write has changed no value, as in most runs of a pipeline."""
    for version in versions:
        if version.version == answer.version and version.changes:
            changes = version.changes
            return not (changes.added or changes.changed or changes.removed or changes.perhaps_changed)
    return False


def about_bypassed_hold(write: Write, pods: Iterable[Pod]) -> Iterator[Note]:
    """Warn if any of the secret's pods holds. Call it only if `may_bypass_hold`."""
    accounts = accounts_that_hold(pods)
    if not accounts:
        return
    problem = (
        f"this write has no canary, so the pods of {output.few(accounts, _MAX_NAMED)} get its value unchecked, "
        "despite the hold"
    )
    if write.is_safesecret:
        yield Note("HoldBypassed", f"{problem}; to try every new value first, add `alwaysCanary: true` to the spec")
    else:
        yield Note("HoldBypassed", f"{problem}; {remedy(write.name)}")
