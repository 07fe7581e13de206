"""The sidecar's requests and limits. tests/process/cluster/test_admission.py has a real API server judge them."""

import copy
import random

import pytest

from raftsafe.control.injector.annotations import MODES, Options
from raftsafe.control.injector.sizing import resources
from raftsafe.control.injector.sizing.constraints import Constraints
from raftsafe.kube import scheduling

from ..webhook import ask, container, denial, patched, pod

MEMORY = str(104 << 20)
SOME = {"requests": {"cpu": "100m", "memory": "256Mi"}}
LIMITED = {**SOME, "limits": {"cpu": "1", "memory": "1Gi"}}
EQUAL = {**SOME, "limits": SOME["requests"]}
V = "vault.hashicorp.com/"


def outcome(wish="", own=SOME, policies=None, annotations=None, **spec):
    """((CPU request, CPU limit, memory request, memory limit), the warnings, the pod)."""
    given = {**({"raftsafe.io/resources": wish} if wish else {}), **(annotations or {})}
    what = pod(given, **{"containers": [{"name": "web", "resources": own}], **spec})
    response = ask(what, policies=policies)
    done = patched(what, response)
    ours = container(done, "raftsafe-sidecar")["resources"]
    found = tuple(ours.get(kind, {}).get(name) for name in ("cpu", "memory") for kind in ("requests", "limits"))
    return found, response.get("warnings", []), done


def limit_range(kind, **item):
    return ({"spec": {"limits": [{"type": kind, **item}]}},)


@pytest.mark.parametrize(
    ("wish", "own", "expected"),
    [
        ("", SOME, ("5m", None, "32Mi", MEMORY)),
        ("", LIMITED, ("5m", "250m", "32Mi", MEMORY)),
        ("", {}, (None, None, None, None)),
        ("limits.memory=200Mi", EQUAL, ("5m", "250m", "32Mi", "200Mi")),
        ("requests.cpu=1m,limits.memory=200Mi,limits.cpu=1", {}, ("1m", "1", "32Mi", "200Mi")),
        ("requests.memory=1Gi,requests.cpu=1", LIMITED, ("1", "1000m", "1Gi", str(1 << 30))),
        ("limits.memory=30Mi,limits.cpu=2m", SOME, ("2m", "2m", str(30 << 20), "30Mi")),
        ("limits.memory=0,limits.cpu=0,requests.cpu=0", SOME, ("0", None, "32Mi", None)),
        ("limits.cpu=0", LIMITED, ("5m", None, "32Mi", MEMORY)),
    ],
)
def test_sidecar_resources_without_policies_follow_the_pod(wish, own, expected):
    assert outcome(wish, own, policies=())[:2] == (expected, [])


def test_guaranteed_pod_gets_advice_to_keep_its_class():
    found, (warning,), _ = outcome(own=EQUAL, policies=())
    assert found == ("5m", "250m", "32Mi", MEMORY) and "not Guaranteed" in warning
    advice = warning.rpartition("raftsafe.io/resources: ")[2]
    assert "limits.memory=104Mi" in advice
    (cpu, cpu_limit, memory, memory_limit), warnings, _ = outcome(advice, EQUAL, policies=())
    assert (cpu, memory, warnings) == (cpu_limit, memory_limit, [])


@pytest.mark.parametrize(
    "policies",
    [
        limit_range("Container", max={"cpu": "80m", "memory": "100Mi"}),
        limit_range("Container", min={"memory": "64Mi"}, max={"memory": "96Mi"}),
        limit_range("Pod", max={"cpu": "100m", "memory": "128Mi"}),
        ({"status": {"hard": {"limits.cpu": "100m", "memory": "124Mi"}}},),
    ],
)
def test_advice_for_a_guaranteed_pod_fits_the_namespace(policies):
    own = {kind: {"cpu": "50m", "memory": "64Mi"} for kind in resources.KINDS}
    advice = outcome(own=own, policies=policies)[1][-1].rpartition("raftsafe.io/resources: ")[2]
    (cpu, cpu_limit, memory, memory_limit), warnings, _ = outcome(advice, own, policies)
    assert (cpu, memory, warnings) == (cpu_limit, memory_limit, [])


