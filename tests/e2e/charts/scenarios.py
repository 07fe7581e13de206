"""Fixed scenarios for what random pods cannot show: changes, restarts, rejections, and leaks of values.

Each scenario gets its own namespace, which has no Secrets, and raises LabError if it fails.
"""

import base64
import json
import secrets
import subprocess
from pathlib import Path
from typing import Any, Final

from ...lab.host import LabError
from ...lab.lab import Lab
from ...lab.provisioner import VOLUMES
from ..applications.load import get, repeating
from ..applications.pods import is_ready
from . import manifests
from .manifests import Document, container, from_key, mount, pod, pod_spec, replacing, secret_volume
from .namespace import Namespace, Pod, require
from .report import File, Report

PORT: Final = 8080
CHANGES: Final = 5
PASSWORD: Final = from_key("PASSWORD", "db", "password")


def directory(namespace: Namespace) -> None:
    """A mounted directory follows each change atomically, and a subPath keeps its value."""

    def put(version: int) -> None:
        namespace.put({"db": dict.fromkeys(["a", "b", f"only-in-{version}"], str(version).encode())})

    def seen() -> list[str]:
        return log.read_text().splitlines() if log.exists() else []

    put(0)
    mounts = [mount("db", "/mnt/dir"), mount("db", "/mnt/file", subPath="a")]
    watcher = container("web", "watch", mounts=mounts, readinessProbe=manifests.probe(period_seconds=2))
    namespace.create(pod("web", replacing("db"), pod_spec([watcher], [secret_volume("db", "db")])))
    web = namespace.pod("web")
    log = web.out / "web.watch"
    for version in range(CHANGES + 1):
        if version:
            put(version)
        namespace.wait(f"the directory has version {version}", lambda version=version: str(version) in seen())
    report = web.next_report("web.probe")
    require(seen() == [str(version) for version in range(CHANGES + 1)], f"reading two files in turns gave {seen()}")
    names = sorted(Path(path).name for path in report.paths if path.startswith("/mnt/dir/"))
    require(names == ["..data", "a", "b", f"only-in-{CHANGES}"], f"the directory has {names}")
    require(report.content("/mnt/file") == b"0", f"the subPath has {report.paths.get('/mnt/file')}")


def probes(namespace: Namespace) -> None:
    """Probes and hooks get the values that their container started with."""

    def expect(report: Report, value: bytes, when: str) -> None:
        found = [report.values(name) for name in ("PASSWORD", "ALL_password", "URL")]
        require(found == [[value], [value], [b"db://" + value]], f"{when}, {report.arguments} got {found}")

    def wait_for_file(value: bytes | None) -> None:
        namespace.wait(f"the file is {value}", lambda: web.report("web.probe").content("/mnt/db/password") == value)

    namespace.put({"db": {"password": b"first"}})
    fields = {
        "envFrom": [{"prefix": "ALL_", "secretRef": {"name": "db"}}],
        "readinessProbe": manifests.probe(period_seconds=1),
        "lifecycle": {"postStart": manifests.exec_action("hook")},
    }
    env = [PASSWORD, {"name": "URL", "value": "db://$(PASSWORD)"}]
    spec = pod_spec([container("web", "", env, [mount("db", "/mnt/db")], **fields)], [secret_volume("db", "db")])
    namespace.create(pod("web", replacing("db"), spec))
    web = namespace.pod("web")
    for process in ("main", "hook", "probe"):
        expect(web.report(f"web.{process}"), b"first", "at the start")

    namespace.put({"db": {"password": b"second"}})
    wait_for_file(b"second")
    expect(web.next_report("web.probe"), b"first", "after a change")

    (web.out / "web.hook").unlink()
    web.stop_container("web")
    for process in ("main", "hook"):
        expect(web.report(f"web.{process}"), b"second", "after a restart")
    expect(web.next_report("web.probe"), b"second", "after a restart")

    namespace.change_grant("revoke", "db")
    wait_for_file(None)
    expect(web.next_report("web.probe"), b"second", "after a withdrawal")


