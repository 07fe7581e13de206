"""A webhook that runs after raftsafe's changes the pod's resources, as the Vertical Pod Autoscaler and a mesh do."""

import copy

import pytest

from raftsafe.control.injector import pods
from raftsafe.control.injector.annotations import MODES, parse_quantity

from ..webhook import ask, container, patched, pod

REQUESTS = {"requests": {"cpu": "25m", "memory": "64Mi"}}
BOTH = REQUESTS | {"limits": {"cpu": "1", "memory": "128Mi"}}
ON_REQUESTS = {"cpu": "4", "requests.memory": "4Gi"}
ON_LIMITS = {"limits.cpu": "4", "limits.memory": "4Gi"}


def quota(hard, used=(), **spec):
    return ({"spec": spec, "status": {"hard": hard, "used": dict(used)}},)


def reviewed(document, policies):
    return patched(document, ask(document, policies=policies))


def sized_later(policies, late, own=(), annotations=None, **spec):
    """Return the pod before and after its reinvocation."""
    application = {"name": "web", "image": "web:1", "resources": dict(own)}
    before = reviewed(pod(annotations, containers=[application], **spec), policies)
    container(before, "web")["resources"] = late
    return before, reviewed(copy.deepcopy(before), policies)


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize(
    ("hard", "own", "late", "annotations"),
    [
        (ON_REQUESTS, {}, REQUESTS, {}),
        (ON_REQUESTS | ON_LIMITS, {}, BOTH, {}),
        (ON_LIMITS, REQUESTS, BOTH, {}),
        (ON_REQUESTS, {}, REQUESTS, {"raftsafe.io/resources": "requests.cpu=50m"}),
    ],
)
def test_every_container_has_what_the_quota_requires(mode, hard, own, late, annotations):
    _, after = sized_later(quota(hard), late, own, {"raftsafe.io/mode": mode, **annotations})
    for name in hard:
        kind, _, resource = name.rpartition(".")
        assert all(resource in each["resources"][kind or "requests"] for each in pods.containers(after))
    assert container(after, "web")["resources"] == late
    assert "patch" not in ask(after, policies=quota(hard))


@pytest.mark.parametrize(
    ("policies", "spec"),
    [
        ((), {}),
        (None, {}),
        (quota({"pods": "10"}), {}),
        (quota(ON_LIMITS), {}),
        (quota(ON_REQUESTS, scopes=["Terminating"]), {}),
        (quota(ON_REQUESTS), {"resources": {"requests": {"cpu": "1", "memory": "1Gi"}}}),
    ],
)
def test_pod_that_no_quota_would_reject_stays_as_it_is(policies, spec):
    before, after = sized_later(policies, REQUESTS, **spec)
    assert after == before


def test_sidecar_yields_if_only_the_application_fits():
    _, after = sized_later(quota(ON_REQUESTS, {"cpu": "3975m"}), REQUESTS)
    assert container(after, "raftsafe-sidecar")["resources"]["requests"] == {"cpu": "0", "memory": "32Mi"}


def test_request_that_the_other_webhook_gave_the_sidecar_stays_within_its_limit():
    before, _ = sized_later(quota(ON_LIMITS), BOTH, annotations={"raftsafe.io/mode": "classic"})
    container(before, "raftsafe-sidecar")["resources"] = {"requests": {"cpu": "25m", "memory": "250Mi"}}
    assert container(reviewed(before, quota(ON_LIMITS)), "raftsafe-sidecar")["resources"] == {
        "requests": {"cpu": "25m", "memory": "250Mi"},
        "limits": {"cpu": "250m", "memory": "250Mi"},
    }


BATCH = {"scopeSelector": {"matchExpressions": [{"scopeName": "PriorityClass", "operator": "In", "values": ["batch"]}]}}
ELSEWHERE = {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"namespaces": ["db"]}]}}
LATE_SCOPES = [
    (BATCH, {"priorityClassName": "batch"}),
    ({"scopes": ["Terminating"]}, {"activeDeadlineSeconds": 60}),
    ({"scopes": ["CrossNamespacePodAffinity"]}, {"affinity": ELSEWHERE}),
]


