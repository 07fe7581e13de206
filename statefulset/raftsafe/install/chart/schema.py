"""The chart's values.schema.json. Unknown keys are rejected; the API server validates what is passed through to it."""

import re
from typing import Any, Final

import msgspec

from raftsafe.install import kms_plugin, manifests
from raftsafe.install.installation import REPLACE_AFTER_PATTERN
from raftsafe.model.basic import MAX_INT
from raftsafe.model.quota import QUOTA

Schema = dict[str, Any]


def _object(properties: Schema) -> Schema:
    """Return the schema of an object that may have only these properties."""
    return {"type": ["object", "null"], "properties": properties, "additionalProperties": False}


def _map(values: Schema) -> Schema:
    """Return the schema of an object with any keys, whose values match the schema `values`."""
    return {"type": ["object", "null"], "additionalProperties": values}


def _list(items: Schema) -> Schema:
    return {"type": ["array", "null"], "items": items}


def _text(pattern: re.Pattern[str]) -> Schema:
    return {"type": "string", "pattern": f"^({pattern.pattern})$"}


def _optional(pattern: re.Pattern[str]) -> Schema:
    """Return the schema of a string that matches the pattern, or is empty or null."""
    return {"type": ["string", "null"], "pattern": f"^(|{pattern.pattern})$"}


def _or_null(schema: Schema) -> Schema:
    return {**schema, "type": [schema["type"], "null"]}


def _port(ports: range) -> Schema:
    return {"type": "integer", "minimum": ports[0], "maximum": ports[-1]}


_BOOLEAN: Final = {"type": ["boolean", "null"]}
_STRING: Final = {"type": ["string", "null"]}
_SCALAR: Final = {"type": ["string", "boolean", "integer", "null"], "minimum": -MAX_INT, "maximum": MAX_INT}
"""Text that Helm may have read as a number or a boolean, as in `--set podLabels.build=7`."""
_OBJECT: Final = {"type": ["object", "null"]}
_NAMED: Final = {"type": "object", "required": ["name"], "properties": {"name": {"type": "string"}}}
_VOLUME: Final = {"storageClass": _optional(manifests.CLASS), "storageSize": _or_null(_text(manifests.SIZE))}
_QUANTITIES: Final = _map({"type": ["string", "number", "null"]})
_POD: Final = {
    "podLabels": _map(_SCALAR),
    "podAnnotations": _map(_SCALAR),
    "nodeSelector": _map(_SCALAR),
    "tolerations": _list({"type": "object"}),
    "affinity": _object(dict.fromkeys(("nodeAffinity", "podAffinity", "podAntiAffinity"), _OBJECT)),
    "priorityClassName": _STRING,
}
_WORKLOAD: Final = {
    **_POD,
    "labels": _map(_SCALAR),
    "annotations": _map(_SCALAR),
    "topologySpreadConstraints": _list({"type": "object"}),
    "resources": _object({"requests": _QUANTITIES, "limits": _QUANTITIES}),
    "extraEnv": _list({**_NAMED, "properties": {"name": {"type": "string"}, "value": _STRING}}),
    **dict.fromkeys(("extraVolumeMounts", "extraVolumes", "extraInitContainers", "extraContainers"), _list(_NAMED)),
}
_IMAGE: Final = {
    "registry": _optional(re.compile(r"[A-Za-z0-9][A-Za-z0-9.-]*(:[0-9]+)?(/[a-z0-9._-]+)*/?")),
    "tag": {
        **_optional(re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}(@sha256:[0-9a-f]{64})?")),
        "type": ["string", "integer", "null"],
        "minimum": 0,
        "maximum": MAX_INT,
    },
    "pullPolicy": {"enum": ["Always", "IfNotPresent", "Never", "", None]},
}
_KMS: Final = {
    **_object(
        {
            **{key: msgspec.json.schema(kind) for key, kind in kms_plugin.FIELDS.items()},
            "image": {"type": "string", "minLength": 1},
            "egressPorts": {"type": "array", "items": _port(kms_plugin.PORTS)},
            "credentialEndpoints": {"type": "array", "items": _text(kms_plugin.ENDPOINT)},
        }
    ),
    "anyOf": [{"maxProperties": 0}, {"required": ["image"]}],
}
SCHEMA: Final = _object(
    {
        # For a parent chart: its global values, and the usual condition of a dependency.
        "global": {},
        "enabled": _BOOLEAN,
        "defaultsId": _STRING,
        "replicas": {"enum": [*manifests.REPLICAS, None]},
        "image": _object(_IMAGE),
        "images": _object(
            {
                name: {**_optional(manifests.IMAGE), "maxLength": manifests.MAX_IMAGE_LENGTH}
                for name in ("node", "control", "sidecar")
            }
        ),
        "imagePullSecrets": _list({**_NAMED, "type": ["object", "string"]}),
        **_VOLUME,
        **dict.fromkeys(("ephemeral", "restartWorkloads", "requirePodTokens", "strictReveal", "vaultJson"), _BOOLEAN),
        "replaceAfter": {"anyOf": [_or_null(_text(REPLACE_AFTER_PATTERN)), {"const": False}]},
        "quota": _optional(QUOTA),
        "webhookPort": _or_null(_port(manifests.PORTS)),
        "assignedUser": {"enum": [True, False, "auto", None]},
        # Helm would merge {} with the plugin of the previous release.
        "kms": {"if": {"const": False}, "else": _KMS},
        "serviceMonitor": _optional(manifests.ACCOUNT),
        "monitoring": _object({"labels": _map(_SCALAR)}),
        "namespaceOverride": _optional(manifests.DNS_LABEL),
        "createNamespace": _BOOLEAN,
        "commonLabels": _map(_SCALAR),
        "commonAnnotations": _map(_SCALAR),
        **_POD,
        "node": _object(_WORKLOAD),
        "control": _object(_WORKLOAD),
        "backup": _object(
            {
                "schedule": _optional(manifests.SCHEDULE),
                "timeZone": _optional(manifests.TIME_ZONE),
                "keep": {"type": ["integer", "null"], "minimum": 1},
                **_VOLUME,
                **_WORKLOAD,
            }
        ),
    }
)
