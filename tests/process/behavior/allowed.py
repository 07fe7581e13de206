"""The differences that are no breaks. Each is a corrected result or a deliberate change, which the changelog lists.

An entry applies only if its release is the old commit, so it expires with the next release. Its condition must describe
both the input and the new result, or it would hide the next break.
"""

import dataclasses
import itertools
from collections.abc import Callable
from typing import Final

from .differences import Difference, InAdmission, InStore
from .store import WAITS


@dataclasses.dataclass(frozen=True)
class Allowed:
    release: str
    condition: Callable[[Difference], bool]
    reason: str


def _vault_annotations_count_however_true_is_spelled(found: Difference) -> bool:
    if not isinstance(found, InAdmission):
        return False
    annotations = found.case.pod["metadata"].get("annotations", {})
    if annotations.get("vault.hashicorp.com/agent-inject") not in ("1", "t", "T", "TRUE", "True"):
        return False
    if found.is_rejected and "that receives the files" in found.new.rejection:
        return "vault.hashicorp.com/agent-inject-containers" in annotations  # which leaves out a container of `env`
    if found.is_rejected:
        return "vault.hashicorp.com/" in found.new.rejection
    return all(each.endswith(" has secrets in /run/secrets/raftsafe") for each in found.lost)


def _pod_that_would_lack_what_it_asks_for_is_denied(found: Difference) -> bool:
    if not isinstance(found, InAdmission) or not found.is_rejected:
        return False
    pod = str(found.case.pod)
    return any(given in pod and words in found.new.rejection for given, words in _MISTAKES)


_MISTAKES: Final = (
    ("signal HUP", "a signal cannot reach another container"),
    ("signal HUP /", "so no signal is sent"),
    ("'init'", "it has no effect in mode init"),
    ("agent-pre-populate-only", "it has no effect in mode init"),
    ("agent-pre-populate-only", "agent-pre-populate-only is ambiguous"),
    ("$(PASSWORD)", "gets no value from a secret"),
    ("agent-inject-secret-", "cannot be written"),
    ("agent-inject-secret-", "has no file: the rendered file"),
    ("raftsafe.io/render", "has no file: the rendered file"),
    ("raftsafe-sidecar", "because the pod declares a container"),
)
"""A part of the pod, and a part of its denial."""


def _patch_is_refused_during_a_canary(found: Difference) -> bool:
    if not isinstance(found, InStore) or found.command.words[0] != "patch" or not found.before.is_on_trial:
        return False
    has_changed_nothing = found.new == dataclasses.replace(found.before, code=1)
    return (
        has_changed_nothing
        and "(conflict)" in found.new.said
        and not {"--field", "--remove"}.isdisjoint(found.command.words)
    )


def _write_that_would_lose_something_is_refused(found: Difference) -> bool:
    if not isinstance(found, InStore) or found.new != dataclasses.replace(found.before, code=1):
        return False
    verb = found.command.words[0]
    is_scheduled = any("--not-before 2098" in each.line for each in found.script)
    causes = {
        "this put would remove": verb == "put" and "user" in found.before.value,
        "its former workloads": verb in ("put", "apply") and found.before.is_deleted,
        "pods would lose": verb in ("put", "patch") and is_scheduled,
        "this patch would turn its": verb == "patch" and not {"--field", "--remove"}.isdisjoint(found.command.words),
        "would not go back": verb == "rollback" and found.old.value == found.before.value,
    }
    return any(applies and words in found.new.said for words, applies in causes.items())


def _put_keeps_a_start_time(found: Difference) -> bool:
    if not isinstance(found, InStore) or found.old.value != found.new.value:
        return False
    since = itertools.dropwhile(lambda each: "--not-before 2098" not in each.line, found.script)
    has_omitted_it = any(each.words[0] == "put" and "--not-before" not in each.words for each in since)
    return has_omitted_it and found.new.files.keys() <= found.old.files.keys()


def _apply_of_a_value_on_trial_waits(found: Difference) -> bool:
    if not isinstance(found, InStore) or not found.before.is_on_trial:
        return False
    has_only_waited = found.new == dataclasses.replace(found.old, code=WAITS)
    return has_only_waited and found.command.applies_without_canary(found.before.value)


ALLOWED: Final = (
    Allowed(
        "aebad735", _apply_of_a_value_on_trial_waits, "0.11.0 exited with 0 while the value could still be undone."
    ),
    Allowed(
        "aebad735",
        _write_that_would_lose_something_is_refused,
        "0.11.0 dropped a field or a file, revived grants, withdrew a value or kept a wrong one, and exited with 0.",
    ),
    Allowed("aebad735", _put_keeps_a_start_time, "0.11.0 cleared the validity window that a put did not name."),
    Allowed(
        "aebad735",
        _pod_that_would_lack_what_it_asks_for_is_denied,
        "0.11.0 admitted such a pod with a warning, and it ran without a file, a value or a notification.",
    ),
    Allowed(
        "aebad735",
        _vault_annotations_count_however_true_is_spelled,
        'With an agent-inject such as "True", 0.11.0 added a second mount, and ignored invalid annotations of Vault.',
    ),
    Allowed(
        "aebad735",
        _patch_is_refused_during_a_canary,
        "0.11.0 let a patch join the running canary, and lost it with the undo.",
    ),
)


def entry(old_commit: str, difference: Difference) -> Allowed | None:
    """Return the entry that allows a difference. `old_commit` is a full ID."""
    return next((each for each in ALLOWED if old_commit.startswith(each.release) and each.condition(difference)), None)
