"""Writes the pages of the manual that are derived from the code: python -m tests.unit.docs.generated_pages"""

import dataclasses
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace

from prometheus_client.core import Metric

from raftsafe.install import manifests
from raftsafe.node.api.metrics import AUTHORITIES, DELIVERY_GAUGES, Metrics

from ..node.api.rig import Node

DOCS = Path(__file__).parents[3] / "docs"
COMMAND = "python -m tests.unit.docs.generated_pages"
CONSTANT_LABELS = ("state", "kind", "wave")
"""The labels for which every node exports every value."""
LABEL_VALUES = {"what": DELIVERY_GAUGES, "certificate": ("node", *AUTHORITIES)}

ALL_METRICS = """\
# All metrics

<!-- Generated from node/raftsafe/node/api/metrics.py. Edit that, and run: {command} -->

Each store node [serves these metrics](../reference/metrics.md). If a description starts with "whether", the metric is 1
for yes and 0 for no. The `raftsafe_kms_` metrics exist only with a [KMS plugin](../kms.md). No label names a secret, a
pod or a user.

| Metric | Type | Labels | Meaning |
|---|---|---|---|
{rows}
"""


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


def exported_name(family: Metric) -> str:
    return family.name + ("_total" if family.type == "counter" else "")


def all_metrics() -> str:
    rows = []
    for family in families():
        name = exported_name(family)
        meaning = family.documentation[0].upper() + family.documentation[1:]
        rows.append(f"| `{name}` | {family.type} | {', '.join(described_labels(family))} | {meaning} |")
    return ALL_METRICS.format(command=COMMAND, rows="\n".join(sorted(rows)))


PAGES: dict[str, Callable[[], str]] = {
    "internals/metrics.md": all_metrics,
}

if __name__ == "__main__":
    for page, generate in PAGES.items():
        (DOCS / page).write_text(generate(), "utf-8")
