"""The validating webhook denies the request that gives a workload a mistake, and returns the warnings of its pods."""

import pytest
from aiohttp.test_utils import TestClient, TestServer

from raftsafe.control.injector.admission import denial as foreseen
from raftsafe.control.injector.admission import review_workload
from raftsafe.control.injector.serving.server import application

from .webhook import INJECTOR, ask, denial, injected, pod, review_of

KINDS = ["Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob"]
SIGNAL = {"raftsafe.io/notify": "signal HUP nginx"}


def warnings(kind, template, policies=(), **more):
    response = review_workload(review_of(kind, template, **more), INJECTOR, "raftsafe", policies)["response"]
    assert response["allowed"] and response.keys() <= {"uid", "allowed", "warnings"}
    return response.get("warnings", [])


def refusal(kind, template, metadata=None, old=None, **more):
    """Return the message that denies the workload, or "". `old` is the review of the workload before an update."""
    body = review_of(kind, template, **more)
    body["request"]["object"]["metadata"] |= metadata or {}
    body["request"]["oldObject"] = old and old["request"]["object"]
    response = review_workload(body, INJECTOR, "raftsafe")["response"]
    assert response["allowed"] == ("status" not in response)
    return "" if response["allowed"] else response["status"]["message"]


def container(name, user=None, **more):
    return {"name": name, "image": "i", "securityContext": {} if user is None else {"runAsUser": user}, **more}


@pytest.mark.parametrize("kind", KINDS)
def test_a_workload_gets_the_warnings_of_its_pods(kind):
    template = pod({"raftsafe.io/user": "0"}, dnsPolicy="Default")
    assert warnings(kind, template) == ask(template)["warnings"] and len(warnings(kind, template)) == 2
    assert warnings(kind, pod()) == []


@pytest.mark.parametrize("kind", KINDS)
def test_a_workload_is_denied_as_its_pods_would_be(kind):
    template = pod({"raftsafe.io/env": "db"})
    assert refusal(kind, template) == refusal(kind, template, old=review_of(kind, pod())) == denial(template)


MISPLACED = {"annotations": {"raftsafe.io/secrets": "db"}}


@pytest.mark.parametrize("kind", KINDS)
def test_a_workload_that_has_a_mistake_already_can_still_be_changed(kind):
    old = review_of(kind, pod(SIGNAL))
    old["request"]["object"]["metadata"] |= MISPLACED
    restarted = pod({**SIGNAL, "control.raftsafe.io/restarted-at": "now"})
    assert refusal(kind, restarted, MISPLACED, old) == ""
    assert refusal(kind, pod(SIGNAL), MISPLACED, old, replicas=0) == ""
    assert refusal(kind, pod(SIGNAL), {**MISPLACED, "deletionTimestamp": "now", "finalizers": []}, old) == ""
    assert refusal(kind, pod(SIGNAL, containers=[container("renamed", 7)]), old=old) == ""
    assert refusal(kind, pod(), MISPLACED, old) == ""


def test_a_misplaced_annotation_does_not_excuse_pods_that_would_be_denied():
    old = review_of("Deployment", pod())
    old["request"]["object"]["metadata"] |= MISPLACED
    assert SHARE in refusal("Deployment", pod(SIGNAL), MISPLACED, old)


def test_the_job_of_a_cron_job_gets_only_a_warning():
    body = review_of("Job", pod(SIGNAL))
    body["request"]["object"]["metadata"]["ownerReferences"] = [{"kind": "CronJob", "name": "a", "controller": True}]
    response = review_workload(body, INJECTOR, "raftsafe")["response"]
    assert response["allowed"] and "would deny the pods" in response["warnings"][0]


@pytest.mark.parametrize("annotations", [{"containers": "web,proxy"}, {"env": "proxy=db"}])
def test_a_container_that_another_webhook_may_add_gets_only_a_warning(annotations):
    template = pod({f"raftsafe.io/{name}": text for name, text in annotations.items()})
    (warning,) = warnings("Deployment", template)
    assert "no container proxy" in warning and foreseen(template, "shop") == ""


def test_a_denial_is_foreseen_for_a_template_and_for_a_pod_that_runs():
    assert denial(pod(SIGNAL)) == "raftsafe: " + foreseen(pod(SIGNAL), "shop")
    running = injected(pod(SIGNAL, shareProcessNamespace=True))
    assert foreseen(running, "shop") == ""
    del running["spec"]["shareProcessNamespace"]  # 0.11.0 admitted such a pod
    assert SHARE in foreseen(running, "shop")


@pytest.mark.parametrize("kind", KINDS)
def test_restart_causes_no_warning(kind):
    assert warnings(kind, pod({"raftsafe.io/notify": "restart"})) == []


@pytest.mark.parametrize("namespace", ["raftsafe", "kube-system"])
def test_a_workload_whose_pods_are_never_injected_gets_no_warning(namespace):
    assert warnings("Deployment", pod(SIGNAL), namespace=namespace) == []
    assert warnings("Deployment", pod({**SIGNAL, "raftsafe.io/inject": "false"})) == []


