"""Decides what a pod proves about a new value of a secret. Pure.

A pod has *tried* a value if its application started with it, passed `verify` with it, or was notified of it. A pod that
has merely received the file can fail a canary, but proves nothing. A *gap* is a reason why a wrong value could go
unnoticed in a pod.
"""

import enum
from typing import TYPE_CHECKING, Final, NamedTuple

lazy from raftsafe.model.kube.workload import JOB_KINDS, RESTARTABLE_KINDS

if TYPE_CHECKING:
    from raftsafe.model.api.answers import Standing

NOTIFY_KINDS: Final = ("none", "signal", "http", "restart")
MIN_WAVE_SECONDS: Final = 5.0
"""The shortest duration of a wave. An application that has received a bad password needs a moment to notice."""
MAX_OBSERVATION_SECONDS: Final = 300.0
"""How long a canary waits for the probes of a pod at most."""
SLOW_PROBES: Final = "slow_probes"
"""The reason with which a canary lists a workload whose probes it does not, or did not, wait for to the end."""
UNCHECKED: Final = "unchecked"
"""The reason with which it lists a workload that the check of `safe rollout resume` has left out."""


class Gap(enum.StrEnum):
    """Why a wrong value could go unnoticed in a pod. The API shows the values."""

    # The pod does not try the value.
    FILE_ONLY = "file_only"
    NO_RESTART = "no_restart"
    NOT_NAMED = "not_named"
    NO_SIDECAR = "no_sidecar"
    OLD_SIDECAR = "old_sidecar"
    JOB = "job"
    NO_WORKLOAD = "no_workload"
    RESTARTS_OFF = "restarts_off"
    NOT_REPLACED = "not_replaced"
    # It tries the value, but may look healthy with a wrong one.
    UNCHECKED_SIGNAL = "unchecked_signal"
    UNCHECKED_RELOAD = "unchecked_reload"
    NO_PROBE = "no_probe"
    PORT_PROBE = "port_probe"


class NoFirstPod(enum.StrEnum):
    """Why a canary restarts a whole workload without trying the value in one pod first. The API shows the values."""

    SINGLE_REPLICA = "single_replica"
    TOO_FEW_READY = "too_few_ready"
    BUDGET = "budget"
    PERMISSION = "permission"
    LEVEL = "level"
    TOO_MANY_WORKLOADS = "too_many_workloads"
    UNREADABLE = "unreadable"


class NotHeld(enum.StrEnum):
    """Why a wrong value would fail requests although a pod has `hold=yes`. The API shows the values."""

    LEVEL = "level"
    NO_OLD_POD = "no_old_pod"
    UNHEALTHY = "unhealthy"


class PodFacts(NamedTuple):
    """How a pod uses one secret. The first five come from its sidecar or its spec, the others from the API server."""

    notify: str = ""
    """none, signal, http or restart. If the sidecar names none: "sent" once it has notified, and "" until then."""
    verifies: bool = False
    pinned: bool = False
    """Its application reads the secret only at startup."""
    init: bool = False
    """It has only an init container."""
    tries_at_startup: bool = False
    """A new pod like it can start with a version on trial."""
    started_with_value: bool = False
    kind: str = ""
    """The kind of its workload: "Pod" if it has none, and "" if unknown."""
    lacks_probe: bool = False
    """It is known to have neither a readiness nor a startup probe."""
    may_restart: bool = True
    """False if safe-control is known to lack the permission to restart its workload."""
    is_replaced: bool = True
    """False if a restart of its workload is known to keep it, as in a paused Deployment."""
    names_secret: bool = True
    """False if it gets the file, but is restarted only for other secrets, which its annotations name."""
    probes_only_port: bool = False
    """Its probes are known to only open a TCP connection."""


class Proof(NamedTuple):
    """What a pod proves by being healthy with a value."""

    tries: bool
    """Its application gets to use the value during a canary, or that of its replacement does."""
    gap: Gap | None = None


def proof_of(pod: PodFacts) -> Proof:
    """Return whether a pod tries a value, and why a wrong one could go unnoticed in it."""
    if pod.started_with_value:
        return _proof_of_start(pod)
    if pod.pinned or pod.init:
        gap = _why_not_restarted(pod)
        return Proof(False, gap) if gap else _proof_of_start(pod)
    if pod.verifies:
        return Proof(True)
    # Probes do not close these gaps: a program whose reload fails usually keeps serving with the old value.
    if pod.notify == "signal":
        return Proof(True, Gap.UNCHECKED_SIGNAL)
    if pod.notify in ("http", "sent"):
        return Proof(True, Gap.UNCHECKED_RELOAD)
    if pod.kind in JOB_KINDS:
        return Proof(False, Gap.JOB)
    return Proof(False, Gap.FILE_ONLY if pod.notify == "none" else Gap.OLD_SIDECAR)


def _proof_of_start(pod: PodFacts) -> Proof:
    if pod.probes_only_port and not pod.verifies:
        return Proof(True, Gap.PORT_PROBE)
    return Proof(True, Gap.NO_PROBE if pod.lacks_probe and not pod.verifies else None)


def _why_not_restarted(pod: PodFacts) -> Gap | None:
    """Return why a canary does not replace the pod with one that starts with the value; None if it does."""
    if pod.kind in JOB_KINDS:
        return Gap.JOB
    if pod.kind and pod.kind not in RESTARTABLE_KINDS:
        return Gap.NO_WORKLOAD
    if pod.init:
        return Gap.NO_SIDECAR
    if not pod.names_secret:
        return Gap.NOT_NAMED
    if not pod.tries_at_startup:
        return Gap.OLD_SIDECAR if pod.notify == "restart" else Gap.NO_RESTART
    if not pod.may_restart:
        return Gap.RESTARTS_OFF
    return None if pod.is_replaced else Gap.NOT_REPLACED


def reported_facts(pod: Standing) -> PodFacts:
    return PodFacts(
        notify=pod.notify_kind,
        verifies=pod.verifies,
        pinned=pod.pinned,
        init=pod.init,
        tries_at_startup=bool(pod.tries_at_startup),
        started_with_value=pod.started_on_trial,
    )
