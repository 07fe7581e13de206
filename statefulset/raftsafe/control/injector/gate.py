"""Builds the *gate*: the init container that follows a native sidecar, and exits once the files are in place. Pure.

An init container that has not exited holds a pod back on every version of Kubernetes. A kubelet that restarts can skip
a probe or a hook of the sidecar.
"""

import contextlib
from collections.abc import Iterator, Mapping
from fractions import Fraction
from typing import Any, Final

from raftsafe.control.injector import pods
from raftsafe.control.injector.amounts import KINDS
from raftsafe.control.injector.annotations import parse_quantity
from raftsafe.control.injector.pods import SIDECAR, Container, Pod
from raftsafe.control.injector.workloads import TOKEN_PATH

_SCRIPT: Final = r"""trap 'exit 143' TERM
export SAFE_TARGET=%(target)s SAFE_CHECK_WAIT=5
until safe-sidecar check & wait $!; do
  grep -soE '"(missing|render|trouble)": ("[^"]+"|\{[^}]+\})' %(files)s/..status.json
  echo '"safe doctor" shows the cause and the remedy'
  SAFE_CHECK_WAIT=60
  sleep 0.2
done
if grep -sqF '"secrets":{}' %(target)s/..data/..manifest.json; then
  echo 'this pod has no secret: check its serviceAccountName and its grants, or run "safe doctor"'
else
  echo 'the secrets are in place'
fi
"""
"""Waits without a deadline. It logs the causes from the status file after five seconds, and then once a minute.

It works with the sidecar image of every release. `check` runs in the background, because a shell handles a signal only
between commands or in `wait`. SAFE_TARGET is not in the container's `env`, because that identifies a sidecar.
"""

Resources = dict[str, dict[str, str]]


def container(pod: Pod, sidecar: Container, target: str) -> dict[str, Any]:
    """Return the gate for this sidecar, which writes to the directory `target`."""
    # The API server would add its token afterwards, and then call the webhook again.
    token = [mount for mount in sidecar["volumeMounts"] if mount["mountPath"] == TOKEN_PATH]
    return {
        "name": pods.init_name(pod),
        **{key: sidecar[key] for key in ("image", "imagePullPolicy", "securityContext")},
        "command": ["sh", "-c", _SCRIPT % {"target": target, "files": pods.FILES_PATH}],
        "resources": resources_beside(pod, sidecar["resources"]),
        "volumeMounts": [*({**mount, "readOnly": True} for mount in pods.memory_mounts(sidecar)), *token],
    }


def resources_beside(pod: Pod, sidecar: Resources) -> Resources:
    """Return the smaller of the sidecar's and an application's amounts, and none where either has none.

    The gate runs only beside the sidecar, so it then never raises the pod's totals or changes its QoS class. A
    LimitRange that allows both containers also allows the smaller amounts.
    """
    chosen: Resources = {}
    for resource in sorted({resource for amounts in sidecar.values() for resource in amounts}):
        applications = (_amounts(each.get("resources") or {}, resource) for each in pod["spec"].get("containers") or ())
        largest = max(applications, key=lambda amounts: [*_sizes(amounts)], default={})
        for kind, own in _amounts(sidecar, resource).items():
            if kind in largest:
                chosen.setdefault(kind, {})[resource] = min(own, largest[kind], key=_size)
    return chosen


def _amounts(resources: Mapping[str, Any], resource: str) -> dict[str, str]:
    """Return the request and the limit for one resource, as far as they are set. A request defaults to the limit."""
    amounts = {kind: str(resources[kind][resource]) for kind in KINDS if resource in (resources.get(kind) or {})}
    return {"requests": amounts["limits"]} | amounts if "limits" in amounts else amounts


def _sizes(amounts: Mapping[str, str]) -> Iterator[Fraction]:
    return (_size(amounts[kind]) for kind in KINDS if kind in amounts)


def _size(quantity: str) -> Fraction:
    with contextlib.suppress(ValueError):
        return parse_quantity(quantity)
    return Fraction(0)  # the API server rejects the pod


def directly_after_sidecar(pod: Pod) -> Pod:
    """Return the pod with its gate where it holds back all later containers. Another webhook may have moved it."""
    inits = list(pod["spec"].get("initContainers") or ())
    names = [each["name"] for each in inits]
    if SIDECAR not in names or (name := pods.init_name(pod)) not in names:
        return pod
    if names.index(name) == names.index(SIDECAR) + 1:
        return pod
    sidecar = inits[names.index(SIDECAR)]
    gate = inits[names.index(name)]
    inits.remove(gate)
    inits.insert(inits.index(sidecar) + 1, gate)
    return {**pod, "spec": {**pod["spec"], "initContainers": inits}}
