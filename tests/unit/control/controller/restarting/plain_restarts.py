"""A workload that safe-control restarts after a change, with the rights of a default installation."""

from typing import Any

import pytest

from raftsafe.control.controller.restarting.plan import RESTARTED_AT
from raftsafe.control.controller.restarting.restarts import Restarts
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.node.settings import Settings
from raftsafe.sidecar.settings.notify_rule import RESTART_DUE
from raftsafe.sidecar.wire.messages import Report

from .....fakes.manual_clock import ManualClock

ASKS = {"raftsafe.io/notify": "restart"}
SERVED = {"shop"}


@pytest.fixture
def server(make_server: Any) -> Any:
    """The controller's hour passes in a second of the node, and the node's limit is scaled alike."""
    return make_server(admin_rate=3600 * Settings.admin_rate)


@pytest.fixture
def restarts(api: Any, store: Any, clock: ManualClock) -> Restarts:
    moments = iter(range(1000))
    return Restarts(Api(in_cluster(*api.found)), store, SERVED, lambda: f"moment-{next(moments)}", clock)


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


class Workload:
    """A Deployment, or another kind; its pods have the annotations of its template, as all pods do."""

    secret = "shop/db"

    def __init__(self, api: Any, server: Any, kind: str = "Deployment", namespace: str = "shop") -> None:
        self.cluster, self.sidecars, self.kind, self.namespace = api.cluster, server.node.sidecars, kind, namespace
        self.plural = f"{kind.lower()}s"
        template = {"metadata": {"annotations": ASKS}, "spec": {"containers": []}}
        self.cluster.put(
            "apps",
            self.plural,
            {"metadata": {"name": "web", "namespace": namespace}, "spec": {"template": template}},
        )

    @property
    def restarted(self) -> str | None:
        found = self.cluster.read("apps", self.plural, self.namespace, "web")
        return found["spec"]["template"]["metadata"]["annotations"].get(RESTARTED_AT)

    def pod(self, name: str, due: bool) -> None:
        """From the template as it is now."""
        owner = {"kind": self.kind, "name": "web", "controller": True}
        if self.kind == "Deployment":
            between = {"name": f"web-{self.restarted or 0}", "namespace": self.namespace, "ownerReferences": [owner]}
            self.cluster.put("apps", "replicasets", {"metadata": between})
            owner = {"kind": "ReplicaSet", "name": between["name"], "controller": True}
        found = self.cluster.read("apps", self.plural, self.namespace, "web")
        about = {"name": name, "namespace": self.namespace, "labels": {"raftsafe.io/injected": "true"}}
        about |= {"annotations": found["spec"]["template"]["metadata"]["annotations"], "ownerReferences": [owner]}
        self.cluster.put("", "pods", {"metadata": about, "spec": {"nodeName": "machine"}})
        status = {"conditions": [{"type": "Ready", "status": "True"}]}
        self.cluster.patch(("", "pods", self.namespace, name), {"status": status}, "status")
        self.tells(name, due)

    def tells(self, name: str, due: bool, version: int = 1, **more: Any) -> None:
        report = Report(notify=RESTART_DUE if due else "")
        self.sidecars.add(name, {self.secret: version}, namespace=self.namespace, report=report, **more)
