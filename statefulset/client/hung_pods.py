"""Finds the pods that may hang because they started with a value that was then undone. Pure.

An undo restores their files, but an application that neither exits nor reloads keeps the value. safe-control replaces
only pods with `notify: restart`.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from node.model.answers import History
from statefulset import output
from statefulset.client.crashes import MAX_NAMED, TIMESTAMP_ERROR_MS, Use
from statefulset.kube.pod_health import PodHealth


class HungPods(NamedTuple):
    """Pods of one namespace that are not Ready, with a container that has run since a canary that did not pass."""

    secret: str
    version: int
    namespace: str
    names: Sequence[str]

    def describe(self) -> str:
        return (
            f"pods in {self.namespace} that are not Ready may still use version {self.version} of {self.secret}, "
            f"because they started during its canary, which did not pass: {output.few(self.names, MAX_NAMED)}"
        )

    def remedy(self) -> str:
        return f"if they do not recover, run `kubectl -n {self.namespace} delete pod {' '.join(self.names)}`"


def unready(pods: Sequence[PodHealth]) -> list[PodHealth]:
    """Return the pods that run a container, and are neither Ready nor terminating."""
    return [pod for pod in pods if pod.started_ms and pod.healthy_since_ms is None and not pod.leaving]


def find(history: History, pods: Sequence[PodHealth], uses: Mapping[str, Use]) -> Iterator[HungPods]:
    """Yield those of a namespace's `unready` pods that started during each failed canary. `uses` is by pod name."""
    readers = [pod for pod in pods if (use := uses.get(pod.name)) and use.at_startup is None and not use.init]
    for successor, entry in itertools.pairwise(history.versions):
        during = range(entry.created_ms - TIMESTAMP_ERROR_MS, successor.created_ms)
        names = sorted(pod.name for pod in readers if pod.started_ms in during or pod.restarted_ms in during)
        if names and entry.mark in ("undone", "superseded"):
            yield HungPods(history.name, entry.version, pods[0].namespace, names)
