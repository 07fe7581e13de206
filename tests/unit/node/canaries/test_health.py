"""How Kubernetes' health status affects canaries in pods that read files."""

from collections.abc import Callable

import pytest

from .cluster import Cluster, Pod, first_wave

pytestmark = pytest.mark.slow


def test_wave_lasts_until_a_default_probe_could_have_failed() -> None:
    cluster, _, others = first_wave({"httpGet": {"port": 80}})
    cluster.run(31)
    assert not any(2 in pod.versions for pod in others)
    cluster.run(6)
    assert any(2 in pod.versions for pod in others)


def evict(pod: Pod) -> None:
    pod.object["status"]["conditions"].append({"type": "DisruptionTarget", "status": "True"})
    pod.set_ready(False)


def reboot_node(pod: Pod) -> None:
    pod.crash("Unknown")
    pod.set_ready(False)


def lose_node(pod: Pod) -> None:
    pod.disconnect(goodbye=False)
    pod.cluster.run(50)
    pod.condition["status"] = "False"


def force_delete(pod: Pod) -> None:
    pod.cluster.run(2)
    pod.delete(goodbye=False)


@pytest.mark.parametrize("disruption", [Pod.terminate, evict, reboot_node, lose_node, force_delete])
def test_disruption_of_the_first_pod_undoes_nothing(disruption: Callable[[Pod], None]) -> None:
    cluster, first, _ = first_wave()
    disruption(first)
    cluster.until(lambda: cluster.outcome != "running")
    assert cluster.outcome == "passed"


@pytest.mark.extended
def test_failure_of_a_pod_without_the_value_undoes_nothing() -> None:
    cluster, _, others = first_wave()
    others[0].crash()
    others[0].set_ready(False)
    cluster.create("web-pending", restart=False)
    cluster.until(lambda: cluster.outcome != "running")
    assert cluster.outcome == "passed"


def test_ready_pod_is_chosen_first() -> None:
    cluster = Cluster()
    pods = [cluster.create(f"web-{number}", restart=False).start(ready=number == 5) for number in range(9)]
    cluster.put(b"two", canary=True)
    cluster.until(lambda: any(2 in pod.versions for pod in pods), 10)
    assert [pod.name for pod in pods if 2 in pod.versions] == ["web-5"]


def starting_pods(cluster: Cluster, unwell: str) -> list[Pod]:
    """Pods without a probe, which are Ready before their application has passed `verify`."""
    pods = [cluster.create(f"web-{number}", restart=False, probe=None).start(verifies=True) for number in range(9)]
    for pod in pods:
        pod.report = {"told": 0, "unwell": unwell}
    return pods


@pytest.mark.parametrize("unwell", ["", "connection refused"])
def test_canary_waits_briefly_for_a_pod_that_has_passed_its_health_check(unwell: str) -> None:
    """The failure of any other proves nothing, so the pod would keep a wrong value until the timeout."""
    cluster = Cluster()
    pods = starting_pods(cluster, unwell)
    cluster.put(b"two", canary=True)
    cluster.run(6)
    pods[5].report = {}
    cluster.until(lambda: any(2 in pod.versions for pod in pods), 10)
    assert [pod.name for pod in pods if 2 in pod.versions] == ["web-5"]


@pytest.mark.extended
def test_timeout_names_the_check_that_a_pod_has_never_passed() -> None:
    cluster = Cluster()
    starting_pods(cluster, "the answer was 503")
    cluster.put(b"two", canary=True)
    cluster.until(lambda: cluster.outcome != "running", 330)
    assert "the answer was 503) has not reported healthy within 5 minutes" in cluster.outcome


def test_pod_that_starts_in_the_last_wave_must_become_ready() -> None:
    cluster, _, _ = first_wave()
    cluster.until(lambda: cluster.record.canary.wave == 3)
    new = cluster.create("web-new", restart=False).start(ready=False)
    cluster.run(20)
    assert cluster.outcome == "running"
    new.crash()
    cluster.run(3)
    assert cluster.outcome.startswith("undone: shop/web-new")


@pytest.mark.parametrize(("unwell", "outcome"), [("", "passed"), ("the answer was 503", "undone")])
def test_sidecars_decide_while_the_api_server_is_down(unwell: str, outcome: str) -> None:
    cluster, first, _ = first_wave()
    cluster.api_is_up = False
    first.report = {"unwell": unwell}
    cluster.run(25)
    assert cluster.outcome.startswith(outcome)


def test_pod_is_not_dismissed_by_a_list_from_before_it_had_the_version(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftsafe.node.canaries.observer.PAUSE_SECONDS", 30)  # as with a slow API server
    cluster = Cluster()
    pod = cluster.create("web-0", restart=False).start(ready=False)
    cluster.step(5)
    cluster.put(b"two", canary=True)
    cluster.run(2)
    pod.set_ready(True)
    assert cluster.finish() == "passed"