@pytest.mark.parametrize(("limit", "is_tight"), [("16Mi", True), ("64Mi", True), ("96Mi", False)])
def test_a_pod_level_limit_that_the_sidecar_could_fill_gets_a_warning(limit, is_tight):
    _, warnings, done = outcome(own={}, resources={"requests": {"memory": limit}, "limits": {"memory": limit}})
    assert any(f"which is {limit}; raise that" in each for each in warnings) == is_tight
    assert done["spec"]["resources"]["limits"] == {"memory": limit}


def test_guaranteed_pod_gets_no_advice_if_no_sidecar_can_keep_its_class():
    warning = outcome(own=EQUAL, policies=limit_range("Pod", max={"memory": "260Mi"}))[1][-1]
    assert "not Guaranteed" in warning and "leaves too little memory" in warning and "requests." not in warning


def test_there_is_a_cpu_limit_only_if_every_container_has_one():
    assert outcome(containers=[{"name": "a", "resources": LIMITED}, {"name": "b"}])[0][1] is None


def test_the_memory_limit_leaves_room_for_the_volume():
    assert int(outcome(annotations={"raftsafe.io/size": "100Mi"})[0][3]) >= (200 << 20) + (30 << 20)


def test_a_request_above_the_limit_is_lowered_with_a_warning():
    found, (warning,), _ = outcome("requests.cpu=2,limits.cpu=1")
    assert found[:2] == ("1000m", "1") and "raftsafe.io/resources" in warning


def test_vault_limit_of_zero_means_none_and_an_invalid_one_is_named():
    given = {V + "agent-inject": "true", V + "agent-limits-cpu": "0"}
    assert outcome(annotations=given)[0][:2] == ("5m", None)
    assert V + "agent-limits-cpu" in denial(pod({**given, V + "agent-limits-cpu": "much"}))
    assert V + "agent-run-as-user" in denial(pod({**given, V + "agent-run-as-user": "me"}))


def test_the_sidecar_shares_the_resources_of_the_pod():
    found, warnings, done = outcome(resources=LIMITED)
    assert (found, warnings, done["spec"]["resources"]) == (("0", None, "0", MEMORY), [], LIMITED)
    assert outcome(own={}, resources=LIMITED)[0] == ("5m", None, "32Mi", MEMORY)


def test_pod_request_is_raised_only_for_a_limit_range_minimum():
    found, (warning,), done = outcome(resources=LIMITED, policies=limit_range("Container", min={"cpu": "50m"}))
    assert found[0] == "50m" and done["spec"]["resources"]["requests"] == {"cpu": "150m", "memory": "256Mi"}
    assert "resources.requests.cpu is raised" in warning


@pytest.mark.parametrize(
    ("policies", "expected", "warned"),
    [
        (limit_range("Container", min={"memory": "128Mi"}), ("5m", "250m", str(128 << 20), str(128 << 20)), False),
        (limit_range("Container", maxLimitRequestRatio={"cpu": "10"}), ("25m", "250m", "32Mi", MEMORY), False),
        (limit_range("Pod", max={"cpu": "1100m"}), ("5m", "100m", "32Mi", MEMORY), True),
        (limit_range("Pod", max={"memory": "1030Mi"}), ("5m", "250m", "32Mi", None), True),
        (({"status": {"hard": {"cpu": "102m"}}},), ("2m", "250m", "32Mi", MEMORY), False),
        (({"status": {"hard": {"cpu": "50m"}}},), ("5m", "250m", "32Mi", MEMORY), False),
    ],
)
def test_the_closest_valid_amounts_are_chosen(policies, expected, warned):
    found, warnings, _ = outcome(own=LIMITED, policies=policies)
    assert (found, bool(warnings)) == (expected, warned)


