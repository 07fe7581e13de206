"""Declares the admin API's responses about the whole store: status, members, recovery, keys, backups and quotas.

The rules for defaults and enums are those of answers.py.
"""

from typing import Annotated, Final, Literal, get_args

from msgspec import UNSET, UnsetType

from raftsafe.model.api.answers import Answer, SecretName, Time, Workloads, doc, one_of
from raftsafe.model.attributes import Attributes
from raftsafe.model.basic import KeyKind, documented
from raftsafe.model.levels import Level

Action = Literal["restored", "replaced", "regranted", "removed", "skipped", "kept", "same"]
"""What a restore does with a secret."""
ACTIONS: Final[tuple[Action, ...]] = get_args(Action)

Emptied = Annotated[tuple[str, ...], doc("Voters whose pods came back with new disks, so their data is gone.")]


class Clock(Answer, frozen=True, kw_only=True):
    correction_ms: Annotated[int, doc("The correction that the node adds to its host's clock.")] = 0
    trouble: Annotated[str, doc("What is wrong with that clock.")] = ""


class Disk(Answer, frozen=True, kw_only=True):
    """A node's volume. Counts are since the process started. Sizes are 0 if unknown."""

    trouble: Annotated[str, doc("Why it is not writable, or what was deleted and is being rewritten.")] = ""
    remedy: str = ""
    losses: Annotated[int, doc("How many times files were deleted from it, most recently at `lost_ms`.")] = 0
    lost_ms: int = 0
    erasing: Annotated[bool, doc("Files may still contain a purged value or a retired key.")] = False
    damage: Annotated[str, doc("The last damage that was found, at `damage_ms`.")] = ""
    damage_ms: int = 0
    repairing: Annotated[bool, doc("That damage is not yet counted in `repairs`.")] = False
    repairs: int = 0
    set_aside_bytes: int = 0
    snapshot_error: Annotated[str, doc("Why the last snapshot failed; empty if it did not.")] = ""
    snapshot_failures: int = 0
    full: Annotated[bool, doc("Only the reserve is left.")] = False
    volume_bytes: int = 0
    free_bytes: int = 0
    needed_bytes: Annotated[int, doc("The volume size that holds this store with room to grow.")] = 0
    slow_write_ms: Annotated[int, doc("How long a recent write took if it exceeded SAFE_DISK_STALL, or else 0.")] = 0


class ProvenBackup(Answer, frozen=True, kw_only=True):
    """The newest verified backup."""

    made_ms: Time
    proved_ms: Annotated[Time, doc("When it was verified.")]
    bytes: int
    secrets: int


class Kms(Answer, frozen=True, kw_only=True):
    """The KMS that encrypts the identity, as one node sees it."""

    enabled: Annotated[bool, doc("The identity is stored encrypted.")]
    key_id: Annotated[str, doc("The KMS key that encrypts it; empty if unknown.")]
    plugin_key_id: Annotated[str, doc("The key that this node's plugin last reported.")]
    trouble: Annotated[str, doc("Why this node's plugin does not work, or cannot decrypt the identity.")]
    waits_for: Annotated[tuple[str, ...], doc("Why this node cannot encrypt the identity for all nodes now.")]
    exposed: Annotated[
        tuple[str, ...], doc("The kinds of keys to rotate and retire, because plaintext copies contain them.")
    ]


COPY: Final = "copy"
DIVERGED: Final = "diverged"
FOREIGN: Final = "foreign"


class VolumeFault(Answer, frozen=True, kw_only=True):
    """Why a member's volume keeps it out of the store. It is a `copy` that waits for the others, has `diverged` and
    holds writes that the store has lost, or is `foreign` and belongs to another store."""

    node: str
    cause: Annotated[str, one_of(COPY, DIVERGED, FOREIGN)]
    message: str
    hint: str


class Replica(Answer, frozen=True, kw_only=True):
    """A node's part in Raft. `leader`, `voters` and `connected` are pod names. `size`: the desired number of pods.
    `commit_index` includes committed entries that have not arrived here yet."""

    name: str
    member: str
    state: str
    leader: str | None
    term: int
    commit_index: int
    applied: int
    last_index: int
    voters: tuple[str, ...]
    learners: tuple[str, ...]
    size: int
    connected: tuple[str, ...]
    quorum: bool
    ready: bool
    disk_ok: bool
    disk: Disk = Disk()
    level: int = Level.FIRST
    newest_level: int = Level.FIRST
    level_waits_for: Annotated[tuple[str, ...], doc("Why the store is not at `newest_level`, as a sentence.")] = ()
    emptied: Emptied = ()
    unresolved: Annotated[tuple[str, ...], doc("Disconnected peers whose last DNS lookup failed.")] = ()
    volume_faults: Annotated[tuple[VolumeFault, ...], doc("Those of this node, and of peers that it refuses.")] = ()


