"""Declares the audit lines that record who had which version. Nodes write them, and `safe audit exposure` reads them.

Logs outlive releases, so fields are optional, and none may change its name or meaning.
docs/reference/audit.md lists the common ones.

By default, every delivery names a pod. But whoever may create a service account's tokens
can request one that names another's pod. Only the client's address then shows that the pod was not the reader.

The store logs these events about its keys and itself:

`keys.in_use`, `keys.added`, `keys.retired`: A key became active, or a data key, which encrypts values, was added or
retired.

`keys.rewrapped`, `keys.resealed`: A data key was encrypted with a new root key, or all values were encrypted with a new
data key.

`keys.identity_encrypted`, `keys.identity_restored`: The Secret `raftsafe-identity` was encrypted with a KMS key, or
restored. `kept_as` names the copy that the node saved of the Secret's earlier content.

`cluster.level`, `cluster.members`, `cluster.recovered`: The storage level changed, or the set of store nodes changed.
Fields ending in `_before` have the old values.

`cluster.quota`: A change in the store nodes' settings changed the default quota, which is in `limits`.

It logs these about changes:

`change.inherited`: The leader (the store node that orders all writes) accepted a change, and a later leader or
`safe recover` applied that change. `command` is the kind of change, and `actor` is who requested it.

`applier.step`: A version was waiting for its applier, the workload that makes another system, such as a database,
accept a new value. The `outcome` is `confirmed` if the applier has confirmed the version. It is `accepted` if
applications may get the version because it has no new value. It is `waiting` if the version still waits, and `cause`
then says why.

`secret.verified`: The first workload with `verify` began to use the secret, or with `verified` false, the last one
stopped. Each change of a verified secret gets a canary.

`canary.admit`: With `wave` 1, the `pods` may now get the value, and with `wave` 2 all pods may. The canary's end has
`passed` or `untried`, and `skipped` lists the workloads that were left out. `canary.undo` has a `cause` and a `reason`.
A write that is undone at once also has `undone` and `warnings`.

An operator's requests have these fields:

`key`, `operation`, `key_id`, `new_key_id`, `old_key_ids`: a key operation. In the event `admin.keys.turn`, `operation`
is `rotate` or `retire`. In the event `admin.keys.kms`, it is `on` or `off`.

`size`, `size_before`: the number of store nodes after and before a resize

`survivor`, `voters_before`, `gone`: in a recovery: the store node that the store is recovered from, the nodes that had
a vote before, and the nodes that are lost

`written_ms` is when a version was written. It tells two versions with one number apart, because numbers restart after a
restore.

A request's line can have these further fields:

`groups`, `grants_added`, `grants_removed`, `grants_set`: These list up to 32 groups and 64 grants. A field such as
`grants_added_count` has the total.

`not_before_ms`, `expires_ms`: the new validity window. null means that the request removed that bound.

`always_canary`, `pause`, `resumed`, `promoted`, `untried`: whether the secret requires a canary, and whether the canary
has a pause, was resumed, was ended early, or ended without any pod trying the value

`to`, `why`, `took_ms`: the version that a rollback returned to, why a canary was undone, and how long the request took

`restore`: what a restore did to the secret: `restored`, `replaced`, `regranted` (only its grants), `removed` or
`skipped`

All lines of one change, including those of retries, have the same `index` and `secret`.

The remaining events are:

`rotation.step`: `step` is `stage`, `promote`, `confirm`, `retire`, `replace`, `reissue`, `wait` (for the pods in
`waiting`) or `fail`.

`volume.erased`: This node has erased the values that were purged and the keys that were retired, up to `index`.

`node.serving`: the Kubernetes node that this store node runs on, and the store's members

`delivery.connected`: The client says that it has `claimed_count` secrets, and `claimed_versions` lists up to 100.
`claimed_pinned` marks a secret that the pod reads only at startup.

`delivery.disconnected`: The pod's last connection to this node ended, with `claimed_goodbye` after a clean shutdown.

`audit.refusals`, `audit.overflow`: Refusals were only counted, or the lines of the callers in `left_out_of` were
dropped.

`audit.end`: The node stopped gracefully. A killed node loses this line, and the counts that it has not logged yet.
"""

from typing import Final

from msgspec import Struct

from raftsafe.model.basic import Count, Millis

BEGIN: Final = "audit.begin"
END: Final = "audit.end"
OVERFLOW: Final = "audit.overflow"
SERVING: Final = "node.serving"
CONNECTED: Final = "delivery.connected"
SENT: Final = "delivery.sent"
REPEATED: Final = "delivery.repeated"
DISCONNECTED: Final = "delivery.disconnected"

SERVING_INTERVAL_SECONDS: Final = 600
"""The interval between SERVING lines. They show how far an idle log reaches, even after its start is rotated away."""


class Recipient(Struct, frozen=True, kw_only=True, gc=False):
    """The client of a delivery stream. Fields named `claimed_*` are unverified; the identity comes from its token."""

    peer: str = ""
    """The client's network address."""
    namespace: str = ""
    serviceaccount: str = ""
    pod: str | None = None
    pod_uid: str | None = None
    pod_bound: bool = False
    machine: str | None = None
    """The Kubernetes node that the pod runs on."""
    claimed_pod: str | None = None
    claimed_mode: str = ""


class Line(Recipient, frozen=True, kw_only=True, gc=False):
    """The fields that a reader uses from an audit line of any event."""

    event: str
    at_ms: Millis | None = None
    node: str = ""
    chain: str = ""
    seq: Count = 0

    secret: str | None = None
    version: Count | None = None
    written_ms: Millis | None = None
    """When the version was written. Numbers start again in a restored store, and this time tells them apart."""
    claimed_pinned: bool = False
    claimed_versions: dict[str, Count] | None = None
    claimed_goodbye: bool = False

    subject: str | None = None
    status: Count = 0
    result: str = ""
    index: Count | None = None
    dry_run: bool = False
    fields: tuple[str, ...] | None = None
    fields_set: tuple[str, ...] | None = None
    to: int | str | None = None
    restore: str = ""
    key_id: str | None = None

    deliveries: bool = False
    after: dict[str, str | int] | None = None
    voters: tuple[str, ...] = ()
    learners: tuple[str, ...] = ()
    since_ms: Millis | None = None
    lines_left_out: Count = 0
    left_out_of: dict[str, Count] | None = None
