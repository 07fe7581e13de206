"""Two secrets and two namespaces, with a model of Kubernetes' controllers and of safe-control. The store is real."""

import asyncio
import itertools
import json
import re
import time
from types import SimpleNamespace
from unittest import mock

from raftsafe.cli.advice import canary_notes
from raftsafe.client.merge import Rollout
from raftsafe.client.rollouts import first_step
from raftsafe.control.controller.restarting import canary as restart_canary
from raftsafe.model.kube.workloads import RESTARTED_AT
from raftsafe.node.api import views
from raftsafe.node.canaries.consumers import ConsumerFinder
from raftsafe.node.delivery import policy
from raftsafe.node.delivery.first_set import MAX_ADMISSION_SECONDS
from raftsafe.node.delivery.rollout import standing_of

from ...unit.node.canaries.cluster import Cluster, timestamp
from ...unit.node.canaries.world import NAME, NODES

OTHER = "shop/mail"
SECRETS = (NAME, OTHER)
NEW = 2
"""The version that a canary tries."""
STEP_SECONDS = 3
WITHIN_SECONDS = 5
REQUEST = "GET http://127.0.0.1:8080/checkout"
REJECTED = f"{REQUEST}: the answer was 500"
REFUSED = f"{REQUEST}: connection refused"


class App:
    """A workload with `notify: restart`. With a `check`, it holds.

    The check "key" fails with a wrong value, "ok" never fails, "down" always does, and "refused" has no port to call.
    """

    def __init__(self, site, name, replicas, check="", kind="Deployment", recreates=False, warm_up=0):
        self.site = site
        self.namespace, _, self.name = name.partition("/")
        self.check = check
        self.kind = kind
        self.warm_up = warm_up
        self.serial = itertools.count()
        self.revisions = itertools.count()
        self.spec = {"replicas": replicas} | ({"strategy": {"type": "Recreate"}} if recreates else {})
        self.can_schedule = True
        self.missing = ()
        """The secrets that a new pod would wait for."""
        self.pods = []
        self.created = []
        self.wanted = {}
        """The replicas of each of a Deployment's ReplicaSets, by revision."""
        self.templates = {}
        self.deploy()
        self.wanted[self.revision] = replicas
        site.apps.append(self)

    @property
    def full_name(self):
        return f"{self.namespace}/{self.kind}/{self.name}"

    @property
    def ready(self):
        return [pod for pod in self.pods if is_ready(pod)]

    def deploy(self, annotations=None):
        earlier = self.spec.get("template", {}).get("metadata", {}).get("annotations", {})
        self.revision = f"5d{next(self.revisions)}"
        self.spec["template"] = {"metadata": {"labels": {"app": self.name}, "annotations": annotations or earlier}}
        self.templates[self.revision] = self.spec["template"]

    def restart(self):
        self.deploy({RESTARTED_AT: timestamp(self.site.now)})

    def remove(self, pod):
        self.pods.remove(pod)
        if pod.sidecar:
            pod.delete()
        else:
            self.site.listed.remove(pod)

    def document(self):
        updated = sum(pod.revision == self.revision for pod in self.pods)
        status = {"replicas": len(self.pods), "updatedReplicas": updated, "availableReplicas": len(self.ready)}
        metadata = {"namespace": self.namespace, "name": self.name}
        return {"metadata": metadata, "spec": self.spec, "status": status | {"observedGeneration": 0}}

    # -- Kubernetes' controllers --

    def reconcile(self):
        if self.kind == "StatefulSet":
            self._reconcile_in_order()
            return
        if not self.spec.get("paused"):
            self._roll()
        for revision, count in self.wanted.items():
            own = sorted((pod for pod in self.pods if pod.revision == revision), key=is_ready, reverse=True)
            for pod in own[count:]:
                self.remove(pod)
            for _ in range(count - len(own)):
                self._add(f"{self.name}-{next(self.serial)}", revision)

    def _roll(self):
        """Size the ReplicaSets as the Deployment controller does, with the default strategy or with Recreate."""
        replicas = self.spec["replicas"]
        if "strategy" in self.spec or not replicas:
            self.wanted = dict.fromkeys(self.wanted, 0) | {self.revision: replicas}
            return
        least_ready = replicas - replicas // 4
        most = replicas + -(-replicas // 4)
        new = self.wanted.setdefault(self.revision, 0)
        unready_new = new - sum(pod.revision == self.revision for pod in self.ready)
        spare = sum(self.wanted.values()) - least_ready - unready_new
        spare_ready = len(self.ready) - least_ready
        old = [pod for pod in self.pods if pod.revision != self.revision]
        for pod in sorted(old, key=is_ready):
            if spare > 0 and self.wanted[pod.revision] and (spare_ready > 0 or not is_ready(pod)):
                self.wanted[pod.revision] -= 1
                spare -= 1
                spare_ready -= is_ready(pod)
        room = max(0, most - sum(self.wanted.values()))
        self.wanted[self.revision] = min(replicas, new + room)

    def _reconcile_in_order(self):
        names = [f"{self.name}-{ordinal}" for ordinal in range(self.spec["replicas"])]
        by_name = {pod.name: pod for pod in self.pods}
        for name in by_name.keys() - names:
            self.remove(by_name[name])
        for name in names:
            if name not in by_name:
                self._add(name, self.revision)
                return
            if not is_ready(by_name[name]):
                return
        old = [by_name[name] for name in names if by_name[name].revision != self.revision]
        if old:
            self.remove(old[-1])

    def _add(self, name, revision):
        pod = self.site.create(name, "default", self.kind)
        metadata = pod.object["metadata"]
        metadata["namespace"] = self.namespace
        metadata["annotations"] = self.templates[revision]["metadata"]["annotations"]
        metadata["labels"] = {"controller-revision-hash": revision}
        if self.kind == "Deployment":
            metadata["labels"] = {"pod-template-hash": revision}
            metadata["ownerReferences"][0].update(kind="ReplicaSet", name=f"{self.name}-{revision}")
        settings = {"SAFE_SECRETS": ",".join(SECRETS)}
        if self.check:
            settings |= {"SAFE_VERIFY": f"http {REQUEST} within={WITHIN_SECONDS}", "SAFE_HOLD": "true"}
        variables = pod.object["spec"]["initContainers"][0]["env"]
        variables += [{"name": key, "value": value} for key, value in settings.items()]
        vars(pod).update(revision=revision, since=self.site.now, started={}, trials={}, verified={})
        pod.sick_until = pod.sidecar_down_until = 0
        self.pods.append(pod)
        self.created.append(pod)

    # -- the kubelet and the sidecar --

    def run_pods(self):
        for pod in self.pods:
            if pod.sidecar is not None:
                self._run(pod)
            elif "nodeName" not in pod.object["spec"]:
                pod.since = self.site.now
                if self.can_schedule:
                    pod.object["spec"]["nodeName"] = "worker"
            elif not self.missing and not self._awaits_admission(pod):
                self._start(pod)

    def _awaits_admission(self, pod):
        identity = self.namespace, "default", pod.name, pod.uid
        is_expected = any(policy.awaits_first_pod(self.site.store.get(name), *identity) for name in SECRETS)
        return is_expected and self.site.now - pod.since <= MAX_ADMISSION_SECONDS

    def _start(self, pod):
        pod.start(ready=False, verifies=bool(self.check))
        pod.sidecar.holds = bool(self.check)
        pod.since = self.site.now
        pod.started = dict(pod.sidecar.placed)
        if self.check:
            pod.trials = {name: NEW for name in SECRETS if self.site.is_on_trial(name) and pod.started[name] == NEW}
        sidecar = {"name": "safe", "ready": False, "state": pod.container["state"]}
        pod.object["status"]["initContainerStatuses"] = [sidecar]
        self._run(pod)

    def _run(self, pod):
        age = self.site.now - pod.since
        answer = self._answer(pod) if age > self.warm_up else REFUSED
        is_outdated = any(self.site.is_undone(name) for name in pod.trials)
        if pod.trials and not is_outdated:
            if not answer:
                pod.verified = pod.trials
            if not answer or not any(map(self.site.is_on_trial, pod.trials)):
                pod.trials = {}

        pod.report = {"verified": pod.verified, "missing": self.missing}
        if pod.trials:
            pod.report = {"told": 0, "held": answer, "held_for": pod.trials}
            if answer != REFUSED and age >= self.warm_up + WITHIN_SECONDS and not is_outdated:
                pod.report = {"unwell": answer, "held": answer, "held_for": pod.trials}
        elif answer and self.check:
            pod.report |= {"told": 0, "unwell": answer if age >= WITHIN_SECONDS else ""}

        pod.container["ready"] = age > self.warm_up and self.site.now >= pod.sick_until
        is_sidecar_ready = not pod.trials and self.site.now >= pod.sidecar_down_until
        pod.object["status"]["initContainerStatuses"][0]["ready"] = is_sidecar_ready
        status = str(pod.container["ready"] and is_sidecar_ready)
        if pod.condition["status"] != status:
            pod.condition.update(status=status, lastTransitionTime=timestamp(self.site.now))

    def _answer(self, pod):
        if self.check == "key" and any(pod.started[name] == NEW for name in self.site.wrong):
            return REJECTED
        return {"down": REJECTED, "refused": REFUSED}.get(self.check, "")


def is_ready(pod):
    return pod.condition["status"] == "True"


class Site(Cluster):
    grants = ("shop/default", "guest/default")
    other_secrets = (OTHER,)

    def __init__(self):
        self.apps = []
        self.wrong = set()
        """The secrets whose new value is wrong."""
        self.control_is_up = True
        super().__init__()
        self.evictions_allowed = True
        self.put(b"one", name=OTHER)

    def is_on_trial(self, name):
        return self.store.get(name).trying is not None

    def is_undone(self, name):
        canary = self.store.get(name).canary
        return canary is not None and canary.undone

    def change_leader(self):
        self.leader = NODES[(NODES.index(self.leader) + 1) % len(NODES)]

    def add_budget(self, app, allowed):
        replicas = app.spec["replicas"]
        status = {"disruptionsAllowed": allowed, "desiredHealthy": replicas - allowed, "expectedPods": replicas}
        metadata = {"namespace": app.namespace, "name": app.name}
        spec = {"selector": {"matchLabels": {"app": app.name}}}
        self.budgets = [{"metadata": metadata, "spec": spec, "status": status}]

    def settle(self):
        """Start all pods, without the store's drivers."""
        for _ in range(40):
            self.now += STEP_SECONDS
            self._run_cluster()

    def step(self, seconds=STEP_SECONDS):
        super().step(seconds)
        if self.control_is_up and self.api_is_up:
            for name in SECRETS if self.apps else ():
                self._control(name)
        self._run_cluster()

    def _run_cluster(self):
        for app in self.apps:
            app.run_pods()
            if self.api_is_up:
                app.reconcile()

    # -- safe-control --

    def _control(self, name):
        record = self.store.get(name)
        if record.trying is None:
            self._replace_outdated(name)
            return
        canary = views.canary(record)
        skipped = dict(record.skipped) | dict.fromkeys(canary.last, "last")
        candidates = {app.full_name: self._candidate(app, name, skipped) for app in self.apps}
        for first in canary.first_pods:
            app = next(each for each in self.apps if each.full_name == first.workload)
            for pod in list(app.pods):
                if pod.uid == first.evict_uid:
                    self._make_room(app, pod, name)
                if pod.name == first.restart and restart_canary.due([candidates[app.full_name]], canary):
                    app.restart()
        for namespace in ("shop", "guest"):
            if record.trying.restarts(f"{namespace}/default"):
                apps = {app.name: app for app in self.apps if app.namespace == namespace}
                for chosen in restart_canary.due([candidates[app.full_name] for app in apps.values()], canary):
                    apps[chosen.workload[1]].restart()

    def _make_room(self, app, pod, name):
        can_be_deleted = pod.started.get(name) == NEW and not is_ready(pod)
        if can_be_deleted or self._allows_eviction(app, pod):
            app.remove(pod)

    def _allows_eviction(self, app, pod):
        budgets = [each["status"] for each in self.budgets if each["metadata"]["name"] == app.name]
        return self.evictions_allowed and (not is_ready(pod) or all(each["disruptionsAllowed"] for each in budgets))

    def _candidate(self, app, name, skipped):
        waiting = [pod.object["metadata"] for pod in app.pods if pod.started.get(name, NEW) != NEW]
        if app.missing or app.spec.get("paused"):
            waiting = []
        has_new_pods = any(pod.started.get(name) == NEW for pod in app.pods)
        reason = skipped.get(app.full_name, "")
        return restart_canary.Candidate((app.kind, app.name), app.document(), waiting, has_new_pods, reason)

    def _replace_outdated(self, name):
        """Replace the pods that have started with an undone value, or before one that has passed."""
        if self.store.get(name).version < NEW:
            return
        outdated = NEW if self.is_undone(name) else NEW - 1
        for app in self.apps:
            for pod in [pod for pod in app.pods if pod.started.get(name) == outdated and not app.missing]:
                if pod.trials:
                    app.remove(pod)
                elif pod.revision == app.revision:
                    app.restart()

    # -- the API server --

    async def _list(self, method, path, most):
        match = re.match(r"/apis?/(?:apps/|batch/|policy/)?v1(?:/namespaces/([\w-]+))?/(\w+)(?:/([\w-]+))?", path)
        if not self.api_is_up:
            return await super()._list(method, path, most)
        namespace, plural, name = match.groups()
        objects = {"pods": [pod.object for pod in self.listed], "poddisruptionbudgets": self.budgets}
        for app in self.apps:
            objects.setdefault(f"{app.kind.lower()}s", []).append(_with_pod_spec(app.document()))
        items = [each for each in objects.get(plural, ()) if namespace in (None, each["metadata"]["namespace"])]
        if name is None:
            return 200, {}, json.dumps({"metadata": {}, "items": items}).encode()
        named = [each for each in items if each["metadata"]["name"] == name]
        return (200, {}, json.dumps(named[0]).encode()) if named else (404, {}, b"{}")

    # -- `safe` --

    def advice(self, name, meanwhile=lambda: None):
        """Return what a put prints about its canary. Only the network between `safe` and the nodes is left out.

        `meanwhile` is called for each second that the put waits.
        """
        consumers = self.consumers(name)
        client = SimpleNamespace(connection=SimpleNamespace(tunnel=None))
        lines = []
        with (
            mock.patch.object(canary_notes.rollouts, "ask", lambda _, name: self.rollout(name)),
            mock.patch.object(canary_notes.output, "note", lines.append),
            mock.patch.object(first_step, "time", WaitingTime(meanwhile)),
        ):
            canary_notes.note_put(client, name, consumers=consumers)
        return "\n".join(lines)

    def consumers(self, name):
        api = SimpleNamespace(request=self._list, may_restart=self._may_restart, may_evict=self._may_evict)
        finder = ConsumerFinder(api, "raftsafe", self.drivers[self.leader]._clock)
        consumers = asyncio.run(finder.find(self.store.get(name)))
        assert not consumers.error
        return consumers

    def rollout(self, name):
        record = self.store.get(name)
        receipts = [pod.receipt() for pod in self.listed if pod.sidecar]
        pods = [standing_of(record, each, int(self.now * 1000), False, record.index) for each in receipts]
        return Rollout(name=name, version=record.version, pods=pods, absent=(), canary=views.canary(record))


class WaitingTime:
    """Stands in for the module `time` while a put waits. It passes only by `sleep`."""

    def __init__(self, each_second):
        self._each_second = each_second
        self._began = time.monotonic()
        self._slept = 0.0

    def monotonic(self):
        return self._began + self._slept

    def sleep(self, seconds):
        self._slept += seconds
        if self._slept.is_integer():
            self._each_second()


def _with_pod_spec(workload):
    template = workload["spec"]["template"] | {"spec": {"containers": []}}
    return workload | {"spec": workload["spec"] | {"template": template}}
