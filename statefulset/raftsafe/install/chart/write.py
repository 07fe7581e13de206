"""Writes the chart: templates, values with their schema, and what Helm shows after an installation."""

import json
import string
from pathlib import Path
from typing import Any, Final

from raftsafe.install import manifests
from raftsafe.install.chart.schema import SCHEMA
from raftsafe.install.chart.templates import templates
from raftsafe.install.installation import REPLACE_AFTER
from raftsafe.install.manifests import ManifestError, Options
from raftsafe.version import VERSION

_HERE: Final = Path(__file__).parent
_CHART: Final = {
    "apiVersion": "v2",
    "name": "raftsafe",
    "description": "A secrets store: replicated by Raft, encrypted at rest, pushed into pods by a sidecar",
    "type": "application",
    "version": VERSION,
    "appVersion": VERSION,
    "kubeVersion": ">=1.30.0-0",
}


def write(folder: Path, options: Options) -> None:
    """Write a chart with `options` as its default values into an empty directory. Raise ManifestError or OSError."""
    if folder.exists() and any(folder.iterdir()):
        raise ManifestError(f"{folder} is not empty; specify a new directory")
    # The default images are annotations in Chart.yaml, not values. As values, `helm upgrade --reuse-values` would keep
    # those of the old chart.
    images = {"node": options.image, "control": options.control_image, "sidecar": options.sidecar_image}
    annotations = {f"raftsafe.io/{name}-image": image for name, image in images.items() if image}
    files = {
        "Chart.yaml": json.dumps({**_CHART, "annotations": annotations}, indent=2) + "\n",
        "values.yaml": _values(options),
        "values.schema.json": json.dumps(SCHEMA, indent=2) + "\n",
        **{f"templates/{name}": (_HERE / name).read_text("utf-8") for name in ("NOTES.txt", "_helpers.tpl")},
        **{f"templates/{name}": text for name, text in templates().items()},
    }
    for name, text in files.items():
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, "utf-8")


def _values(options: Options) -> str:
    """Fill in values.yaml. The values are written as JSON, which every YAML parser reads the same way."""
    chosen: dict[str, Any] = {
        "replicas": options.replicas,
        "storage_class": options.storage_class,
        "storage_size": options.storage_size or "4Gi",
        "ephemeral": options.ephemeral,
        "monitor": options.monitor or "",
        "monitor_labels": manifests.labels(options.monitor_labels),
        "restart_workloads": options.restart_workloads,
        "vault_json": options.vault_json,
        "assigned_user": options.assigned_user or "auto",
        "require_pod_tokens": options.require_pod_tokens,
        "strict_reveal": options.strict_reveal,
        "webhook_port": options.webhook_port,
        "replace_after": options.replace_after or REPLACE_AFTER,
        "quota": options.quota or "",
        "kms": options.kms or {},
        "backup": options.backup or "",
        "backup_time_zone": options.backup_time_zone or "",
        "backup_keep": options.backup_keep or 14,
        "backup_class": options.backup_storage_class,
        "backup_size": options.backup_storage_size or "8Gi",
    }
    text = string.Template((_HERE / "values.yaml").read_text("utf-8"))
    return text.substitute({name: json.dumps(value) for name, value in chosen.items()})