@pytest.mark.parametrize(
    ("name", "used", "expected"),
    [
        ("limits.memory", "2968Mi", ("5m", "250m", "32Mi", MEMORY)),
        ("limits.memory", "3000Mi", ("5m", "250m", "32Mi", str(72 << 20))),
        ("limits.memory", "3070Mi", ("5m", "250m", "0", "0")),
        ("limits.memory", "4Gi", ("5m", "250m", "32Mi", MEMORY)),
        ("memory", "3830Mi", ("5m", "250m", str(10 << 20), MEMORY)),
        ("limits.cpu", "3", ("0", "0", "32Mi", MEMORY)),
        ("requests.cpu", "3898m", ("2m", "250m", "32Mi", MEMORY)),
    ],
)
def test_sidecar_yields_to_what_a_quota_has_left_if_that_saves_the_pod(name, used, expected):
    quota = {"status": {"hard": {name: "4" if "cpu" in name else "4Gi"}, "used": {name: used}}}
    found, warnings, _ = outcome(own=LIMITED, policies=(quota,))
    assert found == expected
    assert ["nearly full" in each for each in warnings] == [True] * (found != ("5m", "250m", "32Mi", MEMORY))


@pytest.mark.parametrize("status", [{"hard": "4Gi", "used": "3000Mi"}, {"hard": "1096Mi", "used": "0"}])
@pytest.mark.parametrize(
    ("scope", "inside", "outside"),
    [
        ({"scopes": ["Terminating"]}, {"activeDeadlineSeconds": 60}, {}),
        ({"scopes": ["NotTerminating"]}, {}, {"activeDeadlineSeconds": 60}),
        (
            {
                "scopeSelector": {
                    "matchExpressions": [{"scopeName": "PriorityClass", "operator": "In", "values": ["a"]}]
                }
            },
            {"priorityClassName": "a"},
            {"priorityClassName": "b"},
        ),
    ],
)
def test_only_a_quota_that_counts_the_pod_makes_its_sidecar_smaller(status, scope, inside, outside):
    quota = {"spec": scope, "status": {key: {"limits.memory": amount} for key, amount in status.items()}}
    assert outcome(own=LIMITED, policies=(quota,), **outside)[:2] == (("5m", "250m", "32Mi", MEMORY), [])
    assert outcome(own=LIMITED, policies=(quota,), **inside)[0] == ("5m", "250m", "32Mi", str(72 << 20))


def test_a_quota_counts_a_pod_that_only_its_sidecar_takes_out_of_best_effort():
    quota = {"spec": {"scopes": ["NotBestEffort"]}, "status": {"hard": {"cpu": "4"}, "used": {"cpu": "3998m"}}}
    assert outcome("requests.cpu=5m", {}, (quota,))[0][0] == "2m"


def test_quota_without_room_for_any_sidecar_does_not_cost_the_fit_to_a_limit_range():
    quota = {"status": {"hard": {"cpu": "4"}, "used": {"cpu": "3899m"}}}
    assert outcome(own=LIMITED, policies=(quota, *limit_range("Container", min={"cpu": "50m"})))[0][0] == "50m"


def test_policies_without_room_cause_a_warning():
    policies = limit_range("Container", min={"cpu": "50m"}) + limit_range("Pod", max={"cpu": "120m"})
    assert "leaves no cpu for the sidecar" in outcome(own=EQUAL, policies=policies)[1][0]


@pytest.mark.parametrize("seed", range(3))
def test_no_room_is_reported_only_if_no_size_is_valid(seed):
    """Against trying every size. The amounts are a few millicores, so that this is quick."""
    dice = random.Random(seed)

    def cpu(chance, low, high, unit="m"):
        return {"cpu": f"{dice.randint(low, high)}{unit}"} if dice.random() < chance else {}

    for _ in range(40):
        own = {"requests": cpu(1, 3, 6), "limits": cpu(1, 6, 9)}
        what = pod(containers=[{"name": "web", "resources": own}], resources=dice.choice([{}, {}, own]))
        policies = (
            *limit_range("Container", min=cpu(0.5, 1, 3), max=cpu(0.5, 9, 12), maxLimitRequestRatio=cpu(0.5, 3, 4, "")),
            *limit_range("Pod", min=cpu(0.3, 1, 3), max=cpu(0.5, 9, 14), maxLimitRequestRatio=cpu(0.5, 3, 4, "")),
            {"status": {"hard": {"cpu": f"{dice.randint(6, 9)}m", "limits.cpu": f"{dice.randint(9, 14)}m"}}},
        )
        options = Options(mode=dice.choice(MODES), policies=policies)
        rules = Constraints(what, options, "cpu")
        sizes = (resources.Size(request, limit) for limit in (None, *range(15)) for request in range(10))
        assert any(map(rules.allows, sizes)) != ("leaves no cpu" in str(resources.fit(what, options).warnings))


