"""What a user without a kubeconfig is told about workloads in which a wrong value could pass a canary."""

import json

import pytest

from raftsafe.model.api.answers import Pause, PausedWorkload

from ..node_view import NAME, kubernetes

__all__ = ["kubernetes"]  # fixtures

pytestmark = pytest.mark.slow


def put(safe, *options):
    done = safe("put", NAME, "--canary", *options, stdin=b"two")
    assert done.code == 0, done.error
    return [line for line in done.error.splitlines() if not line.startswith("follow it: ")]


@pytest.mark.parametrize(
    ("pod", "start", "remedy"),
    [
        ({}, "StatefulSet payments/web will not try", "only receives the file; add `raftsafe.io/notify: restart`"),
        ({"old": True}, "StatefulSet payments/web will not try", "only receives the file"),
        ({"variable": True, "verify": True}, "StatefulSet payments/web will not", "add `raftsafe.io/notify: restart`"),
        ({"mode": "init"}, "StatefulSet payments/web will not try", "remove `raftsafe.io/mode: init`"),
        ({"kind": "Job", "mode": "init"}, "Job payments/web will not try", "keep the old value valid"),
        ({"kind": "", "notify": "restart"}, "Pod payments/web-0 will not try", "use a Deployment"),
        ({"notify": "signal"}, "StatefulSet payments/web may not notice", 'add `raftsafe.io/verify: ":PORT'),
        ({"notify": "http"}, "StatefulSet payments/web may not notice", 'add `raftsafe.io/verify: ":PORT'),
        ({"notify": "restart", "probe": False}, "StatefulSet payments/web may not notice", "`readinessProbe`"),
        ({"notify": "restart", "ready": False}, "StatefulSet payments/web may not try", "none of its pods is Ready"),
        (
            {"verify": True, "unwell": "503"},
            "StatefulSet payments/web may not try",
            "already fails with the present value",
        ),
        (
            {"verify": True, "unwell": "503", "notify": "restart"},
            "StatefulSet payments/web may not",
            "already fails with the present value",
        ),
    ],
)
def test_gap_is_named_although_another_workload_tries_the_value(safe, kubernetes, pod, start, remedy):
    kubernetes.add(**pod)
    kubernetes.add("good", "signal", verify=True)
    _, warning = (line for line in put(safe) if "in one pod first" not in line)
    assert warning.startswith(f"warning: {start}") and remedy in warning


@pytest.mark.parametrize(
    ("pods", "plan"),
    [
        ([{"verify": True, "old": True}], "its only pod gets it"),
        ([{"verify": True}] * 2, "one pod gets it first, then the other"),
        ([{"verify": True, "notify": "http"}] * 3, "one pod gets it first, then a quarter, then all"),
        (
            [{"notify": "restart"}] * 2 + [{"notify": "restart", "ready": False}],
            "one pod is replaced to try it, then all are restarted",
        ),
        (
            [{"notify": "restart", "name": name} for name in "aabb"],
            "one pod is replaced to try it, then one of each other workload, then all are restarted",
        ),
    ],
)
def test_well_configured_workloads_get_only_the_plan(safe, kubernetes, pods, plan):
    for pod in pods:
        kubernetes.add(**pod)
    assert put(safe) == [plan]


