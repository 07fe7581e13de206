"""The Prometheus component: its resources use the operator's documented fields, its expressions parse, and their
metrics and labels exist in a node's /metrics.
"""

import dataclasses
import json
import re
import shutil
import subprocess
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import jsonschema
import kubernetes_validate
import promql_parser
import pytest
import yaml
from prometheus_client.parser import text_string_to_metric_families

from raftsafe.install import manifests, rights
from raftsafe.model.api.routes import BY_ACTION
from raftsafe.node.api.metrics import Metrics

from ...unit.node.api.rig import Node

_NAME = {"type": "string", "minLength": 1}
_LABELS = {"type": "object", "additionalProperties": _NAME}
_DURATION = {"type": "string", "pattern": r"^([0-9]+(ms|[smhdwy]))+$"}


def _closed(required: tuple[str, ...], **properties: Any) -> dict[str, Any]:
    """An object in which nothing else may stand."""
    return {"type": "object", "required": [*required], "properties": properties, "additionalProperties": False}


_KEY = _closed(("name", "key"), name=_NAME, key=_NAME)
_RULE = _closed(("alert", "expr"), alert=_NAME, expr=_NAME, labels=_LABELS, annotations=_LABELS, **{"for": _DURATION})
_ENDPOINT = _closed(
    ("port",),
    port=_NAME,
    path=_NAME,
    scheme={"enum": ["http", "https"]},
    interval=_DURATION,
    scrapeTimeout=_DURATION,
    bearerTokenFile=_NAME,
    tlsConfig=_closed((), serverName=_NAME, ca=_closed((), configMap=_KEY, secret=_KEY)),
)
SPECS = {
    "ServiceMonitor": _closed(
        ("selector", "endpoints"),
        selector=_closed((), matchLabels=_LABELS),
        endpoints={"type": "array", "minItems": 1, "items": _ENDPOINT},
    ),
    "PrometheusRule": _closed(
        ("groups",),
        groups={"type": "array", "items": _closed(("name",), name=_NAME, rules={"type": "array", "items": _RULE})},
    ),
}
"""The fields that are used here, as https://prometheus-operator.dev/docs/api-reference/api/ documents them (0.84)."""
SCRAPED = {"job", "instance", "namespace", "pod", "service", "endpoint", "container"}
"""Labels of a target that the Prometheus operator sets."""
KUBE_STATE = {
    "kube_pod_info": {"node"},
    "kube_node_status_condition": {"node", "condition", "status"},
    "kube_node_spec_taint": {"node", "key", "effect"},
    "kube_statefulset_replicas": {"statefulset"},
    "kube_deployment_status_replicas_available": {"deployment"},
}
"""Stable metrics of kube-state-metrics, with their labels."""


@pytest.fixture(scope="module")
def documents() -> list[dict[str, Any]]:
    return manifests.load(manifests.MONITORING)


def the(documents: list[dict[str, Any]], kind: str) -> dict[str, Any]:
    (found,) = (each for each in documents if each["kind"] == kind)
    return found


def valid(document: dict[str, Any]) -> None:
    """By the schema of its kind, unknown fields refused."""
    if document["kind"] not in SPECS:
        kubernetes_validate.validate(document, "1.36", strict=True)
        return
    assert document["apiVersion"] == "monitoring.coreos.com/v1"
    assert set(document) == {"apiVersion", "kind", "metadata", "spec"}
    jsonschema.validate(document["spec"], SPECS[document["kind"]])


def test_every_document_is_valid(documents):
    for document in documents:
        valid(document)


def test_the_validation_notices_mistakes(documents):
    for kind, change in (
        ("ServiceMonitor", lambda spec: spec["endpoints"][0].update(tokenFile="/x")),
        ("ServiceMonitor", lambda spec: spec["endpoints"][0]["tlsConfig"]["ca"]["configMap"].pop("key")),
        ("PrometheusRule", lambda spec: spec["groups"][0]["rules"][0].update(when="now")),
    ):
        (bad,) = (each for each in manifests.load(manifests.MONITORING) if each["kind"] == kind)
        change(bad["spec"])
        with pytest.raises(jsonschema.ValidationError):
            valid(bad)


