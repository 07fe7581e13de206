"""Declares every route of the admin API. The router, access control, rate limits, the audit log, the OpenAPI document
and the client's typed calls are derived from this table.

A new route needs an entry here, and a handler in node/api/handlers.py.

A put needs both create and update, because the store knows only at the commit whether the secret exists. /livez checks
nothing else, so that losing the majority does not restart the remaining nodes. /metrics needs a permission, because
leadership, lag and sizes are useful to an attacker.
"""

from typing import Any, Final, Literal

from msgspec import Struct

from raftsafe.model.api import answers as a
from raftsafe.model.api import answers_changes as changes
from raftsafe.model.api import answers_cluster as c
from raftsafe.model.api import queries as q
from raftsafe.model.api import requests as r
from raftsafe.model.api.answers_consumers import Consumers
from raftsafe.model.api.requests import MAX_BODY_BYTES, Ignored, Nothing, Request
from raftsafe.model.basic import MAX_BATCH

SECRETS: Final = "safesecrets"
CLUSTERS: Final = "safeclusters"
"""The two resources that RBAC rules name. Neither exists as an object."""
BACKUP_TYPE: Final = "application/vnd.raftsafe.backup"
STALE: Final = "Raftsafe-Stale"
"""The header that says whether the response may be out of date."""


class Need(Struct, frozen=True):
    """An RBAC permission that a route requires."""

    verb: Literal["get", "list", "create", "update", "delete"]
    resource: str = SECRETS
    subresource: str = ""
    scope: Literal["secret", "namespace", "cluster"] = "secret"
    """Where the caller needs it: on the secret in the path, in the query's namespace (in all namespaces if the query
    names none), or on the whole store.
    """
    name: str = ""
    """The part of the store that a route changes, so that a role can be limited to it with `resourceNames`."""


GET: Final = Need("get")
LIST: Final = Need("list", scope="namespace")
CREATE: Final = Need("create")
UPDATE: Final = Need("update")
DELETE: Final = Need("delete")
GET_VALUE: Final = Need("get", subresource="value")
"""Allows reading a value."""
CREATE_VALUE: Final = Need("create", subresource="value")
"""With strict reveal, it is needed wherever GET_VALUE is, so no route lists it (node/api/auth.py). A read-only
role with a wildcard has GET_VALUE, but not this.
"""
UPDATE_GRANT: Final = Need("update", subresource="grant")
"""Allows changing who gets a secret, also as part of a write. It is checked in the secret's namespace, even if the
workload is in another.
"""
GET_CLUSTER: Final = Need("get", CLUSTERS, scope="cluster")
UPDATE_CLUSTER: Final = Need("update", CLUSTERS, scope="cluster")
"""No route may rely on this alone, because safe-control has it (statefulset/base/control/rbac.yaml)."""
_UPDATE_MEMBERS: Final = Need("update", CLUSTERS, scope="cluster", name="members")
_UPDATE_QUOTAS: Final = Need("update", CLUSTERS, scope="cluster", name="quotas")
_UPDATE_RECOVERY: Final = Need("update", CLUSTERS, scope="cluster", name="recovery")
_UPDATE_KEYS: Final = Need("update", CLUSTERS, scope="cluster", name="keys")
_UPDATE_KMS: Final = Need("update", CLUSTERS, scope="cluster", name="kms")
GET_BACKUP: Final = Need("get", CLUSTERS, "backup", "cluster")
"""Allows taking and verifying backups. That reveals only names and counts, and no key that decrypts a backup."""
UPDATE_BACKUP: Final = Need("update", CLUSTERS, "backup", "cluster")
"""Allows restoring a backup. That returns no value, but sets grants without UPDATE_GRANT and compares values without
GET_VALUE.
"""
LIST_SIDECARS: Final = Need("list", CLUSTERS, "sidecars", "cluster")


