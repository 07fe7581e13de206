"""Tracks one step of a rotation on the leader, and determines what the step still waits for. Pure.

The "census" is the API server's list of the pods that use the secret. A pod in it that has not confirmed the version
holds up the step for as long as the pod exists. A store node that is disconnected or stale does not: its pods are in
the census, and they report through another node.

A step is one version in the rotation of a generated secret. Reports identify pods by a digest, which is a short hash. A
pinned pod reads the secret only at startup, and confirms a version only by starting with it.

Outside the validity window, pods have no files to confirm, so a step waits only for pinned pods and for those that have
not reported the removal. A pod with variables or a subPath mount holds up each step that changes those values, which is
only PREVIOUS if it takes only the current one. With `notify: restart`, subPathExpr or an optional Secret, every file of
that volume counts.

A pod with `mode: init` must be recreated twice, during NEXT and during PREVIOUS. So must a pod without `notify` if the
secret has an applier, because each step can lead to the end of an older login. Overlap does not protect a value that a
user writes without an applier, nor a pod that starts beside a node without a quorum.
"""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from raftsafe.model.kube import pods
from raftsafe.node.kube.census import Pod
from raftsafe.node.rotations.report import NO_ROOM, StepReport, pod_digest
from raftsafe.node.store.records import Record
from raftsafe.node.store.rotation import MAX_HOLDUPS, Holdup

RECORD_CAUSE_AFTER_SECONDS: Final = 5.0
"""How long a step may wait before the cause is recorded. Most steps need less."""
MAX_PAUSE_SECONDS: Final = 60.0
"""The longest pause between two pod lists, or between two records of the cause. Pauses grow with the wait."""
MAX_CLOCK_SKEW_MS: Final = 2000
"""How far the API server's clock may be ahead."""


class Waiting(NamedTuple):
    """What a step waits for."""

    first: tuple[Holdup, ...]
    """The first few causes."""
    total: int
    """The number of causes. The step may be taken if it is 0."""


def _may_keep_login(record: Record, pod: Pod) -> bool:
    """Return whether an applier could lock the pod out, because nothing says that it reads its files again.

    A health check does not say so, because it also passes with the old login during the overlap.
    """
    applier = record.attributes.applier
    is_known_to_reload = pod.notify_kind != "none" or pod.rereads
    return bool(applier) and pod.account != applier and not is_known_to_reload


class StepProgress:
    """What one leader knows about one version with one set of grants. Times are monotonic seconds."""

    def __init__(self, record: Record, now: float) -> None:
        # The version and grants that are tracked, and when this leader began to track them.
        self._key = (record.version, record.grants)
        self._since = now
        self._confirmed: set[bytes] = set()
        """The digests of the pods that any node has reported as using the version."""
        self._census: Sequence[Pod] | None = None
        self._census_error = "the API server has not listed the pods yet"
        """Why there is no census yet; "" once there is one."""
        # The earliest times for the next pod list, and for the next record of the cause in the log.
        self._list_at = now
        self._note_at = now + RECORD_CAUSE_AFTER_SECONDS
        self._is_lagging = True
        """Whether a connected pod lacks the version, or a node has not reported."""
        self.lacks_room = False
        """Whether the last reports had an applier that waits for room."""

    @property
    def live_pods(self) -> Sequence[Pod] | None:
        """The census, or None until the pods have been listed."""
        return self._census

    def is_for(self, record: Record) -> bool:
        """Return whether `record` still has the version and the grants that are tracked here."""
        return self._key == (record.version, record.grants)

    def waiting(self, record: Record, by_node: Mapping[str, StepReport | None]) -> Waiting:
        """Take in each current member's report, or None if it has none, and return what the step still waits for.

        A report names only its first few lagging pods, and counts the rest.
        """
        reports = {
            node: report for node, report in by_node.items() if report is not None and report.version == record.version
        }
        for report in reports.values():
            self._confirmed |= report.digests()
        lagging = dict(holdup for report in reports.values() for holdup in report.lagging)
        self.lacks_room = NO_ROOM in lagging.values()
        lagging = {pod: "not_notified" if reason == NO_ROOM else reason for pod, reason in lagging.items()}
        unnamed_count = sum(report.lagging_count - len(report.lagging) for report in reports.values())
        silent_nodes = sorted(by_node.keys() - reports.keys())
        self._is_lagging = bool(lagging or silent_nodes)
        if not silent_nodes and not unnamed_count:  # otherwise it is not known which of the others are connected
            lagging = self._unconfirmed(record) | lagging
        causes = [("", f"{node} has not reported its pods") for node in silent_nodes]
        causes += [("", self._census_error)] if self._census_error else []
        causes += sorted(lagging.items())
        return Waiting(tuple(causes[:MAX_HOLDUPS]), len(causes) + unnamed_count)

    def _unconfirmed(self, record: Record) -> dict[str, str]:
        """Return the pods in the census that are not known to use the version, as namespace/name -> reason.

        A pod whose sidecar has not confirmed the version is "disconnected". A pod that reads the secret only at
        startup, and was created before the version existed, "needs_restart". If it only may do so, it has "no_notify".
        """
        holdups = {}
        # A restored version keeps the backup's timestamp, but its step begins at the time of the restore.
        available_ms = max(record.updated_ms, record.rotation.since_ms if record.rotation else 0)
        for pod in self._census or ():
            if pod_digest(*pod.key, pinned=True) in self._confirmed:
                # It has reported that it started with the version.
                continue
            is_init_only = pods.mode_for(pod.sidecars, record.name) == "init"
            predates_version = pod.created_ms <= available_ms + MAX_CLOCK_SKEW_MS
            if not is_init_only and pod_digest(*pod.key) not in self._confirmed:
                holdups[pod.full_name] = "disconnected"
            # Confirmed files are not enough if the application has read the value as a variable.
            elif predates_version and (is_init_only or record.name in pod.variables):
                holdups[pod.full_name] = "needs_restart"
            elif predates_version and _may_keep_login(record, pod):
                holdups[pod.full_name] = "no_notify"
        return holdups

    def wants_census(self, now: float) -> bool:
        """Return whether to list the pods now. At first, connected pods get a moment to receive the version."""
        return now >= self._list_at and (not self._is_lagging or now >= self._since + RECORD_CAUSE_AFTER_SECONDS / 2)

    def on_census(self, census: Sequence[Pod], began: float, now: float) -> None:
        """Store a new census, and schedule the next. A list that took long lengthens the pause."""
        self._census = census
        self._census_error = ""
        self._list_at = now + self._pause(now, 1.0) + 4 * (now - began)

    def on_census_error(self, why: str, now: float) -> None:
        """Record that listing the pods has failed. An earlier census stays valid, because later pods get the
        version.
        """
        if self._census is None:
            self._census_error = f"the API server does not list the pods: {why}"
        self._list_at = now + self._pause(now, RECORD_CAUSE_AFTER_SECONDS)

    def may_note(self, now: float) -> bool:
        """Return whether a changed cause may be recorded in the log now. If so, the next record has to wait."""
        if now < self._note_at:
            return False
        self._note_at = now + self._pause(now, RECORD_CAUSE_AFTER_SECONDS)
        return True

    def _pause(self, now: float, minimum: float) -> float:
        """Return a pause of a tenth of the time waited so far, at least `minimum` and at most MAX_PAUSE_SECONDS."""
        return min(MAX_PAUSE_SECONDS, max(minimum, (now - self._since) / 10))
