"""Decides whether a workload crashes because of the newest version of a secret. Pure.

`safe doctor`, `safe rollout status` and safe-control's Event all use `blame`. It needs a *witness*: a pod of the
workload that ran the same program, and was healthy when its value was replaced. Only safe-control remembers pods that
no longer exist, until all its replicas restart, so the commands take its Event as the record of such a witness.

The version is not blamed if an image or a command changed too, if the container ran out of memory, or if another pod
has run with the version for much longer.
"""

import itertools
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from raftsafe.kube.pod_health import STABLE_MS, Crash, PodHealth
from raftsafe.model.api.answers import History, Sidecar, Standing, Version
from raftsafe.terminal import output

# safe-control writes this into an Event, and `safe` reads it there.
CRASH: Final = "crashes with version {version} of {secret}, and was healthy with {before}"
CRASH_PATTERN: Final = r"with version (\d{1,18}) of (\S+), and was healthy with (?:version (\d{1,18})|an older)"

EVENT_REASON: Final = "NewVersionCrashes"
MIN_CRASHES: Final = 2
"""A single crash in a workload is not reported."""
PROVEN_MS: Final = 3_600_000
"""A version with which a pod has been healthy for this long is never blamed."""
TIMESTAMP_ERROR_MS: Final = 999
"""Kubernetes rounds its timestamps down to seconds."""
MAX_NAMED: Final = 3
_RECORD: Final = re.compile(CRASH_PATTERN)


class Use(NamedTuple):
    """The versions of a secret in one pod, according to its sidecar."""

    in_files: int
    at_startup: int | None
    """None unless the application is known to read it only at startup."""
    init: bool


class Failure(NamedTuple):
    """A workload that crashes with the newest version of a secret."""

    secret: str
    version: int
    working: int
    """The version with which it was healthy; 0 if that is no longer kept."""
    pods: Sequence[PodHealth]
    crash: Crash
    init: bool
    """Its pods are in mode init, and keep their files after a rollback."""

    def describe(self) -> str:
        """Say what happened. `_RECORD` reads this back from an Event."""
        pod = self.pods[0]
        names = output.few(sorted(each.name for each in self.pods), MAX_NAMED)
        before = f"version {self.working}" if self.working else "an older one"
        how = f"exited with code {self.crash.exit_code}" if self.crash.exit_code else "ended, or was stopped by a probe"
        versions = CRASH.format(version=self.version, secret=self.secret, before=before)
        return f"{pod.workload} in {pod.namespace} {versions}: container {self.crash.container} {how} ({names})"

    def remedy(self) -> str:
        back = f"if the old value is still valid, run `safe rollback {self.secret} --to {self.working}`"
        step = back if self.working else "the old value is no longer kept, so put a correct one"
        delete = ", and then delete the crashing pods" if self.init else ""
        return f"{step} (for a SafeSecret, revert its manifest){delete}; until then, keep the healthy pods running"


def uses_of(receipt: Sidecar) -> dict[str, Use]:
    """Return the secrets that a pod's application uses."""
    named = receipt.want or (receipt.named if "*" in receipt.pinned else ())
    return {
        name: Use(version, (receipt.started or {}).get(name), receipt.mode == "init")
        for name, version in receipt.placed.items()
        if not named or name in named
    }


def use_in(pod: Standing) -> Use | None:
    """Return how a pod uses the secret of a rollout, or None if its application does not."""
    if pod.version is None or (pod.pinned and pod.outside_canary):
        return None
    return Use(pod.version, pod.in_use, pod.init)


def crashing_workloads(pods: Iterable[PodHealth]) -> list[list[PodHealth]]:
    """Return all pods of each workload that has a crashing one."""
    workloads: dict[tuple[str, str], list[PodHealth]] = {}
    for pod in pods:
        workloads.setdefault((pod.namespace, pod.workload), []).append(pod)
    return [members for _, members in sorted(workloads.items()) if any(pod.is_crashing for pod in members)]


def blame(
    history: History,
    pods: Sequence[PodHealth],
    uses: Mapping[str, Use],
    earlier: Sequence[PodHealth] = (),
    records: Iterable[str] = (),
) -> Failure | None:
    """Return the failure of one workload with the newest version, or None if nothing shows one.

    `uses` is by pod name. `earlier` has observations of its pods from the end of their healthy periods, and `records`
    has the messages of their Events.
    """
    newest = history.versions[0]
    canary = history.canary
    if history.deleted or (canary is not None and canary.state == "running"):
        return None
    failing = [pod for pod in pods if _crashes_with(newest, pod, uses.get(pod.name))]
    if sum(pod.crashes for pod in failing) < MIN_CRASHES:
        return None
    crash, culprit = max((pod.crash, pod) for pod in failing if pod.crash)
    healthy = _healthy_pods(history, pods, uses, earlier)
    if _is_proven(newest, healthy, crash):
        return None
    working = _recorded_version(history, records)
    if working is None:
        working = _witnessed_version(history, pods, healthy, culprit.program, crash)
    # After an undo, the newest version has the value from before the canary.
    if working is None or (canary is not None and working >= canary.before):
        return None
    return Failure(history.name, newest.version, working, failing, crash, uses[culprit.name].init)


