"""A SafeSecret in a real API server with its garbage collector, a real store, and sidecars whose files are watched."""

import contextlib
import itertools
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import yaml

from raftsafe.dev import programs
from raftsafe.dev.harness import Workload
from raftsafe.install import installation
from raftsafe.model.api import requests, routes

from ...fakes import folders
from ...lab import host
from .clusters import reconciler, repeating
from .control_plane import Store, control_plane
from .kubelet import as_pod
from .programs import need, serving, shell, until

CONTROLLERS = """kube-controller-manager --kubeconfig=kubeconfig --leader-elect=false --secure-port=0
    --flex-volume-plugin-dir=plugins --controllers=garbagecollector,namespace"""
HOOK = {"helm.sh/hook": "pre-install,pre-upgrade,pre-rollback"}
HEAD_START_SECONDS = 1.5
"""How long a tool and the garbage collector get without safe-control, if the tool waits for it."""


class Site:
    """safe-control's reconciler runs in a thread, and is stopped while `control_stopped` is held."""

    def __init__(self, store, control):
        self.store, self.plane, self.control = store, store.plane, control
        self.control_stopped, self.names, self.numbers = threading.Lock(), set(), itertools.count()
        self.sealing_key = self.plane.shell("safe seal --print-key > sealing.pub; realpath sealing.pub").strip()

    def reconcile(self):
        with self.control_stopped:
            for name in list(self.names):
                self.control.reconcile(name)


@contextlib.contextmanager
def running_site(folder):
    need("kube-controller-manager", *map(str, host.HELM.values()))
    with control_plane(folder) as plane:
        policies = [each for each in plane.install("safe install") if "ValidatingAdmissionPolicy" in each["kind"]]
        (folder / "policies.yaml").write_text(yaml.safe_dump_all(policies))
        plane.shell("kubectl apply -f policies.yaml")
        with (
            serving(folder, CONTROLLERS.split(), lambda: True),
            Store(plane) as store,
            as_pod(store),
            reconciler(store) as control,
        ):
            site = Site(store, control)
            with repeating(site.reconcile, 0.1):
                yield site


def register_pod(plane, name, account, env, namespace="pods"):
    """Create a Ready pod, because a canary takes its first pods from the API server. Return the pod's token."""
    inside = f"/api/v1/namespaces/{namespace}"
    plane.token(namespace, account)
    variables = [{"name": key, "value": value} for key, value in env.items()]
    containers = [{"name": "sidecar", "image": "sidecar", "env": variables}, {"name": "app", "image": "app"}]
    spec = {"serviceAccountName": account, "nodeName": "local", "containers": containers}
    pod = plane.create(f"{inside}/pods", metadata={"name": name}, spec=spec)
    running = {"ready": True, "restartCount": 0, "image": "", "imageID": "", "state": {"running": {}}}
    statuses = [running | {"name": container["name"]} for container in containers]
    ready = {"type": "Ready", "status": "True"}
    pod["status"] = {"phase": "Running", "conditions": [ready], "containerStatuses": statuses}
    assert plane.http.put(f"{inside}/pods/{name}/status", json=pod).is_success
    bound = {"audiences": [installation.DELIVERY_AUDIENCE], "boundObjectRef": {"kind": "Pod", "name": name}}
    return plane.create(f"{inside}/serviceaccounts/{account}/token", spec=bound)["status"]["token"]


def start_sidecar(store, name, namespace, account, **settings):
    """Start the sidecar of a new pod, and return the folder of its files."""
    token, mount = store.folders.tokens / name, store.folders.mount(name)
    env = programs.sidecar_env(store.ports, store.folders.ca_file, token, mount, name) | settings
    token.write_text(register_pod(store.plane, name, account, env, namespace))
    store.workloads[name] = workload = Workload(name, namespace, account, mount, token, f"sidecar-{name}")
    command = (*programs.command("safe-sidecar"), "run")
    store.supervisor.start(store._program(workload.process, command, env, store.folders.logs))
    return mount


