"""Starts an injected pod with runc, as a kubelet and a container runtime would: subPath, volume modes and owners, users
and groups, seccomp, no capabilities, and the memory limit.

It must be as strict as a real cluster. For example, an application that can read its files in a directory of mode 0777
may be unable to in the kubelet's.

Volumes: kubernetes/pkg/volume/emptydir, projected (modes), volume_linux.go (fsGroup); mounts:
pkg/kubelet/kubelet_pods.go.
"""

import contextlib
import json
import os
import shutil
import stat
import subprocess
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

Document = dict[str, Any]
PROFILE: Final = Path("/usr/share/containers/seccomp.json")
"""The default filter of Docker and Podman, in Debian's golang-github-containers-common; containerd's allows as much."""
SYSTEM: Final = {
    "/proc": ("proc", ["nosuid", "noexec", "nodev"]),
    "/dev": ("tmpfs", ["nosuid", "strictatime", "mode=755", "size=65536k"]),
}
IMAGE_USER: Final = 65532
LINKS: Final = Path("/proc/sys/fs/protected_symlinks")


@contextlib.contextmanager
def protected_links() -> Iterator[None]:
    """As most distributions have it; afterwards as it was."""
    before = LINKS.read_text()
    LINKS.write_text("1")
    try:
        yield
    finally:
        LINKS.write_text(before)


def filtered() -> Document:
    """PROFILE as it is for a container without capabilities."""
    given = json.loads(PROFILE.read_text())
    rules = []
    for rule in given["syscalls"]:
        included = rule.get("includes") or {}
        if included.get("caps") or "amd64" not in included.get("arches", ["amd64"]):
            continue
        rules.append({key: rule[key] for key in ("names", "action", "args", "errnoRet") if rule.get(key) is not None})
    return {"defaultAction": given["defaultAction"], "defaultErrnoRet": given["defaultErrnoRet"], "syscalls": rules}