@pytest.mark.parametrize(
    ("cause", "remedy"),
    [
        ("one replica", "it has one replica"),
        ("unready", "fewer than two of its pods are Ready"),
        ("strict budget", "PodDisruptionBudget"),
        ("used budget", "PodDisruptionBudget"),
        ("permission", "apply the manifests"),
    ],
)
def test_whole_restart_is_announced_before_the_write_and_in_a_dry_run(safe, kubernetes, cause, remedy):
    kubernetes.add(notify="restart")
    kubernetes.add(notify="restart", ready=cause != "unready")
    kubernetes.spec["replicas"] = 1 if cause == "one replica" else 2
    kubernetes.permits_evictions = cause != "permission"
    if cause.endswith("budget"):
        status = {"desiredHealthy": 2 if cause == "strict budget" else 1, "expectedPods": 2}
        budget = {"metadata": {"namespace": "payments", "name": "all"}, "spec": {"selector": {}}, "status": status}
        kubernetes.lists["poddisruptionbudgets"].append(budget)
    declared = json.dumps({"secrets": {NAME: {"value": "three", "canary": True}}}).encode()
    previewed = safe("apply", "-f", "-", "--dry-run", stdin=declared)
    refused = safe("put", NAME, "--canary", "--if-version", "7", stdin=b"two")
    warning, plan = put(safe)
    assert warning.startswith(f"warning: {NAME}: StatefulSet payments/web cannot try the value in one pod first")
    assert "so a change restarts all pods" in warning, "before the write, it is unknown whether the value changes"
    assert remedy in warning and plan == "one workload is restarted to try it"
    assert (previewed.code, warning in previewed.error) == (0, True), previewed.error
    assert refused.code != 0 and warning in refused.error


@pytest.mark.parametrize(
    ("line", "lists"),
    [
        ("put NAME --canary", 1),
        ("put NAME --canary --for */api", 1),
        ("patch NAME --canary", 1),
        ("apply -f -", 1),
        ("put NAME --canary --for */api --for payments/other", 2),
        ("patch NAME --canary --field value --applier payments/api", 2),
    ],
)
def test_consumers_are_listed_again_only_if_the_write_changes_them(safe, server, kubernetes, line, lists):
    kubernetes.add(notify="restart")
    find, asked = server.node.services.find_consumers, []
    vars(server.node.services)["find_consumers"] = lambda record: asked.append(record.version) or find(record)
    declared = json.dumps({"secrets": {NAME: {"value": "two", "canary": True}}}).encode()
    done = safe(*line.replace("NAME", NAME).split(), stdin=declared if line.startswith("apply") else b"two")
    assert (done.code, len(asked)) == (0, lists), done.error
    assert "--applier" in line or "one workload is restarted to try it" in done.error


def test_unknown_workloads_are_announced_before_the_write(safe, kubernetes):
    kubernetes.add(notify="restart")
    kubernetes.status = 500
    refused = safe("put", NAME, "--canary", "--if-version", "7", stdin=b"two")
    assert refused.code != 0 and "it is unknown whether one pod can go first" in refused.error


def test_workload_that_is_not_restarted_leaves_the_value_untried(safe, kubernetes):
    kubernetes.add(notify="restart")
    kubernetes.spec = {"paused": True}
    untried, why = put(safe)
    assert "stays untried" in untried and "kubectl rollout resume" in why
    kubernetes.permits_restarts = False
    assert "--restart-workloads" in put(safe)[-1]


def test_cron_jobs_and_service_accounts_without_pods_are_named(safe, kubernetes):
    kubernetes.add("report-29000000", kind="Job")
    for name, secrets in (("report", "db"), ("nightly", "key, db"), ("unrelated", "key")):
        kubernetes.add_workload("cronjobs", name, secrets)
    assert safe("grant", NAME, "payments/migrate").code == 0
    *_, jobs, idle = put(safe)
    assert jobs.startswith("warning: CronJob payments/nightly, CronJob payments/report will not try")
    assert idle.startswith("warning: ServiceAccount payments/migrate will not try")


def test_job_whose_name_ends_in_a_unix_time_is_no_cron_job(safe, kubernetes):
    kubernetes.add("migrate-1800000000", kind="Job")
    assert any(line.startswith("warning: Job payments/migrate-1800000000 ") for line in put(safe))


def test_workloads_that_are_scaled_to_zero_are_named_under_a_wildcard_grant(safe, kubernetes):
    kubernetes.add(verify=True)
    kubernetes.add_workload("statefulsets", "web", replicas=1)
    kubernetes.add_workload("statefulsets", "queue", replicas=0)
    kubernetes.add_workload("deployments", "worker", replicas=0)
    kubernetes.add_workload("deployments", "other-secret", secrets="key", replicas=0)
    kubernetes.add_workload("deployments", "not-granted", account="other", replicas=0)
    kubernetes.add_workload("daemonsets", "gpu", status={"desiredNumberScheduled": 0})
    assert put(safe)[1:] == [
        "warning: DaemonSet payments/gpu, Deployment payments/worker, StatefulSet payments/queue will not try the "
        "value: it has no running pod; keep the old value valid until one has run"
    ]


