"""The Helm chart, rendered by a real helm, matches the output of `safe install` for the same options."""

import json
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import yaml

from raftsafe.install import manifests
from raftsafe.install.chart.write import write
from raftsafe.install.installation import KEEP_CLEAR, STORE_LABEL
from raftsafe.install.manifests import Options
from raftsafe.version import VERSION

from ...fakes import velero

Template = Callable[..., subprocess.CompletedProcess[str]]
ARGO = "argocd.argoproj.io/sync-options"
KEPT = {
    "helm.sh/resource-policy": "keep",
    ARGO: "Prune=false,Delete=false",
    "kustomize.toolkit.fluxcd.io/prune": "disabled",
}
HOLD_DATA = ("CustomResourceDefinition", "Namespace", "PersistentVolumeClaim")
WORKLOADS = ("StatefulSet", "Deployment", "CronJob", "Job")
NAMES = ("node", "control", "sidecar")
KMS = {
    "image": "r.example/kms:1",
    "args": ["--listen=/run/kms/kms.sock", "{{ 1 }}"],
    "env": [],
    "resources": {"limits": {"memory": "64Mi"}},
    "volumeMounts": [{"name": "login", "mountPath": "/login"}],
    "volumes": [{"name": "login", "secret": {"secretName": "login"}}],
    "egressPorts": [8200],
    "credentialEndpoints": ["192.0.2.1:80", "[2001:db8::1]:988"],
    "serviceAccountAnnotations": {"example.com/role": "1"},
}
CHOICES: list[tuple[dict[str, Any], dict[str, Any]]] = [
    ({}, {}),
    ({"replicas": 5}, {"replicas": 5}),
    ({"namespace": "other"}, {}),
    ({"namespace": "1e3", "replicas": 5, "ephemeral": True}, {"replicas": 5, "ephemeral": True}),
    ({"storage_class": "", "storage_size": "9Gi"}, {"storageClass": "", "storageSize": "9Gi"}),
    ({"namespace": "n2", "storage_class": "1e3"}, {"storageClass": "1e3"}),
    ({"namespace": "n2", "monitor": "on/y"}, {"serviceMonitor": "on/y"}),
    ({"monitor": "monitoring/prometheus-k8s"}, {"serviceMonitor": "monitoring/prometheus-k8s"}),
    ({"vault_json": True}, {"vaultJson": True}),
    ({"assigned_user": True, "backup": "@yearly"}, {"assignedUser": True, "backup": {"schedule": "@yearly"}}),
    ({"kms": {"image": "k:1"}, "backup": "@yearly"}, {"kms": {"image": "k:1"}, "backup": {"schedule": "@yearly"}}),
    (
        {"kms": KMS, "ephemeral": True, "assigned_user": True, "quota": "bytes=1Mi", "replicas": 5, "namespace": "n2"},
        {"kms": KMS, "ephemeral": True, "assignedUser": True, "quota": "bytes=1Mi", "replicas": 5},
    ),
    (
        {"monitor": "a/b", "monitor_labels": ("release=1",)},
        {"serviceMonitor": "a/b", "monitoring": {"labels": {"release": "1"}}},
    ),
    ({"ephemeral": True}, {"ephemeral": True, "storageClass": "fast"}),
    (
        {"replicas": 5, "quota": "bytes=1Mi", "require_pod_tokens": False, "assigned_user": True, "storage_class": "x"},
        {"replicas": 5, "quota": "bytes=1Mi", "requirePodTokens": False, "assignedUser": True, "storageClass": "x"},
    ),
    ({"strict_reveal": False}, {"strictReveal": False}),
    ({"strict_reveal": False, "require_pod_tokens": False}, {"strictReveal": False, "requirePodTokens": False}),
    ({"require_pod_tokens": False, "replicas": 5}, {"requirePodTokens": False, "replicas": 5}),
    ({"webhook_port": 9443}, {"webhookPort": 9443}),
    ({"storage_size": "10G", "quota": "bytes=1k,secrets=2,"}, {"storageSize": "10G", "quota": "bytes=1k,secrets=2,"}),
    (
        {"backup": "@every 6h", "backup_time_zone": "Etc/GMT+1", "backup_storage_size": "1.5Ti"},
        {"backup": {"schedule": "@every 6h", "timeZone": "Etc/GMT+1", "storageSize": "1.5Ti"}},
    ),
    (
        {"namespace": "n2", "replicas": 5, "vault_json": True, "webhook_port": 8443},
        {"replicas": 5, "vaultJson": True, "webhookPort": 8443},
    ),
    ({}, {"strictReveal": True, "requirePodTokens": True, "restartWorkloads": True, "kms": False, "quota": ""}),
    ({}, {"global": "anything"}),
    ({}, dict.fromkeys(("backup", "image", "images", "monitoring", "node", "control"))),
    ({"replace_after": "1h30m0s"}, {"replaceAfter": "1h30m0s"}),
    ({"replace_after": "off"}, {"replaceAfter": "off"}),
    ({"replace_after": "off"}, {"replaceAfter": False}),  # a bare off in a values file
    ({"restart_workloads": False}, {"restartWorkloads": False}),
    ({"namespace": "n2", "restart_workloads": False}, {"restartWorkloads": False}),
    (
        {"namespace": "n2", "image": "i:1", "backup": "@daily", "backup_keep": 3, "backup_storage_class": ""},
        {"images": {"node": "i:1"}, "backup": {"schedule": "@daily", "keep": 3, "storageClass": ""}},
    ),
    (
        {"backup": "1 3 * * *", "backup_storage_size": "9Gi"},
        {"backup": {"schedule": "1 3 * * *", "storageSize": "9Gi"}},
    ),
    (
        {"image": "r.example:5000/n:2", "control_image": "r.example/c:2", "sidecar_image": "r.example/s:2"},
        {"images": {"node": "r.example:5000/n:2", "control": "r.example/c:2", "sidecar": "r.example/s:2"}},
    ),
]