def isolation(namespace: Namespace) -> None:
    """A container finds only the values that it refers to, even as root and in all of its mounts."""
    values = {name: secrets.token_hex(12).encode() for name in ("variable", "item", "part", "unused")}
    namespace.put({"db": {key: values[key] for key in ("variable", "unused")}, "tls": values})
    containers = [
        container("variable", "search", [from_key("A", "db", "variable")]),
        container("item", "search", mounts=[mount("item", "/mnt/item")]),
        container("part", "search", mounts=[mount("all", "/mnt/part", subPath="part")]),
        container("nothing", "search"),
    ]
    volumes = [secret_volume("item", "tls", items=[{"key": "item", "path": "item"}]), secret_volume("all", "tls")]
    namespace.create(pod("web", replacing("db", "tls"), pod_spec(containers, volumes)))
    web = namespace.pod("web")
    for name in (each["name"] for each in containers):
        report = web.report(f"{name}.main")
        places = {path: file.content or b"" for path, file in report.paths.items() if isinstance(file, File)}
        places["the environment"] = b"\0".join(report.environment)
        found = {key: [place for place in places if value in places[place]] for key, value in values.items()}
        found = {key: where for key, where in found.items() if where}
        require(set(found) == {name} & set(values), f"the container {name} finds {found}")


def missing(namespace: Namespace) -> None:
    """A missing grant or key keeps a pod from starting, shows in its Events and in doctor, and can be repaired."""
    namespace.put({"db": {"password": b"x"}})
    namespace.put({"private": {"password": b"x"}}, **{"for": []})
    item = secret_volume("db", "db", items=[{"key": "lost-item", "path": "file"}])
    part = mount("db", "/mnt/file", subPath="lost-part")
    specs = {
        "private": pod_spec([container("web", env=[from_key("A", "private", "password")])]),
        "lost-variable": pod_spec([container("web", env=[from_key("A", "db", "lost-variable")])]),
        "lost-item": pod_spec([container("web", mounts=[mount("db", "/mnt/db")])], [item]),
        "lost-part": pod_spec([container("web", mounts=[part])], [secret_volume("db", "db")]),
    }
    pod_names = {cause: f"web-{number}" for number, cause in enumerate(specs)}
    namespace.create(*(pod(pod_names[cause], replacing("db", "private"), spec) for cause, spec in specs.items()))

    def unnamed_in_events() -> list[str]:
        warnings = [each for each in namespace.get("events")["items"] if each["type"] == "Warning"]
        messages = [(each["involvedObject"]["name"], each["message"]) for each in warnings]
        return [cause for cause in specs if not any(pod_names[cause] == on and cause in text for on, text in messages)]

    def unnamed_in_doctor() -> list[str]:
        findings = [str(each) for each in namespace.store.ask("doctor")["checks"] if each["level"] in ("FAIL", "warn")]
        return [cause for cause in specs if not any(namespace.name in text and cause in text for text in findings)]

    for where, unnamed in (("an Event", unnamed_in_events), ("doctor", unnamed_in_doctor)):
        try:
            namespace.wait(f"{where} names each cause", lambda unnamed=unnamed: not unnamed(), pause=5)
        except LabError as error:
            raise LabError(f"{error}; not named: {unnamed()}") from None
    pods = [namespace.pod(name) for name in pod_names.values()]
    started = [each.name for each in pods if (each.out / "web.main").exists()]
    require(not started, f"{started} started without a required value")
    namespace.put({"db": dict.fromkeys(specs, b"repaired"), "private": {"password": b"repaired"}})
    for each in pods:
        require("repaired" in str(each.report("web.main").facts()), f"{each.name} started without the value")


def sub_path(namespace: Namespace) -> None:
    """After a revoke, a container with a required subPath does not start again, until the secret is back."""
    namespace.put({"db": {"password": b"first"}})
    containers = [
        container("web", mounts=[mount("db", "/mnt/file", subPath="password")]),
        container("witness", mounts=[mount("db", "/mnt/db")], readinessProbe=manifests.probe(period_seconds=2)),
    ]
    namespace.create(pod("web", replacing("db"), pod_spec(containers, [secret_volume("db", "db")])))
    web = namespace.pod("web")
    require(web.report("web.main").content("/mnt/file") == b"first", "the file lacks the value")
    require(web.report("witness.main").content("/mnt/db/password") == b"first", "the directory lacks the value")
    namespace.change_grant("revoke", "db")
    namespace.wait("the file is removed", lambda: not web.report("witness.probe").content("/mnt/db/password"))
    web.stop_container("web")
    namespace.wait("the kubelet tries to start the container", lambda: _was_started_again(web, "web"), pause=1)
    if (web.out / "web.main").exists():
        raise LabError(f"the container started with {web.report('web.main').paths.get('/mnt/file')}")
    namespace.put({"db": {"password": b"second"}})
    found = web.report("web.main")
    require(found.content("/mnt/file") == b"second", f"the container started with {found.paths.get('/mnt/file')}")


