"""The control plane gets another CA, issuer or signing key, and nobody restarts a pod."""

import itertools

import pytest
import trustme

from raftsafe.install.installation import CONTROL

from .cluster import MINUTE, RUNNING, commands, until
from .host import MEMBERS

ISSUERS = (f"https://issuer-{number}.example" for number in itertools.count())


def test_cluster_ca_is_rotated(cluster, undisturbed):
    def certify(*authorities: trustme.CA) -> None:
        plane.certify(*authorities)
        plane.restart()
        files = [pod.volume("api") / "ca.crt" for pod in cluster.kubelet.pods("safe-")]
        until(lambda: {file.read_text() for file in files} == {plane.ca_file.read_text()}, "pods get the bundle")

    plane = cluster.plane
    old, plane.authority = plane.authority, trustme.CA()
    certify(old, plane.authority)
    certify(plane.authority)
    cluster.works()


def test_issuer_and_signing_key_change_with_overlap(cluster, undisturbed):
    plane = cluster.plane
    plane.issuers.insert(0, next(ISSUERS))
    plane.keys.insert(0, plane.new_key())
    plane.restart()
    cluster.works()
    cluster.kubelet.skip(60 * MINUTE)
    del plane.issuers[1:], plane.keys[1:]
    plane.restart()
    cluster.works()


def replace_in_one_step(cluster, what: str) -> str:
    """Returns doctor's remedy. Every token has just been renewed, which is the worst time."""
    cluster.kubelet.skip(60 * MINUTE)
    if what == "issuer":
        cluster.plane.issuers = [next(ISSUERS)]
    else:
        cluster.plane.keys = [cluster.plane.new_key()]
    cluster.plane.restart()
    return cluster.doctor_names_first("rights", "after a change of the cluster's issuer or signing key")


@pytest.mark.parametrize("what", ["issuer", "key"])
def test_issuer_or_signing_key_is_replaced_in_one_step(cluster, undisturbed, what):
    value = cluster.reads(RUNNING)
    replace_in_one_step(cluster, what)
    assert cluster.reads(RUNNING) == value
    cluster.kubelet.skip(8 * MINUTE)
    cluster.starts_a_pod(value)
    cluster.kubelet.skip(40 * MINUTE)  # for the token of the running pod
    cluster.works()


def test_doctors_step_ends_that_wait(cluster):
    value = cluster.reads(RUNNING)
    delete, restart = commands(replace_in_one_step(cluster, "key"))
    for member in MEMBERS:
        cluster.type(delete.replace(MEMBERS[0], member))
        cluster.wait_ready()
    cluster.type(f"{restart}; kubectl -n raftsafe rollout status deployment/{CONTROL}")
    cluster.starts_a_pod(value)
    cluster.kubelet.skip(48 * MINUTE)
    cluster.works()
