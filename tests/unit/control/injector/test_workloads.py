"""The validating webhook gives a workload the warnings of its pods, and never denies it."""

import pytest
from aiohttp.test_utils import TestClient, TestServer

from raftsafe.control.injector.admission import review_workload
from raftsafe.control.injector.serving.server import application

from .webhook import INJECTOR, ask, denial, pod, review_of

KINDS = ["Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob"]
SIGNAL = {"raftsafe.io/notify": "signal HUP nginx"}


def warnings(kind, template, policies=(), **more):
    response = review_workload(review_of(kind, template, **more), INJECTOR, "raftsafe", policies)["response"]
    assert response["allowed"] and response.keys() <= {"uid", "allowed", "warnings"}
    return response.get("warnings", [])


def container(name, user=None, **more):
    return {"name": name, "image": "i", "securityContext": {} if user is None else {"runAsUser": user}, **more}


@pytest.mark.parametrize("kind", KINDS)
def test_a_workload_gets_the_warnings_of_its_pods(kind):
    template = pod({**SIGNAL, "vault.hashicorp.com/agent-inject": "true", "vault.hashicorp.com/role": "web"})
    assert warnings(kind, template) == ask(template)["warnings"] and len(warnings(kind, template)) == 2
    assert warnings(kind, pod()) == []


@pytest.mark.parametrize("kind", KINDS)
def test_a_denial_of_the_pods_is_a_whole_warning(kind):
    template = pod({"raftsafe.io/env": "db"})
    reason = denial(template).removeprefix("raftsafe: ")
    assert len(reason) > 256 and warnings(kind, template) == [f"raftsafe would deny the pods: {reason}"]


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
        ({"containers": [container("web", 101)]}, [SHARE, USER]),
        ({"containers": [container("web")]}, ['`raftsafe.io/user: "UID"`']),
        ({"securityContext": {"runAsUser": 0}}, [SHARE, ROOT]),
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
def test_each_obstacle_to_a_signal_is_reported_with_the_line_to_add(spec, lines):
    found = warnings("Deployment", pod(SIGNAL, **spec))
    assert len(found) == len(lines) and all(line in text for line, text in zip(lines, found, strict=True)), found
    assert all(len(text) < 256 for text in found), "a warning was cut"


async def test_the_server_reviews_workloads_and_rejects_other_requests():
    async with TestClient(TestServer(application(INJECTOR, "raftsafe", lambda: True))) as client:
        answer = await client.post("/validate", json=review_of("CronJob", pod(SIGNAL)))
        assert SHARE in (await answer.json())["response"]["warnings"][0]
        for body in ([], review_of("Pod", pod()), review_of("Job", None), review_of("Job", {"spec": {}})):
            assert (await client.post("/validate", json=body)).status == 400


@pytest.mark.parametrize("kind", KINDS)
def test_annotations_on_the_workload_instead_of_its_template_are_named(kind):
    def found(metadata, template):
        body = review_of(kind, template)
        body["request"]["object"]["metadata"] |= metadata
        return review_workload(body, INJECTOR, "raftsafe")["response"].get("warnings", [])

    annotations = {"raftsafe.io/inject": "true", "raftsafe.io/secrets": "db"}
    (warning,) = found({"annotations": annotations}, {"spec": pod()["spec"]})
    assert f"on the {kind} itself" in warning and warning.endswith("raftsafe.io/inject, raftsafe.io/secrets")
    (warning,) = found({"annotations": annotations}, pod())
    assert warning.endswith("annotations: raftsafe.io/secrets")
    assert len(found({"labels": {"raftsafe.io/inject": "true"}}, {"spec": pod()["spec"]})) == 1
    assert found({"annotations": annotations}, pod(annotations)) == [], "a chart may put them on both"


@pytest.mark.parametrize("name", ["env", "replace-secrets"])
def test_annotations_without_inject_are_named(name):
    (warning,) = warnings("Deployment", {**pod(), "metadata": {"annotations": {f"raftsafe.io/{name}": "db"}}})
    assert 'without `raftsafe.io/inject: "true"`' in warning and warning.endswith(name)


def test_restart_cannot_work_with_on_delete():
    template = pod({"raftsafe.io/notify": "restart"})
    (warning,) = warnings("StatefulSet", template, updateStrategy={"type": "OnDelete"})
    assert "OnDelete" in warning and warnings("StatefulSet", pod(), updateStrategy={"type": "OnDelete"}) == []
