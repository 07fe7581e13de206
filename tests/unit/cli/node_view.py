"""Kubernetes as a store node sees it, for the commands of a user without a kubeconfig."""

import json
from collections import defaultdict
from types import SimpleNamespace

import pytest

from raftsafe.node.canaries.consumers import ConsumerFinder
from raftsafe.sidecar.wire.messages import Report

from .leader import Leader

NAME = "payments/db"


class Kubernetes:
    """The API server as a store node sees it. Adding a pod also connects its sidecar to the node."""

    def __init__(self, node):
        self.node, self.lists, self.spec = node, defaultdict(list), {"replicas": 2}
        self.status, self.permits_restarts = 200, True
        self.leader = Leader(node)
        self.leader.will_plan()

    async def request(self, method, path, most):
        items = self.lists.get(path.partition("?")[0].rpartition("/")[2])
        return self.status, {}, json.dumps({"metadata": {}, "items": items, "spec": self.spec}).encode()

    async def may_restart(self, *_):
        return self.permits_restarts

    def add(self, name="web", notify="none", *, verify=False, variable=False, probe=True, kind="StatefulSet",
            namespace="payments", mode="run", ready=True, old=False, version=1, year=1970, unwell="",
            held="", secrets="", **receipt):  # fmt: skip
        pod = f"{name}-{len(self.lists['pods'])}"
        env = {"SAFE_TARGET": "/run", "SAFE_NOTIFY": notify, "SAFE_VERIFY": "http" if verify else "none"}
        env |= {"SAFE_SECRETS": secrets} if secrets else {}
        sidecar = {"name": "safe", "env": [{"name": key, "value": value} for key, value in env.items()]}
        sidecar |= {"restartPolicy": "Always", "startupProbe": {"exec": {}}} if mode == "run" else {}
        metadata = {"name": pod, "uid": pod, "namespace": namespace, "creationTimestamp": f"{year}-01-01T00:00:00Z"}
        metadata["ownerReferences"] = [{"kind": kind, "name": name, "controller": True}] if kind else []
        application = {"name": "app", "readinessProbe": {"httpGet": {}} if probe else None}
        spec = {"serviceAccountName": "api", "initContainers": [sidecar], "containers": [application]}
        status = {
            "conditions": [{"type": "Ready", "status": str(ready)}],
            "containerStatuses": [{"name": "app", "ready": ready}],
        }
        self.lists["pods"].append({"metadata": metadata, "spec": spec, "status": status})
        if mode == "run":
            self.node.sidecars.add(
                pod,
                {NAME: version},
                namespace=namespace,
                at_ms=1,
                report=Report(told=1, started={}, unwell=unwell, held=held, held_for={NAME: version} if held else {}),
                notify_kind="" if old else notify,
                verifies=verify and not old,
                tries_at_startup=notify == "restart",
                pinned=frozenset([NAME] if variable or notify == "restart" else []),
                **receipt,
            )

    def add_workload(self, plural, name, secrets="db", account="api", status=None, **spec):
        annotations = {"raftsafe.io/inject": "true", "raftsafe.io/secrets": secrets}
        spec["template"] = {"metadata": {"annotations": annotations}, "spec": {"serviceAccountName": account}}
        spec = {"jobTemplate": {"spec": spec}} if plural == "cronjobs" else spec
        metadata = {"name": name, "namespace": "payments"}
        self.lists[plural].append({"metadata": metadata, "spec": spec, "status": status or {}})


@pytest.fixture
def kubernetes(server, safe):
    api = Kubernetes(server.node)
    finder = ConsumerFinder(api, "", SimpleNamespace(now=lambda: 0.0, wall_ms=lambda: 3_600_000))
    vars(server.node.services)["find_consumers"] = finder.find
    assert safe("put", NAME, "--for", "*/api", stdin=b"one").code == 0
    return api