def moved_later(policies, late, mode="native"):
    """Return the pod after a later webhook has changed its spec."""
    application = {"name": "web", "image": "web:1", "resources": BOTH}
    moved = reviewed(pod({"raftsafe.io/mode": mode}, containers=[application]), policies)
    moved["spec"] |= late
    return moved


@pytest.mark.parametrize("mode", ["native", "classic"])
@pytest.mark.parametrize(("hard", "used"), [("192Mi", "0"), ("1Gi", "832Mi")])
@pytest.mark.parametrize(("scope", "late"), LATE_SCOPES)
def test_sidecar_is_fitted_to_a_quota_into_whose_scope_a_later_webhook_moves_the_pod(scope, late, hard, used, mode):
    policies = quota({"limits.memory": hard}, {"limits.memory": used}, **scope)
    moved = moved_later(policies, late, mode)
    after = reviewed(copy.deepcopy(moved), policies)
    limits = container(after, "raftsafe-sidecar")["resources"]["limits"]
    assert parse_quantity(limits["memory"]) == 64 << 20
    assert any("sidecar's memory is" in each for each in ask(moved, policies=policies)["warnings"])
    assert "patch" not in ask(after, policies=policies)


@pytest.mark.parametrize(("scope", "late"), LATE_SCOPES)
def test_sidecar_that_fits_its_new_quota_keeps_what_another_webhook_gave_it(scope, late):
    policies = quota(ON_REQUESTS | ON_LIMITS, **scope)
    moved = moved_later(policies, late)
    container(moved, "raftsafe-sidecar")["resources"]["limits"]["memory"] = "500Mi"
    assert reviewed(copy.deepcopy(moved), policies) == moved


def add_proxy(spec):
    spec["containers"].append({"name": "proxy", "image": "proxy:1", "resources": copy.deepcopy(BOTH)})


def raise_limit(spec):
    spec["containers"][0]["resources"]["limits"]["memory"] = "256Mi"


def memory_limits(document):
    """Return the total of the containers that keep running."""
    running = (each for each in pods.containers(document) if each["name"] != "raftsafe-init")
    return sum(parse_quantity(each["resources"]["limits"]["memory"]) for each in running)


@pytest.mark.parametrize("mode", ["native", "classic"])
@pytest.mark.parametrize("grow", [add_proxy, raise_limit])
@pytest.mark.parametrize(
    "policies",
    [
        quota({"limits.memory": "320Mi"}),
        quota({"limits.memory": "1Gi"}, {"limits.memory": "704Mi"}),
        ({"spec": {"limits": [{"type": "Pod", "max": {"memory": "320Mi"}}]}},),
    ],
)
def test_sidecar_makes_room_for_what_a_later_webhook_adds_to_the_pod(policies, grow, mode):
    grown = copy.deepcopy(moved_later(policies, {}, mode))
    grow(grown["spec"])
    assert memory_limits(grown) > 320 << 20
    after = reviewed(copy.deepcopy(grown), policies)
    assert memory_limits(after) == 320 << 20
    assert any("sidecar's memory is" in each for each in ask(grown, policies=policies)["warnings"])
    assert "patch" not in ask(after, policies=policies)


def test_sidecar_is_fitted_to_the_quota_of_a_pod_whose_priority_class_a_later_webhook_removes():
    without_class = {"matchExpressions": [{"scopeName": "PriorityClass", "operator": "DoesNotExist"}]}
    policies = quota({"limits.memory": "192Mi"}, scopeSelector=without_class)
    application = {"name": "web", "image": "web:1", "resources": BOTH}
    moved = reviewed(pod(containers=[application], priorityClassName="batch"), policies)
    del moved["spec"]["priorityClassName"]
    assert memory_limits(moved) > 192 << 20
    assert memory_limits(reviewed(moved, policies)) == 192 << 20


def test_sidecar_gives_up_its_request_if_a_late_limit_fills_the_quota():
    _, after = sized_later(quota({"limits.cpu": "4"}, {"limits.cpu": "3"}), BOTH, REQUESTS)
    resources = container(after, "raftsafe-sidecar")["resources"]
    assert resources["limits"]["cpu"] == resources["requests"]["cpu"] == "0"
