"""A model of one pod: its kubelet, its sidecar and its application. The store's side of its stream is real."""

import dataclasses
import functools
import json
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

from raftsafe.node.delivery import canary_gate, policy, trials
from raftsafe.node.delivery.subscriber import Subscriber
from raftsafe.node.delivery.subscription import Subscription
from raftsafe.sidecar.settings.notify_rule import RESTART_DUE
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import names

from .world import NAME

if TYPE_CHECKING:
    from .apps import App

OLD, RIGHT, WRONG, LATE = "old", "right", "wrong", "late"
"""Values. WRONG fails the check "key". LATE passes it, and crashes the application after LATE_SECONDS."""
LATE_SECONDS = 40
REQUEST = "GET http://127.0.0.1:8080/checkout"
REJECTED = f"{REQUEST}: the answer was 500"
REFUSED = f"{REQUEST}: connection refused"
GATE = "balancer.example/healthy"
CHECKER = "check-key"
BACK_OFF_SECONDS = 10


@dataclasses.dataclass(frozen=True)
class Template:
    """A pod template, and how its application behaves."""

    image: int = 1
    restarted_at: float | None = None
    notify: str = "restart"
    """restart, http, none (it rereads its files), or "" (nothing shows that it reads them)."""
    check: str = ""
    """What `verify` calls: "key" fails with a wrong value, "ok" never, "down" always, and "refused" has no port."""
    is_optional: bool = False
    """Whether nothing declares the check's port. With the check "ok", the pod then does not listen on it."""
    container_seconds: float = 0
    """If it is set, the check is the init container CHECKER, which needs this long to test a value on trial."""
    hold: bool = True
    """It applies with a check and a restart."""
    within: int = 5
    watch: int | None = None
    secrets: tuple[str, ...] = (NAME,)
    """Those that it names. Without any, it gets all that are granted."""
    fields: tuple[str, ...] = ()
    """The fields of NAME in its rendered file. Without any, it reads all."""
    rendered: str = ""
    """A secret that its rendered file names, if it has no `fields`."""
    layout: str = "native"
    """Or "classic" for an init container and a sidecar, "init" for the former alone, or "old" for an old sidecar."""
    probe: str = '{"periodSeconds": 1}'
    container: str = "{}"
    spec: str = "{}"
    """These three are JSON, for the readiness probe and for more fields of the container and the pod."""
    start_seconds: float = 4
    cold_seconds: float = 0
    """How long after its probes have passed its check still fails."""
    gate_seconds: float = 0
    symptom: str = ""
    """What else a wrong value causes after `symptom_seconds`: "crash" or "unready"."""
    symptom_seconds: float = 0

    @property
    def restarts(self) -> bool:
        return self.notify == "restart"

    @property
    def holds(self) -> bool:
        return self.hold and self.restarts and bool(self.check)


