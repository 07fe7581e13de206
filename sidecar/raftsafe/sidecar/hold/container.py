"""`verify: container NAME`: keeps the file `.trial`, which tells that init container to test the pod's values.

The sidecar cannot see the container's result. It only reports for which versions it has written the file: in
`held_for`, and never in `verified`. The leader reads the result from the pod's status, and takes a success for proof
only in a pod that has reported `held_for`.
"""

from collections.abc import Mapping
from dataclasses import replace

from raftsafe.sidecar.files import manifest
from raftsafe.sidecar.files.generations import Generations
from raftsafe.sidecar.hold.decide import Trial, reported_trials, trial_of
from raftsafe.sidecar.log import log
from raftsafe.sidecar.wire import messages as m


class ContainerHold:
    """It has the methods of run.Hold."""

    judges_health = False

    def __init__(self, files: Generations) -> None:
        self._files = files

    def on_files_written(self, index: int, on_trial: Mapping[str, int] | None, changed: bool = False) -> None:
        """Remove the file once the pod's values have settled, because a Kubernetes node's restart repeats the test.

        After an undo it stays until the pod is replaced: an earlier init container may have copied the wrong value.
        """
        files = self._files
        if files.hold_marker != manifest.TRIAL:
            return
        if trial_of(files.manifest, on_trial, restarts=True, is_restart_due=False) is Trial.PROMOTED:
            files.end_hold(is_verified=False)
            log(f"removed {manifest.TRIAL}: the pod's values have left their trial")

    def add_to(self, report: m.Report) -> m.Report:
        if self._files.hold_marker != manifest.TRIAL:
            return report
        return replace(report, held_for=reported_trials(self._files.manifest))

    def cancel(self) -> None:
        """Nothing runs in the background."""