class Route[Body, Query: Request, Answer](Struct, frozen=True):
    """One operation of the admin API."""

    method: str
    path: str
    body: type[Body]
    """The type of the request body. Like `answer`, it is JSON, except that `bytes` is a backup and `str` is text."""
    query: type[Query]
    answer: type[Answer]
    """The type of the response body."""
    action: str
    """The route's name in the audit log."""
    operation: str
    """The route's operationId in the OpenAPI document."""
    doc: str
    """The OpenAPI summary, and after a blank line the description."""
    errors: tuple[str, ...] = ()
    """The error codes that it can return, besides those of every route."""
    needs: tuple[Need, ...] = ()
    """The permissions that are checked before the handler runs."""
    asks: tuple[Need, ...] = ()
    """The permissions that the handler checks itself, depending on the body or the query. A route with neither `needs`
    nor `asks` is denied to everyone, unless it is `open`. `doc` must say when each is required.
    """
    cost: int = 1
    """Its base cost in rate limit units (node/api/limits.py). Long lists and bodies cost more."""
    open: bool = False
    """Whether it needs no token. Such a route may show only public information."""
    probe: bool = False
    """Whether it is served however busy the node is, and never audited."""
    reveals: bool = False
    """Whether it is a read that returns a value, and is therefore audited like a change."""
    streams: bool = False
    """Whether it transfers a backup. It is then audited, and has no deadline while data flows."""
    local: bool = False
    """Whether it always reads this node's local copy, and reports in a header whether that is stale."""
    optional_body: bool = False
    """Whether the body can be omitted."""


AnyRoute = Route[Any, Any, Any]

_PATH: Final = "/v1/secrets/{namespace}/{name}"
_BUSY: Final = ("too_many_requests",)
_RETRY: Final = (*_BUSY, "no_quorum")
_CHANGE: Final = ("not_found", "conflict", "deleted", "too_large", "key_reused", *_RETRY)