@functools.lru_cache(maxsize=4096)
def timestamp(seconds: float) -> str:
    return datetime.fromtimestamp(int(seconds), UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


@functools.lru_cache(maxsize=256)
def _spec(template: Template) -> dict[str, Any]:
    settings = {"SAFE_TARGET": "/s", "SAFE_SECRETS": ",".join(template.secrets), "SAFE_NOTIFY": template.notify}
    if template.notify == "http":
        settings["SAFE_NOTIFY"] = "http POST http://127.0.0.1:8080/reload"
    if template.check:
        watch = "" if template.watch is None else f" watch={template.watch}"
        settings["SAFE_VERIFY"] = f"http {REQUEST} within={template.within}{watch}"
        if template.container_seconds:
            settings["SAFE_VERIFY"] = f"container {CHECKER}{watch}"
    if template.is_optional:
        settings["SAFE_VERIFY_ROUTE"] = json.dumps({"optional": True})
    if template.holds and not template.container_seconds:
        settings["SAFE_HOLD"] = "true"
    if template.fields or template.rendered:
        lookups = [(NAME, field) for field in template.fields] or [(template.rendered, "value")]
        text = "".join(f"{{{{ secret('{name}', '{field}') }}}}" for name, field in lookups)
        settings["SAFE_RENDER"] = json.dumps([{"path": "app.conf", "format": "template", "template": text}])
    sidecar = {"name": "safe", "env": [{"name": name, "value": value} for name, value in settings.items()]}
    application = {"name": "app", "readinessProbe": json.loads(template.probe)} | json.loads(template.container)
    spec: dict[str, Any] = {"initContainers": [sidecar | {"restartPolicy": "Always"}], "containers": [application]}
    if template.layout in ("classic", "init"):
        spec["initContainers"] = [sidecar | {"name": "safe-init"}]
    if template.layout == "classic":
        spec["containers"].append(sidecar)
    if template.container_seconds:
        spec["initContainers"].append({"name": CHECKER})
    if template.gate_seconds:
        spec["readinessGates"] = [{"conditionType": GATE}]
    more = json.loads(template.spec)
    return spec | more | {"initContainers": spec["initContainers"] + more.get("initContainers", [])}


class Pod:
    def __init__(self, app: App, name: str, template: Template) -> None:
        self.app = app
        self.cluster = app.cluster
        self.name = name
        self.template = template
        self.revision = app.revision_of(template)
        self.uid = f"uid-{next(self.cluster.uids)}"
        self.node = self.cluster.store_node()
        self.created_at = self.ready_changed_at = self.cluster.now
        self.scheduled_at: float | None = None
        self.started_at: float | None = None
        self.deleted_at: float | None = None
        self.is_ready = self.passes_probes = False
        self.crashes = 0
        self.last_crash: dict[str, Any] = {}
        self.checker: dict[str, Any] = {"name": CHECKER, "restartCount": 0, "state": {"waiting": {}}}
        """The status of the init container that is its check."""
        self.checker_due_at = 0.0
        self.tested: dict[str, dict[str, str]] = {}
        """The files with which that container has last begun a test."""

        # The sidecar.
        self.stream: Subscriber | None = None
        self.files: dict[str, dict[str, str]] = {}
        self.files_at = self.loaded_at = 0.0
        self.first_files: dict[str, dict[str, str]] = {}
        self.started_with: dict[str, int] = {}
        self.held_for: dict[str, int] = {}
        self.verified: dict[str, int] = {}
        self.told = 0
        self.unwell = ""
        self.awaits_result = True
        self.is_waiting = False
        """The store refuses it for a canary."""
        self.loaded: dict[str, dict[str, str]] = {}
        """What the application works with."""
        self.seen: set[tuple[str, str]] = set()
        """Each secret and value that it has had in its files."""

        # Faults.
        self.is_cut_off = False
        self.is_node_lost = False
        self.gives_up_waiting = False
        self.lacks_trial_file = False
        self.sick_until = self.sidecar_down_until = 0.0
        self.report: dict[str, Any] = {}
        """Overrides what the sidecar says."""
        self.status: dict[str, Any] = {}
        """Overrides what the kubelet says."""

    def __repr__(self) -> str:
        values = "/".join(",".join(fields.values()) for fields in self.loaded.values())
        marks = "!" * (not self.is_ready) + "w" * self.is_waiting + "x" * (self.deleted_at is not None)
        return f"{self.name}@{self.revision}[{values}]{marks}"

    @property
    def full_name(self) -> str:
        return f"{self.app.namespace}/{self.name}"

    @property
    def is_available(self) -> bool:
        has_lasted = self.cluster.now >= self.ready_changed_at + self.app.spec.get("minReadySeconds", 0)
        return self.is_ready and has_lasted and self.deleted_at is None

    @property
    def is_connected(self) -> bool:
        return self.stream is not None and not (self.is_cut_off or self.is_node_lost or self._has_no_sidecar)

    @property
    def _has_no_sidecar(self) -> bool:
        is_delayed = self.template.layout == "classic" and self.template.container_seconds and self.started_at is None
        return self.template.layout == "init" or bool(is_delayed)

    @property
    def has_exited_init(self) -> bool:
        """Whether the store knows it only from its init container, which has written a version on trial."""
        return self.template.layout == "classic" and self._has_no_sidecar and bool(self.held_for)

    def has(self, value: str, name: str = NAME) -> bool:
        return value in self.files.get(name, {}).values()

    def delete(self) -> None:
        self.deleted_at = self.deleted_at or self.cluster.now

    def crash(self, reason: str = "Error") -> None:
        """The kubelet restarts the container at once."""
        self.crashes += 1
        began, ended = timestamp(self.started_at), timestamp(self.cluster.now)
        self.last_crash = {"terminated": {"exitCode": 1, "reason": reason, "startedAt": began, "finishedAt": ended}}
        self._start()
        self._set_ready(False)

    def run(self) -> None:
        """Take one step."""
        if self.is_node_lost:
            self._set_ready(False)
        elif self.scheduled_at is None:
            if self.app.can_schedule:
                self.scheduled_at = self.ready_changed_at = self.cluster.now
        elif self.stream is None:
            self._greet()
        else:
            self._run_application()
            if self.is_connected:
                self._receive()
            self._verify()
            self._probe()
            self._send_report()

    # -- the sidecar --

    def _greet(self) -> None:
        template, cluster = self.template, self.cluster
        if self.is_cut_off or self.deleted_at is not None:
            return
        tries_at_startup = template.restarts and template.layout != "old"
        self.is_waiting = tries_at_startup and not self.gives_up_waiting and self._must_wait()
        if self.is_waiting:
            return
        asked = Subscription(
            self.app.namespace,
            self.app.account,
            self.name,
            self.uid,
            want=frozenset(template.secrets),
            mode="init" if template.layout == "init" else "run",
            pinned=frozenset(names.ALL_PINNED if template.restarts else ()),
            pod_uid=self.uid,
            tries_at_startup=tries_at_startup,
            is_new=True,
            notify_kind=template.notify or "none",
            verifies=bool(template.check),
            holds=template.holds,
        )
        self.stream = Subscriber(1, asked, {}, cluster.wall_ms, False)
        self._receive()
        self.stream.is_new = False
        self.started_with = dict(self.stream.placed)
        self.first_files = dict(self.files)
        if template.holds and not self.lacks_trial_file:
            self.held_for = trials.of(self.stream, cluster.store)
        self._send_report()

    def _must_wait(self) -> bool:
        cluster, app = self.cluster, self.app
        if not self.is_waiting:
            want = frozenset(self.template.secrets)
            identity = app.namespace, app.account, self.name, self.uid
            self._newcomer = canary_gate.Newcomer(*identity, want, frozenset(), cluster.wall_ms)
        if cluster.api_is_up:
            self._newcomer.workload = app.full_name
            self._newcomer.revision = self.revision
        records = () if cluster.admits_before_upgrade else cluster.store.canaries()
        return any(canary_gate.must_wait(record, self._newcomer, cluster.wall_ms) for record in records)

    def _receive(self) -> None:
        stream, cluster = self.stream, self.cluster
        for name in self.template.secrets or (NAME,):
            record = cluster.secret(name)
            if not policy.is_granted(record.grants, stream.namespace, stream.serviceaccount):
                continue
            due = stream.version_due(record, cluster.wall_ms)
            if cluster.admits_before_upgrade and cluster.admits_before_upgrade(self):
                due = record
            if stream.verifies:
                stream.follow_canary(record)
            if due.version <= stream.versions.get(name, 0):
                continue
            stream.versions[name] = stream.placed[name] = due.version
            stream.index = cluster.store.index
            if due.trying is not None:
                stream.record_trial(name, stream.index)
            if (fields := json.loads(due.sealed)) != self.files.get(name):
                self.files[name] = fields
                self.seen.update((name, value) for value in fields.values())
                self.files_at = cluster.now
                self.awaits_result |= not self.template.restarts

    @property
    def _lacks_field(self) -> bool:
        return not self.files.get(NAME, {}).keys() >= set(self.template.fields)

    @property
    def _changed_since_start(self) -> dict[str, int]:
        changed = (name for name in self.started_with if self.files[name] != self.first_files[name])
        return {name: self.started_with[name] for name in changed} if self.template.restarts else {}

    def _verify(self) -> None:
        """A healthy application is checked again only after a change, or for a canary."""
        template, now = self.template, self.cluster.now
        if self.awaits_result and now == self.files_at:
            return
        if template.container_seconds:
            self.awaits_result, self.told = False, self.stream.index
            return
        if template.check and (self.awaits_result or self.unwell or self.stream.witnessed):
            answer = self.answer
            since = self.files_at
            if self.held_for:  # its time begins when its port is open
                since = now if answer == REFUSED else self.started_at + template.start_seconds
            if answer and self.awaits_result and now < since + template.within:
                return
            self.unwell = answer
            if answer and not self.told:
                return
        if self.held_for and not self._changed_since_start:
            self.verified, self.held_for = self.held_for, {}
        self.awaits_result = False
        self.told = self.stream.index

    def _send_report(self) -> None:
        if not self.is_connected and self.stream.report is not None:
            return
        if self.held_for and not trials.of(self.stream, self.cluster.store) and not self._changed_since_start:
            self.held_for = {}
        said: dict[str, Any] = {"told": self.told, "unwell": self.unwell}
        if not self.template.container_seconds:
            said["verified"] = self.verified
        if self.template.is_optional and self.template.check != "ok":
            said["listens"] = True
        if self.template.restarts:
            said |= {"started": self._changed_since_start, "missing": self.app.missing}
            said["notify"] = RESTART_DUE if said["started"] else ""
        if self.held_for:
            said["held_for"] = self.held_for
        if self.held_for and not self.template.container_seconds:
            said["held"] = self.answer or "no answer yet"
        if self._lacks_field:
            said["render"] = "app.conf: a field is missing"
        if (report := m.Report(**said | self.report)) != self.stream.report:
            self.stream.report = report
            self.stream.at_ms = self.cluster.wall_ms

    # -- the application and the kubelet --

    def _start(self) -> None:
        self.started_at = self.loaded_at = self.cluster.now
        self.loaded = dict(self.files)
        self.passes_probes = False

    def _uses(self, key: str) -> bool:
        read = self.template.fields
        pairs = ((name, *field) for name, fields in self.loaded.items() for field in fields.items())
        return any(value == key and (name != NAME or not read or field in read) for name, field, value in pairs)

    @property
    def has_bad_key(self) -> bool:
        is_revoked = self.cluster.is_old_key_revoked and OLD in self.loaded.get(NAME, {}).values()
        return is_revoked or self._uses(WRONG)

    @property
    def answer(self) -> str:
        """What its check gets now, or "" for a success."""
        template = self.template
        age = -1.0 if self.started_at is None else self.cluster.now - self.started_at
        if template.check == "refused" or age < template.start_seconds:
            return REFUSED
        is_cold = age < template.start_seconds + template.cold_seconds
        return REJECTED if is_cold or template.check == "down" or (template.check == "key" and self.has_bad_key) else ""

    def _shows(self, symptom: str) -> bool:
        is_due = self.cluster.now >= self.loaded_at + self.template.symptom_seconds
        return self.template.symptom == symptom and is_due and self.has_bad_key

    def _run_application(self) -> None:
        now = self.cluster.now
        if self.started_at is None:
            if not (self._lacks_field or self.app.missing) and self._run_checker():
                self._start()
        elif self.template.notify in ("http", "none") and self.loaded != self.files:
            self.loaded, self.loaded_at = dict(self.files), now
        elif self._shows("crash") or (now >= self.loaded_at + LATE_SECONDS and self._uses(LATE)):
            self.crash()

    def _run_checker(self) -> bool:
        """Run `test ! -e .trial || ./check-key` for a step, and return whether it has succeeded."""
        template, now, checker = self.template, self.cluster.now, self.checker
        if not template.container_seconds:
            return True
        if now < self.checker_due_at:
            return False
        if "running" not in checker["state"] and self.held_for:
            checker["restartCount"] += "terminated" in checker["state"]
            checker["lastState"] = checker["state"] if checker["restartCount"] else {}
            checker["state"] = {"running": {"startedAt": timestamp(now)}}
            self.checker_due_at = now + template.container_seconds
            self.tested = self.loaded = dict(self.files)
            return False
        is_rejected = template.check == "down" or (template.check == "key" and self.has_bad_key)
        has_failed = "running" in checker["state"] and is_rejected
        checker["state"] = {"terminated": {"exitCode": 3 * has_failed, "finishedAt": timestamp(now)}}
        self.checker_due_at = now + BACK_OFF_SECONDS
        if not has_failed and self.tested == self.first_files:
            self.verified = dict(self.held_for)
        return not has_failed

    @property
    def _is_sidecar_ready(self) -> bool:
        is_held = self.held_for and not self.template.container_seconds
        return not is_held and self.cluster.now >= self.sidecar_down_until

    @property
    def _is_gated(self) -> bool:
        return self.started_at is not None and self.cluster.now < self.started_at + self.template.gate_seconds

    def _probe(self) -> None:
        now = self.cluster.now
        is_up = self.started_at is not None and now >= self.started_at + self.template.start_seconds
        self.passes_probes = is_up and now >= self.sick_until and not self._shows("unready")
        self._set_ready(self.passes_probes and self._is_sidecar_ready and not self._is_gated)

    def _set_ready(self, is_ready: bool) -> None:
        if is_ready != self.is_ready:
            self.is_ready = is_ready
            self.ready_changed_at = self.cluster.now

    def document(self) -> dict[str, Any]:
        app = self.app
        metadata: dict[str, Any] = {
            "namespace": app.namespace,
            "name": self.name,
            "uid": self.uid,
            "creationTimestamp": timestamp(self.created_at),
            "labels": {"controller-revision-hash": self.revision},
            "ownerReferences": [{"controller": True, "kind": app.kind, "name": app.name}] if app.kind else [],
        }
        if app.kind == "Deployment":
            metadata["labels"] = {"pod-template-hash": self.revision}
            metadata["ownerReferences"][0].update(kind="ReplicaSet", name=f"{app.name}-{self.revision}")
        if self.template.check and not self.template.container_seconds:
            metadata["annotations"] = {"raftsafe.io/verify": ":8080/pay"}
        if self.deleted_at is not None:
            metadata["deletionTimestamp"] = timestamp(self.deleted_at)
        spec = _spec(self.template) | {"serviceAccountName": app.account}
        if self.scheduled_at is None:
            return {"metadata": metadata, "spec": spec, "status": {"phase": "Pending"}}
        return {"metadata": metadata, "spec": spec | {"nodeName": "worker"}, "status": self._status() | self.status}

    def _status(self) -> dict[str, Any]:
        ready = {"type": "Ready", "status": str(self.is_ready), "lastTransitionTime": timestamp(self.ready_changed_at)}
        if self.passes_probes and self._is_sidecar_ready and self._is_gated:
            ready["reason"] = "ReadinessGatesNotReady"
        has_started = self.started_at is not None
        state = {"running": {"startedAt": timestamp(self.started_at)}} if has_started else {"waiting": {}}
        application = {"name": "app", "ready": self.passes_probes, "restartCount": self.crashes, "state": state}
        running = {"running": {"startedAt": timestamp(self.scheduled_at)}}
        sidecar = {"name": "safe", "ready": self._is_sidecar_ready and self.stream is not None, "state": running}
        is_classic = self.template.layout == "classic"
        return {
            "phase": "Running" if has_started else "Pending",
            "conditions": [ready],
            "containerStatuses": [application | {"lastState": self.last_crash}] + [sidecar] * is_classic,
            "initContainerStatuses": ([] if is_classic else [sidecar]) + [self.checker],
        }
