"""Defines the ConfigMap with the store's CA that injected pods mount. A pod can mount only ConfigMaps of its own
namespace, so each namespace with injected pods gets a copy.
"""

from collections.abc import Mapping
from typing import Any, Final

BUNDLE: Final = "raftsafe-ca"
KEY: Final = "ca.crt"
LABELS: Final = {"app.kubernetes.io/name": "raftsafe", "app.kubernetes.io/managed-by": "safe-control"}


def bundle(certificate: str) -> dict[str, Any]:
    """Return the ConfigMap that holds this CA certificate."""
    return {"metadata": {"name": BUNDLE, "labels": LABELS}, "data": {KEY: certificate}}


def is_outdated(config_map: Mapping[str, Any], certificate: str) -> bool:
    """Return whether an existing ConfigMap lacks this CA certificate."""
    return (config_map.get("data") or {}).get(KEY) != certificate
