"""Runs one pod's containers of raftsafe as local processes, with the commands, variables and volumes of its spec.

Paths and addresses in the variables are translated. An application's container runs nothing: the test reads its files.
"""

import re
import shutil
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import httpx
import jwt

from raftsafe.control.injector.pods import INIT
from raftsafe.dev.processes import bound
from raftsafe.install import installation
from raftsafe.kube.api import utc_now
from raftsafe.kube.endpoint import ACCOUNT

from ...fakes.reserved_port import reserved_port
from ..integrations.programs import HOST, PATH
from .host import Host, remove_faketime_files, replace
from .plane import Plane

Document = dict[str, Any]
PORTS = {"PEER": installation.PEER_PORT, "DELIVERY": installation.DELIVERY_PORT, "ADMIN": installation.ADMIN_PORT}
RENEWED_AT = 0.8
"""The part of a token's lifetime after which the kubelet renews it."""
BACK_OFF_SECONDS = 3.0
PROBES = httpx.Client(verify=False, trust_env=False, timeout=10, headers={"Connection": "close"})  # as the kubelet


class Pod:
    def __init__(self, document: Document, host: Host, plane: Plane, api: str) -> None:
        """`api` is the address at which a store node reaches the API server."""
        self._host, self._plane, self._api, self._spec = host, plane, api, document["spec"]
        self.namespace, self.name, self.uid = (document["metadata"][key] for key in ("namespace", "name", "uid"))
        self.path = f"/api/v1/namespaces/{self.namespace}/pods/{self.name}"
        self.address = host.addresses.get(self.name, HOST)
        self.port = installation.ADMIN_PORT if self.name in host.addresses else reserved_port()
        self.ready = False
        self.crashes: Counter[str] = Counter()
        self._restart_at: dict[str, float] = {}
        self._folder = host.memory / self.uid[:8]
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._started: dict[str, str] = {}
        self._token_due: dict[Path, float] = {}
        self._ending = False

    # Volumes.
    def volume(self, name: str) -> Path:
        (volume,) = (each for each in self._spec["volumes"] if each["name"] == name)
        claim = volume.get("persistentVolumeClaim")
        return self._host.disk / claim["claimName"] if claim else self._folder / name

    def mount(self, config_maps: Mapping[tuple[str, str], Document], now: float) -> bool:
        """Creates and updates the volumes. Returns whether they are complete."""
        complete = True
        for volume in self._spec["volumes"]:
            folder = self.volume(volume["name"])
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            for source in volume.get("projected", {}).get("sources", ()):
                if token := source.get("serviceAccountToken"):
                    self._project_token(folder / token["path"], token, now)
                elif wanted := source.get("configMap"):
                    data = config_maps.get((self.namespace, wanted["name"]), {})
                    for item in wanted["items"]:
                        if item["key"] in data:
                            replace(folder / item["path"], data[item["key"]])
                        elif not wanted.get("optional"):
                            complete = False
                else:
                    replace(folder / "namespace", self.namespace)
        return complete

    def _project_token(self, file: Path, wanted: Document, now: float) -> None:
        if now < self._token_due.get(file, 0):
            return
        spec = {
            "audiences": [wanted["audience"]] if "audience" in wanted else [],
            "expirationSeconds": wanted["expirationSeconds"],
            "boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": self.name, "uid": self.uid},
        }
        path = f"/api/v1/namespaces/{self.namespace}/serviceaccounts/{self._spec['serviceAccountName']}/token"
        token = self._plane.http.post(path, json={"spec": spec}).raise_for_status().json()["status"]["token"]
        if self._host.ago:  # It must be valid by the containers' clock, and by the API server's.
            issued = int(self._host.now())
            claims = jwt.decode(token, options={"verify_signature": False}) | {"iat": issued, "nbf": issued}
            key = (self._plane.folder / self._plane.keys[0]).read_text()
            token = jwt.encode(claims, jwt.Key.load(key, "RS256"), headers=jwt.get_unverified_header(token))
        replace(file, token)
        self._token_due[file] = now + RENEWED_AT * wanted["expirationSeconds"]

    # Containers.
    def log(self, container: str) -> Path:
        return self._host.disk / f"{self.name}.{self.uid[:8]}.{container}.log"

    def _environment(self, container: Document) -> dict[str, str]:
        fields = {"metadata.name": self.name, "metadata.namespace": self.namespace}
        mounts = {each["mountPath"]: self.volume(each["name"]) for each in container["volumeMounts"]}
        given = {"SAFE_ACCOUNT_DIR": str(ACCOUNT), "SAFE_API_SERVER": self._api}
        given |= {"SAFE_API_CA": f"{ACCOUNT}/ca.crt", "SAFE_API_TOKEN_FILE": f"{ACCOUNT}/token"}
        for each in container.get("env", ()):
            value = each["value"] if "value" in each else fields[each["valueFrom"]["fieldRef"]["fieldPath"]]
            given[each["name"]] = re.sub(r"\$\((\w+)\)", lambda name: given[name[1]], value)
        for name, value in given.items():
            if inside := max((each for each in mounts if f"{value}/".startswith(f"{each}/")), key=len, default=""):
                given[name] = f"{mounts[inside]}{value.removeprefix(inside)}"
        members = self._host.addresses
        if "SAFE_PEERS" in given:
            given["SAFE_PEERS"] = ",".join(f"{name}={at}:{PORTS['PEER']}" for name, at in members.items())
            given["SAFE_SERVER_NAMES"] += f",{self.address}"
            given |= {f"SAFE_{role}_LISTEN": f"{self.address}:{port}" for role, port in PORTS.items()}
            # An old key may be retired at once, and a busy host causes no elections.
            given |= {
                "SAFE_RETIRE_AFTER": "1",
                "SAFE_HEARTBEAT": "0.3",
                "SAFE_ELECTION": "2:4",
                "SAFE_DISK_STALL": "20",
            }
        if "SAFE_NODES" in given:
            given["SAFE_NODES"] = ",".join(f"{at}:{PORTS['DELIVERY']}" for at in members.values())
        if "SAFE_WEBHOOK_PORT" in given:
            given["SAFE_WEBHOOK_PORT"] = str(self.port)
        given.pop("SAFE_REPLICAS_ADDRESS", None)  # No Service has an address here.
        api = {"KUBERNETES_SERVICE_HOST": HOST, "KUBERNETES_SERVICE_PORT": str(urlsplit(self._plane.url).port)}
        return self._host.environment() | api | given

    def _start(self, container: Document) -> None:
        program, *arguments = container.get("command", ["safe-node"]) + container.get("args", [])
        for mount in container["volumeMounts"] if container["name"] == INIT else ():
            arguments = [each.replace(mount["mountPath"], str(self.volume(mount["name"]))) for each in arguments]
        with self.log(container["name"]).open("wb") as out:
            self._processes[container["name"]] = subprocess.Popen(
                bound([shutil.which(program, path=PATH), *arguments]),
                cwd=self._host.disk,
                env=self._environment(container),
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
            )

    def _run(self, container: Document) -> Document:
        """Starts or restarts a container if that is due, and returns its state."""
        name = container["name"]
        if container["image"] in self._host.missing_images and name not in self._processes:
            message = f'Back-off pulling image "{container["image"]}"'
            return {"state": {"waiting": {"reason": "ImagePullBackOff", "message": message}}}
        running = {"state": {"running": {"startedAt": self._started.setdefault(name, utc_now())}}}
        if "env" not in container and name != INIT:
            return running
        if name not in self._processes:
            self._start(container)
        code = self._processes[name].poll()
        if code is None:
            return running
        if code == 0 and self._is_init(container):
            return {"state": {"terminated": {"exitCode": 0, "reason": "Completed"}}}
        if name not in self._restart_at:
            self.crashes[name] += 1
            self._restart_at[name] = time.monotonic() + BACK_OFF_SECONDS
        ended = {"exitCode": code, "reason": "Error", "message": self.log(name).read_text()[-2048:]}
        if time.monotonic() > self._restart_at[name]:
            remove_faketime_files(self._processes[name].pid)
            del self._processes[name], self._restart_at[name]
        return {"state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": {"terminated": ended}}

    def _is_init(self, container: Document) -> bool:
        return container in self._spec.get("initContainers", ()) and "restartPolicy" not in container

    def _passes(self, container: Document, state: Document) -> bool:
        """Whether the container is ready, or has completed if it is an init container."""
        if self._is_init(container) or "running" not in state:
            return "terminated" in state
        if probe := container.get("readinessProbe"):
            try:
                return PROBES.get(f"https://{self.address}:{self.port}{probe['httpGet']['path']}").is_success
            except httpx.TransportError:
                return False
        return True

    def sync(self, mounted: bool) -> Document:
        """Runs the containers in their order, and returns the pod's status."""
        status: Document = {"podIP": self.address, "podIPs": [{"ip": self.address}]}
        initialized = mounted or bool(self._processes)
        for key, statuses in (("initContainers", "initContainerStatuses"), ("containers", "containerStatuses")):
            for container in self._spec.get(key, ()):
                found = self._run(container) if initialized else {"state": {"waiting": {"reason": "PodInitializing"}}}
                ready = self._passes(container, found["state"])
                restarts = self.crashes[container["name"]]
                names = {"name": container["name"], "image": container["image"], "imageID": ""}
                status.setdefault(statuses, []).append(
                    {"lastState": {}, **found, **names, "ready": ready, "started": ready, "restartCount": restarts}
                )
                initialized = initialized and (ready or key == "containers")
        self.ready = all(each["ready"] for each in status["containerStatuses"])
        conditions = {"PodScheduled": True, "Initialized": initialized, "ContainersReady": self.ready}
        status["conditions"] = [
            {"type": kind, "status": str(holds)} for kind, holds in (conditions | {"Ready": self.ready}).items()
        ]
        return status | {"phase": "Running" if initialized else "Pending"}

    def terminate(self) -> bool:
        """Asks the containers to end, and returns whether they have."""
        if not self._ending:
            self._ending, self.ready = True, False
            for process in self._processes.values():
                process.send_signal(signal.SIGTERM)
        return all(process.poll() is not None for process in self._processes.values())

    def kill(self) -> None:
        """Ends the containers at once. The memory volumes are lost."""
        for process in self._processes.values():
            process.kill()
            process.wait()
            remove_faketime_files(process.pid)
        shutil.rmtree(self._folder, ignore_errors=True)