@pytest.mark.parametrize(
    ("policies", "spec"),
    [
        (limit_range("Container", max={"memory": "0.1Gi"}), {}),
        (limit_range("Pod", max={"memory": "1.1Gi"}), {"own": LIMITED}),
        (({"status": {"hard": {"limits.memory": "1.1Gi"}}},), {"own": LIMITED}),
        ((), {"own": {}, "resources": {"limits": {"memory": "0.1Gi"}}}),
    ],
)
def test_maximum_with_a_fraction_of_a_byte_is_not_exceeded(policies, spec):
    assert outcome(policies=policies, **spec)[0][3] == str((1 << 30) // 10)


def test_pod_that_reaches_such_a_maximum_still_gets_a_sidecar():
    amounts = {kind: {"memory": "1.2Gi"} for kind in resources.KINDS}
    found, warnings, done = outcome(
        own=amounts, policies=limit_range("Pod", max={"memory": "1.2Gi"}), resources=amounts
    )
    assert (found[2:], warnings, done["spec"]["resources"]) == (("0", MEMORY), [], amounts)


def with_pod_defaults(what):
    """Set missing pod-level requests as the API server does: before the webhooks up to 1.36, and after them from 1.37."""
    done = copy.deepcopy(what)
    own = done["spec"]["resources"]
    totals = scheduling.requests({**done["spec"], "resources": None})
    for name, limit in own["limits"].items():
        own.setdefault("requests", {}).setdefault(name, str(totals.get(name, limit)))
    return done


def pod_amounts(what):
    amounts = with_pod_defaults(what)["spec"]["resources"]
    return {(kind, name): scheduling.quantity(text) for kind in amounts for name, text in amounts[kind].items()}


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("is_defaulted_first", [True, False])
@pytest.mark.parametrize("requests", [{}, {"requests": {"cpu": "500m"}}])
@pytest.mark.parametrize("own", [{}, SOME, {"requests": {"memory": "16Mi"}}])
def test_pod_keeps_its_twins_pod_level_resources_in_both_orders_of_defaulting(mode, is_defaulted_first, requests, own):
    twin = pod({"raftsafe.io/mode": mode}, containers=[{"name": "web", "resources": own}])
    twin["spec"]["resources"] = {"limits": {"cpu": "2", "memory": "4Gi"}, **requests}
    received = with_pod_defaults(twin) if is_defaulted_first else twin
    response = ask(received, policies=())
    moved = patched(received, response)
    assert pod_amounts(moved) == pod_amounts(twin) and "warnings" not in response
    totals = scheduling.requests({**moved["spec"], "resources": None})
    assert all(totals.get(name, 0) <= pod_amounts(moved)["requests", name] for name in resources.SCALE)
    assert "patch" not in ask(moved)


def test_pod_level_request_that_is_the_containers_total_stays_open_for_later_webhooks():
    limited = {"limits": LIMITED["limits"]}
    assert outcome(resources=limited)[2]["spec"]["resources"] == limited


def test_missing_pod_level_request_is_raised_for_a_limit_range_minimum():
    policies = limit_range("Container", min={"cpu": "50m"})
    done = outcome(resources={"limits": LIMITED["limits"]}, policies=policies)[2]
    assert done["spec"]["resources"] == {"limits": LIMITED["limits"], "requests": {"cpu": "150m"}}


STORAGE = "ephemeral-storage"
ON_DISK = {kind: {STORAGE: "100Mi"} for kind in resources.KINDS}


def storage(name, done):
    """(request, limit) of a container in MiB."""
    amounts = (container(done, name)["resources"].get(kind, {}).get(STORAGE) for kind in resources.KINDS)
    return tuple(None if text is None else scheduling.quantity(text) / (1 << 20) for text in amounts)


@pytest.mark.parametrize(
    ("wish", "own", "policies", "expected", "warning"),
    [
        ("", ON_DISK, (), (64, 64), ""),
        ("", ON_DISK, None, (64, 64), ""),
        ("", SOME, (), (None, None), ""),
        ("", {"requests": ON_DISK["requests"]}, (), (64, None), ""),
        (f"limits.{STORAGE}=300Mi", ON_DISK, (), (300, 300), ""),
        (f"requests.{STORAGE}=1Mi", ON_DISK, (), (1, 64), ""),
        (f"requests.{STORAGE}=0,limits.{STORAGE}=0", ON_DISK, (), (0, None), ""),
        (f"limits.{STORAGE}=80Mi", SOME, (), (80, 80), "give every container a limit"),
        ("", ON_DISK, limit_range("Container", min={STORAGE: "90Mi"}), (90, 90), ""),
        ("", ON_DISK, limit_range("Container", maxLimitRequestRatio={STORAGE: "1"}), (64, 64), ""),
        ("", ON_DISK, limit_range("Pod", max={STORAGE: "110Mi"}), (10, None), "limit none"),
        # Three replicas that fitted without the sidecars' storage still do.
        ("", ON_DISK, ({"status": {"hard": {STORAGE: "300Mi"}}},), (0, 0), "takes no"),
        ("", ON_DISK, ({"status": {"hard": {f"limits.{STORAGE}": "300Mi"}}},), (0, 0), "takes no"),
        (f"limits.{STORAGE}=64Mi", ON_DISK, ({"status": {"hard": {STORAGE: "110Mi"}}},), (10, 64), "request 10Mi"),
        (
            f"limits.{STORAGE}=64Mi",
            ON_DISK,
            ({"status": {"hard": {STORAGE: "1Gi"}, "used": {STORAGE: "900Mi"}}},),
            (24, 64),
            "nearly full",
        ),
    ],
)
def test_ephemeral_storage_follows_the_other_containers(wish, own, policies, expected, warning):
    _, warnings, done = outcome(wish, own, policies)
    assert storage("raftsafe-sidecar", done) == expected
    assert warning in "".join(warnings) and bool(warnings) == bool(warning)


@pytest.mark.parametrize(
    ("item", "expected"),
    [
        ({"min": {STORAGE: "1Mi"}}, (1, None)),
        ({"min": {STORAGE: "1Mi"}, "default": {STORAGE: "10Mi"}}, (1, 10)),
        ({"min": {STORAGE: "1Mi"}, "default": {STORAGE: "1Gi"}}, (1, 64)),
        ({"maxLimitRequestRatio": {STORAGE: "4"}, "default": {STORAGE: "20Mi"}}, (5, 20)),
    ],
)
def test_sidecar_takes_no_more_storage_from_a_quota_than_a_limit_range_would_give_it(item, expected):
    policies = ({"status": {"hard": {STORAGE: "330Mi"}}}, *limit_range("Container", **item))
    assert storage("raftsafe-sidecar", outcome("", ON_DISK, policies)[2]) == expected


def test_pod_whose_own_container_has_the_name_of_the_gate_gets_only_true_warnings():
    quota = {"status": {"hard": {"cpu": "4"}, "used": {"cpu": "3898m"}}}
    own = [{"name": "raftsafe-init", "resources": SOME}]
    _, warnings, _ = outcome(policies=(quota,), annotations={"raftsafe.io/secrets": "db"}, initContainers=own)
    assert ["nearly full" in each for each in warnings] == [True]


def test_gate_has_ephemeral_storage_too_and_the_pod_stays_best_effort():
    for wish in ("", f"limits.{STORAGE}=64Mi"):
        found, _, done = outcome(wish, ON_DISK, ())
        assert storage("raftsafe-init", done) == (64, 64) and found == (None, None, None, None)


def test_no_ephemeral_storage_limit_is_added_that_would_count_another_containers_files():
    done = outcome(containers=[{"name": "a", "resources": ON_DISK}, {"name": "b"}])[2]
    assert storage("raftsafe-sidecar", done) == (None, None)


def test_ephemeral_storage_in_the_annotation_is_merged_with_vaults_resources():
    given = {V + "agent-inject": "true", V + "agent-limits-cpu": "1"}
    found, _, done = outcome(f"limits.{STORAGE}=80Mi", ON_DISK, annotations=given)
    assert found[1] == "1" and storage("raftsafe-sidecar", done) == (80, 80)
