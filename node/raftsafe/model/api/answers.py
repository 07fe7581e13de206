"""Declares the admin API's responses about secrets and pods, for the handlers, OpenAPI and the client.

Responses to changes are in answers_changes.py, and those about the whole store in answers_cluster.py.

A client also reads responses from older and newer nodes. So a field that was added after its route has a default: what
an older node means by omitting it, or UNSET if the client must know that it was omitted. Limits and enum values are not
enforced.
"""

from typing import Annotated, Final, get_args

from msgspec import UNSET, Meta, Struct, UnsetType

from raftsafe.model.attributes import Attributes
from raftsafe.model.basic import Mark, limits_of
from raftsafe.model.canaries import Cause, Evidence, Gap, Step, Waiver, Way
from raftsafe.model.errors import SUBCODES
lazy from raftsafe.sidecar.settings.notify_rule import RESTART_DUE

UNDONE_BY: Final = "undone by "

# The start of a `Standing.detail` that holds the error of the pod's latest notification.
NOTIFY_DETAIL: Final = "notify: "

NOTIFY_KINDS: Final = ("none", "signal", "http", "restart")
"""The ways in which a sidecar reports that its application learns of a new value."""

HIDDEN: Final = "(other)"
"""Replaces the namespace of a pod that the caller may not see. It is not a valid namespace name."""


def doc(description: str) -> Meta:
    """Return the annotation that gives a field its OpenAPI description."""
    return Meta(description=description)


def one_of(*values: str, description: str | None = None) -> Meta:
    """Annotate an enum that a newer node may extend: OpenAPI lists the values, but any string decodes."""
    return Meta(description=description, extra_json_schema={"enum": list(values)})


class Answer(Struct, frozen=True, kw_only=True, dict=True):
    # `dict`: the client keeps the original JSON beside the fields, for --json.
    pass


Time = Annotated[int, doc("Milliseconds since 1970-01-01 UTC."), limits_of("Millis")]
SecretName = Annotated[str, doc("namespace/name")]
Workloads = Annotated[tuple[str, ...], doc("namespace/serviceaccount; either part may be *."), limits_of("Grants")]
Untried = Annotated[
    bool, doc("It went to all pods without the canary that it should have had: none could test it, or it was skipped.")
]
NoCanary = Annotated[bool, doc("Only if it is `untried` because it was written with `no_canary`.")]


GAPS: Final = {
    Gap.JOB: "is not waited for, because its pods run to completion",
    Gap.NO_RESTART: "reads it only at startup, and lacks `raftsafe.io/notify: restart`",
    Gap.WRONG_PORT: "has a check on a port that no pod in its namespace serves",
    Gap.NO_SIDECAR: "has only an init container",
    Gap.UNNAMED: "does not name the secret, and was not waited for",
    Gap.FILE_ONLY: "only gets the file, and nothing shows that it reads the file again",
    Gap.NO_WORKLOAD: "is of a kind that safe-control does not restart",
    Gap.RESTARTS_OFF: "cannot be restarted, because safe-control lacks the permission",
    Gap.PAUSED: "is paused, or its update strategy keeps its pods",
    Gap.CANNOT_START: "is not restarted, because a new pod would wait for another secret or a rendered file",
    Gap.UNREADY_POD: "replaces no pod while one is not Ready",
    Gap.CUT_OFF: "has no pod that is connected to the store",
    Gap.NO_POD: "has not started a new pod",
    Gap.GONE: "was scaled to zero or deleted",
    Gap.TOO_MANY: "is one of more workloads than a canary tries",
    Gap.UNHEALTHY: "was already unhealthy",
    Gap.STALLED: "has not brought the version to all its pods",
    Gap.SLOW_PROBES: "has probes that can act later than the canary waits",
    Gap.UNCHECKED: "was not checked",
    Gap.UNREAD: "is not known to be read by any pod",
}
"""The words for each reason why a workload has not tried a version."""


