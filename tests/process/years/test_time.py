"""Time passes. Each store is created in the past, and its clock then moves to the present."""

import pytest
from cryptography import x509

from .cluster import DAY, HOUR, MONTH, RUNNING, until

TEN_YEARS = 120 * MONTH


def test_machines_are_suspended_for_a_weekend(cluster):
    cluster.install_again(ago=60 * HOUR)
    before = cluster.containers()
    cluster.host.set_clock(0)
    cluster.works()
    assert before.items() <= cluster.containers().items()


def test_pods_run_until_all_three_cas_have_ended(cluster):
    def server_ca_ends() -> float:
        bundle = cluster.get("/api/v1/namespaces/shop/configmaps/raftsafe-ca")["data"]["ca.crt"]
        return x509.load_pem_x509_certificates(bundle.encode())[0].not_valid_after_utc.timestamp()

    cluster.install_again(ago=TEN_YEARS + 30 * DAY)
    before, ends = cluster.containers(), server_ca_ends()
    for ago in (TEN_YEARS - 13 * MONTH, 6 * MONTH):
        cluster.host.set_clock(ago)
        cluster.inside(f"printf {ago} | safe put shop/db --for shop/web")
        cluster.gets(RUNNING, str(ago))
    until(lambda: server_ca_ends() > ends, "pods get the renewed CA before the old one ends")
    cluster.host.set_clock(0)
    assert cluster.host.now() > ends
    cluster.works()
    assert before.items() <= cluster.containers().items()
    cluster.kubelet.cut_power()  # Connections that were open prove nothing about the CAs.
    cluster.works()
    assert not [each for each in cluster.findings("warn") if each["check"] == "certificates"]


@pytest.mark.parametrize("months", [13, 121])
def test_cluster_is_off(cluster, months):
    """A value, a sealed manifest and a backup from before are all still good."""
    cluster.install_again(ago=months * MONTH)
    value = cluster.reads(RUNNING)
    cluster.inside("printf sealed | safe seal shop/sealed --for shop/web > sealed.yaml")
    cluster.inside("rm -f recovery.key old.backup; safe backup keygen recovery.key; safe backup save old.backup")
    with cluster.kubelet.powered_off():
        cluster.host.set_clock(0)
    cluster.gets(RUNNING, value)
    cluster.works()
    cluster.type("kubectl apply -f sealed.yaml")
    until(lambda: cluster.is_applied("sealed"), cluster.logs)
    assert cluster.type("safe get shop/sealed --reveal").stdout.strip() == "sealed"
    cluster.type("kubectl delete -f sealed.yaml; safe backup verify old.backup --recovery-key recovery.key")
