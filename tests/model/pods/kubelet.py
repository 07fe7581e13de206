"""Simulates how the API server, the kubelet and the container runtime process a pod: expansion, volumes and mounts. A
volume is a directory, and container paths are resolved through the mounts.

https://kubernetes.io/docs/tasks/inject-data-application/define-interdependent-environment-variables/
"""

import base64
import json
import os
import posixpath
import re

import jsonpatch

from raftsafe.control.injector.admission import review

from .cases import TEMPLATE

SIDECAR_IMAGE = ("/etc/passwd", "/usr/lib/libc.so", "/usr/bin/python3", "/opt/raftsafe/bin/safe-sidecar")


class CannotStart(Exception):
    pass


def admit(pod, injector):
    """(the pod that is created or None, the warnings or the denial)."""
    request = {"uid": "1", "kind": {"kind": "Pod"}, "operation": "CREATE", "namespace": "shop", "object": pod}
    body = json.loads(json.dumps({"apiVersion": "admission.k8s.io/v1", "request": request}))
    answer = review(body, injector, "raftsafe")["response"]
    if not answer["allowed"]:
        return None, [answer["status"]["message"]]
    operations = json.loads(base64.b64decode(answer.get("patch", "W10=")))
    return jsonpatch.apply_patch(pod, operations), answer.get("warnings", [])


def expand(text, variables):
    out = ""
    while "$" in text:
        before, _, text = text.partition("$")
        name, closed, rest = text[1:].partition(")")
        if text.startswith("(") and closed:
            out, text = out + before + variables.get(name, f"$({name})"), rest
        else:
            out, text = out + before + "$", text.removeprefix("$")
    return out + text


def real(path):
    """In all images here /var/run is a link to /run."""
    path = posixpath.normpath(path)
    return path[4:] if f"{path}/".startswith("/var/run/") else path


def create_volumes(pod, root):
    for volume in pod["spec"]["volumes"]:
        (folder := root / volume["name"]).mkdir()
        files = {"of-web-0/site.j2": 0o644} if "persistentVolumeClaim" in volume else {}
        for source in volume.get("projected", {}).get("sources", [volume]):
            if body := source.get("configMap"):
                items = body.get("items", [{"path": "site.j2"}])
                files |= {item["path"]: body.get("defaultMode", 0o644) for item in items}
        for path, mode in files.items():
            (folder / path).parent.mkdir(parents=True, exist_ok=True)
            (folder / path).write_text(TEMPLATE)
            (folder / path).chmod(mode)


class Container:
    """One that is started now. Raises CannotStart."""

    def __init__(self, pod, spec, root):
        self.spec, self.env, self.mounts, self.read_only = spec, {}, {}, set()
        for each in spec.get("env", ()):
            value = pod["metadata"]["name"] if "valueFrom" in each else expand(each["value"], self.env)
            if len(f"{each['name']}={value}".encode()) >= 128 << 10:
                raise CannotStart("argument list too long")
            self.env[each["name"]] = value
        self.argv = [expand(each, self.env) for each in (*spec.get("command", ()), *spec.get("args", ()))]
        volumes = {each["name"]: each for each in pod["spec"]["volumes"]}
        for mount in sorted(spec.get("volumeMounts", ()), key=lambda each: len(real(each["mountPath"]))):
            place, part = (
                real(mount["mountPath"]),
                mount.get("subPath") or expand(mount.get("subPathExpr", ""), self.env),
            )
            if place in self.mounts or (self._above(place) in self.read_only and not self.path(place).exists()):
                raise CannotStart(f"{spec['name']}: nothing can be mounted at {place}")
            self.mounts[place] = root / mount["name"] / part
            if not self.mounts[place].exists():
                self.mounts[place].mkdir(parents=True)
            if mount.get("readOnly") or {"configMap", "projected"} & volumes[mount["name"]].keys():
                self.read_only.add(place)
        if spec["name"].startswith("raftsafe-") and any(map(self.path, SIDECAR_IMAGE)):
            raise CannotStart("a mount hides the sidecar's image")

    def _above(self, path):
        return max((each for each in self.mounts if f"{path}/".startswith(f"{each}/")), key=len, default=None)

    def path(self, path):
        """On this machine; None for a path of its image."""
        place = self._above(real(path))
        return place and self.mounts[place] / real(path)[len(place) + 1 :]

    def files(self, path):
        """What it can read in a folder of secrets: path below it -> text."""
        found, top = {}, self.path(path)
        for folder, folders, names in os.walk(top, followlinks=True) if top else ():
            folders[:] = [each for each in folders if not each.startswith("..")]
            for name in (each for each in names if not each.startswith(".")):
                with open(f"{folder}/{name}") as file:
                    found[os.path.relpath(file.name, top)] = file.read()
        return found

    def process(self):
        """(command line, variables) of the application, after the launcher if there is one."""
        if not self.argv or not self.argv[0].endswith("/..safe-env"):
            return self.argv, self.env
        file = self.path(self.argv[1])
        if not file or not file.exists():
            raise CannotStart(f"safe-env: {self.argv[1]} is not there")
        env = dict(self.env)
        own = env.pop("RAFTSAFE_OWN_VARIABLES", "").split("=")
        secrets = dict(each.split("=", 1) for each in file.read_text().split("\0")[:-1])
        return self.argv[2:], env | {name: value for name, value in secrets.items() if name not in own}


def start(pod, root, sidecar):
    """Name -> Container, in the kubelet's order. `sidecar(container)` runs ours until the pod may go on. Raises
    CannotStart."""
    create_volumes(pod, root)
    started = {}
    for spec in (*pod["spec"]["initContainers"], *pod["spec"]["containers"]):
        container = started[spec["name"]] = Container(pod, spec, root)
        if not spec["name"].startswith("raftsafe-"):
            container.process()
            continue
        if "SAFE_TARGET" not in container.env:
            wait_for_files(container)
            continue
        group = container.env.get("SAFE_FILE_GROUP")
        if group and int(group) not in pod["spec"]["securityContext"]["supplementalGroups"]:
            raise CannotStart("chown: operation not permitted")
        sidecar(container)
    return started


def wait_for_files(gate):
    target = gate.path(re.search(r"SAFE_TARGET=(\S+)", gate.argv[-1])[1])
    if not target or not (target / "..data" / "..complete").exists():
        raise CannotStart("the gate waits forever")


def readable(container, path):
    """The path on this machine for the sidecar to open. It is not root, whoever runs the tests."""
    found = container.path(path)
    return str(found) if found and found.exists() and found.stat().st_mode & 0o004 else "/dev/null/absent"