class CanaryWorkload(Answer, frozen=True, kw_only=True):
    """A workload that has not tried a version, or not fully."""

    workload: Annotated[str, doc("namespace/Kind/name; for the reason unread, namespace/field/NAME.")]
    reason: Annotated[str, one_of(*Gap)]

    @property
    def namespace(self) -> str:
        return self.workload.partition("/")[0]

    @property
    def description(self) -> str:
        kind, _, name = self.workload.partition("/")[2].rpartition("/")
        words = GAPS[Gap(self.reason)] if self.reason in Gap else self.reason
        return f"{kind or 'workload'} {self.namespace}/{name} {words}"


SkippedWorkloads = Annotated[
    tuple[CanaryWorkload, ...], doc("The first 64 workloads that the canary of this version has not fully tested.")
]
CanaryWorkloadName = Annotated[
    str, doc("namespace/Kind/name. Pods without an owner are grouped as namespace/ServiceAccount/name.")
]


class FirstPod(Answer, frozen=True, kw_only=True):
    """One entry of a canary's plan: a workload that gets what the version changes, and its pod that goes first."""

    workload: CanaryWorkloadName
    way: Annotated[str, one_of(*Way)] = Way.RESTART
    turn: Annotated[int, doc("A workload goes after those with a lower number.")] = 0
    step: Annotated[str, one_of(*Step)] = Step.WANTED
    evidence: Annotated[str, one_of(*Evidence, description="What would show a wrong value.")] = Evidence.NONE
    pod: Annotated[str, doc("namespace/name; empty while there is none.")] = ""
    uid: Annotated[str, doc("The UID of that pod.")] = ""
    watched_until_ms: Annotated[Time, doc("In the step watched: when the pod has passed.")] | UnsetType = UNSET
    obstacle: Annotated[str, one_of("", *Gap, description="Why it has no first pod.")] = ""
    blocking_pod: Annotated[str, doc("For the obstacle unready_pod, namespace/name of that pod.")] = ""
    is_required: Annotated[bool, doc("The version is not released until this workload has tried it.")] = False
    is_failing: Annotated[bool, doc("Its pods with the previous version are unready, or fail their check.")] = False
    restart_generation: Annotated[
        int, doc("safe-control restarts the workload if its metadata.generation is this one; 0 for no restart.")
    ] = 0
    replaced_uid: Annotated[str, doc("If set, safe-control deletes only the pod with this UID instead.")] = ""

    @property
    def namespace(self) -> str:
        return self.workload.partition("/")[0]


class Canary(Answer, frozen=True, kw_only=True):
    """A version that is being tried: pods in the canary have `version`, and all others have `before`."""

    version: int
    before: int
    wave: Annotated[int, doc("1: only first pods get the version. 2: all pods get it, and it can still be undone.")]
    waves: int
    pod: Annotated[str, doc("namespace/name of the first pod; empty until one has it.")]
    since_ms: Annotated[Time, doc("When it last advanced, or was undone.")]
    state: Annotated[
        str, one_of("running", "undone", description="undone: all pods were rolled back; shown until the next write.")
    ]
    why: Annotated[str, doc("Why it was undone, in words.")]
    absent: Annotated[bool, doc("The secret was deleted before the canary, so the other pods get nothing.")] = False
    not_before_ms: Annotated[Time, doc("No pod joins it before this time.")] | UnsetType = UNSET
    is_planned: Annotated[bool, doc("The leader has stored its plan, which is `first_pods`.")] = False
    first_pods: Annotated[tuple[FirstPod, ...], doc("The plan, in the order of the turns.")] = ()
    is_blocked: Annotated[
        bool,
        doc("It waits for a user: a required workload has an obstacle, or no workload can prove the version."),
    ] = False
    behind: Annotated[str, doc(f"The secret whose canary comes first in one of its workloads, or {HIDDEN}.")] = ""
    pause: (
        Annotated[str, one_of("paused", "resumed", description="paused: it stops at one pod of each workload.")]
        | UnsetType
    ) = UNSET
    is_rotation: Annotated[bool, doc("It tries a step of a rotation, and no user's write.")] | UnsetType = UNSET
    before_expires_ms: Annotated[Time, doc("When the pods outside the canary lose `before`.")] | UnsetType = UNSET

    @property
    def is_paused(self) -> bool:
        return self.pause == "paused"

    @property
    def is_released(self) -> bool:
        """Whether all pods get the version."""
        return self.wave == self.waves