def _was_started_again(web: Pod, name: str) -> bool:
    """Return whether the kubelet's second attempt has had a result, good or bad."""
    status = web.status(name)
    could_not_create = status["state"].get("waiting", {}).get("reason", "").startswith("CreateContainer")
    has_failed = status["restartCount"] and "running" not in status["state"]
    return bool(could_not_create or has_failed or (web.out / f"{name}.main").exists())


def job(namespace: Namespace) -> None:
    """A Job gets its values, and completes."""
    namespace.put({"db": {"password": b"first"}})
    env = [{"name": "ROLE", "value": "once"}, PASSWORD]
    worker = container("web", mounts=[mount("db", "/mnt/db")]) | {"env": env}
    spec = pod_spec([worker], [secret_volume("db", "db")], restartPolicy="Never")
    template = {"metadata": {"annotations": replacing("db")}, "spec": spec}
    namespace.create(manifests.named("Job", "web", "batch/v1", spec={"template": template, "backoffLimit": 0}))
    namespace.kubectl("wait", "job/web", "--for=condition=Complete", f"--timeout={namespace.patience_seconds:.0f}s")
    report = Report.parse(namespace.kubectl("logs", "job/web", "-c", "web"))
    found = [*report.values("PASSWORD"), report.content("/mnt/db/password")]
    require(found == [b"first", b"first"], f"the Job got {found}")


def canary(namespace: Namespace) -> None:
    """With `notify: restart`, a wrong value is undone before it serves a request, and a good one reaches all pods."""

    def responses() -> list[bytes]:
        pods = namespace.get("pods")["items"]
        return [get(each["status"]["podIP"], PORT) for each in pods] if all(map(is_ready, pods)) else []

    def roll_out(value: bytes) -> subprocess.CompletedProcess[str]:
        namespace.put({"db": {"password": value}}, canary=True)
        timeout = f"--timeout={2 * namespace.patience_seconds}"
        return namespace.store.safe("rollout", "status", f"{namespace.name}/db", "--wait", timeout)

    def request() -> None:
        require(get(address, PORT) == b"first first", "a pod served another value than the first")

    namespace.put({"db": {"password": b"first"}})
    namespace.create(*server("db", replacing("db", notify="restart")))
    namespace.wait("both pods serve", lambda: responses() == [b"first first"] * 2, pause=2)
    address = service_address(namespace)
    with repeating(request, 0.2):
        done = roll_out(b"wrong")
        require(done.returncode == 1 and "undone" in done.stdout + done.stderr, f"not undone: {done.stdout}")
        namespace.wait("only the old value is left", lambda: responses() == [b"first first"] * 2, pause=2)
    done = roll_out(b"second")
    require(done.returncode == 0, f"the good value did not pass: {done.stdout}{done.stderr}")
    namespace.wait("both pods serve the good value", lambda: responses() == [b"second second"] * 2, pause=2)


def new_field(namespace: Namespace) -> None:
    """A field is added with a canary, and the release that reads it is deployed within Helm's default timeout."""
    namespace.put({"db": {"password": b"first"}})
    namespace.create(*server("db", replacing("db", notify="restart")))
    namespace.kubectl("rollout", "status", "deployment/web", f"--timeout={namespace.patience_seconds}s")
    namespace.put({"db": {"password": b"first", "extra": b"second"}}, canary=True)
    release = {"containers": [{"name": "web", "env": [from_key("EXTRA", "db", "extra")]}]}
    namespace.kubectl("patch", "deployment/web", "--patch", json.dumps({"spec": {"template": {"spec": release}}}))
    namespace.kubectl("rollout", "status", "deployment/web", "--timeout=300s")
    done = namespace.store.safe("rollout", "status", f"{namespace.name}/db", "--wait")
    require(done.stdout.splitlines()[-1].startswith("passed: "), f"it did not pass: {done.stderr}{done.stdout}")


