"""Doctor's findings about applications that a signal would not reach."""

from datetime import UTC, datetime

import pytest

from ..healthy import NOW, facts, installed, levels, said, sidecar

NO_PROCESS = "no process ngnix is running in the pod; to fix it, use a name that `ps` shows"
OTHER_USER = 'HUP to nginx: Operation not permitted; to fix it, add the annotation `raftsafe.io/user: "0"`'


def ago(seconds):
    return datetime.fromtimestamp(NOW / 1000 - seconds, UTC).isoformat()


def ready(seconds):
    return {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": ago(seconds)}]}


def running(seconds):
    return {"containerStatuses": [{"state": {"running": {"startedAt": ago(seconds)}}}]}


INITIALIZING = {"containerStatuses": [{"state": {"waiting": {"reason": "PodInitializing"}}}]}


def with_pod(status, metadata=None, **receipt):
    pod = {"metadata": {"namespace": "shop", "name": "web", **(metadata or {})}, "status": status}
    return facts(sidecars=[sidecar(**receipt)], installed=installed(injected_pods={"shop": [pod]}))


@pytest.mark.parametrize(
    ("problem", "status", "level"),
    [
        (NO_PROCESS, INITIALIZING, "ok"),
        (OTHER_USER, INITIALIZING, "ok"),
        (NO_PROCESS, running(120), "ok"),
        (NO_PROCESS, running(900), "warn"),
        (NO_PROCESS, ready(5), "ok"),
        (NO_PROCESS, ready(60), "warn"),
        (OTHER_USER, ready(0), "warn"),
        ("", ready(60), "ok"),
    ],
)
def test_a_failed_check_is_a_warning_only_once_the_application_has_started(problem, status, level):
    assert levels(with_pod(status, notify_check=problem), "sidecars") == [level]


def test_a_terminating_pod_is_not_reported():
    assert levels(with_pod(ready(60), {"deletionTimestamp": ago(1)}, notify_check=NO_PROCESS), "sidecars") == ["ok"]


@pytest.mark.parametrize("notify", ["", OTHER_USER])
def test_the_remedy_is_the_line_to_add_before_and_after_a_notification_has_failed(notify):
    found = with_pod(ready(60), notify_check=OTHER_USER, notify=notify)
    assert levels(found, "sidecars") == ["warn"]
    assert said(found, "sidecars").endswith('-> add the annotation `raftsafe.io/user: "0"`')


def test_without_the_status_of_pods_a_missing_process_is_reported_as_uncertain():
    def finding(problem, age_ms):
        return said(facts(sidecars=[sidecar(notify_check=problem, since_ms=NOW - age_ms, at_ms=0)]), "sidecars")

    assert "cannot be notified of changes: shop/web" in finding(OTHER_USER, 0)
    assert "notified" not in finding(NO_PROCESS, 5_000)
    assert "or did not start yet: shop/web" in finding(NO_PROCESS, 60_000)
