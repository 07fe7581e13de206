"""Writes the chart: templates, values with their schema, and what Helm shows after an installation."""

import dataclasses
import hashlib
import json
import string
from collections.abc import Collection
from pathlib import Path
from typing import Final

from raftsafe.install import manifests
from raftsafe.install.chart.schema import SCHEMA
from raftsafe.install.chart.templates import templates
from raftsafe.install.manifests import ManifestError, Options
from raftsafe.version import VERSION

_HERE: Final = Path(__file__).parent
_WRITTEN_TEMPLATES: Final = ("NOTES.txt", "_helpers.tpl", "_kept.tpl")
_CHART: Final = {
    "apiVersion": "v2",
    "name": "raftsafe",
    "description": "A secrets store: replicated by Raft, encrypted at rest, pushed into pods by a sidecar",
    "type": "application",
    "version": VERSION,
    "appVersion": VERSION,
    "kubeVersion": ">=1.30.0-0",
}


def write(folder: Path, options: Options, given: Collection[str] = ()) -> None:
    """Write a chart with `options` as its default values into an empty directory. Raise ManifestError or OSError.

    `given` names the options that the user has typed. They count as chosen even if they have their default value.
    """
    if folder.exists() and any(folder.iterdir()):
        raise ManifestError(f"{folder} is not empty; specify a new directory")
    # The default images are annotations in Chart.yaml, because the values `image` and `images` override them.
    images = {"node": options.image, "control": options.control_image, "sidecar": options.sidecar_image}
    annotations = {f"raftsafe.io/{name}-image": image for name, image in images.items() if image}
    chosen = _chosen(options, given)
    defaults_id = json.dumps(hashlib.sha256(json.dumps(chosen).encode()).hexdigest()[:12])
    values = string.Template((_HERE / "values.yaml").read_text("utf-8"))
    files = {
        "Chart.yaml": json.dumps({**_CHART, "annotations": annotations}, indent=2) + "\n",
        "values.yaml": values.substitute(chosen, defaults_id=defaults_id),
        "values.schema.json": json.dumps(SCHEMA, indent=2) + "\n",
        "templates/_id.tpl": f'{{{{- define "raftsafe.defaultsId" }}}}{{{{ {defaults_id} }}}}{{{{ end }}}}\n',
        **{f"templates/{name}": (_HERE / name).read_text("utf-8") for name in _WRITTEN_TEMPLATES},
        **{f"templates/{name}": text for name, text in templates().items()},
    }
    for name, text in files.items():
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, "utf-8")


def _chosen(options: Options, given: Collection[str]) -> dict[str, str]:
    """Return the text for each placeholder of values.yaml. It is JSON, which every YAML parser reads the same way.

    An option that nobody has chosen is null, so that _kept.tpl can tell a forgotten option from one that is turned off.
    """
    defaults = dataclasses.asdict(Options())
    chosen = {
        name: value if name in given or value != defaults[name] else None
        for name, value in dataclasses.asdict(options).items()
    }
    chosen["monitor_labels"] = manifests.labels(options.monitor_labels) or None
    for name in ("image", "control_image", "sidecar_image"):
        # The empty string selects the image in Chart.yaml.
        chosen[name] = "" if name in given else None
    return {name: json.dumps(value) for name, value in chosen.items()}
