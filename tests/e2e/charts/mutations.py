"""What other mutating webhooks do to a pod, and a pod on which each of those changes has an effect.

Every mutation first checks whether it is needed, as one must that the API server may call again.
"""

import copy
from typing import Final

from .manifests import Document, container, from_key, mount, pod_spec, secret_volume

SECRETS: Final = {
    "db": {"TENANT": b"the secret's tenant", "REGION": b"the secret's region", "LEVEL": b"the secret's level"},
    "agent": {"token": b"the agent's token"},
}
DEFAULTS: Final = {"LEVEL": "default", "COLOR": "default"}
"""The ConfigMap `defaults`."""
CONTAINERS: Final = ("keys", "whole", "copy")


def spec() -> Document:
    env = [
        from_key("TENANT", "db", "TENANT"),
        from_key("FROM_IMAGE", "db", "absent", optional=True),
        from_key("OPTIONAL", "db", "absent", optional=True),
        from_key("FORCED", "db", "LEVEL"),
        from_key("BANNED", "db", "LEVEL"),
        {"name": "URL", "value": "db://$(TENANT)/$(OPTIONAL)"},
    ]
    keys = container("keys", env=env, mounts=[mount("db", "/mnt/db")], args=["$(TENANT)", "$(TOKEN)"])
    whole = container("whole", envFrom=[{"secretRef": {"name": "db"}}])
    return pod_spec([keys, whole], [secret_volume("db", "db")])


def _append_missing(owner: Document, field: str, entry: Document, key: str = "name") -> None:
    if all(each.get(key) != entry[key] for each in owner.setdefault(field, [])):
        owner[field].append(entry)


def _add_defaults(pod: Document) -> None:
    for each in pod["containers"]:
        for name in ("TENANT", "REGION", "OPTIONAL", "FROM_IMAGE"):
            _append_missing(each, "env", {"name": name, "value": "default"})


def _prepend_defaults(pod: Document) -> None:
    source = {"configMapRef": {"name": "defaults"}}
    for each in pod["containers"]:
        if source not in each.setdefault("envFrom", []):
            each["envFrom"].insert(0, source)


def _add_variables(pod: Document) -> None:
    for each in pod["containers"]:
        _append_missing(each, "env", from_key("TOKEN", "agent", "token"))
        _append_missing(each, "env", {"name": "HEADER", "value": "$(TOKEN) for $(LEVEL)"})


def _enforce_variables(pod: Document) -> None:
    for each in pod["containers"]:
        allowed = (entry for entry in each["env"] if entry["name"] != "BANNED")
        each["env"] = [{"name": "FORCED", "value": "x"} if entry["name"] == "FORCED" else entry for entry in allowed]


def _add_volume(pod: Document) -> None:
    if all(volume["name"] != "agent" for volume in pod["volumes"]):
        pod["volumes"].append(secret_volume("agent", "agent"))
        pod["containers"][0]["volumeMounts"].append(mount("agent", "/mnt/agent"))


def _share_volume(pod: Document) -> None:
    if any(volume["name"] == "db" for volume in pod["volumes"]):
        _append_missing(pod["containers"][1], "volumeMounts", mount("db", "/mnt/shared"), "mountPath")


def _copy_container(pod: Document) -> None:
    copied = copy.deepcopy(pod["containers"][0]) | {"name": "copy"}
    copied["env"][0]["value"] = "copy"
    _append_missing(pod, "containers", copied)


MUTATIONS: Final = (
    _add_defaults,
    _prepend_defaults,
    _add_variables,
    _enforce_variables,
    _add_volume,
    _share_volume,
    _copy_container,
)
"""Each changes a pod's spec."""
