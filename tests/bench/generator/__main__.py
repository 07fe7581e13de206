"""Runs thousands of simulated pods in one process, as a children.Child of generator/fleet.py.

Its argument names a JSON file with `ca_file`, `ports`, `numbers` (one for each pod), and either `tokens` for sidecars or
`key` for watchers of etcd. `want` can have the secrets that each sidecar names. Each pod has its own TLS connection, and
its own loopback address, as it has its own address in a cluster.
"""

import gc
import heapq
import ipaddress
import itertools
import json
import math
import os
import select
import ssl
import sys
import time
from pathlib import Path
from typing import Any, Final

from raftsafe.sidecar.link.schedule import Route
from raftsafe.sidecar.settings.environment import Node

from ..load.api import HOST
from ..workers import control
from .conversation import Conversation, Totals
from .etcd_protocol import EtcdProtocol
from .fleet import KEY_EXCHANGE, pod_name
from .link import Link
from .pod import Pod
from .sidecar_protocol import SidecarProtocol

FIRST_POD_ADDRESS: Final = ipaddress.IPv4Address("127.1.0.1")
MAX_STARTING_PODS: Final = 64
"""Further pods start only while fewer than this many have no stream."""
MAX_TIMERS_PER_ROUND: Final = 100
"""After a node has died, the pods that still have a stream are served between such groups of dials."""
PAUSE_SECONDS: Final = 0.003
"""The sleep before each round, so that one wake-up handles many events."""
MAX_WAIT_SECONDS: Final = 1.0


def _tls_context(ca_file: str, is_grpc: bool) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.load_verify_locations(ca_file)
    context.set_ecdh_curve(KEY_EXCHANGE)
    if is_grpc:
        context.set_alpn_protocols(["h2"])
    return context


class Generator:
    """The event loop of all pods of this process."""

    def __init__(self, options: dict[str, Any]) -> None:
        self._totals = Totals()
        self._poller = select.epoll()
        self._context = _tls_context(options["ca_file"], is_grpc="key" in options)
        routes = [Route(Node(HOST, port), HOST) for port in options["ports"]]
        self._pods = {
            number: Pod(self._conversation(options, number), self._totals, routes, self._connect)
            for number in options["numbers"]
        }
        self._addresses = {pod: str(FIRST_POD_ADDRESS + number) for number, pod in self._pods.items()}
        self._unstarted = list(self._pods.values())
        self._links: dict[int, tuple[Pod, Link]] = {}
        """The latest link with each file descriptor, and its pod."""
        self._timers: list[tuple[float, int, Pod]] = []
        """A heap. An entry counts only while its time is the pod's in `_wake_at`."""
        self._wake_at = dict.fromkeys(self._pods.values(), math.inf)
        """When each pod is looked at next. Its `due` may have moved to a later time since, but never to an earlier."""
        self._timer_numbers = itertools.count()
        self._unread_commands = b""

    def _conversation(self, options: dict[str, Any], number: int) -> Conversation:
        if "key" in options:
            return EtcdProtocol(self._totals, options["key"])
        token, want = options["tokens"][str(number)], options.get("want", {}).get(str(number), ())
        return SidecarProtocol(self._totals, pod_name(number), token, options.get("is_notified", True), want)

    def _connect(self, pod: Pod, route: Route) -> Link:
        link = Link(self._poller, self._context, self._addresses[pod], route)
        self._links[link.descriptor] = pod, link
        return link

    def run(self) -> None:
        """Serve the pods until standard input closes."""
        commands = sys.stdin.fileno()
        self._poller.register(commands, select.EPOLLIN)
        while True:
            self._start_pods()
            time.sleep(PAUSE_SECONDS)
            polled_at = time.monotonic()
            wait = min(MAX_WAIT_SECONDS, self._timers[0][0] - polled_at) if self._timers else MAX_WAIT_SECONDS
            for descriptor, _ in self._poller.poll(max(0.0, wait), len(self._links) + 1):
                if descriptor != commands:
                    pod, link = self._links[descriptor]
                    pod.on_ready(link, time.monotonic())
                    self._set_timer(pod)
                elif not self._answer_commands(commands):
                    return
            self._run_timers(polled_at)

    def _start_pods(self) -> None:
        started = len(self._pods) - len(self._unstarted)
        without_stream = started - self._totals.streams.total()
        for _ in range(min(len(self._unstarted), MAX_STARTING_PODS - without_stream)):
            self._set_timer(self._unstarted.pop())

    def _set_timer(self, pod: Pod) -> None:
        if (due := pod.due) < self._wake_at[pod]:
            self._wake_at[pod] = due
            heapq.heappush(self._timers, (due, next(self._timer_numbers), pod))

    def _run_timers(self, polled_at: float) -> None:
        """Run the timers that were due before the last poll.

        All that had arrived by then has been read, so a node never seems silent merely because this process is busy.
        """
        fired = 0
        while self._timers and self._timers[0][0] <= polled_at and fired < MAX_TIMERS_PER_ROUND:
            wake_at, _, pod = heapq.heappop(self._timers)
            if wake_at != self._wake_at[pod]:
                continue
            self._wake_at[pod] = math.inf
            if pod.due <= polled_at:
                pod.on_timer(time.monotonic())
                fired += 1
            self._set_timer(pod)

    def _answer_commands(self, descriptor: int) -> bool:
        """Answer the complete lines on standard input, and return whether it is still open."""
        data = os.read(descriptor, 1 << 20)
        *lines, self._unread_commands = (self._unread_commands + data).split(b"\n")
        for command in map(json.loads, lines):
            if command["do"] == "renew":
                self._renew(command["tokens"])
            control.say(self._state(command.get("name", ""), command.get("version", 0)))
        return bool(data)

    def _renew(self, tokens: dict[str, str]) -> None:
        for number, token in tokens.items():
            pod = self._pods[int(number)]
            assert isinstance(pod.conversation, SidecarProtocol)
            pod.send(pod.conversation.renew(token), time.monotonic())
            self._set_timer(pod)

    def _state(self, name: str, version: int) -> dict[str, Any]:
        """Return this process's part of a fleet.State."""
        totals = self._totals
        return {
            "streams": totals.streams,
            "last_synced_at": totals.last_synced_at,
            "losses": totals.losses,
            "failures": totals.failures,
            "stale_notices": totals.stale_notices,
            "holders": totals.holders[name, version],
            "last_received_at": totals.last_received_at.get((name, version), 0.0),
        }


if __name__ == "__main__":
    gc.disable()  # a collection would stall thousands of pods at once
    Generator(json.loads(Path(json.loads(sys.argv[1])["file"]).read_bytes())).run()
