"""An installation in which each part is of an earlier release or of this checkout.

The API server, the Deployment controller, both webhooks, the nodes, the sidecars and `safe` are real. `Pods` stands in
for the scheduler and the kubelet, and safe-control's restarts run without the rest of it.
"""

import contextlib
import json
import subprocess
from pathlib import Path

from raftsafe.control.injector.pods import SIDECAR
from raftsafe.dev import programs
from raftsafe.dev.harness import CommandResult, Workload
from raftsafe.dev.processes import bound
from raftsafe.install import installation
from raftsafe.kube.api import utc_now

from ...checkout import ROOT
from ...fakes.held import Application, is_ready
from ..behavior.admission import LABEL, webhook
from ..upgrade.cluster import NEW, PATIENCE, Cluster
from .clusters import account, repeating
from .control_plane import Store, control_plane
from .programs import need, serving, until

NAME = "shop/db"
PODS = "/api/v1/namespaces/shop/pods"
DEPLOYMENTS = "/apis/apps/v1/namespaces/shop/deployments"
CONTROLLERS = """kube-controller-manager --kubeconfig=kubeconfig --leader-elect=false --secure-port=0
    --flex-volume-plugin-dir=plugins --controllers=deployment,replicaset"""
RESTARTS = """
import os, sys, time
from pathlib import Path
from raftsafe.client.connection import Connection
from raftsafe.control.controller.restarts import Restarts
from raftsafe.control.controller.store import Store
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster

server, ca_file, token, account = sys.argv[1:]
with Store(Connection((server,), Path(ca_file), Path(token)), server, 20.0) as store:
    restarts = Restarts(Api(in_cluster(Path(account), os.environ)), store, {"shop"})
    while True:
        restarts.reconcile()
        time.sleep(0.5)
"""
"""A program for the sources of an older release, so it uses the released paths."""


def source_of(build) -> Path:
    return Path(build.commands["safe"][1])


@contextlib.contextmanager
def mixed_plane(folder, old):
    """A pod's label LABEL chooses its webhook, "old" or "new"."""
    need("kube-controller-manager")
    with control_plane(folder) as plane:
        plane.token("shop", "web")
        plane.install("safe install --restart-workloads")
        (folder / "webhook.token").write_text(plane.token("ops", "admin"))
        with (
            serving(folder, CONTROLLERS.split(), lambda: True),
            webhook(plane, "old", source_of(old)),
            webhook(plane, "new", ROOT),
        ):
            yield plane


def template(side="new", option="hold=yes"):
    annotations = {
        "raftsafe.io/inject": "true",
        "raftsafe.io/secrets": "db",
        "raftsafe.io/notify": "restart",
        "raftsafe.io/verify": f"http GET http://127.0.0.1:8080/ within=1 delay=0 timeout=10 {option}",
    }
    spec = {"serviceAccountName": "web", "nodeName": "local", "containers": [{"name": "web", "image": "web"}]}
    return {"metadata": {"labels": {LABEL: side}, "annotations": annotations}, "spec": spec}


def admit(plane, pod):
    pod["metadata"]["name"] = "web"
    return plane.http.post(f"{PODS}?dryRun=All", json=pod)


class MixedStore(Cluster):
    """Nodes of any build that rely on a real API server."""

    rendered = ""

    def __init__(self, plane, first, folder, nodes=1):
        folder.mkdir(exist_ok=True)
        super().__init__(first, folder, lambda _: None, nodes)
        self.plane = plane

    def settings_of(self, name):
        return dict(Store(self.plane).options.settings)

    def _admin_token(self, person, lifetime):
        return self.plane.token("ops", "admin", installation.ADMIN_AUDIENCE)

    def attempt(self, build, *words, stdin=b"", node="", **variables) -> CommandResult:
        """Run the `safe` of a build, against one node or all."""
        environment = self.client_env() | {"SAFE_SERVER": ",".join(self.access(node).servers)} | variables
        return self._run((*build.commands["safe"], *map(str, words)), environment, stdin, PATIENCE)

    def typed(self, build, *words, **options) -> CommandResult:
        done = self.attempt(build, *words, **options)
        assert done.code == 0, done
        return done

    def move(self, names, build, **settings):
        for name in names:
            self.replace(name, build, **settings)
            self.wait_readyz(name)

    def authors(self, build=NEW):
        """Return the kind of each version's author, oldest first."""
        versions = json.loads(self.typed(build, "history", NAME, "--json").out)["versions"]
        return [each.get("author", {}).get("kind") for each in reversed(versions)]


@contextlib.contextmanager
def old_control(old, store, program):
    """Start a program on the old sources, with safe-control's permissions."""
    token = store.plane.folder / "old-control.token"
    token.write_text(store.plane.token("raftsafe", "safe-control", installation.ADMIN_AUDIENCE))
    folder, environment = account(store.plane, "safe-control")
    python, source, _ = old.commands["safe"]
    command = [python, "-c", program, store.servers()[0], store.folders.ca_file, token, folder]
    with subprocess.Popen(bound(list(map(str, command))), env=environment, cwd=source) as process:
        try:
            yield process
        finally:
            process.kill()


