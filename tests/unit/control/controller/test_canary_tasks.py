"""How soon safe-control acts on a new spec and on the progress of a canary. The tests move the clock."""

import pytest

from raftsafe.cli.commands.seal import manifest
from raftsafe.cli.sealing import seal
from raftsafe.control.controller.safesecrets.secrets import SAFE_SECRETS_PATH, SecretReconciler
from raftsafe.control.controller.tasks import PeriodicTask, SecretTask, Tasks
from raftsafe.kube.api import Api, utc_now
from raftsafe.kube.endpoint import in_cluster
from raftsafe.model.attributes import KEPT
from raftsafe.node.kube.reviews import User

from ....fakes.manual_clock import ManualClock
from .leader import entry
from .restarting.canary_restarts import SECRET, Workload, put, server, start_control

__all__ = ["put", "server", "start_control"]  # fixtures

pytestmark = pytest.mark.slow

KEY = ("raftsafe.io", "safesecrets", "shop", "db")
CONTROL = "system:serviceaccount:raftsafe:safe-control"
FOLLOWED = (PeriodicTask.PLANS, PeriodicTask.WRITES, PeriodicTask.RESTARTS, SecretTask("shop", "db"))


class Worker:
    """Runs the tasks that a canary depends on, and drops the others."""

    def __init__(self, api, store, start_control):
        self.clock = ManualClock()
        client = Api(in_cluster(*api.found))
        parts = SecretReconciler(client, store), None, store, None, {"shop"}, start_control(self.clock)
        self.tasks = Tasks(client, *parts, "raftsafe", lambda: "a certificate", self.clock)
        self.watches = {path: on_event for path, on_event, _ in self.tasks.watches()}

    def see_pods(self, api):
        for pod in api.cluster.list("", "pods", "shop"):
            self.watches["/api/v1/pods"]("MODIFIED", pod)

    def see_spec(self, name, generation=1, created="2020-01-01T00:00:00Z", namespace="shop"):
        metadata = {"namespace": namespace, "name": name, "generation": generation, "creationTimestamp": created}
        self.watches[SAFE_SECRETS_PATH]("MODIFIED", {"metadata": metadata})

    def run(self, seconds=0.0):
        for step in [0.0] + [0.05] * round(seconds / 0.05):
            self.clock.seconds += step
            while task := self.tasks.due():
                if task in FOLLOWED:
                    self.tasks.do(task)


@pytest.fixture
def worker(api, store, start_control):
    return Worker(api, store, start_control)


def test_order_is_carried_out_within_half_a_second_and_its_undo_within_one(api, server, store, leader, put, worker):
    web = Workload(api, server)
    worker.see_pods(api)
    worker.run()
    put("dHdv", canary=True)
    worker.run(1.05)
    leader.plan(web.order())
    worker.run(0.5)
    assert web.restarted is not None
    web.create_pod(1, 2, ready=False)
    store.change("POST", f"/v1/secrets/{SECRET}/undo", {"why": "it crashes"})
    web.report(0, 3)
    web.report(1, 3, started=2)
    worker.run(1.0)
    assert web.restarted is None


def test_status_follows_the_verdict_within_half_a_second(api, server, leader, put, worker):
    sealed = seal(server.node.sealing.public, SECRET, {"value": b"two"})
    api.cluster.put(*KEY[:2], manifest(SECRET, sealed, (), KEPT, "Delete", canary=True))
    worker.see_spec("db")
    worker.run(1.05)
    reasons = []
    for decide in (lambda: leader.plan(entry(), is_blocked=True), leader.settle):
        decide()
        worker.run(0.5)
        reasons.append(api.cluster.read(*KEY)["status"]["conditions"][0]["reason"])
    assert reasons == ["CanaryBlocked", "Stored"]


def test_status_follows_a_write_without_a_canary_and_its_rollback_within_seconds(api, server, store, worker):
    def ready():
        worker.run(2.05)
        return api.cluster.read(*KEY)["status"]["conditions"][0]["status"]

    async def as_control(_token):
        return User(CONTROL)

    as_user = server.node.authorizer.authenticate
    server.node.authorizer.rights[CONTROL] = {("*", "*", "*", "*")}
    server.node.authorizer.authenticate = as_control
    sealed = seal(server.node.sealing.public, SECRET, {"value": b"leaked"})
    api.cluster.put(*KEY[:2], manifest(SECRET, sealed, (), KEPT, "Retain"))
    worker.see_spec("db")
    assert [ready(), ready()] == ["True", "True"]
    rollback = {"to": server.node.store.get(SECRET).version}
    emergency = {"fields": {"value": "ZnJlc2g="}, "no_canary": True}
    for method, path, body, status in (("PATCH", "", emergency, "False"), ("POST", "/rollback", rollback, "True")):
        server.node.authorizer.authenticate = as_user
        store.change(method, f"/v1/secrets/{SECRET}{path}", body)
        server.node.authorizer.authenticate = as_control
        assert ready() == status


def test_new_specs_come_before_periodic_tasks_and_the_resources_of_a_new_watch(worker):
    for number in range(100):
        worker.see_spec(f"old-{number}")
    worker.see_spec("old-99", generation=2)
    worker.see_spec("recreated", created=utc_now())
    taken = [worker.tasks.due() for _ in range(3)]
    assert taken == [SecretTask("shop", "old-99"), SecretTask("shop", "recreated"), PeriodicTask.WEBHOOK]


def test_many_new_specs_starve_neither_other_tasks_nor_other_namespaces(worker):
    for number in range(100):
        worker.see_spec(f"new-{number}", created=utc_now(), namespace="lab")
    worker.see_spec("db", created=utc_now())
    taken = []
    for _ in range(6):
        taken.append(worker.tasks.due())
        worker.clock.seconds += 0.25
    assert SecretTask("shop", "db") in taken[:2] and PeriodicTask.WEBHOOK in taken