# fmt: off
PUT_SECRET: Final = Route(
    "PUT", _PATH, r.Put, Nothing, changes.Written,
    action="secret.put", operation="putSecret", needs=(CREATE,), asks=(UPDATE, UPDATE_GRANT), errors=_CHANGE,
    doc=f"Create a secret, or replace all its fields with a new version.\n\nThe body is at most {MAX_BODY_BYTES} "
    "bytes. It also requires update on safesecrets, except with if_version 0 for a secret that never existed or was "
    "purged. Setting `grants` or `applier` requires update on safesecrets/grant. To bring back a deleted secret that "
    "had grants, give `grants`.",
)
GET_SECRET: Final = Route(
    "GET", _PATH, Nothing, q.GetQuery, a.Secret,
    action="secret.get", operation="getSecret", needs=(GET,), errors=("not_found", *_RETRY),
    doc="Get the metadata of a secret, without its value.\n\nA deleted secret is returned too, with `deleted` set.",
)
PATCH_SECRET: Final = Route(
    "PATCH", _PATH, r.Patch, Nothing, changes.Written,
    action="secret.patch", operation="patchSecret", needs=(UPDATE,), errors=_CHANGE,
    doc="Change or remove single fields or attributes, without sending the rest.\n\n"
    "As in a JSON merge patch (RFC 7396), null removes; but removing a field that does not exist is an error. Changing "
    "fields creates a new version from exactly the previous one. Changing only attributes creates none. Changing "
    "`applier` requires update on safesecrets/grant. To resume a canary, give the version that you have tested as "
    "`if_version`, because somebody may have written another since.",
)
DELETE_SECRET: Final = Route(
    "DELETE", _PATH, Nothing, q.DeleteQuery, changes.Written,
    action="secret.delete", operation="deleteSecret", needs=(DELETE,), errors=_CHANGE,
    doc="Delete a secret. Undelete restores it.",
)
UNDELETE: Final = Route(
    "POST", _PATH + "/undelete", Nothing, Nothing, changes.Written,
    action="secret.undelete", operation="undeleteSecret", needs=(UPDATE,), errors=_CHANGE,
    doc="Restore a deleted secret.",
)
PURGE: Final = Route(
    "POST", _PATH + "/purge", Nothing, q.DeleteQuery, changes.Written,
    action="secret.purge", operation="purgeSecret", needs=(DELETE,), errors=_CHANGE,
    doc="Permanently remove a secret with all its versions and grants.",
)
ROLLBACK: Final = Route(
    "POST", _PATH + "/rollback", r.Rollback, Nothing, changes.Written,
    action="secret.rollback", operation="rollbackSecret", needs=(UPDATE,), asks=(UPDATE_GRANT,), errors=_CHANGE,
    doc="Create a new version with the fields of an older one.\n\n"
    "Grants and attributes are unchanged, unless `with_grants` is set. That requires update on safesecrets/grant.",
)
UNDO: Final = Route(
    "POST", _PATH + "/undo", r.Undo, Nothing, changes.Written,
    action="secret.undo", operation="undoCanary", needs=(UPDATE,), errors=_CHANGE, optional_body=True,
    doc="Abort a canary: all pods get the previous value, as a new version.\n\n"
    "Give the version that you have tested as `if_version`, because somebody may have written another since.",
)
ROTATE: Final = Route(
    "POST", _PATH + "/rotate", r.Rotate, Nothing, changes.Written,
    action="secret.rotate", operation="rotateSecret", needs=(UPDATE,), errors=_CHANGE, optional_body=True,
    doc="Rotate the generated fields of a secret.\n\nWith overlap, the response is sent after the first step. The "
    "rotation continues automatically, and GET shows the progress.",
)
HISTORY: Final = Route(
    "GET", _PATH + "/history", Nothing, q.HistoryQuery, a.History,
    action="secret.history", operation="secretHistory", needs=(GET,), asks=(GET_VALUE,), errors=("not_found", *_RETRY),
    doc="List the versions that are kept, newest first, without their values.\n\n"
    "Values are compared only for callers who have get on safesecrets/value.",
)
VALUE: Final = Route(
    "GET", _PATH + "/value", Nothing, q.ValueQuery, a.Value,
    action="secret.value", operation="revealSecret", needs=(GET, GET_VALUE), reveals=True,
    errors=("not_found", "deleted", *_RETRY),
    doc="Get the value of a secret.\n\nNo other route returns a value. This one is always audited, and ignores the "
    "validity window. A store with strict reveal also requires create on safesecrets/value.",
)
ROLLOUT: Final = Route(
    "GET", _PATH + "/rollout", Nothing, Nothing, a.Rollout,
    action="secret.rollout", operation="secretRollout", needs=(GET,), cost=100, errors=("not_found", "deleted", *_BUSY),
    doc="Show which pods on this node have the newest version in their files, and why the others do not.\n\nEach "
    "node knows only its own pods, so query all `members`. If several nodes list a pod, use the one that it is "
    "connected to. Compare with the highest `version` in all responses.",
)
CONSUMERS: Final = Route(
    "GET", _PATH + "/consumers", Nothing, Nothing, Consumers,
    action="secret.consumers", operation="secretConsumers", needs=(GET,), cost=100,
    errors=("not_found", "deleted", *_BUSY),
    doc="Show how the pods and workloads that use a secret are configured, which decides what a canary can detect.\n\n"
    "The node asks the API server, so any one node gives the whole list.",
)
GRANTS: Final = Route(
    "POST", _PATH + "/grants", r.Grants, Nothing, changes.Granted,
    action="secret.grants", operation="changeGrants", needs=(UPDATE_GRANT,), errors=_CHANGE,
    doc="Grant a secret to workloads, or revoke it.\n\n"
    "With both lists, `add` is committed first. A failure between the two is an error, and repeating the request with "
    "the same Idempotency-Key completes it. The caller needs no permission in the workloads' namespaces.",
)
LIST_SECRETS: Final = Route(
    "GET", "/v1/secrets", Nothing, q.ListQuery, a.Page,
    action="secret.list", operation="listSecrets", needs=(LIST,), errors=_RETRY,
    doc="List the metadata of secrets, sorted by name, one page at a time.",
)
APPLY: Final = Route(
    "POST", "/v1/apply", r.Apply, q.ApplyQuery, changes.Applied,
    action="secret.apply", operation="applySecrets", asks=(CREATE, UPDATE, UPDATE_GRANT, GET, GET_VALUE),
    errors=_CHANGE,
    doc="Bring several secrets to their declared state atomically. Repeating it changes nothing.\n\nAt most "
    f"{MAX_BATCH} secrets and {MAX_BODY_BYTES} bytes. Each secret requires the same permissions as a put: create on "
    "safesecrets, update on safesecrets, and for `grants` or `applier` update on safesecrets/grant. A dry run compares "
    "values only for callers who have get on safesecrets and get on safesecrets/value.",
)
EXPLAIN: Final = Route(
    "GET", "/v1/explain/{namespace}/{serviceaccount}", Nothing, q.ExplainQuery, a.Explained,
    action="secret.explain", operation="explain", asks=(GET, LIST), errors=_RETRY,
    doc="Explain why the workload in the path gets a secret, or why it does not.\n\nOne secret requires get on "
    "safesecrets, and several require list on safesecrets.",
)
SIDECARS: Final = Route(
    "GET", "/v1/sidecars", Nothing, Nothing, list[a.Sidecar],
    action="cluster.sidecars", operation="sidecars", needs=(LIST_SIDECARS,), cost=100, errors=_BUSY, local=True,
    doc="List the sidecars on this node, and the versions in their files.",
)
QUOTAS: Final = Route(
    "GET", "/v1/quotas", Nothing, q.QuotaQuery, c.Quotas,
    action="quota.list", operation="listQuotas", asks=(LIST, GET_CLUSTER), cost=100, errors=_RETRY,
    doc="List the usage and limits of each namespace.\n\nOne namespace requires list on safesecrets there. All "
    "namespaces require get on safeclusters.",
)
SET_QUOTA: Final = Route(
    "PATCH", "/v1/quotas", r.QuotaChange, Nothing, c.Quota,
    action="quota.set", operation="setQuota", needs=(_UPDATE_QUOTAS,), errors=("too_large", "key_reused", *_RETRY),
    doc="Set or remove the limits of a namespace, or the default limits.\n\nA limit below the current usage removes "
    "nothing, but changes that would make the namespace grow are rejected.",
)
STATUS: Final = Route(
    "GET", "/v1/status", Nothing, Nothing, c.Status,
    action="cluster.status", operation="status", needs=(GET_CLUSTER,), cost=10, errors=_BUSY,
    doc="Get the status of this node.",
)
METRICS: Final = Route(
    "GET", "/metrics", Nothing, Nothing, str,
    action="cluster.metrics", operation="metrics", needs=(GET_CLUSTER,), cost=10,
    doc="Get the metrics of this node, in the Prometheus text format 0.0.4.",
)
RESIZE: Final = Route(
    "PUT", "/v1/members", r.Size, Nothing, c.Sized,
    action="cluster.resize", operation="resize", needs=(_UPDATE_MEMBERS,), errors=("too_large", *_RETRY),
    doc="Set the number of members. They are the nodes with the lowest ordinals.\n\nThe response is sent when the "
    "decision is durable on a majority. Nodes then join as learners and become voters when they have caught up, "
    "or leave from the highest ordinal down, one at a time. The status shows the progress.",
)
SURVIVOR: Final = Route(
    "GET", "/v1/recovery", Nothing, Nothing, c.Survivor,
    action="recovery.look", operation="lookAtSurvivor", needs=(GET_CLUSTER,), cost=100, errors=_BUSY,
    doc="Show what this node has and what it may lack, in case it is the last one.",
)
RECOVER: Final = Route(
    "POST", "/v1/recovery", r.Recover, Nothing, c.Recovering,
    action="recovery.form", operation="formAnew", needs=(_UPDATE_RECOVERY,), errors=("conflict", *_RETRY),
    doc="Recover the store from this node, after the disks of the majority are permanently lost.\n\nIt is rejected "
    "(409) while a majority may exist. The response is sent before the node restarts as the only member. The "
    "others join with empty disks, and older volumes are rejected.",
)
KEYS: Final = Route(
    "GET", "/v1/keys", Nothing, Nothing, c.Keys,
    action="keys.status", operation="keys", needs=(GET_CLUSTER,), cost=10, errors=_BUSY,
    doc="List the IDs and dates of the store's keys. No key is shown.",
)
CHANGE_KEY: Final = Route(
    "POST", "/v1/keys", r.KeyChange, Nothing, c.Keys,
    action="keys.turn", operation="turnKey", needs=(_UPDATE_KEYS,), cost=100,
    errors=("conflict", "too_large", *_RETRY),
    doc="Start to rotate a key, or retire an old one that is no longer needed.\n\nThe response is sent when the "
    "rotation has started. It continues automatically, and GET shows the progress.",
)
SET_KMS: Final = Route(
    "PUT", "/v1/keys/kms", r.KmsChange, Nothing, c.Keys,
    action="keys.kms", operation="setKms", needs=(_UPDATE_KMS,), cost=100,
    errors=("conflict", "too_large", *_RETRY),
    doc="Encrypt the identity with the nodes' KMS plugin, or store it in plaintext again.\n\nEnabling is rejected "
    "(409) unless the plugin of every node works. Disabling needs no KMS and no quorum.",
)
SAVE_BACKUP: Final = Route(
    "GET", "/v1/backup", Nothing, q.ReadQuery, bytes,
    action="backup.save", operation="saveBackup", needs=(GET_BACKUP,), cost=100, streams=True,
    errors=("conflict", *_RETRY),
    doc="Download an encrypted point-in-time backup of the whole store (docs/backup.md).\n\nIt is "
    "complete only if its last chunk arrived, so verify it. A store without a recovery key returns 409.",
)
VERIFY_BACKUP: Final = Route(
    "POST", "/v1/backup/verify", bytes, Nothing, c.Backup,
    action="backup.verify", operation="verifyBackup", needs=(GET_BACKUP,), cost=100, streams=True,
    errors=("conflict", *_RETRY),
    doc="Decrypt every value in a backup of this store, and report what the backup contains.",
)
RESTORE: Final = Route(
    "POST", "/v1/backup/restore", bytes, q.RestoreQuery, c.Restored,
    action="backup.restore", operation="restoreBackup", needs=(UPDATE_BACKUP,), cost=100, streams=True,
    errors=("not_found", "conflict", "too_large", *_RETRY),
    doc="Restore the secrets of a backup that the store does not have. It is safe to repeat.",
)
SEALING_KEY: Final = Route(
    "GET", "/v1/sealing-key", Nothing, Nothing, c.SealingKey,
    action="seal.key", operation="sealingKey", open=True,
    doc="Get the public key to which values are sealed, so that manifests can be committed to Git.",
)
DOCUMENT: Final = Route(
    "GET", "/v1/openapi.json", Nothing, Ignored, dict[str, Any],
    action="api.document", operation="document", open=True,
    doc="Get this document.",
)
LIVE: Final = Route(
    "GET", "/livez", Nothing, Ignored, str,
    action="probe.live", operation="live", open=True, probe=True,
    doc="Check that the process responds.",
)
READY: Final = Route(
    "GET", "/readyz", Nothing, Ignored, str,
    action="probe.ready", operation="ready", open=True, probe=True, errors=("unavailable",),
    doc="Check that this node can serve requests. If it cannot, the response is one line with the reason.",
)
# fmt: on

ROUTES: Final[tuple[AnyRoute, ...]] = tuple(route for route in dict(globals()).values() if isinstance(route, Route))
"""Every route that is declared above, in order."""
BY_ACTION: Final = {route.action: route for route in ROUTES}
