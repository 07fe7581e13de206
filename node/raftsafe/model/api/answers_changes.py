"""Declares the admin API's responses to changes of secrets: what was written, and what else that affected.

The rules for defaults and enums are those of answers.py.
"""

from collections.abc import Iterable
from typing import Annotated, Final

from msgspec import UNSET, UnsetType

from raftsafe.model.api.answers import Answer, SecretName, Time, Untried, Workloads, doc, one_of

RotationEnded = Annotated[bool, doc("After this write, the store no longer generates the secret's fields.")]
NothingToTry = Annotated[bool, doc("The canary was left out, because the value is the same as before.")]
Pruned = Annotated[bool, doc("Older versions were removed to keep the namespace within its quota.")]

EFFECTS: Final = ("in_progress", "rotation_due_ms", "undone")
"""The keys of a change that its audit line repeats. The store's result for a batch maps them by secret name."""
_FATES: Final = ("continued", "cancelled", "paused", "finished")


class InProgress(Answer, frozen=True, kw_only=True, omit_defaults=True):
    """What a command did to the canary and the rotation that were in progress. Each is omitted if there was none."""

    canary: Annotated[str, one_of(*_FATES)] = ""
    rotation: Annotated[str, one_of(*_FATES)] = ""
    applier: Annotated[
        str,
        one_of(
            *("waiting", "released", "finished"),
            description="waiting: applications keep their version until the applier confirms the new one. released: "
            "they get it, and the applier has still to confirm it.",
        ),
    ] = ""
    discarded_version: Annotated[int, doc("The version that was on trial, or that --now could not wait for.")] = 0
    discarded_step: Annotated[
        str, one_of("next", "previous", "cleanup", "canary", description="The step of a cancelled rotation.")
    ] = ""
    settled_version: Annotated[int, doc("The new version that pods outside the canary get, if there is one.")] = 0
    logins_may_fail: Annotated[bool, doc("The change has no overlap, or removes a needed applier.")] = False
    replaces_unknown_logins: Annotated[
        bool, doc("The applier ends any login that its version lacks, such as one from a lost store.")
    ] = False
    undo_without_overlap: Annotated[bool, doc("If the canary is undone, the applier ends its login at once.")] = False
    without_overlap: Annotated[
        tuple[str, ...], doc("The first few replaced fields that have no overlap, because they are not generated.")
    ] = ()
    outside_window: Annotated[bool, doc("Neither the applier nor applications get the version at this time.")] = False
    valid_from_ms: Annotated[int, doc("The version that waits is not valid before this time.")] = 0
    outlasts_expiry: Annotated[bool, doc("The replaced value stays valid for its overlap, even if it expires.")] = False
    is_cleanup: Annotated[bool, doc("What continues or is paused is only the overlap after a write.")] = False


Progress = Annotated[InProgress, doc("Only if a canary or a rotation was in progress.")]
RotationDue = Annotated[Time, doc("When the schedule replaces the generated values, if that is soon.")]


class Undone(Answer, frozen=True, kw_only=True):
    """A node of release 0.11.0 has stored the write as a canary and undone it at once, so no pod gets it."""

    why: str
    version: Annotated[int, doc("The secret's version after the undo.")]
    deleted: Annotated[bool, doc("There was no value to go back to, so the secret counts as deleted.")]


KEY_MISMATCH: Final = "key_mismatch"
CHAIN_ORDER: Final = "chain_order"
PEM_TRUNCATED: Final = "pem_truncated"
CERTIFICATE_EXPIRED: Final = "certificate_expired"
CERTIFICATE_NOT_YET_VALID: Final = "certificate_not_yet_valid"
NOT_LOADABLE: Final = "not_loadable"
PAIR_INCOMPLETE: Final = "pair_incomplete"
DNS_NAMES_LOST: Final = "dns_names_lost"
JSON_INVALID: Final = "json_invalid"
BROUGHT_BACK: Final = "brought_back"
CANARY_ADDED: Final = "canary_added"
"""The write asked for no canary, and got one. It is a warning, because those are what a `safe` before 0.11.0 prints."""
_WARNING_CODES: Final = (
    *(KEY_MISMATCH, CHAIN_ORDER, PEM_TRUNCATED, CERTIFICATE_EXPIRED, CERTIFICATE_NOT_YET_VALID),
    *(NOT_LOADABLE, PAIR_INCOMPLETE, DNS_NAMES_LOST, JSON_INVALID, BROUGHT_BACK, CANARY_ADDED),
)