LastCanary = Annotated[Canary | None, doc("null: there is no canary, or the last one succeeded.")]


class Proof(Answer, frozen=True, kw_only=True):
    """A first pod that has stayed healthy with a version."""

    workload: CanaryWorkloadName
    pod: Annotated[str, doc("namespace/name; empty if the verdict was stored below storage level 17.")]
    evidence: Annotated[str, one_of(*Evidence)]

    @property
    def namespace(self) -> str:
        return self.workload.partition("/")[0]


class CanaryVerdict(Answer, frozen=True, kw_only=True):
    """How the canary of a version has ended. Only the fields of its outcome are filled in."""

    version: int
    outcome: Annotated[str, one_of("passed", "undone", "untried")]
    proofs: Annotated[tuple[Proof, ...], doc("passed: at least one, the strongest first.")] = ()
    gaps: Annotated[tuple[CanaryWorkload, ...], doc("passed, untried: what was not tested.")] = ()
    cause: Annotated[str, one_of("", *Cause, description="undone: why.")] = ""
    pod: Annotated[str, doc("undone: namespace/name of the pod that has failed, if one has.")] = ""
    was_held: Annotated[bool, doc("undone: that pod was held, and never became Ready.")] = False
    detail: Annotated[
        str, doc("undone: the answer of the check, the container's exit, the other secret, or a user's reason.")
    ] = ""
    partner: Annotated[str, doc("undone: a secret that was written together with it, and may be the cause.")] = ""
    waiver: Annotated[str, one_of("", *Waiver, description="untried: why all pods get it.")] = ""
    by: Annotated[str, doc("The Kubernetes user who has undone or promoted it, if one has.")] = ""

    @property
    def namespace(self) -> str:
        """The namespace of the pod that has failed, or ""."""
        return self.pod.partition("/")[0]


LastVerdict = Annotated[
    CanaryVerdict, doc("Of the current version, or of the undone one that it replaces. Absent if it had no canary.")
]

HOLDUPS: Final = {
    "disconnected": "is not connected",
    "behind": "does not have the version",
    "not_notified": "has not completed its notification or health check",
    "unhealthy": "is unhealthy",
    "needs_restart": "reads it only at startup, and has not been restarted yet",
    "no_notify": "may still use the old login (set raftsafe.io/notify to restart, or to none if it rereads its files)",
}
"""Why a step of a rotation waits for a pod."""


class Holdup(Answer, frozen=True, kw_only=True):
    pod: Annotated[str, doc("namespace/name; empty if the cause is not a pod.")]
    reason: Annotated[str, doc(f"For a pod, one of {', '.join(HOLDUPS)}. Otherwise a sentence.")]


class Rotation(Answer, frozen=True, kw_only=True):
    """The state of a secret's generated fields."""

    rotated_ms: Annotated[Time, doc("When the current values became current.")]
    next_ms: Annotated[Time | None, doc("When the next rotation is due; null without a schedule.")]
    step: Annotated[
        str,
        one_of(
            *("idle", "next", "previous", "canary"),
            description="next: pods are receiving the new value. previous: it is current, and the old one is kept. "
            "canary: some pods are testing it, without overlap.",
        ),
    ]
    until_ms: Annotated[Time | None, doc("When the old value is dropped; null while pods are awaited.")]
    waiting: Annotated[tuple[Holdup, ...], doc("The first few things that block the step.")]
    waiting_count: int
    overdue: bool
    failure: Annotated[str, doc("Why the last attempt failed; empty if it did not.")]


APPLIER_OUTSIDE_WINDOW: Final = "does not get it outside its validity window"
APPLIER_CAUSES: Final = {
    "absent": "has no running pod",
    "not_granted": "is not granted the secret",
    "no_verify": "has a pod without raftsafe.io/verify",
    "disconnected": "has a pod that is not connected",
    "behind": "has a pod that does not have the version",
    "provisional": "lacks the version, and does not get it while a pod may still use a value from a lost store",
    "not_notified": "has a pod whose verify has not succeeded yet",
    "unhealthy": "has a pod whose verify fails",
    "needs_restart": "has a pod that reads it only at startup, and has not been restarted yet",
    "unknown": "cannot be checked, because the API server or a store node does not respond",
}
"""Why an applier has not confirmed a version."""


