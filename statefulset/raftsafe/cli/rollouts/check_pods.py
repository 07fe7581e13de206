"""Follows a paused canary for `safe rollout resume --check`, and checks each pod as soon as it uses the value."""

import time
from collections.abc import Sequence
from typing import Final

from raftsafe.cli.rollouts import status
from raftsafe.cli.rollouts.canary_story import CanaryStory
from raftsafe.cli.rollouts.check import refuse_if_undone
from raftsafe.cli.rollouts.check_command import STAYS_PAUSED, run_for_pod
from raftsafe.cli.rollouts.check_results import FailedCheck, NoPod, Passed, Results, Target
from raftsafe.cli.rollouts.outcome import describe_pause
from raftsafe.cli.rollouts.patience import STALLED_SECONDS, Patience
from raftsafe.client import canaries
from raftsafe.client.errors import UNAVAILABLE, ClientError, conflict
from raftsafe.client.http import Client
from raftsafe.client.merge import Rollout
from raftsafe.client.rollouts import evidence, plan, rollouts
from raftsafe.model.api import routes
from raftsafe.model.api.answers import HIDDEN, Pause
from raftsafe.model.canaries import Evidence, Waiver
from raftsafe.terminal import output

_POLL_SECONDS: Final = 0.5
_CONFIRMATION_SECONDS: Final = 15.0
"""How long after a check the store may take to list the pods again."""
_NEW_PODS_SECONDS: Final = 15.0
"""How long a release that was deployed just before this command gets to create a pod that reads the change."""


