"""The differences that are no breaks. Each is a corrected result, which the changelog lists.

An entry applies only if its release is the old commit, so it expires with the next release. Its condition must describe
both the input and the new result, or it would hide the next break.
"""

import dataclasses
from collections.abc import Callable
from typing import Final

from .differences import Difference, InStore


@dataclasses.dataclass(frozen=True)
class Allowed:
    release: str
    condition: Callable[[InStore], bool]
    reason: str


def _rollback_keeps_a_repeated_value(found: InStore) -> bool:
    words, before, new = found.command.words, found.before, found.new
    settled = [each for each in before.history.get("versions", [])[1:] if each["mark"] not in ("undone", "superseded")]
    if words[0] != "rollback" or {"--to", "--with-grants"} & {*words} or before.is_on_trial or not settled:
        return False
    is_unchanged = new.value == before.value and (new.files == before.files or before.is_deleted)
    if before.versions[0] - 1 not in before.versions:  # a quota has removed the previous version
        return is_unchanged
    needs_to = settled[0]["mark"] == "deleted" and not before.is_deleted
    return settled[0].get("repeated", False) and is_unchanged and new.code == (1 if needs_to else 0)


def _canary_of_the_same_value_changes_nothing(found: InStore) -> bool:
    before, old, new = found.before, found.old, found.new
    return (
        "--canary" in found.command.words
        and (new.code, new.files, new.value) == (old.code, old.files, old.value)
        and new.value == before.value
        and new.is_on_trial == before.is_on_trial
        and new.versions == (before if before.is_on_trial else old).versions
    )


def _history_keeps_the_last_different_value(found: InStore) -> bool:
    older = found.new.history.get("versions", [])[1:]
    return (
        found.is_only_in_history
        and found.new.versions[:-1] == found.old.versions[:-1]
        and found.new.versions[-1] < found.old.versions[-1]
        and [each.get("repeated", False) for each in older] == [True] * (len(older) - 1) + [False]
    )


def _tight_quota_keeps_the_previous_version(found: InStore) -> bool:
    old, new = found.old.versions, found.new.versions
    is_repeat = found.new.value == found.before.value
    return found.is_only_in_history and is_repeat and len(old) == 2 and new == [old[0], old[0] - 1]


def _reverted_file_ends_the_canary(found: InStore) -> bool:
    if found.command.words[0] != "apply" or not found.before.is_on_trial:
        return False
    is_only_the_canary = set(found.changed) <= {"is_on_trial", "versions"}
    # No pod joins a canary here, so any other value would have changed their files.
    return is_only_the_canary and found.old.is_on_trial and not found.new.is_on_trial


def _reverted_file_ends_the_undo(found: InStore) -> bool:
    canary = found.before.history.get("canary") or {}
    if found.command.words[0] != "apply" or canary.get("state") != "undone":
        return False
    has_same_value = found.new.value == found.before.value
    return found.changed == ["versions"] and has_same_value and not found.new.history.get("canary")


ALLOWED: Final = (
    Allowed(
        "c263f047",
        _reverted_file_ends_the_undo,
        "In 0.9.0, applying the value that an undo had restored wrote nothing, so `safe rollout status` kept failing.",
    ),
    Allowed(
        "c263f047",
        _reverted_file_ends_the_canary,
        "In 0.9.0, applying the value from before a running canary began a canary of the value that all pods had.",
    ),
    Allowed(
        "ad9cab23",
        _rollback_keeps_a_repeated_value,
        "Without --to, a rollback of 0.7.0 skipped versions with the current value, and so delivered a retired one.",
    ),
    Allowed(
        "ad9cab23",
        _tight_quota_keeps_the_previous_version,
        "With room for one older version, 0.7.0 kept the last different value, and a rollback then delivered that.",
    ),
    Allowed(
        "3639166c",
        _canary_of_the_same_value_changes_nothing,
        "In 0.6.0, --canary with an unchanged value began a canary, or began the running one again.",
    ),
    Allowed(
        "3639166c",
        _history_keeps_the_last_different_value,
        "In 0.6.0, repeated writes pushed the last different value out of the history. It now replaces the oldest repeat.",
    ),
)


def entry(old_commit: str, difference: Difference) -> Allowed | None:
    """Return the entry that allows a difference. `old_commit` is a full ID. No difference in admission is allowed."""
    if not isinstance(difference, InStore):
        return None
    return next((each for each in ALLOWED if old_commit.startswith(each.release) and each.condition(difference)), None)