class Applying(Answer, frozen=True, kw_only=True):
    """The applier has not confirmed the newest version."""

    released: Annotated[int, doc("The version that applications get meanwhile; 0 for none.")]
    since_ms: Time
    cause: Annotated[str, one_of("", *APPLIER_CAUSES, description="Empty for the first seconds.")]
    tried: Annotated[int, doc("A newer version that the pods of a canary keep meanwhile.")] | UnsetType = UNSET
    keeps_login: (
        Annotated[bool, doc("The versions that wait accept the released login. Only in a get of the secret.")]
        | UnsetType
    ) = UNSET


class FieldSize(Answer, frozen=True, kw_only=True):
    name: str
    size: int


class Access(Attributes, frozen=True, kw_only=True):
    """The grants and attributes of a secret."""

    grants: Workloads


class Author(Answer, frozen=True, kw_only=True):
    """Who wrote a version."""

    kind: Annotated[
        str,
        one_of(
            "user",
            "serviceaccount",
            "safesecret",
            "schedule",
            "rotation",
            "undo",
            description="schedule: the store began a rotation. rotation: it continued one. undo: a canary was undone.",
        ),
    ]
    name: Annotated[
        str, doc("The Kubernetes user name, or the SafeSecret as namespace/name. Empty if the store acted on its own.")
    ]

    @property
    def namespace(self) -> str:
        """The namespace of the service account that `name` names, or ""."""
        match self.name.split(":"):
            case ["system", "serviceaccount", namespace, _]:
                return namespace
        return ""


class FieldChanges(Answer, frozen=True, kw_only=True):
    """The names of the fields in which a version differs from the one that it replaced."""

    base: Annotated[int, doc("The version that it replaced, or 0 if it is the first.")]
    added: tuple[str, ...] = ()
    changed: tuple[str, ...] = ()
    removed: tuple[str, ...] = ()
    perhaps_changed: Annotated[
        tuple[str, ...], doc("Their size is the same, and comparing them requires permission to read the value.")
    ] = ()


class Version(Answer, frozen=True, kw_only=True):
    version: int
    created_ms: Time
    fields: tuple[FieldSize, ...]
    mark: Annotated[
        str,
        one_of(
            *get_args(Mark),
            description="superseded: replaced during its canary, or before its applier confirmed it. "
            "deleted: the secret was deleted at this version.",
        ),
    ] = ""
    before_restore: Annotated[Access | None, doc("Its grants and attributes when a restore replaced it.")] = None
    continued_in: Annotated[int, doc("The version in which its canary continued.")] | UnsetType = UNSET
    still_current: (
        Annotated[tuple[str, ...], doc("With compare=true: its fields whose values are still delivered.")] | UnsetType
    ) = UNSET
    repeated: Annotated[bool, doc("The value outside a canary has been the same since.")] | UnsetType = UNSET
    restores: Annotated[int, doc("The version that this rollback has copied, if it is kept.")] | UnsetType = UNSET
    author: Annotated[Author, doc("Absent if it was written below storage level 15.")] | UnsetType = UNSET
    imported: Annotated[bool, doc("It is a copy of a Kubernetes Secret.")] | UnsetType = UNSET
    changes: Annotated[FieldChanges, doc("Absent if the version that it replaced is not kept.")] | UnsetType = UNSET
    verdict: Annotated[CanaryVerdict, doc("Absent unless its canary has ended.")] | UnsetType = UNSET
    restored: (
        Annotated[bool, doc("A restore made its `changes`. `author` and `created_ms` are those in the backup.")]
        | UnsetType
    ) = UNSET


class History(Answer, frozen=True, kw_only=True):
    name: SecretName
    deleted: bool
    canary: LastCanary = None
    versions: Annotated[tuple[Version, ...], doc("Newest first.")]
    previous_removed: (
        Annotated[bool, doc("A quota has removed the previous version, so a rollback must name its version.")]
        | UnsetType
    ) = UNSET


class Value(Answer, frozen=True, kw_only=True):
    name: SecretName
    version: int
    fields: Annotated[dict[str, bytes], doc("Field name -> value in base64."), limits_of("Values")]
    waits_for_applier: Annotated[bool, doc("Applications do not get this version yet.")] | UnsetType = UNSET

    def __repr__(self) -> str:
        return f"<Value of {self.name}>"


