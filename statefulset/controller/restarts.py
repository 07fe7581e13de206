"""Restarts workloads whose pods read their secrets once (`raftsafe.io/notify: restart`), as `kubectl rollout restart`
does.

A sidecar says when the files have changed since its application started. Then the pod template of the workload gets
the moment as an annotation, and the workload replaces its pods by its own strategy. A pod has the annotations of the
template that it was made from: with another moment than the template has now it is on its way out. So a change restarts
a workload once, however many pods it has, and also if somebody else was faster.

It waits until the pods have the same versions, and none is tried on few pods first (docs/canary.md): new pods would get
the old one, and be due again when they get the other. And new pods would not start while a file cannot be rendered, or
a secret that they name is missing.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Container, Iterable, Mapping
from typing import Any, Final, NamedTuple

from sidecar.settings.notify_rule import RESTART_DUE
from sidecar.wire import reasons
from statefulset.client.errors import ClientError
from statefulset.controller.store import Store
from statefulset.injector.patch import INJECTED
from statefulset.injector.restart import BETWEEN, WORKLOADS, owner
from statefulset.kube.api import NAMES_ONLY, Api, utc_now
from statefulset.kube.errors import ForbiddenError, UnavailableError

log = logging.getLogger("safe-control")

RESTARTED_AT: Final = "kubectl.kubernetes.io/restartedAt"
"""kubectl's own annotation."""
FIRST_PAUSE: Final = 60.0
LAST_PAUSE: Final = 600.0
"""Seconds between two restarts of one workload, doubling."""
CALM: Final = 1800.0
"""Seconds without a restart after which the pauses begin anew."""

Metadata = Mapping[str, Any]
Receipt = Mapping[str, Any]


def may_restart(api: Api, namespace: str) -> bool:
    """Whether the installation gives us the right there. Raises UnavailableError, ForbiddenError."""
    attributes = {"group": "apps", "resource": "deployments", "verb": "patch", "namespace": namespace}
    return api.allowed("SelfSubjectAccessReview", {"resourceAttributes": attributes})


class Pauses:
    """How soon a workload may be restarted again (pure). A secret that changes all the time, somebody who takes our
    annotation back, or a node with old values must not keep its pods from their work. Times are monotonic seconds."""

    def __init__(self) -> None:
        self._last: dict[str, tuple[float, float]] = {}  # workload -> when it was restarted, and the pause from then

    def over(self, workload: str, now: float) -> bool:
        at, pause = self._last.get(workload, (now, 0.0))
        return now - at >= pause

    def begin(self, workload: str, now: float) -> float:
        """It is restarted. The seconds until it may be again."""
        self._last = {name: each for name, each in self._last.items() if now - each[0] < CALM}
        _, before = self._last.get(workload, (now, 0.0))
        pause = min(2 * before, LAST_PAUSE) or FIRST_PAUSE
        self._last[workload] = now, pause
        return pause


class Outdated(NamedTuple):
    """Pods of one workload that run with old values. `made`: when their templates were restarted; `secrets`: what the
    pods of the workload have."""

    made: set[str | None]
    secrets: Iterable[str]


def due(pods: Iterable[Metadata], receipts: Mapping[str, Receipt]) -> dict[tuple[str, str], Outdated]:
    """By (kind, name) of who looks after the pods (pure). `receipts`: of sidecars that are connected, by pod."""
    found: dict[tuple[str, str], set[str | None]] = {}
    versions: dict[tuple[str, str], dict[str, int]] = {}
    waiting = set()
    for metadata in pods:
        receipt = receipts.get(metadata["name"])
        if receipt is None or metadata.get("deletionTimestamp"):
            continue
        whose = owner(metadata)
        seen = versions.setdefault(whose, {})
        # One that cannot write its files is not waited for.
        if not receipt["error"] and any(
            seen.setdefault(name, each) != each for name, each in receipt["placed"].items()
        ):
            waiting.add(whose)
        if receipt["error"] == reasons.RENDER_FAILED or set(receipt.get("want") or ()) - receipt["placed"].keys():
            waiting.add(whose)
        if receipt["notify"] == RESTART_DUE:
            found.setdefault(whose, set()).add((metadata.get("annotations") or {}).get(RESTARTED_AT))
    return {whose: Outdated(made, versions[whose]) for whose, made in found.items() if whose not in waiting}


