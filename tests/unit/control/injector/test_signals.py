"""The webhook warns of a signal that AppArmor would deny."""

import pytest

from .webhook import ask, pod

UNCONFINED = {"appArmorProfile": {"type": "Unconfined"}}
DEFAULT = {"appArmorProfile": {"type": "RuntimeDefault"}}
LOCAL = {"appArmorProfile": {"type": "Localhost", "localhostProfile": "web"}}
ANNOTATION = "container.apparmor.security.beta.kubernetes.io/"


@pytest.mark.parametrize(
    ("of_container", "of_pod", "annotations", "warns"),
    [
        (UNCONFINED, {}, {}, True),
        (LOCAL, DEFAULT, {}, True),
        ({"privileged": True}, {}, {}, True),
        ({}, {}, {ANNOTATION + "web": "localhost/web"}, True),
        ({}, {}, {}, False),
        ({}, LOCAL, {}, False),
        (DEFAULT, UNCONFINED, {}, False),
        ({"privileged": True}, UNCONFINED, {}, False),
        (UNCONFINED, {}, {ANNOTATION + "raftsafe-sidecar": "unconfined"}, False),
        (UNCONFINED, {}, {"raftsafe.io/notify": "http POST http://127.0.0.1:80/"}, False),
    ],
)
def test_warning_needs_a_receiver_outside_the_sidecars_profile(of_container, of_pod, annotations, warns):
    containers = [{"name": "web", "image": "web:1", "securityContext": of_container}]
    annotations = {"raftsafe.io/notify": "signal HUP nginx", **annotations}
    response = ask(pod(annotations, containers=containers, securityContext=of_pod, shareProcessNamespace=True))
    assert response["allowed"]
    assert any("`appArmorProfile` in the pod's" in each for each in response.get("warnings", ())) is warns