class Delivered(Answer, frozen=True, kw_only=True):
    """How many of this node's sidecars hold the current version, and how many an older one."""

    current: int
    older: int


class Expiry(Answer, frozen=True, kw_only=True):
    """The lifetime of the certificates in one field, or of a secret's validity window."""

    field: Annotated[str, doc("Empty for the validity window.")]
    starts_ms: int
    ends_ms: Annotated[int, doc("Milliseconds since 1970-01-01 UTC. A trust store ends with its last certificate.")]


class LoginRisks(Answer, frozen=True, kw_only=True):
    """The logins that a rotation will break."""

    fields: Annotated[tuple[str, ...] | None, doc("They contain a rotating password; null if you may not know.")] = None
    suspected_fields: Annotated[tuple[str, ...], doc("They have a password of the same length, as in a URL.")] = ()
    error: Annotated[str, doc("Why the check is incomplete; empty if it is complete.")] = ""


class Secret(Attributes, frozen=True, kw_only=True, dict=True):
    """The metadata of a secret."""

    name: SecretName
    version: int
    created_ms: Time
    updated_ms: Time
    fields: tuple[FieldSize, ...]
    grants: Workloads
    deleted: bool
    index: Annotated[int, doc("The log index of its last change.")]
    canary: LastCanary = None
    untried: Untried = False
    skipped: SkippedWorkloads | UnsetType = UNSET
    verdict: LastVerdict | UnsetType = UNSET
    rotation: Annotated[Rotation, doc("Only if it has generated fields.")] | UnsetType = UNSET
    applying: Annotated[Applying, doc("Only while it waits for its applier.")] | UnsetType = UNSET
    delivered: Annotated[Delivered, doc("Only with delivered=true.")] | UnsetType = UNSET
    certificates: Annotated[tuple[Expiry, ...], doc("Only if it has any, and not in a list.")] | UnsetType = UNSET
    expiring: (
        Annotated[tuple[Expiry, ...], doc("Only with expiring=true: what has ended or ends soon in pods.")] | UnsetType
    ) = UNSET
    misgenerated: (
        Annotated[
            tuple[str, ...],
            doc(
                "Fields whose values a release before 0.4.0 drew from the characters that [^...] excludes. Only in a "
                "list with generated=true, for a secret with such a pattern, if the caller may read its values."
            ),
        ]
        | UnsetType
    ) = UNSET
    risks: Annotated[LoginRisks, doc("Only with risks=true, an applier and generated fields.")] | UnsetType = UNSET
    no_canary: NoCanary | UnsetType = UNSET
    verified: Annotated[bool, doc("A workload of its namespace uses it, and has `raftsafe.io/verify`.")] = False

    @property
    def tries_changes(self) -> bool:
        """Whether each change of what pods see gets a canary, unless its write has `no_canary`."""
        return self.requires_canary(verified=self.verified)

    @property
    def tries_rotations(self) -> bool:
        return bool(self.rotate_canary) or self.tries_changes


class Page(Answer, frozen=True, kw_only=True):
    secrets: tuple[Secret, ...]
    next: Annotated[str | None, doc("Pass it as `after` to get the next page; null on the last page.")]


class Verdict(Answer, frozen=True, kw_only=True):
    """Whether a workload gets a secret."""

    secret: SecretName
    allowed: bool
    code: Annotated[str, doc("Why it is not allowed; empty if it is.")]
    rule: Annotated[str, doc("The grant that matches the workload; empty if none does.")]
    wildcard: Annotated[bool, doc("That grant matches other workloads too.")]
    version: Annotated[int, doc("0 if there is no such secret, or its applier has confirmed no version yet.")]
    detail: str
    hint: str


class Explained(Answer, frozen=True, kw_only=True):
    workload: str
    verdicts: tuple[Verdict, ...]
    total: Annotated[int, doc("The total number of verdicts, including those beyond the limit.")]


