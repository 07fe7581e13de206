"""`safe doctor -f` counts whole workloads against quotas, and their secrets against the volume."""

import re

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from raftsafe.cli.doctor.facts import Unknown
from raftsafe.cli.doctor.moves import charges
from raftsafe.model.api.answers import Secret
from tests.fakes.answers import made

from ..documents import SPEC, SUB_PATH, WEB, annotated, document, examine, problems, quota, workload

RECREATE = {"strategy": {"type": "Recreate"}}


def pods(count, name="web", phase="Running"):
    owner = {"kind": "ReplicaSet", "name": f"{name}-a", "controller": True}
    metadata = {"name": "pod", "labels": {"pod-template-hash": "a"}, "ownerReferences": [owner]}
    pod = charges.of_live_pod({"metadata": metadata, "spec": SPEC, "status": {"phase": phase}})
    return [pod] * count if pod else []


def priority(name):
    return {"scopeSelector": {"matchExpressions": [{"scopeName": "PriorityClass", "operator": "In", "values": [name]}]}}


FOUR = workload(replicas=4, **RECREATE)
HOOK = workload("Job", "migrate", own={"helm.sh/hook": "pre-upgrade"})
COUNTS = {
    "all replicas": (FOUR, quota(815), pods(4), "FAIL", "needs 816Mi with sidecars and 400Mi without"),
    "a container with our name": (
        workload(replicas=4, pod={"initContainers": [{"name": "raftsafe-init"}]}, **RECREATE),
        quota(815),
        pods(4),
        "FAIL",
        "needs 816Mi with sidecars",
    ),
    "the old pods make room": (FOUR, quota(816), pods(4), "ok", ""),
    "other pods stay": (FOUR, quota(900), pods(1, "other"), "FAIL", "916Mi"),
    "ended pods are free": (FOUR, quota(900), pods(1, "other", "Succeeded"), "ok", ""),
    "the twin does not fit": (FOUR, quota(399), [], "skipped", "even without sidecars"),
    "the input raises the quota": (FOUR + quota(900), quota(500), pods(4), "ok", ""),
    "the input brings the quota": (FOUR + quota(500), "", pods(4), "FAIL", "in.yaml, document 2"),
    "autoscaled": (workload(**RECREATE), quota(815), pods(4), "FAIL", "(4 pods)"),
    "two together": (FOUR + workload("StatefulSet", "db"), quota(1000), [], "FAIL", "1020Mi"),
    "stuck rollout": (workload(replicas=3), quota(815), pods(3), "FAIL", "cannot roll out"),
    "room for the surge": (workload(replicas=3), quota(816), pods(3), "ok", ""),
    "scaled down": (workload(replicas=1), quota(1100), pods(10), "ok", ""),
    "slow rollout": (workload(replicas=4), quota(816), pods(4), "warn", "slower"),
    "a StatefulSet has no surge": (workload("StatefulSet", replicas=3), quota(612), [], "ok", ""),
    "parallelism": (workload("Job", parallelism=3), quota(600), [], "FAIL", "runs 3 pods"),
    "fewer completions": (workload("CronJob", parallelism=3, completions=2), quota(600), [], "ok", ""),
    "Jobs take turns": (workload("CronJob") + workload("CronJob", "other"), quota(300), [], "ok", ""),
    "a hook runs beside the old pods": (HOOK, quota(600), pods(4), "FAIL", "604Mi"),
    "and not beside the new": (HOOK + FOUR, quota(816), pods(4), "ok", ""),
    "mode init": (workload(replicas=4, mode="init", **RECREATE), quota(416), [], "ok", ""),
    "another scope": (FOUR, quota(500, scopes=["Terminating"]), [], "ok", ""),
    "its scope": (FOUR, quota(500, scopes=["NotTerminating", "NotBestEffort"]), [], "FAIL", "816Mi"),
    "another priority": (FOUR, quota(500, **priority("high")), [], "ok", ""),
    "its priority": (workload(pod={"priorityClassName": "high"}), quota(300, **priority("high")), [], "FAIL", "408Mi"),
    "unreadable pods": (FOUR, quota(900), Unknown("forbidden"), "skipped", "not counted: forbidden"),
    "invalid": (workload(strategy="fast"), quota(900), [], "skipped", "not valid"),
}


@pytest.mark.parametrize(("text", "live", "running", "level", "words"), COUNTS.values(), ids=COUNTS)
def test_quota_is_counted(text, live, running, level, words):
    [finding] = (each for each in examine(text, live, live_pods={"shop": running}) if each.check == "admission")
    assert finding.level == level and words in finding.what


LIMITED = {"containers": [{"name": "app", "resources": {"limits": {"cpu": "200m", "memory": "100M"}}}]}
PARTS = (
    workload(pod=LIMITED, replicas=2),
    workload(name="slow", pod=LIMITED, replicas=5),
    workload("StatefulSet", "db", pod=LIMITED),
    workload("CronJob", "report", pod=LIMITED, parallelism=3),
    workload("Job", "migrate", pod=LIMITED, own={"helm.sh/hook": "pre-upgrade"}, parallelism=4),
)


@pytest.mark.extended
@settings(max_examples=15, deadline=None)
@given(st.sets(st.sampled_from(PARTS), min_size=1), st.integers(100, 2000), st.integers(200, 4000))
@example({PARTS[0]}, 400, 1000)  # the rollout needs more of both
@example({PARTS[0]}, 200, 4000)  # the rollout does not fit without sidecars either
@example({PARTS[2], PARTS[3]}, 150, 4000)  # the sidecar grows with the quota
def test_quota_of_the_named_amounts_is_enough(parts, mebibytes, millicores):
    def findings(hard):
        limits = document("ResourceQuota", "team", {"hard": hard})
        found = examine("".join(sorted(parts)), limits, live_pods={"shop": []})
        return [each for each in found if each.check == "admission"]

    hard = {"limits.memory": f"{mebibytes}Mi", "limits.cpu": f"{millicores}m"}
    failures = [each.what for each in findings(hard) if each.level == "FAIL"]
    named = dict(re.findall(r"too little (\S+) .* needs (\S+) with", "\n".join(failures)))
    assert len(named) == len(failures), "each entry is named once"
    if failures:
        assert {each.level for each in findings(hard | named)} <= {"ok", "warn"}


def sized(name, kibibytes):
    return made(Secret, name=name, fields=[{"name": "password", "size": kibibytes << 10}], grants=["shop/default"])


SMALL = annotated(WEB, "size: 1Mi")
MOUNTED = SMALL + SUB_PATH.replace(", subPath: ca.crt", "")


@pytest.mark.parametrize(
    ("text", "sizes", "expected"),
    [
        (SMALL, {"db": 100, "other": 900}, ""),
        (annotated(SMALL, "secrets: other"), {"db": 100, "other": 900}, "FAIL"),
        (SMALL, {"db": 300}, "warn"),
        (MOUNTED, {"db": 300}, "FAIL"),
        (WEB, {"db": 900}, ""),
    ],
)
def test_secrets_are_counted_against_the_volume(text, sizes, expected):
    said = problems(text, secrets=[sized(f"shop/{name}", size) for name, size in sizes.items()])
    assert "".join(line.split()[0] for line in said.splitlines() if "raftsafe.io/size" in line) == expected
