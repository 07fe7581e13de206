"""Reads the workloads that own pods, to find the pods that a restart would not replace.

A pod can name any owner. The result may therefore exclude a service account from a canary, but never selects a pod.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterable, Mapping
from typing import Any, Final

import msgspec

from node.model.workloads import not_replaced
from node.rotations.census import Pod
from node.tokens.kube_api import ApiUnavailable, KubeApi

MAX_WORKLOADS: Final = 128
"""Workloads that are read for one canary. Any others count as replacing their pods."""
MAX_RESPONSE_BYTES: Final = 4 << 20
_OBJECT_NAME: Final = re.compile(r"[a-z0-9][a-z0-9.-]{0,252}")


async def kept_pods(api: KubeApi, pods: Iterable[Pod]) -> frozenset[str]:
    """Return the UIDs of the pods that a restart of their workload is known not to replace."""
    return frozenset(await why_kept(api, pods))


async def why_kept(api: KubeApi, pods: Iterable[Pod]) -> dict[str, str]:
    """Return why a restart of its workload would not replace a pod, by the UID of each such pod."""
    by_workload: dict[tuple[str, str], list[Pod]] = {}
    for pod in pods:
        by_workload.setdefault((pod.namespace, pod.workload), []).append(pod)
    reasons: dict[str, str] = {}
    for namespace, workload in sorted(by_workload)[:MAX_WORKLOADS]:
        kind, _, name = workload.partition("/")
        if spec := await _read_spec(api, namespace, kind, name):
            owned = by_workload[namespace, workload]
            kept, why = not_replaced(name, spec, [{"name": pod.name, "uid": pod.uid} for pod in owned])
            reasons |= {metadata["uid"]: why for metadata in kept}
    return reasons


async def _read_spec(api: KubeApi, namespace: str, kind: str, name: str) -> Mapping[str, Any] | None:
    """Return the spec of a workload, or None if it is missing or unreadable, as with an older release's ClusterRole."""
    if not _OBJECT_NAME.fullmatch(name):
        return None
    path = f"/apis/apps/v1/namespaces/{namespace}/{kind.lower()}s/{name}"
    with contextlib.suppress(ApiUnavailable, msgspec.DecodeError):
        status, _, body = await api.request("GET", path, most=MAX_RESPONSE_BYTES)
        if status == 200:
            return msgspec.json.decode(body, type=_Workload).spec
    return None


class _Workload(msgspec.Struct):
    spec: dict[str, Any]
