"""Writes the pages of the manual that are derived from the code: python -m tests.unit.docs.generated_pages"""

import dataclasses
import json
import re
import tempfile
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from types import SimpleNamespace

import yaml
from prometheus_client.core import Metric

from raftsafe.install import manifests
from raftsafe.install.chart.schema import SCHEMA
from raftsafe.install.chart.write import write
from raftsafe.node.api.metrics import AUTHORITIES, DELIVERY_GAUGES, Metrics
from raftsafe.node.store import quotas

from ..node.api.rig import Node

DOCS = Path(__file__).parents[3] / "docs"
COMMAND = "python -m tests.unit.docs.generated_pages"
WORKLOADS = ("node", "control", "backup")
CONSTANT_LABELS = ("state", "kind", "wave")
"""The labels for which every node exports every value."""
LABEL_VALUES = {"what": DELIVERY_GAUGES, "certificate": ("node", *AUTHORITIES)}

HELM_VALUES = """\
# Helm values

<!-- Generated from statefulset/raftsafe/install/chart/values.yaml. Edit that, and run: {command} -->

These are the values of the store's own [chart](../operating.md#with-helm). The options of `safe install --chart` change
their defaults. The chart rejects unknown keys, but accepts `global` and `enabled` for a parent chart.

`null` means that you have not chosen a value. If the installed store has that option, an upgrade fails instead of
dropping it. To drop an option, set its value to the default, such as `""`, `false` or `3`.

| Value and default | Meaning |
|---|---|
{rows}

`node`, `control` and `backup` each take these keys, as in `node.nodeSelector`: {shared}.
"""
METRICS = """\
# Metrics

<!-- Generated from READINGS in tests/unit/docs/generated_pages.py. Edit that, and run: {command} -->

[Scrape each store node](../operating.md#monitoring) at `/metrics` on port 8500. Sidecars and `safe-control` have no
metrics. This page has the metrics that are worth a graph, or a threshold of your own. The [alerts](alerts.md) already
watch for failures, and [All metrics](../internals/metrics.md) lists every metric with its type and labels.

| Metric | How to read it |
|---|---|
{rows}
"""
READINGS = {
    ("quorum", "ready"): (
        "Each is 1 on a healthy store node. Before you drain a Kubernetes node that runs a store node, check that both "
        "are 1 on all store nodes."
    ),
    ("write_seconds", "sync_seconds"): (
        "These histograms show how long a write takes, and how long one store node takes to sync its disk. If both rise "
        "together, you need faster storage. If only the write time rises, check the store nodes' CPU and network."
    ),
    ("delivery_seconds",): (
        "This histogram shows how long a change takes to reach a pod's files, which is usually less than a second. The "
        "included alert fires when the 99th percentile exceeds 5 s. If your applications need changes sooner, set a "
        "lower threshold."
    ),
    ("delivery_now",): (
        'Sum the series with `what="subscribers"` over all store nodes to count the connected pods. Use that number to '
        "[size the store nodes' memory](../operating.md#sizing)."
    ),
    ("stored_bytes", "stored_bytes_limit", "stored_secrets", "secrets_limit"): (
        "Divide the bytes and the number of secrets by their limits to see how full the store is. Every store node "
        "reports the whole store, so use `max` rather than `sum`. Deleted secrets count until you purge them. Larger "
        "volumes do not raise these limits."
    ),
    ("volume_needed_bytes", "volume_bytes"): (
        "Expand a store node's PVC before the needed size reaches the volume's size. Do not go by the volume's free "
        "space, because a snapshot briefly needs room for another copy of the data."
    ),
    ("namespace_used", "namespace_limit"): (
        "Graph these by `secret_namespace` and `resource` to see which team needs a larger "
        f"[quota](../access.md#quotas). They cover only the {quotas.LARGEST_NAMESPACES} largest namespaces, and the "
        f"{quotas.FULLEST_NAMESPACES} that are nearest to their quota. For any other namespace, run `safe quota list`."
    ),
    ("backup_made_timestamp_seconds",): (
        "Subtract this from `time()` to get the age of the newest verified backup. The value is 0 if there is no such "
        "backup. The included alert waits two days, so add your own if you cannot afford to lose two days of changes."
    ),
    ("canaries_paused",): (
        "A paused canary waits without a time limit, and no included alert reports it. If your pipelines use `--pause`, "
        "alert when this number stays above 0 for longer than a deployment takes."
    ),
    ("key_made_timestamp_seconds",): (
        "Subtract this from `time()` to get the age of each of the store's keys. No included alert watches that age. If "
        "your policy limits it, add an alert that reminds you to [rotate the key](../keys.md)."
    ),
    ("refusals_total",): (
        "Graph the rate of rejected requests by [`code`](../troubleshooting.md#reasons). The included alert needs more "
        "than one rejection a second, so set a lower threshold if you want to notice a single misconfigured client."
    ),
}
"""The metrics that an operator graphs, without their prefix, and how to read them."""
ALL_METRICS = """\
# All metrics

<!-- Generated from node/raftsafe/node/api/metrics.py and the alert rules. Edit those, and run: {command} -->

Each store node serves these metrics. [Metrics](../reference/metrics.md) says which of them are worth a graph, and how
to read those. If a description starts with "whether", the metric is 1 for yes and 0 for no. The `raftsafe_kms_` metrics
exist only with a [KMS plugin](../kms.md). No label names a secret, a pod or a user.

| Metric | Type | Labels | Meaning | Used by the [alerts](../reference/alerts.md) |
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

Install kube-state-metrics, or `RaftsafeControlDown` and `RaftsafeVotersShareMachine` never fire. The second of these
alerts ignores tolerations, node selectors and affinity, so it may count a Kubernetes node that the store cannot use as
free. Move a voter only if `safe doctor` also tells you to.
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


def exported_name(family: Metric) -> str:
    return family.name + ("_total" if family.type == "counter" else "")


def metrics() -> str:
    rows = (f"| {code((f'raftsafe_{name}' for name in names), '<br>')} | {text} |" for names, text in READINGS.items())
    return METRICS.format(command=COMMAND, rows="\n".join(rows))


def all_metrics() -> str:
    expressions = {rule["alert"]: rule["expr"] for rule in alert_rules()}
    rows = []
    for family in families():
        name = exported_name(family)
        users = [alert for alert, text in expressions.items() if re.search(rf"\b{name}(_bucket)?\b", text)]
        meaning = family.documentation[0].upper() + family.documentation[1:]
        rows.append(f"| `{name}` | {family.type} | {', '.join(described_labels(family))} | {meaning} | {code(users)} |")
    return ALL_METRICS.format(command=COMMAND, rows="\n".join(sorted(rows)))


PAGES: dict[str, Callable[[], str]] = {
    "reference/alerts.md": alerts,
    "reference/helm-values.md": helm_values,
    "reference/metrics.md": metrics,
    "internals/metrics.md": all_metrics,
}

if __name__ == "__main__":
    for page, generate in PAGES.items():
        (DOCS / page).write_text(generate(), "utf-8")
