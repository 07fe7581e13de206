"""The facts of a healthy installation, which each test changes in one respect."""

import datetime
from typing import Any

from raftsafe.cli.doctor.commands import default_manifests
from raftsafe.cli.doctor.facts import Facts, Installed, Node
from raftsafe.cli.doctor.finding import DAY_MS, HOUR_MS
from raftsafe.cli.doctor.findings import examine
from raftsafe.model.api.answers import Sidecar
from raftsafe.model.api.answers_cluster import Quota, Quotas, Share, Status

from ....fakes.answers import made

NOW = 1_800_000_000_000
NO_LIMIT = Share(used=0, limit=None, source="")
UNLIMITED = Quota(namespace="*", secrets=NO_LIMIT, bytes=NO_LIMIT)


def backup(age: int) -> dict[str, int]:
    return {"made_ms": NOW - age, "proved_ms": NOW, "bytes": 5000, "secrets": 41}


def status(name: str = "safe-0", **more: Any) -> Status:
    given = {
        "node": name,
        "version": "0.1.0",
        "leader": "safe-0",
        "term": 3,
        "voters": ["safe-0", "safe-1", "safe-2"],
        "learners": [],
        "size": 3,
        "quorum": True,
        "ready": True,
        "disk_ok": True,
        "strict_reveal": True,
        "proven_backup": backup(20 * HOUR_MS),
        "connected": ["safe-0", "safe-1", "safe-2"],
        **more,
    }
    return made(Status, **given)


def node(name: str = "safe-0", skew: float | None = 5.0, left: int = 20 * HOUR_MS, **more: Any) -> Node:
    return Node(name, status(name, **more), "", skew, 10.0, NOW + left)


READY = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}


def pod(name: str, image: str = "node:1", **more: Any) -> dict[str, Any]:
    return {"metadata": {"name": name}, "spec": {"containers": [{"image": image}]}, "status": READY, **more}


def installed(**more: Any) -> Installed:
    services = {
        f"Service {each['metadata']['name']}": each for each in default_manifests() if each["kind"] == "Service"
    }
    documents = {
        **services,
        "StatefulSet safe": {"spec": {"replicas": 3, "template": pod("template")}},
        "Deployment safe-control": {"spec": {"replicas": 2}, "status": {"readyReplicas": 2}},
        "ValidatingWebhookConfiguration raftsafe": {"webhooks": [{"clientConfig": {"caBundle": "eA=="}}]},
        "MutatingWebhookConfiguration raftsafe": {"webhooks": [{"clientConfig": {"caBundle": "eA=="}}]},
    }
    given: dict[str, Any] = {
        "documents": documents,
        "pods": [pod(f"safe-{i}") for i in range(3)],
        "control": [pod(f"safe-control-{i}") for i in "ab"],
        "claims": [{"metadata": {"name": f"data-safe-{i}"}, "status": {"phase": "Bound"}} for i in range(3)],
        "handshakes": {"safe-control-a": None, "safe-control-b": None},
        "permissions": {"see the store": True, "put": True, "reveal": False},
        "client_priorities": {"shop/web": 0},
        "safesecrets": [declared("True")],
        **more,
    }
    return Installed(**given)


def declared(ready: str, reason: str = "Delivered") -> dict[str, Any]:
    conditions = [{"type": "Ready", "status": ready, "reason": reason}]
    return {"metadata": {"namespace": "shop", "name": "db"}, "status": {"conditions": conditions}}


def going(minutes: int) -> dict[str, Any]:
    """A SafeSecret that was deleted so long ago."""
    moment = datetime.datetime.fromtimestamp(NOW / 1000 - 60 * minutes, datetime.UTC)
    found = declared("True")
    found["metadata"]["deletionTimestamp"] = moment.strftime("%Y-%m-%dT%H:%M:%SZ")
    return found


def sidecar(**more: Any) -> Sidecar:
    given = {"pod": "web", "namespace": "shop", "placed": {"shop/db": 4}, "error": "", "connected": True}
    return made(Sidecar, **given | more)


def facts(**more: Any) -> Facts:
    given: dict[str, Any] = {
        "where": "here",
        "now_ms": NOW,
        "version": "0.1.0",
        "namespace": "raftsafe",
        "nodes": [node(f"safe-{i}") for i in range(3)],
        "authority": [NOW + 3000 * DAY_MS],
        "sidecars": [sidecar()],
        "versions": {"shop/db": (4, NOW - DAY_MS)},
        "secrets": (),
        "canaries": {},
        "with_applier": (),
        "generated": (),
        "expiring": (),
        "quotas": Quotas(store=None, default=UNLIMITED, namespaces=(), next=None),
        "installed": installed(),
        **more,
    }
    return Facts(**given)


def levels(found: Facts, check: str) -> list[str]:
    return [each.level for each in examine(found) if each.check == check]


def said(found: Facts, check: str) -> str:
    return " / ".join(f"{each.what} -> {each.remedy}" for each in examine(found) if each.check == check)