class Pod(Answer, frozen=True, kw_only=True):
    pod: str
    namespace: Annotated[str, doc(f"{HIDDEN} if you may not see it; pod and serviceaccount are then placeholders.")]
    serviceaccount: str
    node: Annotated[str, doc("The store node that serves it.")]
    connected: Annotated[bool, doc("false: it recently disconnected from this node.")]
    since_ms: Annotated[Time, doc("When it connected or disconnected.")]
    at_ms: Annotated[Time, doc("When it last reported its versions; 0 if only when it connected.")]
    notify_kind: Annotated[
        str,
        doc("How its application is notified: none, signal, http or restart. Before 0.5.0, empty until one is `sent`."),
    ] = ""
    verifies: Annotated[bool, doc("Its sidecar reports that it has a `verify` check.")] = False
    holds: Annotated[bool, doc("Its sidecar reports that its `verify` check has `hold=yes`.")] = False


Trouble = Annotated[str | None, doc("What failed and why; null if the sidecar is too old to report it.")]


class Sidecar(Pod, frozen=True, kw_only=True):
    """What a sidecar last reported to this node."""

    index: int
    placed: Annotated[dict[str, int], doc("Secret -> the version in its files.")]
    want: Annotated[tuple[str, ...], doc("The secrets it requests; empty for all that are granted.")]
    optional: Annotated[tuple[str, ...], doc("Secrets in `want` or `named` that it does not wait for.")] = ()
    pinned: Annotated[tuple[str, ...], doc("Secrets that the application reads only at startup; * for all.")] = ()
    tries_at_startup: Annotated[bool, doc("A new pod like this one can start with a version that is on trial.")] = False
    named: Annotated[
        tuple[str, ...], doc("If `want` is empty: the secrets that its variables and files refer to.")
    ] = ()
    error: Annotated[str, doc("A stable code; empty if there is no error.")]
    stale: bool
    left: Annotated[bool, doc("It shut down cleanly.")]
    mode: Annotated[str, one_of("run", "init")]
    agent: str
    render: Trouble
    notify: Trouble
    notified: int | None
    notify_failed: int | None
    staleness_ms: int | None
    told: Annotated[
        int | None,
        doc("The index of the last change that the application was notified of; null if the sidecar is too old."),
    ] = None
    unwell: Trouble = None
    notify_check: Annotated[
        str | None, doc("Why a signal would not reach the application now, which may still be starting.")
    ] = None
    started: Annotated[
        dict[str, int] | None,
        doc("Pinned secrets that changed after startup -> the version in use, 0 for none; null if unknown."),
    ] = None
    missing: Annotated[
        tuple[str, ...] | None, doc("Secrets that a new pod would wait for, if this one has pinned or replaced ones.")
    ] = None
    denied: Annotated[dict[str, str], doc("Secret -> the code of the reason why it is not delivered.")] = {}
    former: Annotated[tuple[str, ...], doc("Secrets whose files are from a former store, and not in `placed`.")] = ()