@pytest.fixture(scope="module")
def usual(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("chart") / "raftsafe"
    write(folder, Options())
    return folder


@pytest.fixture(scope="module")
def template(helm: str, usual: Path) -> Template:
    """`helm template` of the chart, or of `chart`."""

    def run(
        namespace: str = "raftsafe", values: dict[str, Any] | None = None, *more: str, chart: Path = usual
    ) -> subprocess.CompletedProcess[str]:
        given = json.dumps(values or {})
        command = [helm, "template", "raftsafe", str(chart), "--namespace", namespace, "--values", "-", *more]
        return subprocess.run(command, input=given, capture_output=True, text=True, check=False)

    return run


def by_name(documents: list[dict[str, Any]]) -> dict[tuple[str, ...], dict[str, Any]]:
    """Helm has an order of its own."""
    found = {
        (each["kind"], each["metadata"]["name"], each["metadata"].get("namespace", "")): each for each in documents
    }
    assert len(found) == len(documents)
    return found


def printed(**options: Any) -> dict[tuple[str, ...], dict[str, Any]]:
    """By `safe install`. Helm keeps its release in the namespace, so that is there before."""
    documents = manifests.install(manifests.load(), Options(**options))
    return by_name([each for each in documents if each["kind"] != "Namespace"])


def rendered(done: subprocess.CompletedProcess[str]) -> dict[tuple[str, ...], dict[str, Any]]:
    documents = by_name(objects(done))
    for (kind, *_), document in documents.items():
        if kind == "CustomResourceDefinition":
            del document["metadata"]["annotations"][STORE_LABEL]
    return {key: each for key, each in documents.items() if key[0] != "Job"}


def objects(done: subprocess.CompletedProcess[str]) -> list[dict[str, Any]]:
    assert done.returncode == 0, done.stderr
    return list(yaml.load_all(done.stdout, yaml.CSafeLoader))


def pods(done: subprocess.CompletedProcess[str]) -> dict[str, dict[str, Any]]:
    """The pod template of each kind of workload."""
    specs = {each["kind"]: each["spec"] for each in objects(done) if each["kind"] in WORKLOADS}
    return {kind: spec.get("jobTemplate", {"spec": spec})["spec"]["template"] for kind, spec in specs.items()}


def variables(container: dict[str, Any]) -> dict[str, Any]:
    found = {each["name"]: each.get("value") for each in container["env"]}
    assert len(found) == len(container["env"])
    return found


def images(done: subprocess.CompletedProcess[str]) -> list[str]:
    """Of node, control and sidecar."""
    found = pods(done)
    node, control = (found[kind]["spec"]["containers"][0] for kind in ("StatefulSet", "Deployment"))
    return [node["image"], control["image"], variables(control)["SAFE_SIDECAR_IMAGE"]]


@pytest.mark.parametrize(("options", "values"), CHOICES, ids=lambda each: "-".join(map(str, each)) or "usual")
def test_it_gives_what_install_prints(template: Template, options: dict[str, Any], values: dict[str, Any]) -> None:
    assert rendered(template(options.get("namespace", "raftsafe"), values)) == printed(**options)


@pytest.mark.parametrize(
    "options",
    [
        {"replicas": 5, "image": "r.example/n:2"},
        {"ephemeral": True},
        {"backup": "@daily", "backup_time_zone": "Europe/Oslo", "kms": KMS},
        {"restart_workloads": False},
        {"vault_json": True, "webhook_port": 9443, "assigned_user": True, "monitor": "a/b", "monitor_labels": ("a=b",)},
    ],
)
def test_options_of_the_command_are_the_values_of_its_chart(
    template: Template, tmp_path: Path, options: dict[str, Any]
) -> None:
    write(tmp_path / "chart", Options(**options))
    assert rendered(template(chart=tmp_path / "chart")) == printed(**options)


@pytest.mark.parametrize(
    ("values", "said"),
    [
        ({"replicas": 4}, "replicas"),
        ({"webhookPort": 443}, "webhookPort"),
        ({"replaceAfter": "15"}, "replaceAfter"),
        ({"replica": 5}, "replica"),
        ({"image": {"tag": 1.5}}, "tag"),
        ({"images": {"nodes": "x"}}, "nodes"),
        ({"images": {"node": "a b"}}, "node"),
        ({"storageSize": "4 GB"}, "storageSize"),
        ({"backup": {"schedule": "daily"}}, "schedule"),
        ({"serviceMonitor": "prometheus"}, "serviceMonitor"),
        ({"node": {"toleration": []}}, "toleration"),
        ({"node": {"extraEnv": [{"name": "A", "value": 1}]}}, "extraEnv"),
        ({"image": {"registry": "https://mirror.example"}}, "registry"),
        ({"commonLabels": {"app.kubernetes.io/part-of": "shop"}}, "app.kubernetes.io/part-of"),
        ({"namespaceOverride": "default"}, "its own namespace"),
    ],
)
def test_a_value_that_cannot_be_is_refused_by_name(template: Template, values: dict[str, Any], said: str) -> None:
    done = template(values=values)
    assert done.returncode != 0 and said in done.stderr


@pytest.mark.parametrize(
    ("name", "value", "cause"),
    [
        ("kms", {"image": ""}, "image"),
        ("kms", {"image": "k", "egressPorts": [65536]}, "egressPorts"),
        ("kms", {"image": "k", "credentialEndpoints": ["192.0.2.0/24:80"]}, "credentialEndpoints"),
        ("kms", {"image": "k", "volumes": [{"name": "data"}]}, "volumes cannot be named"),
        ("kms", {"image": "k", "volumeMounts": [{"name": "run", "mountPath": "/a"}]}, "cannot mount the node's own"),
        ("kms", {"image": "k", "volumeMounts": [{"name": "a", "mountPath": "/run/kms/"}]}, "anything at /run/kms"),
        ("quota", "secrets=1,secrets=2", "quota"),
        ("quota", "bytes=8388608Gi", "quota"),
    ],
)
def test_chart_rejects_what_the_command_rejects(template: Template, name: str, value: Any, cause: str) -> None:
    with pytest.raises(manifests.ManifestError, match=cause):
        Options(**{name: value})
    done = template(values={name: value})
    assert done.returncode != 0 and cause in done.stderr


@pytest.mark.parametrize("tag", [0, 20270104, f"1.0@sha256:{64 * 'a'}"])
def test_numeric_tag_and_tag_with_digest_arrive_as_written(template: Template, tag: int | str) -> None:
    expected = [f"localhost/raftsafe/{name}:{tag}" for name in NAMES]
    assert images(template(values={"image": {"tag": tag}})) == expected
    assert images(template("raftsafe", {}, "--set", f"image.tag={tag}")) == expected


def test_numbers_and_booleans_in_labels_and_annotations_become_text(template: Template) -> None:
    given, expected = {"build": 20270104, "scrape": False}, {"build": "20270104", "scrape": "false"}
    pod = pods(template(values=dict.fromkeys(("commonLabels", "podAnnotations", "nodeSelector"), given)))["Deployment"]
    for found in (pod["metadata"]["labels"], pod["metadata"]["annotations"], pod["spec"]["nodeSelector"]):
        assert found.items() >= expected.items()


@pytest.mark.parametrize("namespace", ["default", "kube-system"])
def test_it_wants_a_namespace_of_its_own(template: Template, namespace: str) -> None:
    done = template(namespace)
    assert done.returncode != 0 and "--namespace raftsafe --create-namespace" in done.stderr


def test_helm_finds_nothing_wrong(helm: str, usual: Path) -> None:
    command = [helm, "lint", "--strict", "--namespace", "raftsafe", str(usual)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_lint_without_a_namespace_asks_for_one_once(helm: str, usual: Path) -> None:
    done = subprocess.run([helm, "lint", str(usual)], capture_output=True, text=True, check=True)
    assert (done.stdout + done.stderr).count("its own namespace") == 1


@pytest.mark.parametrize(
    ("given", "requests", "limits"),
    [
        ({"limits": {"cpu": 0.01, "memory": "90M"}}, {"cpu": 0.01, "memory": "90M"}, {"cpu": 0.01, "memory": "90M"}),
        ({"limits": {"cpu": "201m", "memory": 2e8}}, {"cpu": "200m", "memory": "96Mi"}, {"cpu": "201m", "memory": 2e8}),
        ({"requests": {"cpu": 2, "memory": "1.5Gi"}}, {"cpu": 2, "memory": "1.5Gi"}, {"memory": "1.5Gi"}),
        ({"requests": {"memory": "1G"}, "limits": {"memory": None}}, {"cpu": "200m", "memory": "1G"}, {}),
    ],
)
def test_a_default_never_puts_a_request_above_its_limit(
    template: Template, given: dict[str, Any], requests: dict[str, Any], limits: dict[str, Any]
) -> None:
    (container,) = pods(template(values={"control": {"resources": given}}))["Deployment"]["spec"]["containers"]
    assert (container["resources"]["requests"], container["resources"].get("limits", {})) == (requests, limits)


def test_images_follow_the_chart_and_its_registry(template: Template, usual: Path, tmp_path: Path) -> None:
    later = shutil.copytree(usual, tmp_path / "later")
    (later / "Chart.yaml").write_text((usual / "Chart.yaml").read_text().replace(VERSION, "9.0.0"))
    assert images(template(chart=later)) == [f"localhost/raftsafe/{name}:9.0.0" for name in NAMES]
    values = {"image": {"registry": "m.example:5000/a/", "tag": "1"}, "images": {"control": "c:2"}}
    found = images(template("raftsafe", values | {"global": {"imageRegistry": "other.example"}}))
    assert found == ["m.example:5000/a/raftsafe/node:1", "c:2", "m.example:5000/a/raftsafe/sidecar:1"]


def test_a_tag_or_an_image_overrides_a_released_digest(template: Template, tmp_path: Path) -> None:
    node, control, sidecar = (f"r.example/team/{name}:{VERSION}@sha256:{64 * 'a'}" for name in NAMES)
    write(chart := tmp_path / "chart", Options(image=node, control_image=control, sidecar_image=sidecar))
    assert images(template(chart=chart)) == [node, control, sidecar]
    values = {"image": {"tag": "fix"}, "images": {"control": "c:2"}}
    expected = ["r.example/team/node:fix", "c:2", "r.example/team/sidecar:fix"]
    assert images(template("raftsafe", values, chart=chart)) == expected
    mirrored = [image.replace("r.example", "m.example/a") for image in (node, control, sidecar)]
    assert images(template("raftsafe", {"image": {"registry": "m.example/a"}}, chart=chart)) == mirrored


def test_it_refuses_the_defaults_of_another_chart(template: Template, usual: Path, tmp_path: Path) -> None:
    """`helm upgrade --reuse-values` puts the installed chart's values.yaml in the place of the new one's."""
    write(chart := tmp_path / "chart", Options(backup="@daily"))
    shutil.copy(usual / "values.yaml", chart)
    done = template(chart=chart)
    assert done.returncode != 0 and "--reset-then-reuse-values" in done.stderr


def test_values_for_all_pods_reach_each_and_keep_what_is_built_in(template: Template) -> None:
    term = {"topologyKey": "zone", "labelSelector": {"matchLabels": {"a": "b"}}, "namespaceSelector": {}}
    required, taint = "requiredDuringSchedulingIgnoredDuringExecution", {"key": "infra", "operator": "Exists"}
    text = "yes\n---\n{{ no }}: #\n"
    values = {
        "backup": {"schedule": "@daily"},
        "global": {"imagePullSecrets": ["one"]},
        "imagePullSecrets": [{"name": "two"}, "one"],
        "image": {"pullPolicy": "Always"},
        "commonLabels": {"team": "1"},
        "commonAnnotations": {"text": text},
        "podLabels": {"tier": "on"},
        "podAnnotations": {"text": text},
        "nodeSelector": {"pool": "infra"},
        "tolerations": [taint],
        "affinity": {"podAntiAffinity": {required: [term]}},
        "priorityClassName": "high",
    }
    done = template("raftsafe", values)
    for each in objects(done):
        assert (each["metadata"]["labels"]["team"], each["metadata"]["annotations"]["text"]) == ("1", text)
    found = pods(done)
    assert set(found) == set(WORKLOADS)
    for pod in found.values():
        spec = pod["spec"]
        assert pod["metadata"]["labels"].items() >= {"team": "1", "tier": "on", "raftsafe.io/inject": "false"}.items()
        assert pod["metadata"]["annotations"]["text"] == text
        assert (spec["nodeSelector"], spec["priorityClassName"]) == ({"pool": "infra"}, "high")
        assert (spec["tolerations"][-1], spec["affinity"]["podAntiAffinity"][required][-1]) == (taint, term)
        assert spec["imagePullSecrets"] == [{"name": "one"}, {"name": "two"}]
        assert {each["imagePullPolicy"] for each in (*spec.get("initContainers", ()), *spec["containers"])} == {
            "Always"
        }
    assert KEEP_CLEAR in str(found["StatefulSet"]["spec"]["affinity"]["podAntiAffinity"][required][0])
    control = found["Deployment"]["spec"]
    assert control["tolerations"][0]["key"] == "node.kubernetes.io/unreachable"
    sidecars = {"SAFE_SIDECAR_PULL_SECRETS": "one,two", "SAFE_SIDECAR_PULL_POLICY": "Always"}
    assert variables(control["containers"][0]).items() >= sidecars.items()
    (nodes,) = (each["spec"] for each in objects(done) if each["kind"] == "StatefulSet")
    plain = printed()["StatefulSet", "safe", "raftsafe"]["spec"]
    assert all(nodes[key] == plain[key] for key in ("selector", "volumeClaimTemplates")), "they are immutable"


def test_recipe_for_autoscalers_requires_a_machine_for_each_member(template: Template) -> None:
    recipe = (Path(__file__).parents[3] / "docs" / "clusters.md").read_text("utf-8").partition("## Autoscalers")[2]
    values = yaml.safe_load(recipe.partition("```yaml")[2].partition("```")[0])
    found = pods(template("raftsafe", values))
    assert all(found[kind]["spec"]["nodeSelector"] == values["nodeSelector"] for kind in ("StatefulSet", "Deployment"))
    member = found["StatefulSet"]
    terms = member["spec"]["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    selected = [term["labelSelector"]["matchLabels"] for term in terms if term["topologyKey"].endswith("/hostname")]
    assert any(labels.items() <= member["metadata"]["labels"].items() for labels in selected)
    assert any(KEEP_CLEAR in labels for labels in selected)


@pytest.mark.parametrize(("name", "kind"), [("node", "StatefulSet"), ("control", "Deployment"), ("backup", "CronJob")])
def test_values_of_one_workload_reach_no_other(template: Template, name: str, kind: str) -> None:
    mount, spread = {"name": "more", "mountPath": "/more"}, {"maxSkew": 2, "topologyKey": "rack"}
    own = {
        "labels": {"a": "b"},
        "annotations": {"c": "d"},
        "priorityClassName": "own",
        "nodeSelector": {"disk": "ssd"},
        "topologySpreadConstraints": [spread],
        "resources": {"limits": {"cpu": 2, "memory": "9Gi"}},
        "extraEnv": [{"name": "SAFE_NAMESPACE", "value": "x"}, {"name": "MORE", "value": "1"}],
        "extraVolumeMounts": [mount],
        "extraVolumes": [{"name": "more", "emptyDir": {}}],
        "extraInitContainers": [{"name": "first", "image": "i"}],
        "extraContainers": [{"name": "last", "image": "i"}],
    }
    values = {"backup": {"schedule": "@daily"}, "priorityClassName": "all", "nodeSelector": {"pool": "infra"}}
    done = template("raftsafe", values | {name: values.get(name, {}) | own})
    (metadata,) = (each["metadata"] for each in objects(done) if each["kind"] == kind)
    assert (metadata["labels"]["a"], metadata["annotations"]) == ("b", {"c": "d"})
    found = pods(done)
    spec = found.pop(kind)["spec"]
    assert (spec["priorityClassName"], spec["nodeSelector"]) == ("own", {"pool": "infra", "disk": "ssd"})
    assert (spec["topologySpreadConstraints"], spec["volumes"][-1]) == ([spread], *own["extraVolumes"])
    first, *ours, last = (*spec["initContainers"], *spec["containers"])
    assert [first, last] == own["extraInitContainers"] + own["extraContainers"] and ours
    for container in ours:
        assert container["resources"]["limits"] == own["resources"]["limits"] and container["resources"]["requests"]
        assert variables(container).items() >= {"SAFE_NAMESPACE": "x", "MORE": "1"}.items()
        assert container["volumeMounts"][-1] == mount
    binding = found.pop("Job")["spec"]
    assert binding["priorityClassName"] == ("own" if name == "backup" else "all")
    assert [each["name"] for each in binding["containers"]] == ["bind"], "another container may never exit"
    assert binding["volumes"] == [{"name": "backups", "persistentVolumeClaim": {"claimName": "safe-backup"}}]
    assert not any("more" in str(each).lower() or each["spec"]["priorityClassName"] != "all" for each in found.values())


def test_printed_objects_that_hold_data_are_kept_by_every_tool() -> None:
    documents = manifests.install(manifests.load(), Options(namespace="other", backup="@daily"))
    kept = {each["kind"]: each["metadata"].get("annotations") for each in documents if each["kind"] in HOLD_DATA}
    assert kept == dict.fromkeys(HOLD_DATA, KEPT)


@pytest.mark.parametrize(
    ("given", "added"),
    [
        ({}, {}),
        (dict.fromkeys(KEPT), {}),
        (dict.fromkeys((*KEPT, "kustomize.toolkit.fluxcd.io/force"), ""), {}),
        ({"kustomize.toolkit.fluxcd.io/prune": "enabled", "team": "a"}, {"team": "a"}),
        ({ARGO: "Force=true, ServerSideApply=true,Prune=confirm"}, {ARGO: f"{KEPT[ARGO]},ServerSideApply=true"}),
    ],
)
def test_common_annotations_cannot_allow_deleting_data(
    template: Template, given: dict[str, Any], added: dict[str, str]
) -> None:
    values = {"namespaceOverride": "raftsafe", "backup": {"schedule": "@daily"}, "commonAnnotations": given}
    found = objects(template("platform", values))
    kept = {each["kind"]: each["metadata"]["annotations"] for each in found if each["kind"] in HOLD_DATA}
    del kept["CustomResourceDefinition"][STORE_LABEL]
    assert kept == dict.fromkeys(HOLD_DATA, KEPT | added)


def test_openshift_assigns_the_user_by_default(template: Template) -> None:
    openshift = ("--api-versions", "security.openshift.io/v1")
    assert rendered(template("raftsafe", {}, *openshift)) == printed(assigned_user=True)
    assert rendered(template("raftsafe", {"assignedUser": False}, *openshift)) == printed()


def test_as_a_dependency_with_an_alias(template: Template, usual: Path, tmp_path: Path) -> None:
    shutil.copytree(usual, tmp_path / "charts" / "raftsafe")
    dependency = {"name": "raftsafe", "version": VERSION, "alias": "safe", "condition": "safe.enabled"}
    parent = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency]}
    (tmp_path / "Chart.yaml").write_text(json.dumps(parent))
    beside = printed(namespace="shop")
    beside["NetworkPolicy", "deny-all", "shop"]["spec"]["podSelector"] = {
        "matchLabels": {"app.kubernetes.io/name": "raftsafe"}
    }
    assert rendered(template("shop", {"safe": {"enabled": True}}, chart=tmp_path)) == beside
    values = {"global": {"imageRegistry": "m.example", "other": 1}, "safe": {"namespaceOverride": "raftsafe"}}
    own = {name: f"m.example/raftsafe/{name}:{VERSION}" for name in NAMES}
    options = Options(image=own["node"], control_image=own["control"], sidecar_image=own["sidecar"])
    assert rendered(template("default", values, chart=tmp_path)) == by_name(
        manifests.install(manifests.load(), options)
    )


@pytest.mark.parametrize(
    ("values", "node", "control"),
    [
        ({}, "raftsafe-store-n2", "raftsafe-store-n2"),
        ({"node": {"priorityClassName": "own"}}, "own", "raftsafe-store-n2"),
        ({"priorityClassName": "own"}, "own", "own"),
    ],
)
def test_a_store_has_its_own_priority_class_while_it_uses_it(template, values, node, control):
    done = template("n2", values)
    used = {kind: pod["spec"]["priorityClassName"] for kind, pod in pods(done).items()}
    assert used == {"StatefulSet": node, "Deployment": control}
    created = {each["metadata"]["name"] for each in objects(done) if each["kind"] == "PriorityClass"}
    assert created == {node, control} - {"own"}


@pytest.mark.parametrize("own", [None, "data", "run,data", "data, run"])
def test_velero_copies_no_memory_volume_whatever_the_pod_annotations(template: Template, own: str | None) -> None:
    given = {"podAnnotations": {velero.EXCLUDED: own, velero.INCLUDED: own}}
    values = {"kms": KMS, "ephemeral": True, "backup": {"schedule": "@daily"}, "node": given, **given}
    found = pods(template(values=values))
    assert found.keys() == set(WORKLOADS) and not any(map(velero.copied_from_memory, found.values()))
    member = found["StatefulSet"]
    assert velero.copied(member, by_default=not own) == {"data"} and not velero.copied(member, by_default=bool(own))
