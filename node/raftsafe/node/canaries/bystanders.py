"""Limits how long a *bystander* delays a canary: a pod of another namespace that does not name the secret. Pure.

Any team can run such a pod under a wide grant, without caring about the secret. A bystander can still try a version or
fail with it, because it may be the only pod that does. But other pods go first, and the canary stops waiting for it
once the version has been tried. A bystander that is cut off is never waited for (cut_off.py).
"""

from collections.abc import Callable, Iterable
from typing import Final

from raftsafe.node.canaries.progress import PROGRESS_TIMEOUT_SECONDS
from raftsafe.node.kube.census import Pod, names_secret

UNNAMED: Final = "unnamed"
"""Why the canary has skipped the workload of a bystander."""
PATIENCE_SECONDS: Final = 120.0
"""How long bystanders delay an untried version that another pod can try. The waves need that time if the other pod
reads the secret only at startup, or a wrong value would reach all bystanders before it."""
LAST_HOPE_SECONDS: Final = 2 * PROGRESS_TIMEOUT_SECONDS
"""How long they delay it if no other pod can. The usual time limits come first, so this ends only endless waits."""


def is_bystander(secret: str, pod: Pod) -> bool:
    return not secret.startswith(f"{pod.namespace}/") and not names_secret(pod, secret)


class Bystanders:
    """The bystanders of one canary, as of the last pod list."""

    def __init__(self, secret: str = "", pods: Iterable[Pod] = ()) -> None:
        self.pods: list[Pod] = []
        self.others: list[Pod] = []
        for pod in pods:
            (self.pods if is_bystander(secret, pod) else self.others).append(pod)
        self.workloads = {pod.group for pod in self.pods}.difference(pod.group for pod in self.others)
        """The workloads that have only such pods."""

    def are_awaited(self, seconds: float, tried: bool, can_try: Callable[[Pod], bool]) -> bool:
        """Return whether a canary that has run for `seconds` still waits for them."""
        if tried or not self.pods:
            return False
        return seconds < (PATIENCE_SECONDS if any(map(can_try, self.others)) else LAST_HOPE_SECONDS)
