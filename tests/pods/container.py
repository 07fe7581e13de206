"""The containers of a pod as tests/images/runtime.py starts them, with what only a cluster gives them: a network,
names, the variables of the kubelet, volumes of their size, and folders of the machine."""

from __future__ import annotations

import re
import subprocess
import threading
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from ..e2e.storage import quantity
from ..fakes.cluster import Document
from ..images.conftest import sh
from ..images.runtime import Pod
from .network import API, DNS, Namespace
from .volumes import Source, field

CAPABILITIES: Final = [
    f"CAP_{name}"
    for name in (
        "CHOWN", "DAC_OVERRIDE", "FSETID", "FOWNER", "MKNOD", "NET_RAW", "SETGID", "SETUID", "SETFCAP", "SETPCAP",
        "NET_BIND_SERVICE", "SYS_CHROOT", "KILL", "AUDIT_WRITE",
    )
]  # fmt: skip
"""What containerd leaves a container that drops none."""
SERVER: Final = {
    "KUBERNETES_SERVICE_HOST": API,
    "KUBERNETES_SERVICE_PORT": "443",
    "KUBERNETES_SERVICE_PORT_HTTPS": "443",
    "KUBERNETES_PORT": f"tcp://{API}:443",
}
HIDDEN: Final = ("/proc/acpi", "/proc/kcore", "/proc/keys", "/proc/latency_stats", "/proc/timer_list", "/sys/firmware")
FIXED: Final = ("/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger")
MEMORY: Final = {
    "destination": "/dev/shm",
    "type": "tmpfs",
    "source": "shm",
    "options": ["nosuid", "noexec", "nodev", "mode=1777", "size=65536k"],
}
Configs = Mapping[str, Document]
"""Reference of an image -> {"root": path, "Env", "Entrypoint", "Cmd" as the image has them}."""


class Containers(Pod):
    """`group`: the control group above those of the containers."""

    def __init__(
        self, document: Document, images: Configs, sources: Mapping[str, Source], network: Namespace, group: str
    ) -> None:
        self._document, self._images, self._network, self._group = document, images, network, group
        self._sources, self._mounted, self._starting = sources, list[Path](), threading.Lock()
        super().__init__(document, {name: Path(each["root"]) for name, each in images.items()}, {})
        spec, namespace = document["spec"], document["metadata"]["namespace"]
        self._host = spec.get("hostname") or document["metadata"]["name"]
        options = {"ndots": "5"} | {
            each["name"]: each["value"] for each in (spec.get("dnsConfig") or {}).get("options", ())
        }
        search = f"search {namespace}.svc.cluster.local svc.cluster.local cluster.local"
        told = " ".join(f"{name}:{value}" for name, value in options.items())
        names = self._host
        if "subdomain" in spec:
            names = f"{self._host}.{spec['subdomain']}.{namespace}.svc.cluster.local {self._host}"
        self._files = {
            "/etc/resolv.conf": f"{search}\nnameserver {DNS}\noptions {told}\n",
            "/etc/hosts": f"127.0.0.1 localhost\n::1 localhost ip6-localhost\n{network.address} {names}\n",
            "/etc/hostname": f"{self._host}\n",
        }
        for place, text in self._files.items():
            self._file(place).write_text(text)

    def _file(self, place: str) -> Path:
        return self._folder / place.rpartition("/")[2]

    def _make(self, volume: Document, folder: Path) -> None:
        """A folder of the machine is linked, so that nothing in it goes with the pod."""
        source = self._sources[volume["name"]]
        if isinstance(source, Path):
            source.mkdir(parents=True, exist_ok=True)
            folder.symlink_to(source)
            return
        folder.mkdir()
        if isinstance(source, int):
            sh("mount", "-t", "tmpfs", "-o", f"size={source}", "tmpfs", str(folder))
            self._mounted.append(folder)
        self._fill(folder, source if isinstance(source, dict) else {})

    def _variables(self, container: Document, image: Document) -> dict[str, str]:
        """$(NAME) stands for one that came before, $$ for $."""
        given: dict[str, str] = {}
        for each in container.get("env") or ():
            if "valueFrom" in each:
                given[each["name"]] = field(self._document, each["valueFrom"]["fieldRef"]["fieldPath"])
            else:
                text = each.get("value") or ""
                given[each["name"]] = re.sub(
                    r"\$(\$)|\$\((\w+)\)", lambda found: found[1] or given.get(found[2], found[0]), text
                )
        return dict(each.split("=", 1) for each in image["Env"]) | SERVER | {"HOSTNAME": self._host} | given

    def _config(self, container: Document) -> Document:
        image = self._images[container["image"]]
        limits = (container.get("resources") or {}).get("limits") or {}
        plain: dict[str, Any] = {
            **container,
            "command": container.get("command") or image["Entrypoint"],
            "args": container.get("args") or ([] if container.get("command") else image.get("Cmd") or []),
            "env": [{"name": name, "value": value} for name, value in self._variables(container, image).items()],
            "resources": {"limits": {"memory": quantity(str(limits["memory"]))} if "memory" in limits else {}},
        }
        config = super()._config(plain)
        linux, process = config["linux"], config["process"]
        linux["namespaces"].append({"type": "network", "path": self._network.path})
        linux["cgroupsPath"] = f"/{self._group}{linux['cgroupsPath']}"
        linux |= {"maskedPaths": HIDDEN, "readonlyPaths": FIXED}
        security = container.get("securityContext") or {}
        if "ALL" not in ((security.get("capabilities") or {}).get("drop") or ()):
            kept = CAPABILITIES if process["user"]["uid"] == 0 else []
            process["capabilities"] = {"bounding": CAPABILITIES, "effective": kept, "permitted": kept}
        places = [
            {"destination": place, "type": "bind", "source": str(self._file(place)), "options": ["rbind", "rprivate"]}
            for place in self._files
        ]
        config["mounts"][2:2] = [MEMORY, *places]
        return {**config, "hostname": self._host}

    def has(self, container: Document) -> bool:
        """Its image: none is pulled."""
        return container["image"] in self._images

    def start(self, name: str) -> subprocess.Popen[bytes]:
        """One after the other, for they are numbered."""
        with self._starting:
            return super().start(name)

    def close(self) -> None:
        for folder in self._mounted:
            sh("umount", str(folder))
        super().close()
