"""The references that the product carries are complete, and the pages that are derived from it are current."""

import re
from pathlib import Path

import pytest
import yaml

from raftsafe.install import manifests
from raftsafe.install.chart.schema import SCHEMA
from raftsafe.install.chart.write import write

from .generated_pages import COMMAND, DOCS, PAGES, alert_rules, exported_name, families


@pytest.mark.parametrize("page", PAGES)
def test_a_generated_page_is_current(page: str) -> None:
    assert (DOCS / page).read_text("utf-8") == PAGES[page](), f"docs/{page} is stale; run: {COMMAND}"


def test_the_metrics_for_operators_are_exported() -> None:
    named = set(re.findall(r"`(raftsafe_\w+)", (DOCS / "reference/metrics.md").read_text("utf-8")))
    assert {"raftsafe_canaries_paused"} <= named <= set(map(exported_name, families()))


def test_the_alerts_page_names_those_that_need_kube_state_metrics() -> None:
    named = set(re.findall(r"`(Raftsafe\w+)`", (DOCS / "reference/alerts.md").read_text("utf-8")))
    assert named == {rule["alert"] for rule in alert_rules() if re.search(r"\bkube_", rule["expr"])}


def test_helm_shows_every_value_that_the_chart_accepts(tmp_path: Path) -> None:
    write(tmp_path, manifests.Options())
    values = yaml.safe_load((tmp_path / "values.yaml").read_text("utf-8"))
    shown = {*values, *(f"{key}.{child}" for key in values if isinstance(values[key], dict) for child in values[key])}
    # Comments say that the three workloads take the keys of `node`, and the general keys for pods.
    shared = {*values["node"], "podLabels", "podAnnotations", "nodeSelector", "tolerations", "affinity"}
    shared.add("priorityClassName")
    shown |= {f"{workload}.{key}" for workload in ("node", "control", "backup") for key in shared}
    shown |= {"global", "enabled"}  # only a parent chart sets these, as the first comment says
    accepted = {
        f"{key}.{child}".rstrip(".")
        for key, schema in SCHEMA["properties"].items()
        # Kubernetes documents the keys of an affinity, and kms.md those of a plugin.
        for child in (key not in ("affinity", "kms") and schema.get("properties")) or [""]
    }
    assert "backup.nodeSelector" in accepted
    assert accepted - shown == set()
