"""python -m tests.lab.enforcer MACHINE ADDRESSES: enforces NetworkPolicies on one machine. `boot` starts it.

ADDRESSES are the machine's own, separated by commas. The rules stay as they are while the API server is unreachable.

A pod's rules apply from when the kubelet reports its address. Open connections stay open.
"""

import contextlib
import http.client
import ipaddress
import json
import socket
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable
from typing import Any, Final, NoReturn

from . import policies
from .provisioner import api_connection

_PROGRAMS: Final = {4: "iptables", 6: "ip6tables"}
_BATCH_SECONDS: Final = 0.1
"""The pause after an update, so that a burst of changes causes few updates."""


class _Mirror:
    """The summaries of all objects at an API path, by namespace and name. Sets `changed` when a summary changes."""

    def __init__(self, path: str, summarize: Callable[[policies.Document], Any], changed: threading.Event) -> None:
        self._path, self._summarize, self._changed = path, summarize, changed
        self._summaries: dict[tuple[str, str], Any] = {}
        self._lock, self._listed = threading.Lock(), threading.Event()
        threading.Thread(target=self._follow, daemon=True).start()

    def read(self) -> dict[tuple[str, str], Any]:
        """Wait for the first list. The summary that changed last is last."""
        self._listed.wait()
        with self._lock:
            return dict(self._summaries)

    def _follow(self) -> NoReturn:
        while True:
            try:
                with contextlib.closing(api_connection()) as connection:
                    self._watch(connection, self._list(connection))
            except Exception:
                traceback.print_exc(limit=1)
            time.sleep(0.5)

    def _list(self, connection: http.client.HTTPConnection) -> str:
        listed = json.load(_get(connection, self._path))
        found = {_key(each): self._summarize(each) for each in listed["items"]}
        self._update(dict.fromkeys(self._summaries) | found)
        self._listed.set()
        return str(listed["metadata"]["resourceVersion"])

    def _watch(self, connection: http.client.HTTPConnection, version: str) -> None:
        _wait_while_connected(connection.sock)
        for line in _get(connection, f"{self._path}?watch=true&resourceVersion={version}"):
            event = json.loads(line)
            if event["type"] == "ERROR":
                return
            document = event["object"]
            self._update({_key(document): None if event["type"] == "DELETED" else self._summarize(document)})

    def _update(self, summaries: dict[tuple[str, str], Any]) -> None:
        """None removes a summary."""
        with self._lock:
            for key, summary in summaries.items():
                if summary != self._summaries.get(key):
                    self._summaries.pop(key, None)
                    if summary is not None:
                        self._summaries[key] = summary
                    self._changed.set()


def _key(document: policies.Document) -> tuple[str, str]:
    return document["metadata"].get("namespace", ""), document["metadata"]["name"]


def _get(connection: http.client.HTTPConnection, path: str) -> http.client.HTTPResponse:
    connection.request("GET", path)
    response = connection.getresponse()
    if response.status != 200:
        raise http.client.HTTPException(f"{path}: status {response.status}")
    return response


def _wait_while_connected(connected: socket.socket) -> None:
    """A watch may be silent for long, so let the kernel notice that the machine is cut off."""
    connected.settimeout(None)
    connected.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT):
        connected.setsockopt(socket.IPPROTO_TCP, option, 2)


def hook_command(version: int, action: str) -> list[str]:
    """The hook sees the pod behind a Service, and the source before it is masqueraded."""
    return [_PROGRAMS[version], "--wait", "-t", "mangle", action, "POSTROUTING", "-j", policies.CHAIN]


def _attach(version: int) -> None:
    if subprocess.run(hook_command(version, "--check"), capture_output=True, check=False).returncode:
        subprocess.run(hook_command(version, "--append"), check=True)


def _enforce(machine: str, versions: list[int]) -> NoReturn:
    changed = threading.Event()
    namespaces = _Mirror("/api/v1/namespaces", policies.labels_of, changed)
    pods = _Mirror("/api/v1/pods", policies.pod_of, changed)
    specs = _Mirror("/apis/networking.k8s.io/v1/networkpolicies", policies.policy_of, changed)
    installed: dict[int, str] = {}
    while True:
        changed.wait()
        changed.clear()
        labels = {name: each for (_, name), each in namespaces.read().items()}
        cluster = policies.Cluster(labels, list(pods.read().values()), list(specs.read().values()))
        for version in versions:
            program, table = _PROGRAMS[version], policies.table(cluster, machine, version)
            if table != installed.get(version):
                subprocess.run([f"{program}-restore", "--wait", "--noflush"], input=table, text=True, check=True)
            if version not in installed:
                _attach(version)
            installed[version] = table
        time.sleep(_BATCH_SECONDS)


if __name__ == "__main__":
    _enforce(sys.argv[1], [ipaddress.ip_address(each).version for each in sys.argv[2].split(",")])