class Standing(Pod, frozen=True, kw_only=True):
    """The status of one pod in the rollout of a secret."""

    version: Annotated[int | None, doc("The version in its files; null for none.")]
    reason: Annotated[
        str,
        doc(
            "Empty if its files have the version it should have. Otherwise behind, ahead, stale, disconnected, "
            "render_failed, no_space, write_failed, not_granted, not_yet_valid or expired."
        ),
    ]
    detail: str
    counts: Annotated[bool, doc("false: it is not waited for (not granted, left out, or gone for two minutes).")]
    in_canary: Annotated[bool, doc("It is in the canary of a new version.")] = False
    well: Annotated[bool | None, doc("Whether its application is healthy with that version; null if unknown.")] = None
    unwell: Annotated[str, doc("Why it is unhealthy.")] = ""
    pinned: Annotated[bool, doc("Its application reads the secret only at startup.")] = False
    in_use: Annotated[
        int | None, doc("If pinned: the version that its application started with, 0 for none; null if unknown.")
    ] = None
    init: Annotated[bool, doc("It has only an init container.")] = False
    started_on_trial: Annotated[
        bool, doc("It started with the version on trial. Its readiness in Kubernetes decides, so `well` is never true.")
    ] = False
    tries_at_startup: Annotated[
        bool | None, doc("A new pod like this one can start with a version on trial; null if the node is too old.")
    ] = None
    outside_canary: Annotated[
        bool, doc("It is the applier, or reads its secrets at startup and does not use this one.")
    ] = False
    login_ended: Annotated[bool, doc("The secret does not accept the values of `in_use` any more.")] | UnsetType = UNSET
    lacks_secret: Annotated[bool, doc("A new pod like this one would wait for a missing secret.")] | UnsetType = UNSET
    cannot_start: Annotated[bool, doc("It would wait for a secret, or for a rendered file.")] | UnsetType = UNSET
    held: Annotated[str, doc("While `hold=yes` keeps it from becoming Ready: the last answer of `verify`.")] = ""
    held_version: Annotated[int, doc("The version of this secret for which it is held; 0 for none.")] = 0
    verified: Annotated[bool, doc("It was held for the newest version, and `verify` has passed with it.")] = False
    is_checking: Annotated[bool, doc("`verify` has no result for its newest files yet.")] | UnsetType = UNSET
    is_unread: Annotated[bool, doc("Its application has not opened the file since it changed.")] | UnsetType = UNSET

    @property
    def is_restart_due(self) -> bool:
        """Return whether the pod has asked for a restart."""
        return self.detail == NOTIFY_DETAIL + RESTART_DUE

    @property
    def notification_failed(self) -> bool:
        """Return whether the pod's latest notification failed. Waiting for a restart is not a failure."""
        return self.detail.startswith(NOTIFY_DETAIL) and not self.is_restart_due


class LostMember(Answer, frozen=True, kw_only=True):
    """A member that this node lost contact with, and those of its pods that have not reconnected."""

    node: str
    since_ms: Time
    pods: tuple[Standing, ...]


class PausedWorkload(Answer, frozen=True, kw_only=True):
    """A workload that gets what the version of a paused canary changes."""

    workload: Annotated[str, doc("namespace/Kind/name")]
    pod: Annotated[str, doc("namespace/name of its pod that is Ready with the version; empty if it has none.")] = ""
    uid: Annotated[str, doc("The UID of that pod.")] = ""

    @property
    def namespace(self) -> str:
        return self.workload.partition("/")[0]


class Pause(Answer, frozen=True, kw_only=True):
    """The pods at which a paused canary has stopped."""

    pods: Annotated[tuple[str, ...], doc("namespace/name of the pods that are Ready with the version.")]
    complete: Annotated[bool, doc("No other pod is starting with the version, or is about to get it.")]
    workloads: tuple[PausedWorkload, ...] = ()


class Rollout(Answer, frozen=True, kw_only=True):
    """One node's view of a rollout."""

    name: SecretName
    version: Annotated[int, doc("The newest version that this node knows.")]
    index: int
    node: str
    stale: Annotated[bool, doc("This node has no quorum or is lagging, so it may lack newer versions.")]
    members: Annotated[tuple[str, ...], doc("The nodes that serve pods.")]
    current: Annotated[
        int, doc("The number of pods that are up to date, including those that keep `canary.before` during a canary.")
    ]
    total: Annotated[int, doc("The number of pods that are waited for.")]
    canary: LastCanary = None
    untried: Untried = False
    skipped: SkippedWorkloads = ()
    verdict: LastVerdict | UnsetType = UNSET
    applying: Applying | UnsetType = UNSET
    pods: tuple[Standing, ...]
    init_pods: Annotated[
        tuple[Standing, ...], doc("Init-mode pods of the last day: the latest of each service account and version.")
    ] = ()
    lost: tuple[LostMember, ...] = ()
    pause: Annotated[Pause, doc("Only while the canary is paused and planned.")] | UnsetType = UNSET
    no_canary: NoCanary | UnsetType = UNSET


class Problem(Answer, frozen=True, kw_only=True):
    """An error, in the format of RFC 9457."""

    type: str = ""
    title: str = ""
    status: int = 0
    detail: str = ""
    code: Annotated[str, doc("A stable code. It is token_* if a token was not accepted.")] = ""
    subcode: Annotated[
        str | UnsetType,
        one_of(*SUBCODES, description="Narrows down the code of some errors."),
    ] = UNSET
    hint: str = ""
    request_id: str = ""
