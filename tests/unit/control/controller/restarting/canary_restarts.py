"""Workloads that safe-control restarts for canaries and logins, with a real admin API and the installation's RBAC."""

import pytest

from raftsafe.control.controller.restarting.plan import RESTARTED_AT
from raftsafe.control.controller.restarting.restarts import Restarts
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.node.settings import Settings
from raftsafe.sidecar.settings.notify_rule import RESTART_DUE
from raftsafe.sidecar.wire import names
from raftsafe.sidecar.wire.messages import Report

from ..leader import entry

SECRET = "shop/db"
SECRETS = [SECRET, *(f"shop/login-{number}" for number in range(4))]
OTHER = "shop/other"
KINDS = ["Deployment", "StatefulSet", "DaemonSet"]


@pytest.fixture
def server(make_server):
    return make_server(admin_rate=3600 * Settings.admin_rate)


@pytest.fixture
def start_control(api, store):
    """Returns a function that starts a safe-control without any memory. By default, its clock stands still."""
    moments = (f"2100-01-01T00:00:{second:02}Z" for second in range(60))
    client = Api(in_cluster(*api.found))
    return lambda clock=lambda: 1000.0: Restarts(client, store, {"shop", "bank"}, lambda: next(moments), clock)


@pytest.fixture
def put(store):
    """Writes version 1 of SECRET, and returns a function that writes further ones."""

    def write(value, **more):
        secret = {"name": SECRET, "grants": ["shop/*"], "fields": {"value": value}, **more}
        store.change("POST", "/v1/apply", {"secrets": [secret]})

    write("b25l")
    return write


class Workload:
    """A rolled out workload of two Ready pods with version 1."""

    def __init__(self, api, server, kind="Deployment", name="web", account="web", namespace="shop", **spec):
        self.namespace = namespace
        self.cluster, self.sidecars = api.cluster, server.node.sidecars
        self.kind, self.name, self.account = kind, name, account
        self.key = ("apps", f"{kind.lower()}s", self.namespace, name)
        template = {"metadata": {"annotations": {"raftsafe.io/notify": "restart"}}, "spec": {"containers": []}}
        document = {
            "metadata": {"name": name, "namespace": self.namespace},
            "spec": {"replicas": 2, "template": template},
        }
        document["spec"] |= spec
        self.cluster.put(*self.key[:2], document)
        self.set_status(available=2)
        for number in range(2):
            self.create_pod(number, 1)

    @property
    def restarted(self):
        return self.cluster.get(self.key)["spec"]["template"]["metadata"]["annotations"].get(RESTARTED_AT)

    @property
    def generation(self):
        return self.cluster.get(self.key)["metadata"]["generation"]

    @property
    def full_name(self):
        return f"{self.namespace}/{self.kind}/{self.name}"

    def order(self):
        """The entry of a plan that restarts the workload as it is now."""
        return entry(self.full_name, restart_generation=self.generation)

    def set_restarted(self, moment):
        self.cluster.patch(self.key, {"spec": {"template": {"metadata": {"annotations": {RESTARTED_AT: moment}}}}})

    def release(self):
        self.cluster.patch(self.key, {"spec": {"template": {"metadata": {"labels": {"release": "next"}}}}})

    def set_status(self, available):
        status = {"replicas": 2, "desiredNumberScheduled": 2, "updatedReplicas": 2, "updatedNumberScheduled": 2}
        status |= {"availableReplicas": available, "numberAvailable": available}
        status["observedGeneration"] = self.cluster.get(self.key)["metadata"]["generation"]
        self.cluster.patch(self.key, {"status": status}, "status")

    def create_pod(self, number, version, ready=True):
        owner = {"kind": self.kind, "name": self.name, "controller": True}
        if self.kind == "Deployment":
            replica_set = {"name": f"{self.name}-set", "namespace": self.namespace, "ownerReferences": [owner]}
            self.cluster.put("apps", "replicasets", {"metadata": replica_set})
            owner = {"kind": "ReplicaSet", "name": replica_set["name"], "controller": True}
        key = ("", "pods", self.namespace, f"{self.name}-{number}")
        if self.cluster.read(*key):
            self.cluster.delete(key)
        metadata = self.cluster.get(self.key)["spec"]["template"]["metadata"]
        metadata |= {"name": key[3], "namespace": self.namespace, "labels": {"raftsafe.io/injected": "true"}}
        pod = {"metadata": metadata | {"ownerReferences": [owner]}, "spec": {"serviceAccountName": self.account}}
        self.cluster.put("", "pods", pod)
        self.cluster.patch(key, {"status": {"conditions": [{"type": "Ready", "status": str(ready)}]}}, "status")
        self.report(number, version)

    def report(self, number, version, started=None):
        report = Report(notify=RESTART_DUE, started={SECRET: started}) if started else Report(started={})
        pod = f"{self.name}-{number}"
        self.sidecars.all[:] = [each for each in self.sidecars.all if each.pod != pod]
        self.sidecars.add(
            pod,
            {SECRET: version},
            namespace=self.namespace,
            serviceaccount=self.account,
            report=report,
            tries_at_startup=True,
        )

    def roll_out(self, version):
        for number in range(2):
            self.create_pod(number, version)
        self.set_status(available=2)

    def pods(self):
        return [pod["metadata"]["name"] for pod in self.cluster.list("", "pods", self.namespace)]


class Shop:
    """A workload with five logins and another secret, which has just been restarted for the latter."""

    def __init__(self, api, server, store, control, kind):
        self.store, self.node, self.control = store, server.node, control
        for name in SECRETS:
            self.write("PUT", name, grants=["shop/*"], generate={"password": "bytes:16"}, overlap="1h")
            self.write("PATCH", name, applier="shop/applier", allow_suspicious=True)
        self.write("PUT", OTHER, grants=["shop/*"], fields={"value": "b25l"})
        self.web, self.started = Workload(api, server, kind), {}
        self.start(0, 1)
        self.write("PUT", OTHER, fields={"value": "dHdv"})
        assert self.restarts()
        self.start(0, 1)

    def write(self, method, path, **body):
        self.store.change(method, f"/v1/secrets/{path}", body or None)

    def released(self):
        return {name: self.node.store.get(name).released().version for name in (*SECRETS, OTHER)}

    def start(self, *numbers, ready=True):
        for number in numbers:
            self.web.create_pod(number, 1, ready)
            self.started[f"web-{number}"] = self.released()

    def end_login(self, name=SECRET):
        self.write("POST", f"{name}/rotate", now=True)
        self.write("POST", f"{name}/rotate", force=True)

    def restarts(self):
        """Deliver the released versions, and return whether the workload is then restarted."""
        self.node.sidecars.all.clear()
        placed, before = self.released(), self.web.restarted
        sidecar = {"namespace": "shop", "serviceaccount": "web", "pinned": frozenset(names.ALL_PINNED)}
        for pod, versions in self.started.items():
            started = dict(versions.items() - placed.items())
            report = Report(notify=RESTART_DUE if started else "", started=started)
            self.node.sidecars.add(pod, placed, report=report, tries_at_startup=True, **sidecar)
        self.control.reconcile()
        return self.web.restarted != before


@pytest.fixture
def shop(api, server, store, start_control, request):
    return Shop(api, server, store, start_control(), getattr(request, "param", "Deployment"))
