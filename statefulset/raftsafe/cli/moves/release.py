"""A release, as a dry run of `helm upgrade` has rendered it. Pure."""

import base64
import json
import re
from collections.abc import Callable, Mapping
from typing import Any, Final

from raftsafe.cli.doctor.moves import references
from raftsafe.cli.doctor.moves.objects import Object, dig, dig_list
from raftsafe.cli.doctor.moves.prediction import Workload
from raftsafe.cli.input import manifest_files
from raftsafe.cli.moves.values_file import LeafPath, Values, leaves

_SUBCHART_SOURCE: Final = re.compile(r"^(?:# Source: )?[^/\s]+/charts/(\S+?)/templates/", re.MULTILINE)


class Release:
    """The output of a dry run with `-o json`. It contains secret values, so only names and paths may be printed."""

    def __init__(self, text: str) -> None:
        self.objects = manifest_files.parse(text, "Helm's output", "")
        self.document = json.loads(text)
        self.workloads = [Workload(each) for each in self.objects if each.template_path is not None]
        self.kinds = [each.kind for each in self.objects]
        """A chart can make random names, so the objects of two renderings are matched by kind and position."""
        self.values: Values = self.document.get("config") or {}
        """The user's values, without the chart's defaults."""
        self.fields = leaves([_body_with_data(each) for each in self.objects])
        """Every field of every object, by a path that starts with the object's position."""

    @property
    def name(self) -> str:
        return str(self.document["name"])

    @property
    def namespace(self) -> str:
        return str(self.document["namespace"])

    @property
    def full_name(self) -> str:
        return f"{self.namespace}/{self.name}"

    @property
    def defaults(self) -> Values:
        """The chart's own values."""
        return dig(self.document, "chart", "values") or {}

    def templates(self) -> list[bytes]:
        """Return the source of the chart's templates. Helm's output lacks those of subcharts."""
        files = dig_list(self.document, "chart", "templates")
        return [base64.b64decode(file["data"] or "") for file in files]

    def unlisted_subcharts(self) -> set[tuple[str, ...]]:
        """Return the path in the values of each subchart that is not among the chart's `dependencies`."""
        hook_paths = [str(dig(hook, "path")) for hook in dig_list(self.document, "hooks")]
        sources = "\n".join([self.document.get("manifest") or "", *hook_paths])
        subcharts = set(_SUBCHART_SOURCE.findall(sources))
        dependencies = dig_list(self.document, "chart", "metadata", "dependencies")
        listed = {each.get("alias") or each.get("name") for each in dependencies}
        return {tuple(subchart.split("/charts/")) for subchart in subcharts - listed}

    def fields_that_differ(self, other: Release) -> set[LeafPath]:
        paths = self.fields.keys() | other.fields.keys()
        return {path for path in paths if self.fields.get(path) != other.fields.get(path)}

    def referenced_secrets(self) -> set[str]:
        """Return the full names of the Secrets from which the pods take variables or files."""
        return {name for workload in self.workloads for name in workload.referenced}

    def secret(self, name: str) -> Object | None:
        """Return the Secret of this full name, if the chart writes it."""
        for each in self.objects:
            if each.kind == "Secret" and not each.is_idle_hook and references.written_by(each) == name:
                return each
        return None

    def declares(self, name: str) -> bool:
        """Return whether this deployment applies a SafeSecret of this full name."""
        applied = (each for each in self.objects if each.kind == "SafeSecret" and not each.is_idle_hook)
        return any(f"{each.namespace}/{each.name}" == name for each in applied)

    def secret_values(self, name: str) -> Mapping[str, bytes]:
        """Return what the chart writes to the Secret of this full name, which may be nothing."""
        secret = self.secret(name)
        if secret is None or secret.rendering is None:
            return {}
        return secret.rendering.values


Render = Callable[[Values], Release | None]
"""Renders the release with these additions to its values. Returns None if Helm fails."""


def _body_with_data(source: Object) -> dict[str, Any]:
    """The parser keeps a Secret's values out of its body. Put them back, so that a change to them is noticed."""
    if source.rendering is None:
        return source.body
    return source.body | {"data": source.rendering.values}