def server(secret: str, annotations: Any) -> list[Document]:
    """Return a Deployment without a gap in its rolling updates, and its Service."""
    fields = {
        "readinessProbe": {"httpGet": {"port": PORT}, "periodSeconds": 2, "timeoutSeconds": 5},
        "lifecycle": {"preStop": {"sleep": {"seconds": 8}}},
    }
    web = container("web", "serve", [from_key("PASSWORD", secret, "password")], [mount("db", "/mnt/db")], **fields)
    spec = pod_spec([web], [secret_volume("db", secret)], terminationGracePeriodSeconds=15)
    labels = {"app": "web"}
    template = {"metadata": {"labels": labels, "annotations": annotations}, "spec": spec}
    deployment = {"replicas": 2, "selector": {"matchLabels": labels}, "template": template}
    return [
        manifests.named("Deployment", "web", "apps/v1", spec=deployment),
        manifests.named("Service", "web", spec={"selector": labels, "ports": [{"port": PORT}]}),
    ]


def service_address(namespace: Namespace) -> str:
    """Return the address of the Service `web`, once it responds."""
    address = namespace.get("service", "web")["spec"]["clusterIP"]

    def responds() -> bytes:
        try:
            return get(address, PORT)
        except OSError as error:
            raise LabError(str(error)) from None

    namespace.wait("the Service responds", responds)
    return address


def denials(namespace: Namespace) -> None:
    """What cannot work is denied, with the reference that causes it."""
    without_command = container("no-command", env=[PASSWORD])
    del without_command["command"]
    mixed = {"name": "mixed", "projected": {"sources": [{"secret": {"name": "db"}}, {"configMap": {"name": "other"}}]}}
    by_variable = container("web", "", [PASSWORD], [mount("out", "/mnt/part", subPathExpr="$(PASSWORD)")])
    specs = {
        ("no-command", "raftsafe.io/entrypoint", "docker inspect"): pod_spec([without_command]),
        ("mixed",): pod_spec([container("web", mounts=[mount("mixed", "/mnt/mixed")])], [mixed]),
        ("subPathExpr", "PASSWORD"): pod_spec([by_variable]),
    }
    for words, spec in specs.items():
        try:
            namespace.create(pod("web", replacing("db"), spec))
        except LabError as error:
            require(all(word in str(error) for word in words), f"the denial does not name {words}: {error}")
        else:
            raise LabError(f"the pod with {words[0]} was admitted")


def disks(namespace: Namespace) -> None:
    """A value that only the store had is not in etcd or on a machine's disk. That of a Secret is found in both."""
    values = {"db": secrets.token_hex(16).encode(), "control": secrets.token_hex(16).encode()}
    namespace.put({"db": {"password": values["db"]}})
    namespace.create(manifests.secret("control", {"password": values["control"]}))
    for name, value in values.items():
        fields = {
            "args": ["--password=$(PASSWORD)"],
            "envFrom": [{"secretRef": {"name": name}}],
            "startupProbe": manifests.probe(period_seconds=2),
            "lifecycle": {"postStart": manifests.exec_action("hook")},
        }
        mounts = [mount("db", "/mnt/db"), mount("db", "/mnt/file", subPath="password")]
        web = container("web", "", [from_key("PASSWORD", name, "password")], mounts, **fields)
        namespace.create(
            pod(name, replacing(name) if name == "db" else {}, pod_spec([web], [secret_volume("db", name)]))
        )
        for process in ("main", "hook", "probe"):
            report = namespace.pod(name).report(f"web.{process}")
            require(report.values("PASSWORD") == [value], f"{name}'s {process} process lacks the value")
    control = _files_with(namespace.lab, values["control"])
    require(any(path.startswith("etcd/") for path in control), f"the search misses the Secret in etcd: {control}")
    require(any("/containerd/" in path for path in control), f"the search misses the Secret on a machine: {control}")
    leaks = _files_with(namespace.lab, values["db"])
    require(not leaks, f"the store's value is in {leaks}")


def _files_with(lab: Lab, value: bytes) -> list[str]:
    """Search etcd, the logs and the machines' disks for a value, also in base64. The hub sees no memory volumes."""
    encoded = [base64.b64encode(value[offset:])[:-4] for offset in range(3)]
    for machine in lab.machines:
        machine.inside.run("find", VOLUMES, "-maxdepth", "1", "-type", "d", "-exec", "sync", "--file-system", "{}", "+")
    search = lab.hub.command("grep", "--recursive", "--files-with-matches", "--fixed-strings", "--file=-")
    # Files vanish during the search, so its exit code says nothing. The control shows that it works.
    done = subprocess.run(search, input=b"\n".join([value, *encoded]), capture_output=True, check=False)
    return done.stdout.decode().splitlines()
