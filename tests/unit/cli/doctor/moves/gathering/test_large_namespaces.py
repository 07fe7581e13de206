"""What `safe doctor` keeps of a namespace with large objects, and what it says about the rest."""

import itertools
import json
import tracemalloc
from types import SimpleNamespace

import pytest

from raftsafe.cli.doctor import findings
from raftsafe.cli.doctor.gathering import cluster as gather_cluster
from raftsafe.cli.doctor.gathering import pods as gather_pods
from raftsafe.cli.doctor.moves import references
from raftsafe.cli.doctor.moves.gathering import summary
from raftsafe.cli.doctor.moves.objects import Object
from raftsafe.install.installation import delivery_address
from raftsafe.kube import budget
from tests.fakes.heavy_lists import deployment
from tests.fakes.large_pods import SHAPES
from tests.fakes.object_readers import examine_cluster

from ...healthy import facts, installed

pytestmark = pytest.mark.slow

LARGEST = 3 << 19
CHECKS = {"admission", "secrets", "references", "writers", "egress", "entrypoints"}


@pytest.fixture
def small_budget(monkeypatch):
    monkeypatch.setattr(budget, "NAMESPACE_BYTES", 1 << 20)


def cluster(**lists):
    """Return a client with these objects, by their plural. Each list can be read once."""

    def items(path, *_, **__):
        return iter(() if "/raftsafe/" in path else lists.get(path.rpartition("/")[2], ()))

    return SimpleNamespace(items=items, get=lambda _: None, rows=lambda *_, **__: (), text=lambda *_, **__: "log")


def traced(call):
    tracemalloc.start()
    try:
        return call(), tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


def at_level(level, found):
    return {each.check: each.what for each in found if each.level == level}


def test_largest_workloads_neither_fill_the_memory_nor_hide_another_namespace():
    heavy = (deployment("big", f"web-{number}", LARGEST, inject="true") for number in range(200))
    api = cluster(deployments=itertools.chain(heavy, [deployment("shop", "web", inject="true", notfy="restart")]))
    found, peak = traced(lambda: examine_cluster(api))
    assert peak < 160 << 20
    assert any("shop/web: new pods are denied" in each.what for each in found)
    assert {each.check for each in found if "namespace big need more than 128 MiB" in each.what} == CHECKS
    assert not at_level("ok", found)


def test_literal_values_of_other_workloads_are_not_kept():
    api = cluster(deployments=(deployment("big", f"web-{number}", LARGEST) for number in range(100)))
    found, peak = traced(lambda: examine_cluster(api))
    assert peak < 8 << 20
    assert not at_level("skipped", found)


def test_namespace_that_exceeds_its_budget_in_every_kind_is_still_examined(small_budget):
    def large():
        return [deployment("shop", "large", LARGEST, inject="true")]

    cron_job = large()[0]
    cron_job["spec"] = {"jobTemplate": {"spec": cron_job["spec"]}}
    lists = {plural: large() for plural in ("deployments", "statefulsets", "daemonsets", "jobs")}
    lists["deployments"].append(deployment("shop", "web", inject="true", notfy="restart"))
    found = examine_cluster(cluster(cronjobs=[cron_job], **lists), "shop")
    assert "shop/web: new pods are denied" in at_level("warn", found)["admission"]
    assert at_level("skipped", found).keys() == CHECKS


def test_part_of_the_policies_blames_none(small_budget):
    def policy(name, rules):
        return {"metadata": {"namespace": "shop", "name": name}, "spec": {"policyTypes": ["Egress"], "egress": rules}}

    starting = deployment("shop", "web", inject="true") | {"status": {"replicas": 1}}
    api = cluster(deployments=[starting], networkpolicies=[policy("deny", []), policy("allow", [{}] * 10_000)])
    assert [each.level for each in examine_cluster(api, "shop") if each.check == "egress"] == ["skipped"]
    pending = [({"metadata": {"namespace": "shop", "name": "web"}}, "")]
    assert gather_pods.blocking_policies(api, "raftsafe", pending, []) == {}


def test_thousand_workloads_of_a_hundred_variables_fit():
    body = deployment("shop", "web", inject="true")
    body["spec"]["template"]["spec"]["containers"][0]["env"] = [{"name": "N" * 20, "value": "v" * 100}] * 100
    kept = budget.Budget()
    assert len(list(kept.fitting("Deployment", [body] * 1000))) == 1000 and not kept.left_out


@pytest.mark.parametrize("shape", SHAPES)
def test_weight_is_near_the_memory_and_a_summary_has_every_reference(shape):
    pod = SHAPES[shape](300)
    pod["metadata"] |= {"namespace": "shop", "name": "web"}
    text = json.dumps(pod)
    decoded, peak = traced(lambda: json.loads(text))
    assert budget.weight(decoded) > 0.8 * peak
    assert references.find(summary.of("Pod", decoded)) == references.find(Object("Pod", "shop", "web", pod))


def listed(namespace, size):
    """Return an object that serves as a pending pod, a SafeSecret and an Event."""
    return {
        "metadata": {"namespace": namespace, "name": "web"},
        "spec": {"initContainers": [{"name": "a", "image": delivery_address("raftsafe")}]},
        "status": {"conditions": [{"type": "Ready", "status": "True", "message": "x" * size}]},
        "involvedObject": {"namespace": namespace, "name": "x" * size},
    }


@pytest.mark.parametrize(
    ("check", "plural", "read"),
    [
        ("sidecars", "pods", lambda api, kept: gather_pods.pending_pods(api, "raftsafe", kept)),
        (
            "safesecrets",
            "safesecrets",
            lambda api, kept: gather_pods.list_statuses(api, "/safesecrets", "SafeSecrets", kept),
        ),
        ("load", "events", lambda api, kept: gather_cluster.read(api, "raftsafe", kept)["failed_creations"]),
    ],
)
def test_check_of_the_installation_does_not_pass_without_its_objects(small_budget, check, plural, read):
    api = cluster(**{plural: itertools.chain((listed("big", 300_000) for _ in range(100)), [listed("shop", 300_000)])})
    kept = budget.Budget()
    gather_cluster.read(cluster(), "raftsafe")  # imports the client
    objects, peak = traced(lambda: read(api, kept))
    assert peak < 8 << 20 and "'shop'" in str(objects[-1])
    found = [
        each for each in findings.examine(facts(installed=installed(left_out=kept.left_out))) if each.check == check
    ]
    assert [each.level for each in found] == ["skipped"] and "namespace big" in found[0].what