def test_a_pid_file_may_be_in_a_volume_claim_template():
    mounts = [{"name": "data", "mountPath": "/data"}]
    notify = {"raftsafe.io/notify": "signal HUP /data/app.pid"}
    template = pod(notify, shareProcessNamespace=True, containers=[container("web", volumeMounts=mounts)])
    assert warnings("StatefulSet", template, volumeClaimTemplates=[{"metadata": {"name": "data"}}]) == []


def test_a_path_that_hides_the_service_account_token_is_reported():
    path = {"raftsafe.io/path": "/run/secrets"}
    (warning,) = warnings("Deployment", pod(path))
    assert "kubernetes.io/serviceaccount would be inside" in warning
    assert warnings("Deployment", pod(path, automountServiceAccountToken=False)) == []


def test_the_defaults_of_a_limit_range_apply_to_the_template():
    amounts = {"cpu": "500m", "memory": "256Mi"}
    limit_range = {"spec": {"limits": [{"type": "Container", "default": amounts, "defaultRequest": amounts}]}}
    (warning,) = warnings("Deployment", pod(), (limit_range,))
    assert "the pod is not Guaranteed" in warning


SHARE, ROOT, USER = "`shareProcessNamespace: true`", '`raftsafe.io/user: "0"`', '`raftsafe.io/user: "101"`'


@pytest.mark.parametrize(
    ("spec", "lines"),
    [
        ({"containers": [container("web", 101)]}, [SHARE]),
        ({"containers": [container("web")]}, ['`raftsafe.io/user: "UID"`']),
        ({"securityContext": {"runAsUser": 0}}, [SHARE]),
        ({"hostPID": True, "securityContext": {"runAsUser": 0}}, [ROOT]),
        ({"securityContext": {"runAsUser": 101}}, [SHARE]),
        ({"hostPID": True, "containers": [container("web", 101), container("istio-proxy")]}, [USER]),
        ({"hostPID": True, "containers": [container("logs"), container("nginx", 101)]}, [USER]),
        ({"hostPID": True, "containers": [container("web", 101)], "initContainers": [container("setup")]}, [USER]),
        (
            {
                "hostPID": True,
                "containers": [container("web", 101)],
                "initContainers": [container("proxy", 65532, restartPolicy="Always")],
            },
            [],
        ),
    ],
)
def test_an_obstacle_to_a_signal_is_denied_with_the_line_to_add(spec, lines):
    message = refusal("Deployment", pod(SIGNAL, **spec))
    assert bool(message) == bool(lines) and all(line in message for line in lines), message


async def test_the_server_reviews_workloads_and_rejects_other_requests():
    async with TestClient(TestServer(application(INJECTOR, "raftsafe", lambda: True))) as client:
        answer = await client.post("/validate", json=review_of("CronJob", pod(SIGNAL)))
        assert SHARE in (await answer.json())["response"]["status"]["message"]
        for body in ([], review_of("Pod", pod()), review_of("Job", None), review_of("Job", {"spec": {}})):
            assert (await client.post("/validate", json=body)).status == 400


@pytest.mark.parametrize("kind", KINDS)
def test_annotations_on_the_workload_instead_of_its_template_are_denied(kind):
    annotations, plain = {"raftsafe.io/inject": "true", "raftsafe.io/secrets": "db"}, {"spec": pod()["spec"]}
    message = refusal(kind, plain, {"annotations": annotations})
    assert f"on the {kind} itself" in message and message.endswith("raftsafe.io/inject, raftsafe.io/secrets")
    assert refusal(kind, pod(), {"annotations": annotations}).endswith("annotations: raftsafe.io/secrets")
    assert refusal(kind, plain, {"labels": {"raftsafe.io/inject": "true"}})
    assert refusal(kind, pod(annotations), {"annotations": annotations}) == "", "a chart may put them on both"
    assert refusal(kind, plain, {"labels": {"raftsafe.io/inject": "false"}}) == ""


@pytest.mark.parametrize("name", ["env", "replace-secrets"])
def test_annotations_without_inject_are_denied(name):
    def template(more=None, **spec):
        return {**pod(**spec), "metadata": {"annotations": {f"raftsafe.io/{name}": "db", **(more or {})}}}

    message = refusal("Deployment", template())
    assert 'without `raftsafe.io/inject: "true"`' in message and message.endswith(name)
    assert "did you mean raftsafe.io/inject" in refusal("Deployment", template({"raftsafe.io/injct": "true"}))
    assert refusal("Deployment", template({"raftsafe.io/inject": "false"})) == ""
    assert refusal("Deployment", template(initContainers=[container("raftsafe-sidecar")])) == ""


def test_restart_cannot_work_with_on_delete():
    template = pod({"raftsafe.io/notify": "restart"})
    (warning,) = warnings("StatefulSet", template, updateStrategy={"type": "OnDelete"})
    assert "OnDelete" in warning and warnings("StatefulSet", pod(), updateStrategy={"type": "OnDelete"}) == []
