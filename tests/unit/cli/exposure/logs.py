"""Writes audit logs line by line."""

import json

from raftsafe.node.audit.chain import Chain

T0 = 1_700_000_000_000


def when(second):
    return f"2023-11-14T22:{13 + (20 + second) // 60}:{(20 + second) % 60:02}Z"


class Start:
    """One start of a node. Times are seconds after T0."""

    def __init__(self, node="safe-0", at=0, **begin):
        self.node, self.name, self.lines = node, f"{node}.{at:x}", []
        self._chain = Chain(self.name, bytes(32))
        self.add("audit.begin", at, **{"deliveries": True, **begin})

    def add(self, event, at, **members):
        self.lines.append(
            self._chain.add(json.dumps({"event": event, "at_ms": T0 + 1000 * at, "node": self.node} | members))
        )
        return self

    def pod(self, event, at, pod="web-1", **more):
        who = {"namespace": "shop", "serviceaccount": "web", "pod": pod, "pod_uid": pod, "pod_bound": bool(pod)}
        return self.add(f"delivery.{event}", at, **(who | {"peer": "10.0.0.1", "machine": "m1"} | more))

    def sent(self, at, version, secret="shop/db", **more):
        return self.pod("sent", at, secret=secret, version=version, written_ms=T0 + version, **more)