class Pod:
    """`roots`: the file system of each image that `document` names; `identity`: the files of its projected volume."""

    def __init__(self, document: Document, roots: Mapping[str, Path], identity: Mapping[str, bytes]) -> None:
        self._spec, self._roots, self._identity, self._count = document["spec"], roots, identity, 0
        self._general = self._spec.get("securityContext") or {}
        self._folder = Path(tempfile.mkdtemp(prefix="raftsafe-pod-", dir="/dev/shm"))
        self._folder.chmod(0o755)
        self._running: dict[str, tuple[str, subprocess.Popen[bytes]]] = {}
        for volume in self._spec.get("volumes") or ():
            self._make(volume, self._folder / volume["name"])

    def _containers(self) -> Iterator[Document]:
        yield from (*self._spec.get("initContainers", ()), *self._spec["containers"])

    def _user(self, container: Document) -> int | None:
        user: int | None = (container.get("securityContext") or {}).get("runAsUser", self._general.get("runAsUser"))
        return user

    def _make(self, volume: Document, folder: Path) -> None:
        folder.mkdir()
        self._fill(folder, self._identity if "projected" in volume else {})

    def _fill(self, folder: Path, files: Mapping[str, bytes]) -> None:
        """Of root and open to all; a token is closed as soon as the kubelet knows whom to give it to."""
        folder.chmod(0o1777)
        users, group = {self._user(each) for each in self._containers()}, self._general.get("fsGroup")
        owner = users.pop() if len(users) == 1 else None
        for name, data in files.items():
            (folder / "..1").mkdir(exist_ok=True)
            (folder / "..1" / name).write_bytes(data)
            closed = name == "token" and (owner, group) != (None, None)
            (folder / "..1" / name).chmod(0o600 if closed else 0o644)
            os.chown(folder / "..1" / name, owner if closed and owner is not None else -1, -1)
            (folder / name).symlink_to(f"..data/{name}")
        if files:
            (folder / "..data").symlink_to("..1")
        for path in (folder, *folder.rglob("*")) if group is not None else ():
            os.chown(path, -1, group, follow_symlinks=False)
            if not path.is_symlink():
                mode = stat.S_IMODE(path.stat().st_mode) | (0o440 if files else 0o660)
                path.chmod(mode | 0o2110 if path.is_dir() else mode)

    def _mounts(self, container: Document) -> Iterator[Document]:
        for place, (kind, options) in SYSTEM.items():
            yield {"destination": place, "type": kind, "source": kind, "options": options}
        for mount in container.get("volumeMounts", ()):
            source = self._folder / mount["name"]
            # The kubelet creates each missing directory of a subPath, with the mode of the volume.
            directory = source
            for part in Path(mount.get("subPath", "")).parts:
                directory = directory / part
                if not directory.exists():
                    directory.mkdir()
                    directory.chmod(stat.S_IMODE(source.stat().st_mode))
            options = ["rbind", "rprivate", "ro" if mount.get("readOnly") else "rw"]
            source = source / mount.get("subPath", "")
            yield {"destination": mount["mountPath"], "type": "bind", "source": str(source), "options": options}

    def _config(self, container: Document) -> Document:
        security = container.get("securityContext") or {}
        user = self._user(container)
        variables = {"PATH": "/opt/raftsafe/bin:/usr/bin:/bin", "HOME": "/", "PYTHONDONTWRITEBYTECODE": "1"}
        variables |= {each["name"]: each.get("value", "web-0") for each in container.get("env", ())}
        memory = (container.get("resources") or {}).get("limits", {}).get("memory")
        linux: Document = {
            "namespaces": [{"type": kind} for kind in ("pid", "ipc", "uts", "mount")],
            "resources": {"memory": {"limit": int(memory), "swap": int(memory)}} if memory else {},
            "cgroupsPath": f"/{self._folder.name}-{self._count}",  # runc removes it, and none above it
        }
        if (security.get("seccompProfile") or self._general.get("seccompProfile")) == {"type": "RuntimeDefault"}:
            linux["seccomp"] = filtered()
        group = security.get("runAsGroup", self._general.get("runAsGroup"))
        if group is None:
            group = IMAGE_USER if user is None else 0  # of a user that the image does not know
        process = {
            "user": {
                "uid": IMAGE_USER if user is None else user,
                "gid": group,
                "additionalGids": [self._general["fsGroup"]] if "fsGroup" in self._general else [],
            },
            "args": [*container["command"], *container.get("args", ())],
            "env": [f"{name}={value}" for name, value in variables.items()],
            "cwd": "/",
            "noNewPrivileges": security.get("allowPrivilegeEscalation") is False,
        }
        root = {"path": str(self._roots[container["image"]]), "readonly": bool(security.get("readOnlyRootFilesystem"))}
        mounts = list(self._mounts(container))
        return {"ociVersion": "1.0.2", "process": process, "root": root, "mounts": mounts, "linux": linux}

    def start(self, name: str) -> subprocess.Popen[bytes]:
        """A container of the pod, the first time or again."""
        (container,) = (each for each in self._containers() if each["name"] == name)
        self._count += 1
        number = f"{self._folder.name}-{self._count}"
        bundle = self._folder / f"bundle-{self._count}"
        bundle.mkdir()
        (bundle / "config.json").write_text(json.dumps(self._config(container)))
        with (self._folder / f"{name}.log").open("ab") as log:
            command = [*self._runc(), "run", "--bundle", str(bundle), number]
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self._running[name] = number, process
        return process

    def _runc(self) -> list[str]:
        return ["runc", "--root", str(self._folder / "state")]

    def run(self, name: str, *command: str) -> tuple[int, str]:
        """As a probe or `kubectl exec` does: the exit code, and all that was printed."""
        done = subprocess.run(
            [*self._runc(), "exec", self._running[name][0], *command],
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False,
        )  # fmt: skip
        return done.returncode, done.stdout

    def log(self, name: str) -> str:
        return (self._folder / f"{name}.log").read_text()

    def stop(self, name: str, signal: str = "TERM") -> int:
        """The exit code."""
        number, process = self._running.pop(name)
        subprocess.run([*self._runc(), "kill", number, signal], capture_output=True, check=False)
        return process.wait(60)

    def close(self) -> None:
        for name in list(self._running):
            self.stop(name, "KILL")
        shutil.rmtree(self._folder)
