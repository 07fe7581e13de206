"""Writes the pages of the manual that are derived from the code: python -m tests.unit.docs.generated_pages"""

from __future__ import annotations

import dataclasses
import json
import re
import tempfile
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from types import SimpleNamespace

import yaml
from prometheus_client.core import Metric

from node.api.metrics import AUTHORITIES, DELIVERY_GAUGES, Metrics
from node.store import quotas
from statefulset import manifests
from statefulset.chart.schema import SCHEMA
from statefulset.chart.write import write

from ..node.api.rig import Node

REFERENCE = Path(__file__).parents[3] / "docs" / "reference"
COMMAND = "python -m tests.unit.docs.generated_pages"
WORKLOADS = ("node", "control", "backup")
CONSTANT_LABELS = ("state", "kind", "wave")
"""The labels for which every node exports every value."""
LABEL_VALUES = {"what": DELIVERY_GAUGES, "certificate": ("node", *AUTHORITIES)}

HELM_VALUES = """\
# Helm values

<!-- Generated from statefulset/chart/values.yaml. Edit that, and run: {command} -->

These are the values of the store's own [chart](../operating.md#with-helm). The options of `safe install --chart` change
their defaults. The chart rejects unknown keys, but accepts `global` and `enabled` for a parent chart.

| Value and default | Meaning |
|---|---|
{rows}

`node`, `control` and `backup` each take these keys, as in `node.nodeSelector`: {shared}.
"""
METRICS = """\
# Metrics

<!-- Generated from node/api/metrics.py and the alert rules. Edit those, and run: {command} -->

Each store node serves these metrics at `/metrics` on port 8500, to a client
[with a token](../operating.md#monitoring). Sidecars and `safe-control` have no metrics. If a description starts with
"whether", the metric is 1 for yes and 0 for no. The `raftsafe_kms_` metrics exist only with a
[KMS plugin](../kms.md).

No label names a secret, a pod or a user. Metrics with the label `secret_namespace` are reported only for the
{largest} largest namespaces, and for the {fullest} that are nearest to their [quota](../access.md#quotas).

| Metric | Type | Labels | Meaning | Used by the [alerts](alerts.md) |
|---|---|---|---|---|
{rows}
"""
ALERTS = """\
# Alerts

<!-- Generated from statefulset/components/monitoring/alerts.yaml. Edit that, and run: {command} -->

These Prometheus alerts are installed with [monitoring](../install.md#6-monitor-the-store). A critical alert should page
someone, and a warning can wait until morning. N and the other words in capitals, such as NAMESPACE, are placeholders
for the numbers and names in a firing alert. [How it works](../how-it-works.md) defines terms such as voter and applier.

| Alert | Severity | Meaning | Remedy |
|---|---|---|---|
{rows}

`RaftsafeControlDown` and `RaftsafeVotersShareMachine` require kube-state-metrics. When `RaftsafeVotersShareMachine`
looks for a free Kubernetes node, it ignores tolerations, node selectors and affinity. `safe doctor` considers them.
"""
PLACEHOLDERS = {
    r"\{\{ range .*\{\{ end \}\}": " NAMESPACES.",
    r"\{\{ \$value \| humanize1024 \}\}B": "SIZE",
    r"\{\{ \$value \| humanizeDuration \}\}": "TIME",
    r"\{\{ \$value \| humanizePercentage \}\}": "N%",
    r"\{\{ \$value[^}]*\}\}": "N",
    r"\{\{ \$labels\.to \}\}": "DESTINATION",
    r"\{\{ \$labels\.(?:secret_)?(\w+) \}\}": lambda label: label[1].upper(),
}
"""What the page shows for each of Prometheus' template expressions. The first match applies."""
COMMAND_IN_ALERT = re.compile(
    r"\bsafe (?:--store-namespace NAMESPACE )?(?:(?:backup|quota|rollout) )?[a-z]+(?: [A-Z/]+\b| --[a-z-]+)*"
    r"|\bkubectl .*?(?=\.(?: |$))"
)


def code(names: Iterable[str], separator: str = ", ") -> str:
    return separator.join(f"`{name}`" for name in names)


def default_values() -> str:
    """The values.yaml of a chart that was written without options."""
    with tempfile.TemporaryDirectory() as folder:
        write(Path(folder), manifests.Options())
        return (Path(folder) / "values.yaml").read_text("utf-8")


