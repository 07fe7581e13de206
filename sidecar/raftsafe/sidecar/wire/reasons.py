"""Defines every reason why something is refused, withheld or missing, for the node, the sidecar and `safe`.

Scripts and dashboards match on the codes, so a code never changes. Each has a row in docs/troubleshooting.md, or in
docs/internals/codes.md if its message says enough. So do the codes that only one program uses: the errors of `safe`
itself, and the Events of SafeSecrets and canaries.

If only a rendered file does not fit into the volume of a running pod, the code is `render_failed`, not `no_space`.
"""

from typing import Any, Final, NamedTuple

from raftsafe.sidecar.wire import names


class Reason(NamedTuple):
    """A reason code, and its text in each place that shows it. A field is empty where the code has no text."""

    code: str
    status: int = 0
    """The HTTP status of the admin API's response."""
    title: str = ""
    """The title of the admin API's response."""
    hint: str = ""
    """The default hint of the admin API's response."""
    removes: bool = False
    """Whether a node may remove a secret from a pod for this reason, with GONE."""
    denied: str = ""
    """The message in DENIED, for a sidecar that does not get a secret."""
    remedy: str = ""
    """The advice of `safe explain`. {name} is the secret, and {workload} the workload that requests it."""
    rollout: str = ""
    """The text of `safe rollout status` for a pod without the newest version."""
    event: str = ""
    """The reason of the pod's Kubernetes Event, unless event() derives it from the code."""
    note: str = ""
    """The message of that Event. {detail} is what the sidecar reported, and {node} the store node that serves the
    pod.
    """


TABLE: Final[list[Reason]] = []


def _reason(code: str, status: int = 0, title: str = "", hint: str = "", **more: Any) -> str:
    """Add a reason to TABLE, and return its code."""
    TABLE.append(Reason(code, status, title, hint, **more))
    return code


def _event(code: str, note: str) -> str:
    """Add a reason that appears only as a Kubernetes Event to TABLE, and return its code."""
    return _reason(code, event=code, note=note)


# fmt: off

# -- a request --
INVALID: Final = _reason(
    "invalid", 400, "Invalid request", "see /v1/openapi.json, or `safe COMMAND --help`")
UNAUTHENTICATED: Final = _reason(
    "unauthenticated", 401, "The token was not accepted",
    "send the header Authorization: Bearer <token>, with a token issued for the audience raftsafe-admin")
FORBIDDEN: Final = _reason(
    "forbidden", 403, "Not allowed",
    "ask someone who can bind roles in this namespace; `kubectl auth can-i` shows your permissions")
METHOD_NOT_ALLOWED: Final = _reason(
    "method_not_allowed", 405, "Method not allowed", "see /v1/openapi.json for the methods of each route")
TOO_LARGE: Final = _reason(
    "too_large", 413, "Too large",
    "split it into several secrets, or store larger data elsewhere, encrypted with a key from the store",
    denied=f"one sidecar holds at most {names.MAX_SECRETS} secrets: list only the ones it needs")
KEY_REUSED: Final = _reason(
    "key_reused", 422, "Idempotency-Key reused", "generate a new key for each change")
TOO_MANY_REQUESTS: Final = _reason(
    "too_many_requests", 429, "Too many requests", "wait for the time in Retry-After, and send fewer requests")
VERSION: Final = _reason(
    "version",  # the node refuses a sidecar that is too old or too new
    rollout="its sidecar is too old for this store: recreate the pod")

# -- a token: the admin API answers all of them like `unauthenticated` --
TOKEN_MALFORMED: Final = _reason("token_malformed")
TOKEN_EXPIRED: Final = _reason("token_expired")
TOKEN_NOT_YET_VALID: Final = _reason("token_not_yet_valid")
TOKEN_AUDIENCE: Final = _reason("token_audience")
TOKEN_ISSUER: Final = _reason("token_issuer")
TOKEN_SIGNATURE: Final = _reason("token_signature")
TOKEN_KEY_UNKNOWN: Final = _reason("token_key_unknown")
TOKEN_SUBJECT: Final = _reason("token_subject")
TOKEN_UNBOUND: Final = _reason("token_unbound")  # it names no pod, and the store requires that
TOKEN_REVOKED: Final = _reason("token_revoked")  # the cluster says that its pod or service account is gone
TOKEN_REJECTED: Final = _reason("token_rejected")  # the API server does not accept an admin's token