class Pod:
    """A sidecar outside the SafeSecret's namespace, so that it outlives it. `seen` has each state of its files."""

    def __init__(self, team, name):
        self.team, self.seen = team, []
        secrets = f"{team.name},pods/{team.namespace}"
        self.mount = start_sidecar(team.site.store, name, "pods", team.namespace, SAFE_SECRETS=secrets)
        until(self.files, "the pod has the secret")

    def files(self):
        """Return the sealed and the generated value, or None."""
        found = folders.fields(self.mount / f"@{self.team.namespace}" / "db")
        if {"value", "key"} <= found.keys():
            return found["value"].decode(), found["key"].decode()
        return None

    def look(self):
        if [files := self.files()] != self.seen[-1:]:
            self.seen.append(files)

    def has_marker(self, text):
        with contextlib.suppress(FileNotFoundError):
            return (self.mount / self.team.namespace).read_text() == text


class Team:
    """A namespace with the SafeSecret `db`. Its folder has the files one.yaml and two.yaml, and a chart for each."""

    def __init__(self, site, folder, cleanup):
        self.site, self.folder, self.cleanup, self.pods = site, folder, cleanup, []
        self.namespace = f"team{next(site.numbers)}"
        self.name = f"{self.namespace}/db"
        site.plane.create("/api/v1/namespaces", metadata={"name": self.namespace})
        site.names.add(self.name)
        cleanup.callback(site.names.remove, self.name)
        self.catch_up()

    def declare(self, annotations=(), **spec):
        for value in ("one", "two"):
            seal = f"printf {value} | safe seal {self.name} --sealing-key {self.site.sealing_key} --for pods/$NS"
            resource = yaml.safe_load(self.run(seal).stdout)
            resource["metadata"] |= {"annotations": dict(annotations), "labels": {"app": "web"}}
            resource["spec"] |= {"generate": {"key": "[a-z]{32}"}, **spec}
            (self.folder / value / "templates").mkdir(parents=True, exist_ok=True)
            (self.folder / value / "Chart.yaml").write_text("{apiVersion: v2, name: web, version: 1.0.0}")
            for file in (f"{value}.yaml", f"{value}/templates/db.yaml"):
                (self.folder / file).write_text(yaml.safe_dump(resource))

    def run(self, script, check=True):
        helms = {f"HELM{major}": path for major, path in host.HELM.items()}
        env = {"KUBECONFIG": self.site.plane.kubeconfig, "NS": self.namespace, "HELM_NAMESPACE": self.namespace}
        return shell(script, self.folder, check=check, **env, **helms)

    def run_without_control(self, script):
        """Keep safe-control stopped until the script has ended, or has had its head start."""
        with ThreadPoolExecutor() as pool, contextlib.ExitStack() as stopped:
            stopped.enter_context(self.site.control_stopped)
            before, running = self.resource(), pool.submit(self.run, script, check=False)
            until(lambda: running.done() or self.resource() != before, "the tool acts")
            deadline = time.monotonic() + HEAD_START_SECONDS
            until(lambda: running.done() or time.monotonic() > deadline, "the head start ends")
            stopped.close()
            return running.result()

    def resource(self):
        response = self.site.plane.http.get(f"/apis/raftsafe.io/v1alpha1/namespaces/{self.namespace}/safesecrets/db")
        return response.json() if response.is_success else None

    def start_pod(self):
        name = f"{self.namespace}-{len(self.pods)}"
        self.cleanup.callback(self.site.store.end_workload, name)
        self.pods.append(pod := Pod(self, name))
        pod.look()
        self.cleanup.enter_context(repeating(pod.look, 0.005))
        return pod

    def catch_up(self):
        """Reconcile, and wait until the pods have a later write, and so whatever has happened to the secret."""
        self.site.reconcile()
        text = str(next(self.site.numbers))
        marker = requests.Put(fields={"value": text.encode()}, grants=(f"pods/{self.namespace}",))
        with self.site.store.client(20.0) as client:
            client.send(routes.PUT_SECRET, f"pods/{self.namespace}", marker)
        until(lambda: all(pod.has_marker(text) for pod in self.pods), "the pods have the marker")
        for pod in self.pods:
            pod.look()