class Pod:
    """Its application reads the secret at startup, and fails its check if that is `wrong`."""

    def __init__(self, mount):
        self.mount = mount
        self.application = Application()
        self.value = None
        self.is_listening = False
        self.is_ready = False
        self.started = ""

    def status(self):
        running = {"image": "any", "imageID": "", "restartCount": 0, "started": True}
        running["state"] = {"running": {"startedAt": self.started}}
        changed = utc_now() if self.is_ready else self.started
        return {
            "phase": "Running",
            "conditions": [{"type": "Ready", "status": str(self.is_ready), "lastTransitionTime": changed}],
            "initContainerStatuses": [{**running, "name": SIDECAR, "ready": self.is_ready}],
            "containerStatuses": [{**running, "name": "web", "ready": True}],
        }


class Pods:
    """Runs a sidecar of `build` for each pod, with the settings and the readiness probe that the webhook gives it."""

    def __init__(self, store, build, host=""):
        self._store = store
        self._host = host
        self._http = store.plane.http
        self._build = build
        self.running = {}
        self.served = set()
        """The values that a Ready pod has had."""
        self.may_listen = True
        """While it is False, new applications are still starting."""

    def states(self):
        """Return the value and the readiness of each pod whose application has started."""
        return sorted((pod.value, pod.is_ready) for pod in list(self.running.values()) if pod.value)

    def sync(self):
        for document in self._http.get(PODS).json()["items"]:
            name = document["metadata"]["name"]
            if "deletionTimestamp" in document["metadata"]:
                self.remove(name)
            elif name in self.running:
                self._probe(name)
            else:
                self._start(name, document["spec"])

    def remove(self, name):
        if name in self.running:
            self._store.end_workload(name)
            self.running.pop(name).application.close()
        self._http.delete(f"{PODS}/{name}?gracePeriodSeconds=0")

    def _start(self, name, spec):
        (sidecar,) = (each for each in spec["initContainers"] if each["name"] == SIDECAR)
        store = self._store
        pod = Pod(store.folders.mount(name))
        pod.application.host = self._host
        token = store.folders.tokens / name
        request = {"audiences": [installation.DELIVERY_AUDIENCE], "boundObjectRef": {"kind": "Pod", "name": name}}
        issued = store.plane.create("/api/v1/namespaces/shop/serviceaccounts/web/token", spec=request)
        token.write_text(issued["status"]["token"])
        env = {each["name"]: each["value"] for each in sidecar["env"] if "value" in each}
        env |= programs.sidecar_env(store.ports, store.folders.ca_file, token, pod.mount, name, [NAME])
        env["SAFE_VERIFY"] = env["SAFE_VERIFY"].replace(":8080/", f":{pod.application.port}/")
        if any(each["name"] == "SAFE_POD_IP" for each in sidecar["env"]):
            env["SAFE_POD_IP"] = "127.0.0.1"
        workload = Workload(name, "shop", "web", pod.mount, token, f"sidecar-{name}")
        store.workloads[name] = workload
        store.builds[workload.process] = self._build
        store.supervisor.start(store._program(workload.process, (), env, store.folders.logs))
        self.running[name] = pod

    def _probe(self, name):
        pod = self.running[name]
        if not (pod.mount / "db").exists():
            return
        if pod.value is None:
            pod.started = utc_now()
            pod.value = (pod.mount / "db").read_text()
            self._report(name)
        if self.may_listen and not pod.is_listening:
            pod.application.status = 500 if pod.value == "wrong" else 200
            pod.application.listen()
            pod.is_listening = True
        if not pod.is_ready and is_ready(pod.mount):
            self.served.add(pod.value)
            pod.is_ready = True
            self._report(name)

    def _report(self, name):
        headers = {"Content-Type": "application/merge-patch+json"}
        body = {"status": self.running[name].status()}
        self._http.patch(f"{PODS}/{name}/status", json=body, headers=headers).raise_for_status()


@contextlib.contextmanager
def deployed(store, sidecar, replicas=1, pod=None, host=""):
    """Run a Deployment that holds, whose pods start with the value `right`. They accept only `host`, if that is set."""
    store.typed(NEW, "put", NAME, "--for", "shop/web", stdin=b"right")
    pod = pod or template()
    spec = {"replicas": replicas, "selector": {"matchLabels": pod["metadata"]["labels"]}, "template": pod}
    store.plane.create(DEPLOYMENTS, metadata={"name": "web"}, spec=spec)
    pods = Pods(store, sidecar, host)
    try:
        with repeating(pods.sync, 0.3):
            wait_for(pods, [("right", True)] * replicas)
            yield pods
    finally:
        for name in list(pods.running):
            pods.remove(name)
        store.plane.shell("kubectl -n shop delete deployments,replicasets,pods --all --force")


def wait_for(pods, states):
    until(lambda: pods.states() == states, lambda: f"the pods are {states}, and not {pods.states()}")