# -- a secret --
NOT_FOUND: Final = _reason(
    "not_found", 404, "Not found", "check the name",
    removes=True, denied="there is no such secret", remedy="check the name, or create it with `safe put {name}`")
NOT_GRANTED: Final = _reason(
    "not_granted", 403, "Not granted", "`safe explain NAMESPACE/SERVICEACCOUNT SECRET` shows why",
    removes=True, denied="it is not granted to this service account", remedy="safe grant {name} {workload}",
    rollout="not granted")
NOT_YET_VALID: Final = _reason(
    "not_yet_valid", 409, "Not valid yet", "wait, or change its validity window",
    removes=True, denied="it is not valid yet", remedy="wait, or run `safe patch {name} --not-before never`",
    rollout="not valid yet")
DELETED: Final = _reason(
    "deleted", 410, "The secret is deleted", "undelete it first, or put a new value",
    removes=True, denied="it has been deleted", remedy="safe undelete {name}, or put a new value")
EXPIRED: Final = _reason(
    "expired", 410, "The secret has expired", "change its validity window, or put a new value",
    removes=True, denied="it has expired", remedy="put a new value, or run `safe patch {name} --expires TIME`",
    rollout="expired")
CONFLICT: Final = _reason(
    "conflict", 409, "Conflict with what is stored", "read the current version, then retry if it still applies")

# -- the store --
NO_QUORUM: Final = _reason(
    "no_quorum", 503, "No quorum", "wait for a majority of the nodes; `safe status` shows each of them")
UNAVAILABLE: Final = _reason(
    "unavailable", 503, "Temporarily unavailable", "try again in a moment, or use another node")
VOLUME_FULL: Final = _reason(
    "volume_full", 507, "The volumes are full", "purge secrets, or expand the nodes' volumes")
SEALED: Final = _reason(
    "sealed", 503, "The store is sealed", "see the node's log for the missing key",
    denied="this node cannot decrypt it with the keys that it has")
INTERNAL: Final = _reason("internal", 500, "Internal error")  # the hint names the request
NODE_BEHIND: Final = _reason("behind")
"""The node's index is below what the sidecar has seen, so the sidecar accepts nothing from it. If that holds for every
node, the store was restored from an older backup. It has the same code as POD_BEHIND.
"""

# -- a pod: the state of its files, and of a rollout --
NO_SPACE: Final = _reason(
    "no_space", rollout="its volume is full", event="VolumeFull",
    note="the memory volume is full, and the last good files are kept; increase the annotation raftsafe.io/size")
WRITE_FAILED: Final = _reason(
    "write_failed", rollout="its volume is not writable", event="VolumeNotWritable",
    note="the sidecar cannot write to its volume, and the last good files are kept; see its log")
RENDER_FAILED: Final = _reason(
    "render_failed", rollout="rendering failed", event="RenderFailed",
    note="a file could not be rendered, and is outdated or absent: {detail}")
APPLIER: Final = _reason(
    "waiting_for_applier",
    denied="its applier has not confirmed a version yet: `safe doctor` says why",
    remedy="`safe get {name}` shows what the applier waits for",
    rollout="it gets the version when the applier has confirmed it")
CANARY_WAIT: Final = _reason(
    "canary_wait", rollout="it starts when the first pods of a canary have passed")
"""A node refuses the HELLO of a new pod with this code. It is no failure, and the sidecar keeps asking."""
NOT_CURRENT: Final = _reason(
    "not_current", denied="this pod is its applier, and applications may use other values than this node has")
NOT_PLACED: Final = _reason("not_placed")  # the secret was received, but is not in the files yet
POD_BEHIND: Final = _reason("behind", rollout="has not received it yet")
"""The pod has an older version than the store. It has the same code as NODE_BEHIND."""
AHEAD: Final = _reason(
    "ahead",
    rollout="has a version that this store does not know, from another store or before a restore: recreate the pod")
STALE: Final = _reason(
    "stale", rollout="its node has no quorum or is lagging", event="Stale",
    note="{node}, which serves this pod, has no quorum or is lagging: its files may be out of date; see `safe status`")