def commented_keys(text: str) -> Iterator[tuple[str, list[str]]]:
    """Each comment of values.yaml, with the keys between it and the next comment, as `parent.key`."""
    parent = ""
    for comment, lines in re.findall(r"((?:^ *#.*\n)+)((?:^(?! *#).*\n)+)", text, re.MULTILINE):
        keys = []
        for indent, key in re.findall(r"^( *)(\w+):", lines, re.MULTILINE):
            parent = parent if indent else key
            keys.append(f"{parent}.{key}" if indent else key)
        yield " ".join(line.strip().removeprefix("# ") for line in comment.splitlines()), keys


def helm_values() -> str:
    text = default_values()
    values, rows = yaml.safe_load(text), []
    for comment, keys in commented_keys(text):
        shown = []
        for key in keys:
            parent, _, child = key.partition(".")
            default = values[parent][child] if child else values[parent]
            if not (isinstance(default, dict) and default):
                shown.append(f"{key}: {json.dumps(default)}")
            elif len(keys) == 1:  # the comment describes a section
                shown.append(key)
        meaning = re.sub(r"docs/(\S+\.md)", r"[\1](../\1)", comment.replace("*", r"\*").replace("|", r"\|"))
        rows.append(f"| {code(shown, '<br>')} | {meaning} |")
    taken = [SCHEMA["properties"][name]["properties"] for name in WORKLOADS]
    shared = [key for key in taken[0] if all(key in keys for keys in taken)]
    return HELM_VALUES.format(command=COMMAND, rows="\n".join(rows), shared=code(shared))


def families() -> list[Metric]:
    """What a node with a KMS plugin exports."""
    kms = SimpleNamespace(view=lambda: SimpleNamespace(enabled=True, trouble=""))
    return list(Metrics(dataclasses.replace(Node().services, kms=kms)).collect())


def described_labels(family: Metric) -> Iterator[str]:
    for label in family._labelnames:  # a family may have no sample yet
        found = dict.fromkeys(sample.labels[label] for sample in family.samples) if label in CONSTANT_LABELS else ()
        values = LABEL_VALUES.get(label, found)
        yield f"`{label}`" + (f" ({', '.join(values)})" if values else "")


def alert_rules() -> list[dict]:
    (rules,) = (each for each in manifests.load(manifests.MONITORING) if each["kind"] == "PrometheusRule")
    return [rule for group in rules["spec"]["groups"] for rule in group["rules"]]


def with_placeholders(text: str) -> str:
    for expression, placeholder in PLACEHOLDERS.items():
        text = re.sub(expression, placeholder, text)
    return text


def with_commands_as_code(text: str) -> str:
    """An alert is plain text, in which it is hard to see where a command ends."""
    return COMMAND_IN_ALERT.sub(r"`\g<0>`", text)


def alerts() -> str:
    rows = []
    for rule in sorted(alert_rules(), key=lambda rule: (rule["labels"]["severity"], rule["alert"])):
        summary, remedy = (with_placeholders(rule["annotations"][key]) for key in ("summary", "remedy"))
        remedy = with_commands_as_code(remedy)
        rows.append(f"| `{rule['alert']}` | {rule['labels']['severity']} | {summary} | {remedy} |")
    return ALERTS.format(command=COMMAND, rows="\n".join(rows))


def metrics() -> str:
    expressions = {rule["alert"]: rule["expr"] for rule in alert_rules()}
    rows = []
    for family in families():
        name = family.name + ("_total" if family.type == "counter" else "")
        users = [alert for alert, text in expressions.items() if re.search(rf"\b{name}(_bucket)?\b", text)]
        meaning = family.documentation[0].upper() + family.documentation[1:]
        rows.append(f"| `{name}` | {family.type} | {', '.join(described_labels(family))} | {meaning} | {code(users)} |")
    return METRICS.format(
        command=COMMAND,
        rows="\n".join(sorted(rows)),
        largest=quotas.LARGEST_NAMESPACES,
        fullest=quotas.FULLEST_NAMESPACES,
    )


PAGES: dict[str, Callable[[], str]] = {"alerts.md": alerts, "helm-values.md": helm_values, "metrics.md": metrics}

if __name__ == "__main__":
    for page, generate in PAGES.items():
        (REFERENCE / page).write_text(generate(), "utf-8")
