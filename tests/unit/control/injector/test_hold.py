"""What `hold=yes` adds to a pod, and its warnings. tests/unit/sidecar/test_process_hold.py runs the probe."""

import pytest

from raftsafe.control.injector.admission import review_workload
from raftsafe.model.kube import pods as requested

from .webhook import INJECTOR, ask, container, denial, env, injected, pod, review_of

RULE = "http GET http://127.0.0.1:8080/checkout?hold=yes within=5"


def with_rule(option="hold=yes", notify="restart", mode="native"):
    return pod(
        {"raftsafe.io/verify": f"{RULE} {option}".strip(), "raftsafe.io/notify": notify, "raftsafe.io/mode": mode}
    )


def warnings_of(kind, template, **spec):
    response = review_workload(review_of(kind, template, **spec), INJECTOR, "raftsafe")["response"]
    return " ".join(response.get("warnings", ()))


@pytest.mark.parametrize("mode", ["native", "classic"])
def test_only_the_sidecar_gets_a_probe_and_no_image_sees_the_option(mode):
    done = injected(with_rule(mode=mode))
    containers = done["spec"]["initContainers"] + done["spec"]["containers"]
    assert [each["name"] for each in containers if "readinessProbe" in each] == ["raftsafe-sidecar"]
    for writer in (each for each in containers if "env" in each):
        assert env(writer)["SAFE_VERIFY"] == RULE
        assert env(writer)["SAFE_HOLD"] == "true"
    assert requested.holds(done, "")
    assert not requested.has_probe(done), "it is no probe of the application"
    assert injected(done) == done
    assert "verify" not in " ".join(ask(done).get("warnings", ()))


def test_hold_no_adds_no_probe():
    done = injected(with_rule("hold=no"))
    assert "readinessProbe" not in container(done, "raftsafe-sidecar")
    assert not requested.holds(done, "")


def test_mode_init_cannot_hold():
    asked = with_rule(notify="none", mode="init")
    assert "verify: it has no effect" in denial(asked)


@pytest.mark.parametrize("option", ["hold", "hold=", "hold=true", "hold=yes hold=no", "hold=yes delay=9"])
def test_invalid_option_is_denied(option):
    assert "annotation raftsafe.io/verify: " in denial(with_rule(option))


@pytest.mark.parametrize(
    ("kind", "spec", "is_warned"),
    [
        ("Deployment", {}, False),
        ("Deployment", {"strategy": {"rollingUpdate": {"maxSurge": "25%", "maxUnavailable": "25%"}}}, False),
        ("Deployment", {"strategy": {"rollingUpdate": {"maxUnavailable": 1}}}, True),
        ("Deployment", {"strategy": {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": "25%"}}}, True),
        ("Deployment", {"strategy": {"type": "Recreate"}}, True),
        ("StatefulSet", {"replicas": 1}, True),
        ("StatefulSet", {"replicas": 2}, False),
        ("DaemonSet", {}, False),
    ],
)
def test_workload_that_stops_its_only_pod_first_is_warned(kind, spec, is_warned):
    assert ("leaves no pod to serve" in warnings_of(kind, with_rule(), **spec)) == is_warned
    assert not warnings_of(kind, with_rule("hold=no"), **spec)


def test_pods_that_a_hold_does_not_stop_are_warned():
    assert "a Job does its work" in warnings_of("CronJob", with_rule())
    copy = injected(with_rule("hold=no"))
    copy["metadata"]["annotations"]["raftsafe.io/verify"] = RULE
    assert "the hold is not applied" in " ".join(ask(copy)["warnings"])
