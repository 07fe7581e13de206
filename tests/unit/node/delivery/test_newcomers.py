"""A new pod waits for a canary's vacancy only if it can fill it."""

import asyncio
import json
from types import SimpleNamespace
from urllib.parse import parse_qs, urlsplit

import pytest

from raftsafe.model.errors import Retry
from raftsafe.node.delivery import policy
from raftsafe.node.delivery.first_set import FirstSet, Newcomers
from raftsafe.node.kube.kube_api import ApiUnavailable
from raftsafe.node.tokens.verify import Workload as Identity
from raftsafe.sidecar.wire import messages as m

from ..canaries.shop import Shop, Workload

LATER = "2100-01-01T00:00:00Z"


class Pods:
    """The API server, with one pod."""

    def __init__(self, metadata, trouble):
        self.metadata = metadata
        self.trouble = trouble

    async def request(self, method, path, most):
        assert parse_qs(urlsplit(path).query) == {"fieldSelector": [f"metadata.name={self.metadata['name']}"]}
        if self.trouble == "down":
            raise ApiUnavailable("it cannot be reached")
        if self.trouble == "hangs":
            await asyncio.Event().wait()
        metadata = self.metadata | ({"uid": "its predecessor"} if self.trouble == "stale" else {})
        return 403 if self.trouble == "forbidden" else 200, {}, json.dumps({"items": [{"metadata": metadata}]}).encode()


async def is_up_to_date(timeout):
    return True


@pytest.mark.parametrize(
    ("owner", "is_newer", "trouble", "waits"),
    [
        ("web", True, "", True),
        ("web", False, "", False),
        ("web-worker", True, "", False),
        *(("web", False, trouble, True) for trouble in ("down", "hangs", "forbidden", "stale")),
    ],
)
async def test_only_a_newer_pod_of_the_same_workload_waits(monkeypatch, owner, is_newer, trouble, waits):
    monkeypatch.setattr("raftsafe.node.delivery.first_set._ADMISSION_POLL_SECONDS", 0)
    monkeypatch.setattr("raftsafe.node.delivery.first_set._LOOKUP_SECONDS", 0.01)
    record, newest = await asyncio.to_thread(open_vacancy)
    metadata = {
        "name": f"{owner}-5d8f-x",
        "uid": "new",
        "creationTimestamp": LATER if is_newer else newest,
        "labels": {"pod-template-hash": "5d8f"},
        "ownerReferences": [{"kind": "ReplicaSet", "name": f"{owner}-5d8f", "controller": True}],
    }
    first_set = FirstSet(
        is_up_to_date,
        lambda: False,
        SimpleNamespace(now=lambda: 0.0),
        awaits_first_pod=lambda *pod: policy.awaits_first_pod(record, *pod),
        can_fill_vacancy=Newcomers(Pods(metadata, trouble), lambda: [record]).can_fill_vacancy,
    )
    identity = Identity("shop", "default", metadata["name"], 0, "", pod_uid="new")
    hello = m.Hello(versions=(3,), token="t", pod="web", instance="1", agent="test", tries_at_startup=True)
    try:
        await first_set.check(identity, hello)
    except Retry:
        has_waited = True
    else:
        has_waited = False
    assert has_waited == waits


def open_vacancy():
    """Return a secret with a vacancy in the Deployment web, and when the newest pod of that was created."""
    shop = Shop()
    web = Workload(shop, "web", 3)
    shop.control_is_up = False
    shop.begin()
    shop.until(lambda: shop.record.trying.first_pods)
    return shop.record, max(pod.object["metadata"]["creationTimestamp"] for pod in web.pods)