def test_one_unhealthy_pod_of_a_healthy_workload_is_no_gap(safe, kubernetes):
    kubernetes.add(verify=True, unwell="503")
    kubernetes.add(verify=True)
    assert len(put(safe)) == 1


def test_the_next_command_stands_below_the_warnings(safe, kubernetes):
    kubernetes.add(notify="signal")
    *_, warning, last = safe("put", NAME, "--canary", stdin=b"two").error.splitlines()
    assert warning.startswith("warning: ")
    assert last == f"follow it: safe rollout status {NAME} --wait"


def test_put_says_when_the_canary_starts(safe, kubernetes):
    kubernetes.add(verify=True)
    assert "the canary does not start before 2099-01-01T00:00:00Z" in put(safe, "--not-before", "2099-01-01")
    for command in (("get", NAME), ("rollout", "status", NAME), ("doctor",)):
        result = safe(*command)
        assert "does not start before 2099-01-01T00:00:00Z" in " ".join((result.text + result.error).split()), command


def test_put_says_that_it_could_not_check(safe, kubernetes):
    kubernetes.add(notify="signal")
    kubernetes.status = 503
    _, _, gap, unchecked = put(safe)
    assert "Pod payments/web-0 may not notice" in gap and "not all workloads were checked" in unchecked


def test_doctor_names_the_gaps_of_a_running_canary(safe, kubernetes):
    kubernetes.add()
    assert "will not try" not in safe("doctor").text
    put(safe)
    assert "payments/db: StatefulSet payments/web will not try the value" in safe("doctor").text


def test_every_write_with_a_canary_warns(safe, kubernetes):
    kubernetes.add()
    declared = b"secrets: {payments/db: {fields: {value: three}, canary: true}}"
    results = [
        safe("put", NAME, "--canary", "--json", stdin=b"two"),
        safe("patch", NAME, stdin=b"joins"),
        safe("apply", "-f", "-", stdin=declared),
        safe("put", NAME, "--canary", "--generate", "key=bytes:32", "--rotate-every", "30d"),
    ]
    assert safe("rollout", "promote", NAME).code == 0
    for done in (*results, safe("rotate", NAME)):
        assert done.code == 0 and "payments/web will not try the value" in done.error, done


@pytest.mark.parametrize(
    ("pod", "expected"),
    [
        ({}, "not known: whether payments/web-0 read version 2"),
        ({"year": 2999}, "started with it\nnot visible here"),
        ({"notify": "restart"}, "started with it\nnot visible here"),
        ({"notify": "restart", "want": frozenset({"payments/other"})}, "do not name it as a secret that they read"),
        ({"notify": "restart", "ready": False}, "not known: whether payments/web-0 works with version 2"),
        (
            {"notify": "signal"},
            "were notified\nnot proved: StatefulSet payments/web (a reload that fails",
        ),
        ({"verify": True, "old": True}, "passed their health check\nnot visible here"),
    ],
)
def test_history_claims_only_what_the_pods_prove(safe, kubernetes, pod, expected):
    assert safe("put", NAME, stdin=b"two").code == 0
    kubernetes.add(version=2, **pod)
    said = safe("history", NAME, "--pods").text
    assert expected in said and ("you can revoke" in said.splitlines()[-1]) != expected.startswith("not known")


def test_old_value_is_needed_while_the_canary_can_be_undone(safe, kubernetes):
    put(safe)
    kubernetes.add(version=2, verify=True)
    assert "version 2 is in a canary, which can still be undone\n" in safe("history", NAME, "--pods").text


@pytest.mark.parametrize(("verify", "unchecked"), [(False, ["payments/web-0"]), (True, None)])
def test_json_history_has_the_same_reservation_as_the_text(safe, kubernetes, verify, unchecked):
    assert safe("put", NAME, stdin=b"two").code == 0
    kubernetes.add(version=2, notify="signal", verify=verify)
    older = json.loads(safe("history", NAME, "--pods", "--json").text)["older"]
    assert (older["may_go"], older.get("unchecked")) == (True, unchecked)