class PodChecks:
    """One run of the command against the pods of one version."""

    def __init__(self, command: str, workloads: Sequence[str], deadline: float | None) -> None:
        """`deadline` is in monotonic seconds. Without one, it waits while the canary makes progress."""
        self._command = command
        self._deadline = deadline
        self._results = Results(workloads)
        self._patience = Patience(time.monotonic() + STALLED_SECONDS)
        self._began = time.monotonic()
        self._confirmed_by = 0.0
        """A check that has ended in time gets its verdict until then, even after the deadline."""
        self._unlisted = ""
        """Why it is unknown whether the checked pods still run."""

    def run(self, client: Client, name: str, version: int) -> Passed | FailedCheck:
        """Return the verdict. Raises ClientError if there is none."""
        story = CanaryStory()
        last_printed = ""
        last_paused = None
        while True:
            progress = rollouts.ask(client, name)
            if _has_moved_on(progress, version):
                return self._verdict_after_pause(progress, version, last_paused)
            step = None
            if progress.version == version and progress.pause is not None:
                last_paused = progress
                step = self._next_step(client, progress, progress.pause)
            if isinstance(step, Passed | FailedCheck):
                return step
            if isinstance(step, Target):
                self._check(progress, step)
                continue
            if isinstance(step, NoPod) or progress.expired or self._is_overdue(progress):
                raise self._no_verdict(progress)
            last_printed = status.print_progress(progress, story, last_printed, time.monotonic())
            time.sleep(_POLL_SECONDS)

    def _next_step(
        self, client: Client, progress: Rollout, pause: Pause
    ) -> Target | Passed | FailedCheck | NoPod | None:
        if self._results.expected_verdict(progress) is not None:
            consumers = evidence.ask_consumers(client, progress.name)
            self._unlisted = consumers.error
            if consumers.error:
                return None
            self._results.keep_only({name for name, pod in evidence.by_pod(consumers).items() if not pod.leaving})
        step = self._results.next_step(progress)
        return self._decide_without_pod(client, progress, pause) if isinstance(step, NoPod) else step

    def _decide_without_pod(self, client: Client, progress: Rollout, pause: Pause) -> Passed | NoPod | None:
        """Let a change pass that the workloads to be checked do not read, such as a worker's key or a removed one."""
        verdict = self._results.verdict_without(pause, _unaffected_workloads(client, progress, pause))
        if verdict is None:
            return NoPod()
        if time.monotonic() < self._began + _NEW_PODS_SECONDS:
            return None
        subject = ", ".join(self._results.missing(pause)) or "any workload"
        output.note(f"no pod of {subject} reads what version {progress.version} changes, so none was checked")
        return verdict

    def _check(self, progress: Rollout, target: Target) -> None:
        failure = self._results.open_failure
        if failure is not None:
            output.note(f"{failure.pod} is gone, so its failed check does not count")
        for first in progress.first_pods:
            if first.pod == target.pod and first.evidence == Evidence.NONE:
                output.note(f"warning: {target.pod} only has the file; its check proves nothing unless it rereads that")
        output.note(f"checking {target.pod}")
        exit_code = run_for_pod(self._command, target.pod, self._deadline)
        self._results.add(target, exit_code)
        self._confirmed_by = time.monotonic() + _CONFIRMATION_SECONDS

    def _is_overdue(self, progress: Rollout) -> bool:
        now = time.monotonic()
        if now < self._confirmed_by and self._results.expected_verdict(progress) is not None:
            return False
        if self._deadline is not None:
            return now >= self._deadline
        return now >= self._patience.deadline_after(progress, now)

    def _verdict_after_pause(
        self, progress: Rollout, version: int, last_paused: Rollout | None
    ) -> Passed | FailedCheck:
        """Somebody else has ended the pause, so its last known pods must do."""
        refuse_if_undone(progress.canary, progress.version)
        if progress.version == version and progress.verdict and progress.verdict.waiver == Waiver.NO_READER:
            output.note(f"no running pod reads what version {version} changes, so none was checked")
            return Passed(unchecked=())
        verdict = None if last_paused is None else self._results.expected_verdict(last_paused)
        if verdict is None:
            message = f"somebody has ended the pause of {progress.name} before the check was complete"
            raise conflict(message, f"see `safe history {progress.name}`")
        return verdict

    def _no_verdict(self, progress: Rollout) -> ClientError:
        decision = canaries.describe_decision(progress.name)
        if self._unlisted:
            return _stays_paused(f"it is unknown whether the checked pods still run: {self._unlisted}", decision)
        failure = self._results.open_failure
        if failure is not None:
            message = f"{failure.pod} has failed the check, but may have been removed, and has no successor yet"
            return _stays_paused(message, decision)
        pause = progress.pause
        if pause is not None and pause.complete and self._results.missing(pause):
            missing = ", ".join(self._results.missing(pause))
            users = canaries.name_workloads(each.workload for each in pause.workloads) or "no workload"
            message = f"no pod of {missing} can be checked: {describe_pause(progress)}; the change concerns {users}"
            return _stays_paused(message, f"check the name; `safe rollout status {progress.name}` names any obstacle")
        result = "nothing was checked" if self._results.is_empty else "not all pods were checked"
        message = f"{result}: {describe_pause(progress)}"
        if progress.canary is not None:
            message += "".join(f"; {remark}" for remark in plan.obstacles(progress.canary))
        return _stays_paused(message, f"check again once a pod that you may see has it; {decision}")


def _unaffected_workloads(client: Client, progress: Rollout, pause: Pause) -> set[str]:
    """Return the workloads that run with the secret and read nothing that has changed, as namespace/Kind/name."""
    consumers = evidence.ask_consumers(client, progress.name)
    newest = client.get(routes.HISTORY, progress.name).data.versions[0]
    if consumers.error or newest.version != progress.version or not newest.changes:
        return set()
    staying = [each for each in consumers.consumers if not each.leaving]
    # A pause does not list a pod that only loses a field, as when the field's name was mistyped.
    if any(set(each.named_fields) & set(newest.changes.removed) for each in staying):
        return set()
    visible = [each for each in staying if each.pod and each.namespace != HIDDEN]
    workloads = {each.group for each in visible}
    return workloads - {each.workload for each in pause.workloads}


def _stays_paused(message: str, hint: str) -> ClientError:
    return ClientError(message, code="unavailable", exit_code=UNAVAILABLE, hint=f"{STAYS_PAUSED}; {hint}")


def _has_moved_on(progress: Rollout, version: int) -> bool:
    """Return whether the paused canary of `version` has ended. A store node that lags may not show it yet."""
    return progress.version > version or (progress.version == version and not progress.is_paused)