class Restarts:
    """`look()` is one look at all pods. `served`: namespaces that are this store's to look after."""

    def __init__(
        self,
        api: Api,
        store: Store,
        served: Container[str],
        now: Callable[[], str] = utc_now,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._api, self._store, self._served, self._now, self._clock = api, store, served, now, clock
        self._pauses = Pauses()

    def look(self) -> None:
        """Raises UnavailableError, ForbiddenError."""
        try:
            self._look()
        except ClientError as error:
            raise UnavailableError(f"restarts: {error.message}") from None

    def _look(self) -> None:
        asking = {each["namespace"] for each in self._store.sidecars().receipts if each["notify"] == RESTART_DUE}
        found = {}
        for namespace in asking:
            # Where we may not, an Event at each pod says so: see trouble.py.
            if namespace in self._served and may_restart(self._api, namespace):
                path = f"/api/v1/namespaces/{namespace}/pods"
                pods = self._api.items(path, NAMES_ONLY, labelSelector=INJECTED)
                found[namespace] = [each["metadata"] for each in pods]
        # Once more, and after the pods: a new pod of a StatefulSet has the name of the old one, and what that one said
        # would restart it again.
        receipts = self._store.sidecars().receipts if found else ()
        for namespace, metadata in found.items():
            here = {each["pod"]: each for each in receipts if each["namespace"] == namespace and each["connected"]}
            for whose, outdated in due(metadata, here).items():
                self._restart(namespace, *whose, outdated)

    def _restart(self, namespace: str, kind: str, name: str, outdated: Outdated) -> None:
        """Unless its pods are being replaced already, or it is too soon."""
        inside = f"/apis/apps/v1/namespaces/{namespace}"
        if kind == BETWEEN and (between := self._api.get(f"{inside}/replicasets/{name}")) is not None:
            kind, name = owner(between["metadata"])
        if kind not in WORKLOADS:
            return
        path = f"{inside}/{WORKLOADS[kind]}/{name}"
        if not self._pauses.over(path, self._clock()):
            return
        try:
            if not self._renewed(path, outdated):
                return
            outcome = "is restarted, since its secrets have changed"
        except (ForbiddenError, UnavailableError) as error:
            # By a policy of its namespace, or a webhook that does not answer. That must not hold up all others.
            outcome = f"has to be restarted, since its secrets have changed: {error}"
        pause = self._pauses.begin(path, self._clock())
        log.info("%s %s/%s %s; not again for %d s", kind, namespace, name, outcome, pause)

    def _renewed(self, path: str, outdated: Outdated) -> bool:
        """Whether the workload has another template now."""
        if (workload := self._api.get(path)) is None:
            return False
        template = workload["spec"]["template"].get("metadata") or {}
        if (template.get("annotations") or {}).get(RESTARTED_AT) not in outdated.made:
            return False
        if any(map(self._is_tried, outdated.secrets)):
            return False
        body = {
            "metadata": {"resourceVersion": workload["metadata"]["resourceVersion"]},
            "spec": {"template": {"metadata": {"annotations": {RESTARTED_AT: self._now()}}}},
        }
        return self._api.patch(path, body) is not None

    def _is_tried(self, secret: str) -> bool:
        """Whether few pods have its newest version, and others the one before."""
        try:
            canary = self._store.read(f"/v1/secrets/{secret}").get("canary")
        except ClientError as error:
            if error.code == "not_found":
                return False
            raise
        return canary is not None and canary["state"] == "running"
