"""The warnings that Helm prints after an installation or upgrade."""

import json
import re
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import yaml

from raftsafe.install import manifests
from raftsafe.install.chart.write import write
from raftsafe.install.manifests import Options

Warnings = Callable[[dict[str, Any]], list[str]]
NOTES_AS_OBJECT = 'notes: {{ include (print .Template.BasePath "/NOTES.txt") . | toJson }}\n'
"""`helm template` omits the notes, and Helm 3 needs a cluster for a dry run. This template prints them."""
MANUAL = Path(__file__).parents[3] / "docs" / "operating.md"


@pytest.fixture(scope="module")
def warnings(helm: str, tmp_path_factory: pytest.TempPathFactory) -> Warnings:
    """Return a function that gives the first line of each warning for some values."""
    chart = tmp_path_factory.mktemp("notes") / "raftsafe"
    write(chart, Options())
    for path in (chart / "templates").glob("*.yaml"):
        path.unlink()
    (chart / "templates" / "notes.yaml").write_text(NOTES_AS_OBJECT)

    def render(values: dict[str, Any]) -> list[str]:
        command = [helm, "template", "raftsafe", str(chart), "--namespace", "raftsafe", "--values", "-"]
        result = subprocess.run(command, input=json.dumps(values), capture_output=True, text=True, check=False)
        assert result.returncode == 0, result.stderr
        return re.findall(r"^WARNING: (.*)", yaml.safe_load(result.stdout)["notes"], re.M)

    return render


@pytest.mark.parametrize(
    ("values", "ignored"),
    [
        ({"ephemeral": True, "storageClass": "fast"}, "storageClass"),
        ({"ephemeral": True, "storageClass": "", "storageSize": "9Gi"}, "storageClass, storageSize"),
        ({"monitoring": {"labels": {"release": "stack"}}}, "monitoring.labels"),
        ({"backup": {"keep": 30, "timeZone": "Europe/Oslo"}}, "backup.keep, backup.timeZone"),
        ({"backup": {"storageClass": "", "storageSize": "20Gi"}}, "backup.storageClass, backup.storageSize"),
        ({"backup": {"nodeSelector": {"pool": "a"}}}, "backup.nodeSelector"),
    ],
)
def test_values_without_effect_are_named(warnings: Warnings, values: dict[str, Any], ignored: str) -> None:
    (warning,) = warnings(values)
    assert warning.endswith(f"Ignored: {ignored}.")


@pytest.mark.parametrize(
    "values",
    [
        {},
        {"ephemeral": True},
        {"storageClass": "fast", "storageSize": "9Gi"},
        {"serviceMonitor": "a/b", "monitoring": {"labels": {"release": "stack"}}},
        {"backup": {"schedule": "@daily", "keep": 30, "storageClass": ""}},
        {"ephemeral": True, "storageSize": None, "monitoring": None, "backup": None, "node": None, "control": None},
    ],
)
def test_default_and_effective_values_cause_no_warning(warnings: Warnings, values: dict[str, Any]) -> None:
    assert warnings(values) == []


def test_spread_constraint_without_selector_causes_a_warning(warnings: Warnings) -> None:
    constraint = {"maxSkew": 1, "topologyKey": "topology.kubernetes.io/zone", "whenUnsatisfiable": "DoNotSchedule"}
    (warning,) = warnings({"node": {"topologySpreadConstraints": [constraint]}})
    assert "node.topologySpreadConstraints" in warning and "labelSelector" in warning


def test_spread_constraint_in_the_manual_is_the_built_in_one_made_required(warnings: Warnings) -> None:
    (example,) = re.findall(r"```yaml\n(node:\n  topologySpreadConstraints:.*?)```", MANUAL.read_text(), re.S)
    values = yaml.safe_load(example)
    (nodes,) = (document for document in manifests.load() if document["kind"] == "StatefulSet")
    (built_in,) = nodes["spec"]["template"]["spec"]["topologySpreadConstraints"]
    assert values["node"]["topologySpreadConstraints"] == [{**built_in, "whenUnsatisfiable": "DoNotSchedule"}]
    assert warnings(values) == []
