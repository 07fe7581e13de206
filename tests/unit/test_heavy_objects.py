"""What the nodes and safe-control keep of a team's objects is bounded, whatever those weigh."""

import gc
import json
import tracemalloc
from types import SimpleNamespace

import pytest

from raftsafe.control.controller.restarting import plan as restart_plan
from raftsafe.kube import pod_health, pod_status, pod_summary, scheduling
from raftsafe.model.kube import pods
from raftsafe.model.kube.workloads import RESTARTED_AT, restart_mark
from raftsafe.node.base.clock import SystemClock
from raftsafe.node.canaries import workloads
from raftsafe.node.kube.census import Census

pytestmark = pytest.mark.slow

ENTRIES = 3000
OBJECTS = 3
MAX_BYTES_EACH = 64 << 10
LONG = "x" * 200_000


def many(pattern):
    return [pattern.format(number) for number in range(ENTRIES)]


def pod(name="web", **env):
    variables = [{"name": key, "value": value} for key, value in {"SAFE_TARGET": "/files", **env}.items()]
    metadata = {"namespace": "shop", "name": name, "uid": name, "creationTimestamp": "2026-01-01T00:00:00Z"}
    return {"metadata": metadata, "spec": {"nodeName": "one", "containers": [{"name": "sidecar", "env": variables}]}}


def heavy_pod(name="web"):
    heavy = pod(name, SAFE_SECRETS=",".join(many("shop/s{}")), SAFE_ENV=" ".join(many("v{}")), SAFE_NOTIFY=LONG)
    labels = dict.fromkeys(many("label{}"), "value")
    owner = {"controller": True, "apiVersion": "apps/v1", "kind": "StatefulSet", "name": LONG, "uid": LONG}
    heavy["metadata"] |= {"labels": labels, "annotations": {RESTARTED_AT: LONG}, "ownerReferences": [owner]}
    containers = [{"name": name, "image": "app", "resources": {"requests": {"cpu": "1m"}}} for name in many("c{}")]
    terms = [{"topologyKey": key} for key in many("key{}")]
    heavy["spec"]["containers"] += containers
    heavy["spec"] |= {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}}
    waiting = [{"name": name, "state": {"waiting": {"reason": "ErrImagePull"}}} for name in many("c{}")]
    conditions = [{"type": kind, "status": "True"} for kind in (*many("gate{}"), "Ready")]
    return heavy | {"status": {"phase": "Pending", "containerStatuses": waiting, "conditions": conditions}}


def census_of(listed):
    body = json.dumps({"metadata": {"resourceVersion": "1"}, "items": listed}, separators=(",", ":")).encode()

    async def request(method, path, most):
        return 200, {}, body

    return Census(SimpleNamespace(request=request), "", SystemClock())


def record(name):
    return SimpleNamespace(name=name, grants=["shop/default"])


@pytest.fixture
def traced_bytes():
    def measure():
        gc.collect()
        return tracemalloc.get_traced_memory()[0]

    yield measure
    tracemalloc.stop()


def workload():
    return {
        "metadata": {"namespace": "shop", "name": "web"},
        "spec": {"template": {"metadata": heavy_pod()["metadata"]}},
    }


@pytest.mark.parametrize(
    ("build", "keep"),
    [
        (heavy_pod, pod_summary.for_status),
        (heavy_pod, pod_summary.for_scheduling),
        (heavy_pod, lambda listed: restart_plan.summary(listed["metadata"])),
        (heavy_pod, lambda listed: pod_health.observe(listed, 0)),
        (workload, lambda listed: workloads._parse("Deployment", listed)),
    ],
)
def test_little_is_kept_of_a_heavy_object(build, keep, traced_bytes):
    text = json.dumps(build())
    keep(json.loads(text))  # the first call fills caches, which no object is to blame for
    tracemalloc.start()
    kept = keep(json.loads(text))
    assert kept and traced_bytes() < MAX_BYTES_EACH


async def test_nodes_keep_little_of_heavy_pods(traced_bytes):
    census = census_of([heavy_pod(f"web-{number}") for number in range(OBJECTS)])
    tracemalloc.start()
    found = await census.of(record("shop/s7"))
    assert len(found) == OBJECTS and traced_bytes() < OBJECTS * MAX_BYTES_EACH


@pytest.mark.parametrize("secret", ["shop/s7", "shop/v7", "shop/both", "shop/other"])
async def test_heavy_pod_uses_exactly_the_secrets_that_it_names(secret):
    named, variables = ",".join([*many("shop/s{}"), "shop/both"]), " ".join([*many("v{}"), "both"])
    listed = [pod("named", SAFE_SECRETS=named, SAFE_ENV=variables), pod("all", SAFE_ENV=variables), pod("light")]
    census = census_of(listed)

    def answers(found):
        return {each.name: (secret in each.variables, bool(each.variables), each.reads.of(secret)) for each in found}

    whole = [each for each in map(census._parse_pod, listed) if pods.mode_for(each.sidecars, secret)]
    assert answers(await census.of(record(secret))) == answers(whole)


def test_summaries_of_a_heavy_pod_keep_its_requests_readiness_and_first_problem():
    heavy = heavy_pod()
    assert scheduling.requests(pod_summary.for_scheduling(heavy)["spec"]) == scheduling.requests(heavy["spec"])
    kept = pod_summary.for_status(heavy)
    assert pod_status.is_ready(kept) and pod_status.problem(kept).startswith("c0: ErrImagePull")


def test_long_restart_annotations_are_still_told_apart():
    kept = restart_plan.summary(heavy_pod()["metadata"])
    assert restart_plan.moment_of(kept) == restart_mark(LONG) != restart_mark(f"{LONG}y")
