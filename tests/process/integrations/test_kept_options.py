"""The manual's upgrade of a store of the last release keeps its options and brings the new defaults."""

import json
import re

import pytest

from ...checkout import ROOT
from ...lab import host
from ..upgrade import builds
from .control_plane import control_plane
from .helm_cluster import HELM_VERSIONS
from .programs import need

MANUAL = (ROOT / "docs" / "upgrading.md").read_text("utf-8")
(APPLY,) = re.findall(r"^ *(safe install \| kubectl apply .*)", MANUAL, re.M)
(HELM_UPGRADE,) = re.findall(r"^ *helm (upgrade .*)", MANUAL, re.M)
OPTIONS = "--replicas 5 --storage-class fast --backup @daily --backup-keep 3 --kms kms.yaml --service-monitor a/b"
OPTIONS += " --monitor-label release=stack --quota secrets=5 --sidecar-image r.example/sidecar:0.11.0"
KMS = {"image": "kms:1", "egressPorts": [8200]}
CHOSEN = {
    "replicas": 5,
    "class": "fast",
    "backup": ("@daily", "3"),
    "first container": "kms:1",
    "monitor": "stack",
    "quota": "secrets=5",
    "sidecar": "r.example/sidecar",
}
SAFE = {"strict reveal": "true", "pod tokens": "true", "restarts": True}


def definition(kind):
    """A CRD of the Prometheus operator, without its schema."""
    plural = f"{kind.lower()}s"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    spec = {"group": "monitoring.coreos.com", "scope": "Namespaced", "names": {"kind": kind, "plural": plural}}
    return {"metadata": {"name": f"{plural}.monitoring.coreos.com"}, "spec": spec | {"versions": versions}}


@pytest.fixture
def plane(tmp_path):
    need(*map(str, host.HELM.values()))
    (tmp_path / "kms.yaml").write_text(json.dumps(KMS))
    with control_plane(tmp_path) as started:
        for kind in ("ServiceMonitor", "PrometheusRule"):
            started.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", **definition(kind))
        started.wait_for_crds()
        yield started


@pytest.fixture(scope="module")
def old_safe(tmp_path_factory):
    try:
        source = builds.unpacked(builds.LAST_RELEASE, tmp_path_factory.mktemp("old") / "source")
    except builds.Missing as missing:
        pytest.skip(str(missing))
    return " ".join(map(str, builds.command(source, "safe")))


def seen(plane):
    """What the options and the defaults have made of the store."""

    def get(group, path):
        return plane.http.get(f"/apis/{group}/v1/namespaces/raftsafe/{path}").json()

    def variables(spec):
        return {each["name"]: each.get("value") for each in spec["template"]["spec"]["containers"][0]["env"]}

    nodes = get("apps", "statefulsets/safe")["spec"]
    backup = get("batch", "cronjobs/safe-backup").get("spec")
    command = backup and backup["jobTemplate"]["spec"]["template"]["spec"]["containers"][0]["command"]
    account = "--as system:serviceaccount:raftsafe:safe-control"
    return {
        "replicas": nodes["replicas"],
        "class": nodes["volumeClaimTemplates"][0]["spec"].get("storageClassName"),
        "backup": backup and (backup["schedule"], command[command.index("--keep") + 1]),
        "first container": nodes["template"]["spec"]["initContainers"][0]["image"],
        "monitor": get("monitoring.coreos.com", "servicemonitors/safe")["metadata"]["labels"].get("release"),
        "quota": variables(nodes).get("SAFE_QUOTA"),
        "sidecar": variables(get("apps", "deployments/safe-control")["spec"])["SAFE_SIDECAR_IMAGE"].partition(":")[0],
        "strict reveal": variables(nodes).get("SAFE_STRICT_REVEAL"),
        "pod tokens": variables(nodes).get("SAFE_REQUIRE_POD_TOKENS"),
        "restarts": "yes" in plane.shell(f"kubectl auth can-i patch deployments -n shop {account} || true"),
    }


def test_with_kubectl(plane, old_safe):
    plane.shell(f"{old_safe} install {OPTIONS} | kubectl apply -f -")
    plane.shell(APPLY)
    assert seen(plane) == CHOSEN | SAFE

    plane.shell("safe install --no-strict-reveal --no-restart-workloads --quota off | kubectl apply -f -")
    plane.shell(APPLY)
    assert seen(plane) == CHOSEN | SAFE | {"strict reveal": "false", "restarts": False, "quota": None}


@pytest.mark.parametrize("major", HELM_VERSIONS)
def test_with_helm(plane, old_safe, major):
    def helm(words):
        return plane.shell(f"{host.HELM[major]} {words} 2>&1 || true")

    plane.shell(f"{old_safe} install --chart old {OPTIONS}; safe install --chart raftsafe-chart")
    helm("install raftsafe ./old -n raftsafe --create-namespace --set replaceAfter=2h")
    before = seen(plane)
    assert before.items() >= CHOSEN.items()

    assert "use --reset-then-reuse-values" in helm("upgrade raftsafe ./raftsafe-chart -n raftsafe --reuse-values")
    flags = helm(HELM_UPGRADE).partition("To keep them, add: ")[2].splitlines()[0]
    assert "replaceAfter" not in flags and seen(plane) == before

    assert "has been upgraded" in helm(f"{HELM_UPGRADE} {flags.replace('PLUGIN', json.dumps(KMS))}")
    assert seen(plane) == CHOSEN | SAFE

    assert "has been upgraded" in helm(f"{HELM_UPGRADE} --set backup.schedule=,kms=false,restartWorkloads=false")
    after = seen(plane)
    assert (after["backup"], after["restarts"]) == (None, False) and after["first container"] != KMS["image"]
    assert "restartWorkloads=false" in helm("upgrade raftsafe ./raftsafe-chart -n raftsafe --set replicas=5")
