"""Finds the pods that may keep a value with which they started, although it was then undone. Pure.

An undo restores their files, but an application that neither exits nor reloads keeps the value. safe-control replaces
only pods with `notify: restart`.
"""

import itertools
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from raftsafe.client.rollouts.crashes import MAX_NAMED, TIMESTAMP_ERROR_MS, Use
from raftsafe.kube.pod_health import PodHealth
from raftsafe.model import shell
from raftsafe.model.api.answers import Canary, History
from raftsafe.terminal import output


class HungPods(NamedTuple):
    """Pods of one namespace with a container that has run since a canary that did not pass."""

    secret: str
    version: int
    namespace: str
    names: Sequence[str]

    def describe(self) -> str:
        return (
            f"pods in {self.namespace} may still use version {self.version} of {self.secret}, "
            f"because they started during its canary, which did not pass: {output.few(self.names, MAX_NAMED)}"
        )

    def remedy(self) -> str:
        command = f"kubectl -n {shell.names(self.namespace)} delete pod {shell.names(*self.names)}"
        return f"unless they reread the secret, run `{command}`"


def unready(pods: Sequence[PodHealth]) -> list[PodHealth]:
    """Return the pods that run a container, and are neither Ready nor terminating."""
    return [pod for pod in pods if pod.started_ms and pod.healthy_since_ms is None and not pod.leaving]


def file_only(pods: Sequence[PodHealth]) -> list[PodHealth]:
    """Return the Ready pods whose application is neither notified of an undo nor checked after it."""
    return [pod for pod in pods if pod.healthy_since_ms is not None and not pod.reloads and not pod.leaving]


def find(history: History, pods: Sequence[PodHealth], uses: Mapping[str, Use]) -> Iterator[HungPods]:
    """Yield those of a namespace's pods that may keep the value of each failed canary. `uses` is by pod name."""
    readers = [pod for pod in pods if (use := uses.get(pod.name)) and use.at_startup is None and not use.init]
    for successor, entry in itertools.pairwise(history.versions):
        if entry.mark not in ("undone", "superseded"):
            continue
        during = range(entry.created_ms - TIMESTAMP_ERROR_MS, successor.created_ms)
        started = [pod for pod in readers if pod.started_ms in during or pod.restarted_ms in during]
        admitted = [pod for pod in file_only(started) if _may_have_joined(pod, history.canary, entry.version)]
        if names := sorted(pod.name for pod in (*unready(started), *admitted)):
            yield HungPods(history.name, entry.version, pods[0].namespace, names)


def _may_have_joined(pod: PodHealth, canary: Canary | None, version: int) -> bool:
    """Only the last canary is known. Unless it was released, it names a pod that had the version."""
    if canary is None or canary.version != version:
        return False
    return canary.wave > 1 or canary.pod == f"{pod.namespace}/{pod.name}"