DISCONNECTED: Final = _reason(
    "disconnected", rollout="not connected", event="SidecarNotConnected",
    note="this pod's sidecar is not connected to any node; its files are unchanged. Its log shows why (kubectl logs "
    "-n {namespace} {pod} -c raftsafe-sidecar, or -c raftsafe-init while that runs): a rejected token, no route to "
    "port 8400 of the nodes (check NetworkPolicies and DNS), or another store's CA")

# -- a pod: reasons that appear only as Events --
NOT_INJECTED: Final = _event(
    "NotInjected",
    "this pod has raftsafe.io/inject, but was created without the sidecar; delete it so that it is recreated")
RESTARTS_OFF: Final = _event(
    "RestartsOff",
    "this pod requests a restart when its secrets change, but safe-control lacks the permission: apply the "
    "manifests of `safe install --restart-workloads`")
RESTART_DUE: Final = _event(
    "RestartDue", "its secrets have changed, but it still runs with the old ones: check the rollout of its workload")
NOT_RESTARTED: Final = _event(
    "NotRestarted", "its secrets have changed, but {workload} is not being restarted: {detail}")
NOTIFY_FAILED: Final = _event("NotifyFailed", "new files are in place but notifying the application failed: {detail}")
NOT_WELL: Final = _event("NotWell", "the application is unhealthy with its current files: {detail}")

# fmt: on

GONE: Final = frozenset(reason.code for reason in TABLE if reason.removes)
"""The codes of GONE. A client accepts no other code for a removal."""
NOT_WAITED_FOR: Final = frozenset({NOT_GRANTED})
"""A pod in one of these states does not get the secret, and a rollout does not wait for it."""
STATUS: Final = {reason.code: reason.status for reason in TABLE if reason.status}
TITLES: Final = {reason.code: reason.title for reason in TABLE if reason.title}
HINTS: Final = {reason.code: reason.hint for reason in TABLE if reason.hint}
DENIED: Final = {reason.code: reason.denied for reason in TABLE if reason.denied}
REMEDIES: Final = {reason.code: reason.remedy for reason in TABLE if reason.remedy}
ROLLOUT: Final = {reason.code: reason.rollout for reason in TABLE if reason.rollout}
EVENTS: Final = {reason.code: reason.event for reason in TABLE if reason.event}
NOTES: Final = {reason.code: reason.note for reason in TABLE if reason.note}

UNRESOLVED: Final = "its name cannot be resolved"
TIMED_OUT: Final = "timed out"
"""Two reasons why a connection fails. `safe` looks for these words in a sidecar's log and receipts."""


class NotifyWords:
    """The parts of a notification's error. Receipts have no field for them, so other programs look for the words."""

    ANSWERED: Final = ": the answer was "
    REFUSED: Final = ": connection refused"
    NO_PROCESS: Final = "no process "
    NOT_RUNNING: Final = " is running in the pod"
    REMEDY: Final = "; to fix it, "


def event(code: str) -> str:
    """Return the Kubernetes Event reason for a code.

    A code without one, including an unknown code from a newer node, describes a missing secret: not_granted becomes
    SecretNotGranted.
    """
    return EVENTS.get(code) or "Secret" + "".join(word.capitalize() for word in code.split("_"))


def grant_remedy(name: str, workload: str, command: str) -> str:
    """Return the advice for a secret that a workload is not granted. `command` grants it.

    A pod can name any secret, so that is no reason to hand over one from another namespace.
    """
    owner = name.partition("/")[0]
    if workload.startswith(f"{owner}/"):
        return command
    return f"correct the name in the pod's annotations, or ask the owners of namespace {owner} whether to run {command}"


def is_rejection(error: str) -> bool:
    """Return whether a notification error means that the application answered, but not with a 2xx status."""
    return NotifyWords.ANSWERED in error


def is_wait_for_room(error: str) -> bool:
    """Return whether a health check got the status 425, with which an applier waits for room for a third login."""
    return error.endswith(f"{NotifyWords.ANSWERED}425")


def is_absence(error: str) -> bool:
    """Return whether a notification error means that the application's process or port did not exist."""
    return error.endswith(NotifyWords.REFUSED) or error.startswith(NotifyWords.NO_PROCESS)
