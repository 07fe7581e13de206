"""`safe-control` and `safe doctor` keep only a summary of each pod in a list that grows with the cluster."""

import tracemalloc
from types import SimpleNamespace

import pytest

from raftsafe.cli.doctor.gathering import pods as gather_pods
from raftsafe.control.controller.pod_events.events import PodEvents
from raftsafe.control.controller.replacement import read
from raftsafe.control.controller.restarting.api import Namespace
from raftsafe.control.controller.store import Sidecars
from raftsafe.install.installation import delivery_address
from raftsafe.kube import pod_status, pod_summary, scheduling
from raftsafe.model.api.answers import Canary, Sidecar

from ...fakes.answers import made

PODS = 200
UNREAD_BYTES = 50_000
"""The size of each of the parts of a pod that nothing needs."""


def pod(number):
    def unread():
        return str(number).ljust(UNREAD_BYTES)

    sidecar = {
        "name": "safe-sidecar",
        "image": "sidecar",
        "restartPolicy": "Always",
        "resources": {"requests": {"cpu": "10m"}},
        "env": [{"name": "SAFE_NODES", "value": delivery_address("raftsafe")}, {"name": "LONG", "value": unread()}],
    }
    waiting = {"name": "safe-sidecar", "state": {"waiting": {"reason": "ErrImagePull"}}}
    return {
        "metadata": {
            "name": f"web-{number}",
            "namespace": "shop",
            "annotations": {"kubectl.kubernetes.io/last-applied-configuration": unread()},
            "managedFields": [{"fieldsV1": unread()}],
        },
        "spec": {
            "nodeName": "worker",
            "initContainers": [sidecar],
            "containers": [{"resources": {"limits": {"cpu": "1"}}}],
        },
        "status": {"phase": "Pending", "initContainerStatuses": [waiting]},
    }


def items(path, *_, **__):
    return map(pod, range(PODS if path.endswith("/pods") else 0))


API = SimpleNamespace(items=items, text=lambda *_, **__: "a log line")
CANARIES = {"shop/db": made(Canary, state="running", wave=1, waves=2, first_pods=[{"workload": "shop/Deployment/web"}])}
STORE = SimpleNamespace(sidecars=lambda: Sidecars((), frozenset(), whole=True), canaries=lambda: CANARIES)
FAILING = made(Sidecar, namespace="shop", connected=True, notify_check="no permission", notify=None)
READERS = {
    "events": lambda: PodEvents(API, STORE, "raftsafe", {"shop"}).sidecars(),
    "restarts": lambda: Namespace(API, "shop").pods,
    "replacement, by node": lambda: read.survey(API).pods_on("worker"),
    "replacement, by label": lambda: read.survey(API).list_pods("", ""),
    "doctor, pending": lambda: gather_pods.pending_pods(API, "raftsafe"),
    "doctor, not injected": lambda: gather_pods.not_injected(API, "raftsafe"),
    "doctor, notifications": lambda: gather_pods.injected_pods(API, [FAILING]),
}


@pytest.mark.parametrize("reader", READERS)
def test_reader_of_all_pods_does_not_keep_their_documents(reader):
    tracemalloc.start()
    try:
        READERS[reader]()
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < PODS * UNREAD_BYTES / 4


def test_summaries_give_the_same_problem_and_requests_as_the_pod():
    whole = pod(0)
    assert pod_status.problem(pod_summary.for_status(whole)) == pod_status.problem(whole) != ""
    assert scheduling.requests(pod_summary.for_scheduling(whole)["spec"]) == scheduling.requests(whole["spec"])