Healthy = Sequence[tuple[int, PodHealth]]
"""Pods that are or were healthy, each after the version that its application started with."""


def _crashes_with(newest: Version, pod: PodHealth, use: Use | None) -> bool:
    """Return whether the pod's last crashed container had started with the newest version."""
    if pod.crash is None or use is None or not pod.is_crashing:
        return False
    return use.in_files == newest.version and pod.crash.started_ms + TIMESTAMP_ERROR_MS >= newest.created_ms


def _healthy_pods(
    history: History, pods: Sequence[PodHealth], uses: Mapping[str, Use], earlier: Sequence[PodHealth]
) -> Healthy:
    """A pod that starts during a canary gets the previous version, which only its sidecar can tell."""
    reported = {pod.uid: uses[pod.name].at_startup for pod in pods if pod.name in uses and not pod.crashes}
    return [
        (reported.get(pod.uid) or _version_at(history, pod.started_ms + TIMESTAMP_ERROR_MS), pod)
        for pod in (*pods, *earlier)
        if pod.healthy_ms
    ]


def _is_proven(newest: Version, healthy: Healthy, crash: Crash) -> bool:
    """Return whether a pod that started with the newest version has far outlived the crashed container."""
    enough_ms = min(2 * crash.lifetime_ms + STABLE_MS, PROVEN_MS)
    return any(version == newest.version and pod.healthy_ms >= enough_ms for version, pod in healthy)


def _settled(history: History) -> list[Version]:
    """Return the versions that all pods were to get, newest first."""
    return [entry for entry in history.versions if entry.mark not in ("undone", "superseded")]


def _version_at(history: History, moment_ms: int) -> int:
    """Return the version that was current at a time, or 0 if it is no longer kept."""
    return next((entry.version for entry in _settled(history) if entry.created_ms <= moment_ms), 0)


def _recorded_version(history: History, records: Iterable[str]) -> int | None:
    """Return the working version that safe-control has named for the newest one, if it has."""
    for version, secret, working in _RECORD.findall("\n".join(records)):
        if (secret, int(version)) == (history.name, history.versions[0].version):
            return _if_kept(history, int(working or 0))
    return None


def _if_kept(history: History, version: int) -> int:
    return version if any(entry.version == version for entry in _settled(history)) else 0


def _witnessed_version(
    history: History, pods: Sequence[PodHealth], healthy: Healthy, program: int, crash: Crash
) -> int | None:
    """Return the last version that worked, if the workload was healthy with this program until it was replaced."""
    newest = history.versions[0]
    older = [(_last_loaded(history, pod, started), pod) for started, pod in healthy if started < newest.version]
    if not older or len(history.versions) == 1:
        return None
    working = _last_working(older, crash)
    replaced_ms = min((entry.created_ms for entry in _settled(history) if entry.version > working), default=0)
    witnesses = [pod for _, pod in older if pod.at_ms >= replaced_ms]
    if _was_crashing(pods, witnesses, replaced_ms):
        return None
    is_same_program = any(pod.program == program and crash.digest in ("", *pod.digests) for pod in witnesses)
    return _if_kept(history, working) if is_same_program else None


def _last_working(older: Healthy, crash: Crash) -> int:
    """Prefer a version whose pod has outlived the crashed container: any other may have been about to fail too."""
    lasting = [version for version, pod in older if pod.healthy_ms > crash.lifetime_ms + 2 * TIMESTAMP_ERROR_MS]
    return max(lasting or [version for version, _ in older])


def _last_loaded(history: History, pod: PodHealth, started: int) -> int:
    """Return the last version before the newest that a healthy pod's application has used.

    A reload can fail silently, so a version that was soon replaced does not count.
    """
    if not pod.reloads or history.name in pod.variables:
        return started
    settled = _settled(history)
    lasting = (
        entry.version
        for successor, entry in itertools.pairwise(settled)
        if min(successor.created_ms, pod.at_ms) - entry.created_ms >= STABLE_MS
    )
    return max(started, next(lasting, 0))


def _was_crashing(pods: Sequence[PodHealth], witnesses: Sequence[PodHealth], replaced_ms: int) -> bool:
    """Return whether a crashing pod is older than the change, and is not known to have been healthy until then."""
    healthy_then = {pod.uid for pod in witnesses}
    older = (pod for pod in pods if pod.created_ms + TIMESTAMP_ERROR_MS < replaced_ms)
    return any(pod.is_crashing and pod.uid not in healthy_then for pod in older)
