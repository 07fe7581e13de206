"""One Kubernetes node: namespaces with their own containerd, kubelet, kube-proxy and volumes. It can be powered off and
disconnected.
"""

import contextlib
import fcntl
import json
import os
import struct
import sys
from pathlib import Path
from typing import Final

from . import enforcer
from .control_plane import credential
from .host import HERE, LabError, run, until
from .namespaces import Namespaces, make_group, remove_groups
from .network import Families
from .provisioner import VOLUMES

PAUSE: Final = "localhost/pause:1"
EXT4_IOC_SHUTDOWN: Final = 0x8004587D
WITHOUT_FLUSH: Final = struct.pack("I", 2)
CONTAINERD: Final = f"""\
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE}"
restrict_oom_score_adj = true
cni = {{ bin_dir = "/usr/lib/cni", conf_dir = "/var/lib/net.d" }}
registry = {{ config_path = "/var/lib/certs.d" }}
"""


class Machine:
    """`name`: that of its Node, m1 to m9."""

    def __init__(self, hub: Namespaces, number: int, group: str) -> None:
        self.number, self.name = number, f"m{number}"
        self.folder = hub.folder / self.name
        self._hub, self._group = hub, f"{group}-{self.name}"

    def create(self, families: Families) -> None:
        lab, hub = self._hub.folder, families[0].hub
        for each in ("log", "lib/certs.d", "lib/containerd", "lib/kubelet", "lib/net.d", "lib/volumes"):
            (self.folder / each).mkdir(parents=True)
        names = ",".join(f"IP:{each.machine(self.number)}" for each in families)
        credential(lab, self.name, f"/O=system:nodes/CN=system:node:{self.name}", hub, names)
        bridge = {"type": "bridge", "bridge": "cni0", "isDefaultGateway": True, "hairpinMode": True}
        ranges = [[{"subnet": each.pods_of.format(self.number)}] for each in families]
        bridge["ipam"] = {"type": "host-local", "ranges": ranges}
        network = {"cniVersion": "0.4.0", "name": "pods", "plugins": [bridge]}
        kubelet = {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "authentication": {"x509": {"clientCAFile": f"{lab}/ca.crt"}},
            "tlsCertFile": f"{lab}/{self.name}.crt",
            "tlsPrivateKeyFile": f"{lab}/{self.name}.key",
            "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock",
            "volumePluginDir": "/var/lib/volume-plugins",
            "clusterDomain": "cluster.local",
            "clusterDNS": [hub],
            "resolvConf": "",
            "cgroupDriver": "cgroupfs",
            "cgroupRoot": f"/{self._group}",
            "failCgroupV1": False,
            "failSwapOn": False,
            # The host's disk may be nearly full, and a removed image cannot be pulled again.
            "evictionHard": {"memory.available": "100Mi"},
            "imageGCHighThresholdPercent": 100,
            "localStorageCapacityIsolation": False,
        }
        (self.folder / "lib/net.d/pods.conflist").write_text(json.dumps(network))
        (self.folder / "kubelet.json").write_text(json.dumps(kubelet))
        (self.folder / "containerd.toml").write_text(CONTAINERD)
        self._route(families)

    def _route(self, families: Families) -> None:
        """Routes its pods in the hub, and writes the files from which `boot` configures its network."""
        routes = ""
        for each in families:
            pods = {number: (each.pods_of.format(number), "via", each.machine(number)) for number in range(1, 10)}
            self._hub.run("ip", "route", "add", *pods.pop(self.number))
            routes += each.assign(each.machine(self.number), "eth0") + f"route add default via {each.hub}\n"
            routes += "".join(f"route add {' '.join(other)}\n" for other in pods.values())
        (self.folder / "routes").write_text(routes)
        own, ranges = (each.machine(self.number) for each in families), (each.pods for each in families)
        words = [",".join(own), ",".join(ranges), *(each.forwarding for each in families)]
        (self.folder / "addresses").write_text(" ".join(words) + "\n")

    @property
    def is_on(self) -> bool:
        return (self.folder / "pid").exists()

    @property
    def inside(self) -> Namespaces:
        if not self.is_on:
            raise LabError(f"machine {self.name} is off")
        return Namespaces(self._hub.path(f"/proc/{int((self.folder / 'pid').read_text())}"), self._hub.folder)

    def on(self) -> None:
        """Returns when it has booted. Its Node becomes Ready a little later."""
        if self.is_on:
            return
        make_group(self._group)
        new = ["unshare", "--net", "--mount", "--uts", "--pid", "--fork"]
        boot = [HERE / "boot", self.folder, str(self.number), sys.executable]
        self._hub.start(self.folder / "log/boot.log", *new, *boot)
        until(lambda: self.is_on and (self.folder / "pid").read_text(), f"{self.name} boots", pause=0.1)

    def wait_enforcing(self, families: Families) -> None:
        """Until it enforces NetworkPolicies, so that no test passes in a lab that cannot."""
        for each in families:
            check = enforcer.hook_command(each.version, "--check")
            until(lambda check=check: self.inside.run(*check) is not None, f"{self.name} enforces NetworkPolicies")

    def off(self) -> None:
        """Pulls the plug: no connection is closed, and the volumes lose what was not synced."""
        if not self.is_on:
            return
        first = self.inside.proc
        with contextlib.ExitStack() as closing:
            top = self.inside.path(VOLUMES)
            mounted = [each for each in top.iterdir() if each.is_dir() and each.stat().st_dev != top.stat().st_dev]
            volumes = [os.open(each, os.O_RDONLY) for each in mounted]
            for each in volumes:
                closing.callback(os.close, each)
            self._hub.run("sh", "-c", f"ip link del {self.name}; kill -9 {first.name}")
            for each in volumes:
                fcntl.ioctl(each, EXT4_IOC_SHUTDOWN, WITHOUT_FLUSH)
        (self.folder / "pid").unlink()
        until(lambda: not first.exists(), f"the processes of {self.name} end", pause=0.1)
        for disk in self.folder.glob("lib/volumes/*.disk"):
            until(lambda disk=disk: not run("losetup", "--associated", disk), f"{disk.name} is detached", pause=0.1)
        remove_groups(self._group)

    def cut(self) -> None:
        """Every packet to and from it is dropped, and it keeps running."""
        self._hub.run("ip", "link", "set", self.name, "nomaster")

    def join(self) -> None:
        self._hub.run("ip", "link", "set", self.name, "master", "hub")

    def trust_registry(self, endpoint: str) -> None:
        """Let it pull images from a registry at HOST:PORT whose certificate is from the lab's CA."""
        directory = self.folder / "lib/certs.d" / endpoint
        directory.mkdir()
        (directory / "ca.crt").write_bytes((self._hub.folder / "ca.crt").read_bytes())

    def load(self, *archives: Path) -> None:
        until(lambda: self.inside.run("ctr", "version"), f"containerd runs on {self.name}")
        for each in archives:
            self.inside.run("ctr", "-n", "k8s.io", "images", "import", each.resolve())