def test_a_kustomization_takes_it_as_a_component(kubectl, build, tmp_path, documents):
    for name, path in (("base", manifests.BASE), ("monitoring", manifests.MONITORING)):
        (tmp_path / name).symlink_to(path)
    (tmp_path / "kustomization.yaml").write_text(
        "sortOptions: {order: fifo}\nresources: [base]\ncomponents: [monitoring]\n"
    )
    command = [kubectl, "kustomize", "--load-restrictor=LoadRestrictionsNone", str(tmp_path)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert list(yaml.safe_load_all(done.stdout)) == [*build("base"), *documents]


def test_what_is_scraped_is_there(documents):
    """Port, CA and server name are those of the installation; one Service has a port of that name."""
    base = manifests.load()
    spec = the(documents, "ServiceMonitor")["spec"]
    (endpoint,) = spec["endpoints"]
    labels = spec["selector"]["matchLabels"]
    found = [
        each["metadata"]["name"]
        for each in base
        if each["kind"] == "Service"
        and labels.items() <= each["metadata"]["labels"].items()
        and endpoint["port"] in {port["name"] for port in each["spec"]["ports"]}
    ]
    assert found == ["safe-admin"]
    nodes = the(base, "StatefulSet")["spec"]["template"]["spec"]["containers"][0]
    env = {each["name"]: each.get("value", "") for each in nodes["env"]}
    assert endpoint["tlsConfig"]["serverName"] in env["SAFE_SERVER_NAMES"].split(",")
    ((port,),) = (rule["ports"] for rule in the(documents, "NetworkPolicy")["spec"]["ingress"])
    assert port["port"] in {each["containerPort"] for each in nodes["ports"] if each["name"] == endpoint["port"]}


def test_prometheus_may_scrape_and_nothing_else(documents):
    (need,) = BY_ACTION["cluster.metrics"].needs
    (rule,) = the(documents, "ClusterRole")["rules"]
    assert (rule["verbs"], rule["resources"]) == ([need.verb], [need.resource])
    for _, where, _, what, _ in rights.table(documents):
        assert where != "everywhere" or what == "safeclusters.raftsafe.io"


# -- alerts ----------------------------------------------------------------------------------------------------------
@pytest.fixture(scope="module")
def told() -> dict[str, set[str]]:
    """Metric -> its labels, of a node in this process."""
    kms = SimpleNamespace(view=lambda: SimpleNamespace(enabled=True, trouble=""))
    text = Metrics(dataclasses.replace(Node().services, kms=kms)).text().decode()
    found: dict[str, set[str]] = {"up": set(), **KUBE_STATE}
    for family in text_string_to_metric_families(text):
        names = [f"{family.name}_total"] if family.type == "counter" else [family.name]
        for name in names:
            found[name] = set()
        for sample in family.samples:
            found.setdefault(sample.name, set()).update(sample.labels)
    return found


def selectors(expression: Any) -> list[Any]:
    """Every vector selector of a parsed expression."""
    if isinstance(expression, promql_parser.VectorSelector):
        return [expression]
    parts = [getattr(expression, name, None) for name in ("expr", "lhs", "rhs", "vector_selector", "param")]
    parts += list(getattr(expression, "args", None) or ())
    return [found for part in parts if part is not None for found in selectors(part)]


def check(expression: str, told: dict[str, set[str]], where: str) -> None:
    """It is PromQL over metrics and labels that a node has."""
    found = selectors(promql_parser.parse(expression))
    assert found, where
    for each in found:
        assert each.name in told, f"{where}: no node tells {each.name}"
        used = {matcher.name for matcher in each.matchers.matchers}
        assert used <= SCRAPED | told[each.name], f"{where}: {used}"


def test_every_expression_is_promql_over_metrics_that_exist(documents, told):
    rules = [rule for group in the(documents, "PrometheusRule")["spec"]["groups"] for rule in group["rules"]]
    assert len({rule["alert"] for rule in rules}) == len(rules) >= 8
    for rule in rules:
        check(rule["expr"], told, rule["alert"])
        assert rule["labels"]["severity"] in ("critical", "warning")
        assert set(rule["annotations"]) == {"summary", "remedy"}


def test_only_the_absence_of_all_pods_names_the_namespace_of_the_installation():
    installed = manifests.install(manifests.load(), manifests.Options(namespace="other", monitor="monitoring/prom"))
    (group,) = the(installed, "PrometheusRule")["spec"]["groups"]
    named = [
        (rule["alert"], each) for rule in group["rules"] for each in re.findall(r'namespace="(.*?)"', rule["expr"])
    ]
    assert named == [("RaftsafeNoQuorum", "other")]


def promtool(tests: Path) -> None:
    """Runs Prometheus' own tests of rules."""
    program = shutil.which("promtool")
    if program is None:
        pytest.skip("there is no promtool here: apt-get install prometheus")
    done = subprocess.run(
        [program, "test", "rules", tests.name], cwd=tests.parent, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_alerts_sound_when_they_should_and_not_before(documents, tmp_path):
    """Over the series in alerts.yaml."""
    rules = the(documents, "PrometheusRule")["spec"]
    (tmp_path / "rules.yaml").write_text(yaml.safe_dump(rules))
    cases = Path(__file__).with_name("alerts.yaml").read_text("utf-8")
    for document in cases.split("\n---\n"):
        (tmp_path / "alerts.yaml").write_text(document)
        promtool(tmp_path / "alerts.yaml")
    tried = set(re.findall(r"Raftsafe\w+", cases))
    assert tried == {rule["alert"] for group in rules["groups"] for rule in group["rules"]}


# -- dashboard -------------------------------------------------------------------------------------------------------
def test_every_panel_shows_what_a_node_tells(documents, told):
    config = the(documents, "ConfigMap")
    assert config["metadata"]["labels"]["grafana_dashboard"] == "1"
    ((_, text),) = config["data"].items()
    dashboard = json.loads(text)
    chosen = {each["name"] for each in dashboard["templating"]["list"]}
    assert set(re.findall(r"\$\{?([a-z]+)", text)) == chosen
    taken: set[tuple[int, int]] = set()
    for panel in dashboard["panels"]:
        place = panel["gridPos"]
        cells = {(x + place["x"], y + place["y"]) for x in range(place["w"]) for y in range(place["h"])}
        assert not cells & taken and max(x for x, _ in cells) < 24, panel["title"]
        taken |= cells
        for target in panel.get("targets", ()):
            check(target["expr"].replace("$__rate_interval", "5m"), told, panel["title"])
    assert len({panel["id"] for panel in dashboard["panels"]}) == len(dashboard["panels"])


DEGRADED = {
    'up{job="safe-admin",%s}': (1, 1),
    "raftsafe_voters{%s}": (3, 3),
    "raftsafe_learners{%s}": (0, 0),
    "raftsafe_quorum{%s}": (1, 1),
    "raftsafe_ready{%s}": (1, 0),
    "raftsafe_disk_ok{%s}": (1, 0),
    "raftsafe_disk_trouble{%s}": (0, 1),
    "raftsafe_volume_full{%s}": (1, 0),
    "raftsafe_backup_made_timestamp_seconds{%s}": (60, 0),
    'raftsafe_certificate_expires_timestamp_seconds{certificate="node",%s}': (7200, 9000),
    "raftsafe_stored_bytes{%s}": (10, 10),
    "raftsafe_stored_bytes_limit{%s}": (100, 100),
    "raftsafe_secrets{%s}": (20, 20),
    "raftsafe_stored_secrets{%s}": (50, 50),
    "raftsafe_secrets_limit{%s}": (100, 100),
    'raftsafe_delivery_now{what="subscribers",%s}': (3, 4),
}
"""For an hour, the leader's pod is not discovered, one volume is full and one is failing. Then all pods are gone."""
SHOWN = {
    "Quorum": (1, 0),
    "Nodes not ready": (2, 3),
    "Unhealthy disks": (2, None),
    "Backup age": (3540, None),
    "Next certificate expiry": (3600, None),
    "Capacity used": (0.5, None),
    "Connected sidecars": (7, None),
}
"""After one hour, and after two. None: no data."""


def test_the_first_row_of_the_dashboard_shows_the_current_health(documents, tmp_path):
    series = [
        {"series": name % f'namespace="raftsafe",pod="safe-{number}"', "values": f"{value}x60"}
        for name, values in DEGRADED.items()
        for number, value in enumerate(values)
    ]
    (text,) = the(documents, "ConfigMap")["data"].values()
    stats = {each["title"]: each["targets"][0] for each in json.loads(text)["panels"] if each["type"] == "stat"}
    assert set(stats) == set(SHOWN)
    assert all(each["instant"] for each in stats.values()), "a range query would show the last value before an outage"
    expected = [
        {
            "expr": target["expr"].replace("$namespace", "raftsafe"),
            "eval_time": when,
            "exp_samples": [] if value is None else [{"labels": "{}", "value": value}],
        }
        for title, target in stats.items()
        for when, value in zip(("1h", "2h"), SHOWN[title], strict=True)
    ]
    test = {"interval": "1m", "input_series": series, "promql_expr_test": expected}
    (tmp_path / "dashboard.yaml").write_text(yaml.safe_dump({"rule_files": [], "tests": [test]}))
    promtool(tmp_path / "dashboard.yaml")


def test_the_dashboard_counts_a_paused_canary_once(documents, tmp_path):
    name = 'raftsafe_canaries_paused{namespace="raftsafe",pod="safe-%d"}'
    series = [{"series": name % number, "values": "2x5"} for number in range(3)]
    (text,) = the(documents, "ConfigMap")["data"].values()
    targets = [target for panel in json.loads(text)["panels"] for target in panel.get("targets", ())]
    (query,) = (target["expr"] for target in targets if target.get("legendFormat") == "paused")
    expected = {"expr": query.replace("$namespace", "raftsafe"), "exp_samples": [{"labels": "{}", "value": 2}]}
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [expected | {"eval_time": "5m"}]}
    (tmp_path / "dashboard.yaml").write_text(yaml.safe_dump({"rule_files": [], "tests": [test]}))
    promtool(tmp_path / "dashboard.yaml")