class Status(Replica, frozen=True, kw_only=True):
    """The state of this node."""

    node: str
    version: str
    at_ms: Annotated[Time, doc("The time on this node's host when it responded.")]
    clock: Clock = Clock()
    stale: Annotated[bool, doc("This node has no quorum or is lagging.")]
    secrets: int
    sidecars: int
    last_exposure_ms: Annotated[
        int, doc("When this node last logged a read, delivery or write of a value, or else when it started.")
    ] = 0
    proven_backup: ProvenBackup | UnsetType | None = UNSET
    kms: Kms | UnsetType = UNSET
    restart_trouble: Annotated[str, doc("Why a new pod would not get this node's keys.")] | UnsetType = UNSET
    peer_ca_ends_ms: Annotated[Time, doc("When the CA of the connections between nodes ends.")] | UnsetType = UNSET
    token_rejected: Annotated[bool, doc("The API server rejects this node's own token.")] | UnsetType = UNSET
    strict_reveal: Annotated[bool, doc("Reading a value also needs create on safesecrets/value.")] | UnsetType = UNSET


class Sized(Answer, frozen=True, kw_only=True):
    size: int
    index: int


class Survivor(Answer, frozen=True, kw_only=True):
    """What this node holds, and what it may lack, in case it is the last one."""

    node: str
    member: str
    voters: tuple[str, ...]
    emptied: Emptied
    quorum: bool
    lost: Annotated[bool, doc("A majority of the disks is lost.")]
    index: int
    last_term: int
    missing: Annotated[int, doc("Entries that are known to be committed and are not on this node.")]
    unsure: Annotated[int, doc("Changes on this node that may not be committed.")]
    unsure_names: Annotated[tuple[str, ...], doc("The secrets of those changes.")]
    secrets: int
    changed_ms: Annotated[Time, doc("The time of the newest change on this node.")]
    in_touch_ms: Annotated[Time, doc("When this node last had a quorum; 0 if not since it started.")]
    pods_ahead: Annotated[
        int, doc("Pods that tried to connect, and have seen changes that this node has not applied.")
    ] = 0
    with_applier: Annotated[int, doc("The secrets with an applier, deleted ones included.")] = 0


class Recovering(Answer, frozen=True, kw_only=True):
    node: str
    index: int


class Key(Answer, frozen=True, kw_only=True):
    id: str
    made_ms: Annotated[Time, doc("When it was created; 0 if unknown.")]
    since_ms: Annotated[Time, doc("When it became active; 0 if unknown.")]


class KeyRing(Key, frozen=True, kw_only=True):
    """The key in use of one kind, with its successor and its predecessors."""

    kind: Annotated[str, one_of(*get_args(KeyKind))]
    next: Annotated[Key | None, doc("The key that is about to become active.")]
    older: Annotated[tuple[Key, ...], doc("Keys that are still accepted.")]
    left: Annotated[int | None, doc("Values still to be re-encrypted with a new data key; null if not counted yet.")]
    waits_for: Annotated[tuple[str, ...], doc("What blocks the next step.")]
    erasing: Annotated[tuple[str, ...], doc("Nodes that may still have a retired key in a file.")] | UnsetType = UNSET


class Keys(Answer, frozen=True, kw_only=True):
    node: str
    keys: tuple[KeyRing, ...]
    kms: Kms | UnsetType = UNSET


class SealingKey(Answer, frozen=True, kw_only=True):
    key: Annotated[
        str,
        doc("An X25519 public key (RFC 9180): 32 bytes in base64."),
        documented(pattern="^[A-Za-z0-9+/]{43}=$"),
    ]


class Note(Answer, frozen=True, kw_only=True):
    name: SecretName
    note: str


class Contents(Answer, frozen=True, kw_only=True):
    """What a backup holds."""

    made_ms: Time
    cluster: str
    store: Annotated[str, doc("The ID of the store that created it.")]
    index: int
    release: str
    secrets: int
    deleted: int
    versions: int
    namespaces: Annotated[dict[str, int], doc("Namespace -> its number of secrets.")]
    recovery_keys: Annotated[tuple[str, ...], doc("The IDs of the recovery keys that decrypt it.")]
    notes: Annotated[
        tuple[Note, ...], doc("Secrets that are not restored exactly, or are rotating; at most 1000.")
    ] = ()
    notes_count: int = 0