def describe_brought_back(name: str, fields: Iterable[str]) -> str:
    """Word the warning for any command that brings back an old password of a secret."""
    return (
        f"this brings back a retired or replaced value in {', '.join(sorted(fields))}; if that was compromised, write "
        f"a new one or, for a generated field: safe rotate {name} --now"
    )


class ContentWarning(Answer, frozen=True, kw_only=True):
    """A remark on a write, which never quotes a value. The codes for certificates and JSON come from release 0.11.0."""

    code: Annotated[str, one_of(*_WARNING_CODES)]
    fields: tuple[str, ...]
    message: str


class Change(Answer, frozen=True, kw_only=True):
    name: SecretName
    version: int
    index: Annotated[int, doc("The log index. Later changes have a higher one.")]
    in_progress: Progress | UnsetType = UNSET
    rotation_due_ms: RotationDue | UnsetType = UNSET
    applier: (
        Annotated[
            str,
            doc("After a delete, purge or revoke: the secret's applier. The values that it has applied stay valid."),
        ]
        | UnsetType
    ) = UNSET


class Written(Change, frozen=True, kw_only=True, omit_defaults=True):
    """A committed change."""

    window_cleared: Annotated[bool, doc("This put removed the secret's validity window.")] = False
    pruned: Pruned = False
    deleted: Annotated[bool, doc("This undo left the secret deleted, as it was before the canary.")] = False
    untried: Untried = False
    rotation_ended: RotationEnded = False
    rotation_restored: Annotated[bool, doc("This rollback restored the rotation settings of its version.")] = False
    brought_back: Annotated[
        tuple[str, ...], doc("Fields in which this rollback or undo brings back a retired or replaced password.")
    ] = ()
    warnings: tuple[ContentWarning, ...] = ()
    undone: Undone | UnsetType = UNSET
    nothing_to_try: NothingToTry = False


class Granted(Change, frozen=True, kw_only=True):
    """A committed change of grants, with the grants after it."""

    grants: Workloads


class AppliedSecret(Answer, frozen=True, kw_only=True, omit_defaults=True):
    name: SecretName
    version: int
    result: Annotated[
        str,
        one_of(
            *("created", "updated", "changed", "unchanged", "unknown"),
            description="changed: only grants or attributes, so there is no new version. unknown: in a dry run, the "
            "stored value has the same size and the caller may not read it.",
        ),
    ]
    untried: Untried = False
    pruned: Pruned = False
    rotation_ended: RotationEnded = False
    in_progress: Progress | UnsetType = UNSET
    rotation_due_ms: RotationDue | UnsetType = UNSET
    warnings: tuple[ContentWarning, ...] = ()
    undone: Undone | UnsetType = UNSET
    nothing_to_try: NothingToTry = False
    same_fields: (
        Annotated[tuple[str, ...], doc("With `compare`, if the caller may read it: the fields with the stored value.")]
        | UnsetType
    ) = UNSET


class Amount(Answer, frozen=True, kw_only=True):
    secrets: int
    bytes: int


class NamespaceRoom(Answer, frozen=True, kw_only=True):
    namespace: str
    needs: Annotated[Amount, doc("What this apply would add to the namespace.")]
    room: Annotated[Amount, doc("What its limits currently allow. The largest integer means unlimited.")]
    spare_bytes: Annotated[
        int, doc("The size of older versions of these secrets, which are removed if space is needed.")
    ] = 0


class Applied(Answer, frozen=True, kw_only=True, omit_defaults=True):
    index: Annotated[int, doc("The log index; 0 if nothing had to change.")]
    secrets: tuple[AppliedSecret, ...]
    dry_run: bool = False
    needs: Annotated[Amount, doc("In a dry run: what this apply would add to the store.")] | UnsetType = UNSET
    room: Annotated[Amount, doc("In a dry run: the store's remaining capacity.")] | UnsetType = UNSET
    namespaces: Annotated[tuple[NamespaceRoom, ...], doc("In a dry run: the changed namespaces that have limits.")] = ()
