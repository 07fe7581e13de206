"""Words the plan of a canary, which the leader has stored: who goes first, and what keeps a workload from it. Pure."""

from collections.abc import Iterator
from typing import Final, NamedTuple

from raftsafe.client import canaries
from raftsafe.model import shell
from raftsafe.model.api.answers import Canary, FirstPod
from raftsafe.model.canaries import Evidence, Gap, Way
from raftsafe.model.kube.workloads import delete_command

RESTART: Final = "`raftsafe.io/notify: restart`"
VERIFY: Final = '`raftsafe.io/verify: ":PORT/PATH"`'
REMEDIES: Final[dict[str, str]] = {
    Gap.JOB: "keep the old value valid until its next run has succeeded",
    Gap.NO_RESTART: f"add {RESTART} to its pod template or, if that has only `raftsafe.io/verify`, restart it once",
    Gap.WRONG_PORT: "write a port of the container's `ports` in `raftsafe.io/verify` or, for a worker, `none`",
    Gap.NO_SIDECAR: f"remove `raftsafe.io/mode: init`, and add {RESTART}",
    Gap.UNNAMED: "if it reads the secret, list that in `raftsafe.io/secrets`",
    Gap.FILE_ONLY: f"add {RESTART} or, if it rereads the file, {VERIFY}",
    Gap.NO_WORKLOAD: f"use a Deployment, StatefulSet or DaemonSet with {RESTART}",
    Gap.RESTARTS_OFF: "run `safe install --restart-workloads`",
    Gap.PAUSED: "give it a rolling update without a partition",
    Gap.CUT_OFF: "`safe doctor` shows why",
    Gap.CANNOT_START: "`safe doctor` names what it lacks",
    Gap.TOO_MANY: "split the secret",
}
_FIRST_STEPS: Final[dict[str, str]] = {
    Way.HOLD: "one new pod of {} must pass verify with it",
    Way.RESTART: "one new pod of {} tries it",
    Way.RELOAD: "one running pod of {} tries it",
}


class Remark(NamedTuple):
    """A sentence about a canary, and what the user can do about it."""

    problem: str
    remedy: str

    def __str__(self) -> str:
        return f"{self.problem}; {self.remedy}"


def first_turn(canary: Canary) -> list[FirstPod]:
    """Return the workloads that get the version before any other."""
    trying = list(filter(canaries.can_try, canary.first_pods))
    return [first for first in trying if first.turn == trying[0].turn]


def describe(canary: Canary) -> str:
    """Say who goes first in a canary that is planned."""
    if canary.is_paused:
        return "one pod of each workload at most gets it, and then the canary is paused"
    if canary.is_blocked:
        return "the canary is blocked, and pods keep the previous value"
    if canary.behind:
        return f"it {canaries.describe_behind(canary)}"
    turn = first_turn(canary)
    steps = []
    for way, step in _FIRST_STEPS.items():
        if workloads := [first for first in turn if first.way == way]:
            steps.append(step.format(canaries.name_each(workloads)))
    if not steps:
        return "no pod has been chosen to try it yet"
    return f"{', and '.join(steps)} before any other pod gets it"


def obstacles(canary: Canary, namespace: str = "") -> Iterator[Remark]:
    """Yield a remark for each workload that does not try the version. Those that block the canary come first."""
    for first in sorted(canary.first_pods, key=lambda first: not first.is_required):
        gap = first.obstacle or (Gap.FILE_ONLY if first.evidence == Evidence.NONE else "")
        if not gap or not canary.is_planned:
            continue
        subject = canaries.name_workload(first.workload, namespace)
        effect = "must try the value, but cannot" if first.is_required else "will not try the value"
        is_foreign = canaries.is_foreign(first.workload, namespace)
        remedy = "ask its team to change that" if is_foreign else _remedy(first, gap)
        yield Remark(f"{subject} {effect}: it {canaries.describe_gap(gap)}", remedy)


def _remedy(first: FirstPod, gap: str) -> str:
    kubectl = f"kubectl -n {shell.names(first.namespace)}"
    kind, _, name = first.workload.partition("/")[2].partition("/")
    if gap == Gap.PAUSED and kind == "Deployment":
        return f"run `{kubectl} rollout resume deployment/{shell.names(name)}`"
    if gap == Gap.UNREADY_POD and first.blocking_pod:
        delete = delete_command(first.namespace, first.blocking_pod.rpartition("/")[2])
        return f"if that pod needs the new value to recover, run `{delete}`"
    if gap in (Gap.NO_POD, Gap.UNREADY_POD):
        return f"`{kubectl} get pods` and `{kubectl} get events` show why"
    return REMEDIES.get(gap, "keep the old value valid until it has run with the new one")
