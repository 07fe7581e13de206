"""Limits how often the canaries of foreign secrets replace a workload's pods. Pure.

Any team can grant a secret to a pod that lists none, and then start and undo canaries at will. Their restarts wait for
the workload's pause. Their undos have a pause of their own, so that the first undone version is removed at once.
"""

from typing import Final

from raftsafe.control.controller.restarting.pauses import RESET_AFTER_SECONDS, Pauses

BACKS_OFF: Final = (
    "the canary of {secret} waits for this workload's back-off, because the secret is from another namespace and the "
    "pod does not name it; list the secrets that the pod needs in raftsafe.io/secrets"
)


class ForeignUndos:
    """The last undo of a foreign secret that has replaced pods of each workload. Times are monotonic seconds."""

    def __init__(self) -> None:
        self._pauses = Pauses()
        self._admitted: dict[str, tuple[float, object]] = {}

    def admit(self, workload: str, cause: object, now: float) -> bool:
        """Return whether pods may be replaced. The same `cause` as the last is a further attempt, which may."""
        if workload in self._admitted and self._admitted[workload][1] == cause:
            return True
        if not self._pauses.is_over(workload, now):
            return False
        self._pauses.begin(workload, now)
        self._admitted = {name: last for name, last in self._admitted.items() if now - last[0] < RESET_AFTER_SECONDS}
        self._admitted[workload] = now, cause
        return True
