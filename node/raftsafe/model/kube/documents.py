"""The types of a Kubernetes object, or of a part of one, as parsed from JSON or YAML."""

from collections.abc import Mapping
from typing import Any

Document = Mapping[str, Any]
"""An object that the code only reads."""
MutableDocument = dict[str, Any]
"""An object that the code builds or changes."""
