"""The pod of an unreachable member is marked not ready, with the permissions that the manifests grant."""

import contextlib
import threading
from types import SimpleNamespace
from typing import Any, cast

import pytest
from msgspec import structs

from raftsafe.client.errors import UNAVAILABLE, ClientError
from raftsafe.control.controller.quorum import unreachable
from raftsafe.control.controller.quorum.unreachable import mark_not_ready, watch_members
from raftsafe.install.installation import NODE_LABELS, pod_names
from raftsafe.kube import pod_status
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.model.kube.pod import decode

from ....cli.doctor.healthy import status

WITHOUT_FIRST = ["safe-1", "safe-2"]


@pytest.mark.parametrize(
    ("third", "marked"),
    [
        ({"connected": WITHOUT_FIRST}, ["safe-0"]),
        ({"connected": ["safe-0", "safe-1"]}, []),
        ({"connected": WITHOUT_FIRST, "ready": False}, []),
        (None, []),
    ],
    ids=["a-majority-agrees", "one-link-is-broken", "one-witness-is-not-ready", "one-witness-does-not-respond"],
)
def test_a_pod_is_marked_only_if_a_majority_cannot_reach_it(api: Any, third: Any, marked: list[str]) -> None:
    _create_ready_pods(api)
    reports = {"safe-1": {"connected": WITHOUT_FIRST}} | ({"safe-2": third} if third else {})
    statuses = {name: _status(name, report) for name, report in reports.items()}
    store = SimpleNamespace(statuses=lambda names: {name: statuses[name] for name in names if name in statuses})

    mark_not_ready(Api(in_cluster(*api.found)), cast(Any, store), "raftsafe", statuses["safe-1"])

    pods = {name: api.cluster.read("", "pods", "raftsafe", name) for name in pod_names(3)}
    assert [name for name, pod in pods.items() if not pod_status.is_serving(pod)] == marked
    assert all(decode(pods[name]).status.is_abandoned for name in marked)
    assert api.cluster.denied == []


class StoreWithoutFirst(contextlib.nullcontext):
    """A store that has lost safe-0. `before_poll` gets the number of each poll, and the fifth poll ends the watch."""

    def __init__(self, before_poll: Any) -> None:
        super().__init__()
        self.stop, self.ca, self.required_ca = threading.Event(), "old", "old"
        self._before_poll, self._polls = before_poll, 0
        self._statuses = {name: _status(name, {"connected": WITHOUT_FIRST}) for name in WITHOUT_FIRST}

    def trust(self, authority: str) -> None:
        self.ca = authority

    def get(self, _: object) -> Any:
        """Uses an open connection, which outlives a change of the CA."""
        self._polls += 1
        if self._polls == 5:
            self.stop.set()
        self._before_poll(self._polls)
        return self._statuses["safe-1"]

    def statuses(self, _: object) -> Any:
        """Uses new connections. A node whose certificate is not accepted counts as not responding."""
        return self._statuses if self.ca == self.required_ca else {}


def test_watch_continues_after_an_error_with_the_current_ca(api: Any) -> None:
    def before_poll(number: int) -> None:
        if number == 1:
            store.required_ca = "new"
        if store.ca != "new":
            raise ClientError("certificate not accepted", code="unavailable", exit_code=UNAVAILABLE)

    store = StoreWithoutFirst(before_poll)

    assert _watch_marks_first_pod(api, store)


def test_watch_follows_a_rotated_ca_although_its_connection_stays_open(api: Any, monkeypatch: Any) -> None:
    monkeypatch.setattr(unreachable, "CA_REFRESH_SECONDS", 0.0)

    def before_poll(_: int) -> None:
        store.required_ca = "new"

    store = StoreWithoutFirst(before_poll)

    assert _watch_marks_first_pod(api, store)


def test_watch_continues_after_the_api_server_has_refused_it(api: Any) -> None:
    """An API server that has just restarted refuses valid requests until it has loaded its caches."""
    tokens = dict(api.tokens)

    def before_poll(number: int) -> None:
        api.tokens = {} if number < 3 else tokens

    assert _watch_marks_first_pod(api, StoreWithoutFirst(before_poll))


def test_watch_continues_after_an_internal_error(api: Any, caplog: Any) -> None:
    def before_poll(number: int) -> None:
        if number == 1:
            raise KeyError("text from a response")

    assert _watch_marks_first_pod(api, StoreWithoutFirst(before_poll))
    assert "internal error" in caplog.text and "text from a response" not in caplog.text


def _watch_marks_first_pod(api: Any, store: StoreWithoutFirst) -> bool:
    _create_ready_pods(api)
    client = Api(in_cluster(*api.found))
    watch_members(client, cast(Any, store), "raftsafe", lambda: store.required_ca, store.stop, interval=0)
    return not pod_status.is_serving(api.cluster.read("", "pods", "raftsafe", "safe-0"))


def _create_ready_pods(api: Any) -> None:
    conditions = [{"type": kind, "status": "True"} for kind in ("Ready", "ContainersReady")]
    for name in pod_names(3):
        metadata = {"name": name, "namespace": "raftsafe", "labels": dict(NODE_LABELS)}
        api.cluster.put("", "pods", {"metadata": metadata})  # creating a pod drops its status
        api.cluster.put("", "pods", {"metadata": metadata, "status": {"conditions": conditions}})


def _status(name: str, report: dict[str, Any]) -> Any:
    return structs.replace(status(name, **report), name=name)