@pytest.mark.parametrize(
    ("name", "volume", "warns"), [("istio-proxy", "safe", True), ("logs", "logs", True), ("pooler", "safe", False)]
)
def test_probe_counts_only_in_a_container_that_can_use_the_secret(safe, kubernetes, name, volume, warns):
    kubernetes.add(notify="restart", probe=False)
    spec = kubernetes.lists["pods"][0]["spec"]
    for container in spec["initContainers"] + spec["containers"]:
        container["volumeMounts"] = [{"name": "safe", "mountPath": "/run"}, {"name": "token", "mountPath": "/token"}]
    mounts = [{"name": volume, "mountPath": "/data"}, {"name": "token", "mountPath": "/token"}]
    spec["containers"].append({"name": name, "readinessProbe": {"httpGet": {}}, "volumeMounts": mounts})
    assert ("no readiness probe" in put(safe)[-1]) == warns


@pytest.mark.parametrize("command", [("put",), ("patch", "--field", "value")])
@pytest.mark.parametrize(("startup", "warns"), [(None, True), ({"tcpSocket": {}}, True), ({"exec": {}}, False)])
def test_workload_whose_probes_only_open_a_port_is_named(safe, kubernetes, command, startup, warns):
    kubernetes.add(notify="restart")
    kubernetes.lists["pods"][0]["spec"]["containers"][0].update(readinessProbe={"tcpSocket": {}}, startupProbe=startup)
    said = safe(*command, NAME, "--canary", stdin=b"two").error
    assert ("StatefulSet payments/web may not notice a wrong value: its probe only opens a port" in said) == warns


def test_workload_whose_update_is_stuck_is_named_because_the_canary_skips_it(safe, kubernetes):
    kubernetes.add(notify="restart")
    kubernetes.add(notify="restart", ready=False)
    kubernetes.lists["pods"][1]["metadata"]["labels"] = {"controller-revision-hash": "new"}
    assert put(safe)[-1].startswith("warning: StatefulSet payments/web may not try the value: its rolling update")


def test_canary_without_a_pod_is_in_no_wave(safe, kubernetes):
    kubernetes.add(notify="restart")
    put(safe)
    assert "version 2 is in a canary that no pod has joined yet; pods have version 1" in safe("get", NAME).text


def test_early_promotion_is_not_blamed_on_the_pods(safe, kubernetes):
    kubernetes.add(verify=True)
    put(safe)
    assert safe("rollout", "promote", NAME).code == 0
    status = safe("rollout", "status", NAME).text
    # A held pod may have passed its check already, so the version cannot be called untested.
    assert "or it was promoted early" in status and "untested" not in status


def test_put_with_a_pause_does_not_announce_a_restart_of_all_pods(safe, kubernetes):
    kubernetes.add(notify="restart")
    kubernetes.spec["replicas"] = 1
    said = safe("put", NAME, "--canary", "--pause", stdin=b"two").error
    assert "StatefulSet payments/web cannot spare a pod" in said
    assert "restarts all pods" not in said


def test_check_and_status_name_the_workload_that_was_left_out(safe, kubernetes, server):
    kubernetes.add(notify="restart")
    safe("put", NAME, "--canary", "--pause", stdin=b"two")
    web = PausedWorkload(workload="payments/Deployment/web", pod="payments/web-a", uid="1")
    worker = PausedWorkload(workload="payments/Deployment/worker", pod="payments/worker-a", uid="2")
    pause = Pause(pods=(worker.pod, web.pod), complete=True, workloads=(worker, web), age_ms=0)
    vars(server.node.services)["canary_pause"] = lambda record: pause
    checked = safe("rollout", "resume", NAME, "--check", 'test "$POD_NAME" = web-a', "--workload", "web")
    assert checked.code == 0, checked.error
    assert "not checked: Deployment payments/worker\n" in checked.text
    safe("rollout", "promote", NAME)
    assert "not checked: Deployment payments/worker\n" in safe("rollout", "status", NAME).text