class Backup(Contents, frozen=True, kw_only=True):
    """A verified backup."""

    noted: Annotated[bool, doc("The store has recorded it, or a newer one, as its newest verified backup.")]
    not_noted: Annotated[str, doc("The code of the error that prevented the store from recording it.")] = ""


class RestoreChange(Answer, frozen=True, kw_only=True):
    """One secret of a restore. A skipped one has only `code` and `reason`. For a kept one, the grants and attributes
    are what `replace` would change."""

    name: SecretName
    action: Annotated[str, one_of(*ACTIONS)]
    code: str | UnsetType = UNSET
    reason: str | UnsetType = UNSET
    grants_added: Workloads | UnsetType = UNSET
    grants_added_count: int | UnsetType = UNSET
    grants_removed: Workloads | UnsetType = UNSET
    grants_removed_count: int | UnsetType = UNSET
    window_before: Attributes | UnsetType | None = UNSET
    window: Attributes | UnsetType | None = UNSET
    other_value: Annotated[bool, doc("The store's value differs from the backup's.")] | UnsetType = UNSET
    deleted: Annotated[bool, doc("It was deleted since the backup, and stays deleted.")] | UnsetType = UNSET


class SharedSecrets(Answer, frozen=True, kw_only=True):
    """The secrets that both stores change, if the backup's store still runs. Each list has the first 10."""

    scheduled: Annotated[int, doc("Rotated on a schedule by either store.")]
    scheduled_names: tuple[str, ...]
    applied: Annotated[int, doc("With an applier in either store.")]
    applied_names: tuple[str, ...]


class Restored(Contents, frozen=True, kw_only=True):
    """The result of a restore. Each list has at most 1000 entries."""

    dry_run: bool
    as_of: Annotated[int, doc("Pass it to the request that follows a dry run.")]
    undoable: Annotated[bool, doc("The store saves the grants that it replaces.")] | UnsetType = UNSET
    restored: Annotated[int, doc("Restored.")]
    replaced: Annotated[int, doc("Replaced by the version in the backup.")]
    regranted: Annotated[int, doc("Recreated before the restore; their grants were restored.")] = 0
    removed: Annotated[int, doc("Deleted, because the backup does not have them.")]
    skipped: Annotated[int, doc("Could not be restored.")] = 0
    kept: Annotated[int, doc("Different from the backup, and left unchanged.")]
    same: Annotated[int, doc("Already identical to the backup.")]
    restored_names: tuple[str, ...]
    replaced_names: tuple[str, ...]
    regranted_names: tuple[str, ...] = ()
    removed_names: tuple[str, ...]
    skipped_names: tuple[str, ...] = ()
    kept_names: tuple[str, ...]
    changes: tuple[RestoreChange, ...] = ()
    quotas: Annotated[int, doc("Namespace limits that were restored from the backup of a lost store.")] = 0
    recovery_keys_in_use: (
        Annotated[tuple[str, ...], doc("The IDs of the recovery keys that decrypt backups taken after this restore.")]
        | UnsetType
    ) = UNSET
    recovery_key_restored: Annotated[bool, doc("The store takes its recovery key from the backup.")] | UnsetType = UNSET
    from_lost_store: Annotated[bool, doc("The backup is from another store, and no restore of it is complete.")] = False
    shared: Annotated[SharedSecrets, doc("Only for another store's backup that has such secrets.")] | UnsetType = UNSET


class Share(Answer, frozen=True, kw_only=True):
    used: int
    limit: Annotated[int | None, doc("null: unlimited.")]
    source: Annotated[
        str, one_of("", "namespace", "default", "install", description="Where the limit was set; empty if nowhere.")
    ]


class Quota(Answer, frozen=True, kw_only=True):
    namespace: str
    secrets: Annotated[Share, doc("Deleted secrets count until they are purged.")]
    bytes: Annotated[Share, doc("The size of all versions, field names and grants.")]


class Quotas(Answer, frozen=True, kw_only=True):
    store: Annotated[Quota | None, doc("The whole store; null if one namespace was requested.")]
    default: Annotated[Quota, doc("The default limits, for namespaces without their own.")]
    namespaces: Annotated[tuple[Quota, ...], doc("Namespaces with a secret or a limit, sorted by name.")]
    next: Annotated[str | None, doc("Pass it as `after` to get the next page; null on the last page.")]
