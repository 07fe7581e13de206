"""The lab as a whole: its folder, its hub and its machines.

The hub is a set of namespaces with the control plane and a bridge; the machines' namespaces are nested in it. When the
hub's first process ends, the kernel ends every process and removes every mount, loop device and network interface. Only
the folder and the empty control groups remain, and `up` and `down` remove those.
"""

import contextlib
import fcntl
import hashlib
import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final

from . import control_plane, host, images
from .host import LabError, UnavailableError, run, until
from .machine import PAUSE, Machine
from .namespaces import Namespaces, remove_groups
from .network import FAMILIES, V6, Families
from .provisioner import MACHINE
from .volume import Volume

FOLDER: Final = "/var/tmp/raftsafe-lab"
MARKER: Final = "made-by-raftsafe-lab"
MEMORY: Final = 3 << 30
"""Bytes for a machine that keeps its images in memory."""
FIRST: Final = 'read -r pid _ </proc/self/stat; mount -t proc proc /proc; echo "$pid"; exec >/dev/null 2>&1; "$@"; exit'
"""The hub's first process: prints its id on the host, and reaps orphans for as long as its arguments run."""
Flags = Mapping[str, Sequence[str]]


def _identity(pid: int) -> str:
    """Tells a process from a later one with the same id. Empty if it has ended."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return ""
    boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    return "" if fields[0] == "Z" else f"{pid} {fields[19]} {boot}"


class Lab:
    """The lab in a folder (default: RAFTSAFE_LAB), whoever has started it. `lab["m2"]` and `lab[2]` are a machine."""

    def __init__(self, folder: str | Path = "") -> None:
        self.folder = Path(folder or os.environ.get("RAFTSAFE_LAB") or FOLDER).resolve()
        self._group = f"raftsafe-lab-{hashlib.sha256(bytes(self.folder)).hexdigest()[:8]}"
        self._first: subprocess.Popen[str] | None = None

    # -- start and end -------------------------------------------------------------------------------------------------

    @contextlib.contextmanager
    def started(self, machines: int = 3, flags: Flags | None = None, family: str = "ipv4") -> Iterator[Lab]:
        """Up for the block. If this process is killed, the lab's processes end too."""
        self.up(machines, flags, family, attached=True)
        try:
            yield self
        finally:
            self.down()

    def up(self, machines: int = 3, flags: Flags | None = None, family: str = "ipv4", attached: bool = False) -> None:
        """`flags`: further ones for programs of the control plane, by their names. `family`: a key of FAMILIES."""
        if not 1 <= machines <= 9:
            raise LabError("a lab has 1 to 9 machines")
        host.check(ipv6=V6 in FAMILIES[family])
        self.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        with self._locked():
            if self._pid():
                raise LabError(f"a lab is running in {self.folder}: end it with `down`, or set RAFTSAFE_LAB")
            self._clear()
            self.folder.chmod(0o700)
            (self.folder / MARKER).touch()
            self._start_hub(attached)
        try:
            self._start_cluster(machines, flags or {}, FAMILIES[family])
        except BaseException as error:
            logs = self.logs()
            self.down()
            if isinstance(error, LabError):
                raise UnavailableError(f"Kubernetes did not start: {error}\n{logs}") from None
            raise

    def down(self) -> None:
        """Also removes what a lab that crashed has left."""
        if not self.folder.exists():
            return
        with self._locked():
            if pid := self._pid():
                with contextlib.suppress(LabError):  # the kernel would remove it too, but minutes later
                    self.hub.run("ip", "link", "del", "host")
                os.kill(pid, signal.SIGKILL)
                until(lambda: not self._pid(), "the lab's processes end", pause=0.1)
            if self._first is not None:
                self._first.communicate()
                self._first = None
            self._clear()
            self.folder.rmdir()

    @contextlib.contextmanager
    def _locked(self) -> Iterator[None]:
        """Raises LabError if the folder is somebody else's."""
        handle = os.open(self.folder, os.O_RDONLY)
        try:
            fcntl.flock(handle, fcntl.LOCK_EX)
            foreign = any(self.folder.iterdir()) and not (self.folder / MARKER).exists()
            if foreign or os.fstat(handle).st_uid != os.geteuid():
                raise LabError(f"{self.folder} was not made by the lab and is left alone: set RAFTSAFE_LAB")
            yield
        finally:
            os.close(handle)

    def _clear(self) -> None:
        """The marker goes last, so that an interrupted removal can be finished."""
        remove_groups(f"{self._group}-m?")
        for each in sorted(self.folder.iterdir(), key=lambda each: each.name == MARKER):
            if each.is_dir() and not each.is_symlink():
                shutil.rmtree(each)
            else:
                each.unlink()

    def _pid(self) -> int:
        """Of the hub's first process; 0 if it does not run."""
        with contextlib.suppress(FileNotFoundError, IndexError):
            noted = (self.folder / MARKER).read_text()
            if _identity(pid := int(noted.split()[0])) == noted:
                return pid
        return 0

    def _start_hub(self, attached: bool) -> None:
        new = ["unshare", "--net", "--mount", "--uts", "--pid", "--fork", "--kill-child"]
        waiting = ["cat"] if attached else ["sleep", "infinity"]
        self._first = subprocess.Popen(
            [*new, "bash", "-ec", FIRST, "lab", *waiting], cwd="/", text=True, start_new_session=True,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL,
        )  # fmt: skip
        (self.folder / MARKER).write_text(_identity(int(self._first.stdout.readline())))

    def _connect(self, families: Families) -> str:
        """A link from the host to the hub, on addresses that the host has no route for. The hub's end."""
        primary = families[0]
        for number in range(64):
            link, (subnet, far, near) = f"raftsafe-lab{number}", primary.link(number)
            routes = run("ip", f"-{primary.version}", "route", "show", "root", subnet)
            if not routes and not Path("/sys/class/net", link).exists():
                break
        run("ip", "link", "add", link, "type", "veth", "peer", "name", "host", "netns", str(self._pid()))
        length = subnet.partition("/")[2]
        run("ip", "-batch", "-", stdin=f"{primary.assign(near, link, length)}link set {link} up\n")
        batch = f"link set lo up\n{primary.assign(far, 'host', length)}link set host up\n"
        batch += "link add hub address 02:00:00:00:00:01 type bridge mcast_snooping 0\nlink set hub up\n"
        for each in families:
            batch += f"{each.assign(each.hub, 'hub')}route add {each.services} dev hub\n"
            self.hub.run("sh", "-ec", f"echo 0 >/proc/sys/{each.forwarding}")
        run(*self.hub.command("ip", "-batch", "-"), stdin=batch)
        return far

    def _start_cluster(self, count: int, flags: Flags, families: Families) -> None:
        control_plane.make_credentials(self.folder, families, self._connect(families))
        control_plane.start(self.hub, control_plane.API, families, flags)
        pause = images.static(self.folder / "pause.tar", PAUSE, "pause", (host.HERE / "pause.c").read_text())
        until(lambda: self.kubectl("get", "--raw", "/readyz"), "the API server is ready", pause=1)
        control_plane.start(self.hub, control_plane.CLIENTS, families, flags)
        self.kubectl("create", "-f", "-", stdin=json.dumps(control_plane.STORAGE_CLASS))
        roomy = host.available_memory() > (count + 1) * MEMORY
        for number in range(1, count + 1):
            self._boot(number, families, roomy)
        self.load(pause)
        self.wait_ready(*(each.name for each in self.machines))
        for machine in self.machines:
            machine.wait_enforcing(families)
        until(lambda: self.kubectl("get", "serviceaccount", "default"), "the controllers run", pause=1)

    def _boot(self, number: int, families: Families, roomy: bool) -> Machine:
        machine = Machine(self.hub, number, self._group)
        machine.create(families)
        if roomy:  # writing the images to disk and deleting them takes longer than starting Kubernetes
            self.hub.run("mount", "-t", "tmpfs", "images", machine.folder / "lib/containerd")
        machine.on()
        return machine

    def add(self, *archives: Path) -> Machine:
        """A new machine with these images, in a lab of the default family."""
        if (number := self.machines[-1].number + 1) > 9:
            raise LabError("a lab has 1 to 9 machines")
        machine = self._boot(number, FAMILIES["ipv4"], host.available_memory() > 2 * MEMORY)
        machine.load(self.folder / "pause.tar", *archives)
        self.wait_ready(machine.name)
        machine.wait_enforcing(FAMILIES["ipv4"])
        return machine

    def remove(self, name: str) -> None:
        """Destroys a machine with its volumes, and deletes its Node, as a cloud does."""
        machine = self[name]
        machine.off()
        self.kubectl("delete", "node", machine.name)
        with contextlib.suppress(LabError):  # its images may be on disk
            self.hub.run("umount", machine.folder / "lib/containerd")
        shutil.rmtree(machine.folder)

    # -- use -----------------------------------------------------------------------------------------------------------

    @property
    def is_running(self) -> bool:
        return bool(self._pid())

    @property
    def hub(self) -> Namespaces:
        if not (pid := self._pid()):
            raise LabError(f"no lab is running in {self.folder}")
        return Namespaces(Path(f"/proc/{pid}"), self.folder)

    @property
    def machines(self) -> list[Machine]:
        hub = self.hub
        return [Machine(hub, int(each.name[1]), self._group) for each in sorted(self.folder.glob("m[1-9]"))]

    def __getitem__(self, name: str | int) -> Machine:
        for each in self.machines:
            if str(name) in (each.name, str(each.number)):
                return each
        raise LabError(f"the lab has no machine {name}")

    @property
    def env(self) -> dict[str, str]:
        """What makes `kubectl` and this Python's `safe` use the lab."""
        path = f"{Path(sys.executable).parent}:{host.PATH}"
        return {"KUBECONFIG": str(self.folder / "admin.conf"), "PATH": path, "RAFTSAFE_LAB": str(self.folder)}

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return run("kubectl", f"--cache-dir={self.folder}/cache", *arguments, stdin=stdin, env=self.env)

    def get(self, *arguments: str) -> Any:
        return json.loads(self.kubectl("get", *arguments, "-o", "json"))

    def wait_ready(self, *machines: str) -> None:
        """Until their Nodes are Ready and Kubernetes has removed the taints of a Node that is not."""

        def ready(node: Any) -> bool:
            taints = {each["key"].removeprefix("node.kubernetes.io/") for each in node["spec"].get("taints", ())}
            conditions = {each["type"]: each["status"] for each in node["status"].get("conditions", ())}
            return conditions.get("Ready") == "True" and not taints & {"not-ready", "unreachable"}

        for name in machines:
            until(lambda name=name: ready(self.get("node", name)), f"{name} is Ready", pause=1)

    def load(self, *archives: Path) -> None:
        """Images, onto every machine that is on."""
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda each: each.load(*archives), (each for each in self.machines if each.is_on)))

    def has_image(self, image_id: str) -> bool:
        """Whether every machine has loaded the image with this ID."""
        return all(image_id in each.inside.run("ctr", "-n", "k8s.io", "images", "list", "-q") for each in self.machines)

    def volume(self, namespace: str, claim: str) -> Volume:
        name = self.get("-n", namespace, "persistentvolumeclaim", claim)["spec"].get("volumeName")
        if not name:
            raise LabError(f"claim {namespace}/{claim} is not bound")
        found = self.get("persistentvolume", name)
        machine = self[found["metadata"]["labels"][MACHINE]]
        return Volume(machine.name, machine.inside.path(found["spec"]["local"]["path"]))

    def empty_dir(self, pod: Mapping[str, Any], name: str) -> Path:
        """The files of a pod's emptyDir volume."""
        inside = self[pod["spec"]["nodeName"]].inside
        return inside.path(f"/var/lib/kubelet/pods/{pod['metadata']['uid']}/volumes/kubernetes.io~empty-dir/{name}")

    def logs(self, lines: int = 12) -> str:
        """The end of every log of Kubernetes itself."""
        found = sorted([*self.folder.glob("*.log"), *self.folder.glob("m?/log/*.log")])
        ends = {each: each.read_text(errors="replace").splitlines()[-lines:] for each in found}
        return "\n".join(f"{each.relative_to(self.folder)}: {line[:300]}" for each in found for line in ends[each])
