"""Builds the JSON patch (RFC 6902) that injects the sidecar into a pod. Pure.

The patch adds a memory-backed volume for the files, a volume with the pod's token and the CA, the sidecar, and a
read-only mount in the pod's containers. It adds only what is missing, so a second review changes nothing. No secret
value enters the pod's spec.

The sidecar's *mode* is native (a sidecar container, and an init container that waits for its files), classic (an init
container and a regular container), or init (only an init container, which fetches the files once).

In native mode, the init container runs `safe-sidecar check` until it succeeds. The kubelet starts one init container
after each of its polls, which are a second apart up to Kubernetes 1.34, so the two containers cost two polls. The
alternatives have these drawbacks:

- A startup probe on the sidecar costs two polls too. From 1.35, a kubelet that restarts skips it (kubernetes#142305).
- A kubelet that restarts skips a `postStart` hook on every version. A pod that waits in a hook has no logs, and cannot
  be deleted.
- If a launcher waits in the application's container, that counts as running. Without a readiness probe the pod is
  Ready, so a rolling update deletes the working pods. A liveness probe kills it, with a back-off of up to five minutes.
- In classic mode, Jobs never complete, and changes stop when the pod begins to shut down. A policy that requires probes
  of each regular container denies the pod.

Native sidecars: https://kubernetes.io/docs/concepts/workloads/pods/sidecar-containers/

A container that has its own mount of the volume keeps it, and needs `subPath: files` to see the secrets. The volume is
an emptyDir. The descheduler therefore skips the pod unless `podProtections.defaultDisabled` lists
`PodsWithLocalStorage`, or `evictLocalStoragePods` is true. Cluster Autoscaler and Karpenter need no setting.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from raftsafe.control.injector import (
    backup_hooks,
    check_container,
    checks,
    gate,
    hold,
    mesh,
    pod_files,
    pods,
    security_context,
    variables,
)
from raftsafe.control.injector.annotations import PREFIX, STATUS, Options, PartMissing
from raftsafe.control.injector.pods import FILES_DIRECTORY, IDENTITY, SIDECAR, VOLUME, VOLUME_PATH, Pod
from raftsafe.control.injector.sizing import late_resources, resources
from raftsafe.control.injector.workloads import TOKEN_PATH, TOKEN_VOLUME
from raftsafe.install.installation import DELIVERY_AUDIENCE
from raftsafe.sidecar.settings import replacement, route

INJECTED: Final = PREFIX + "injected"
"""The label of injected pods. It lets the controller find the namespaces that need the CA without listing all pods."""
IDENTITY_PATH: Final = "/run/raftsafe/identity"
REPLACED_PATH: Final = "/run/raftsafe/replaced"
"""Where the sidecar mounts the volume for replaced Secrets."""
RESOLVER_OPTIONS: Final = "timeout:1 attempts:1"
"""The sidecar's resolv.conf(5) options. While no store node is up, a lookup of the Service falls through to external
DNS servers. If those do not respond, it takes 20 s by default, which delays reconnecting.
"""
TOKEN_SECONDS: Final = 3600
"""The token's lifetime, of which the kubelet uses 80 % before it renews. A shorter one would add load on the API
server, and expire sooner during its outages: a token may have only 20 % of its lifetime left when one begins. On
Kubernetes 1.34, sidecars with revoked tokens of 600 s and 1,200 s reconnected 26 s and 58 s after the renewal was due.
"""
_INIT_DEADLINE_SECONDS: Final = 365 * 86_400
"""The longest wait that every sidecar image accepts. An init container that gave up would fail its Job, or be restarted
only after a back-off, whereas the kubelet waits for a Secret.
"""

Operation = dict[str, Any]


@dataclass(frozen=True, slots=True)
class InjectorSettings:
    """The installation's settings, which apply to every injected sidecar."""

    image: str
    nodes: str
    """The addresses of the store nodes, as SAFE_NODES."""
    ca_config_map: str = "raftsafe-ca"
    """The ConfigMap with `ca.crt`, which the controller maintains in each namespace that needs it."""
    pull_policy: str = "IfNotPresent"
    vault_json: bool = False
    """Whether the files of Vault annotations always contain JSON, whatever their names."""
    custom_image: bool = False
    """Whether `image` may differ from this release's image, and so may contain templates."""
    pull_secrets: tuple[str, ...] = ()
    """The Secrets in the pod's namespace with which `image` is pulled."""


def patch(pod: Pod, options: Options, injector: InjectorSettings) -> list[Operation]:
    """Return the operations that inject the pod; none if it is fully injected. Raises PodDenied."""
    checks.check(pod, options, _environment(options, injector))
    operations = _set_mesh_user(pod, options)
    if pods.sidecar(pod) is None:
        if pod["spec"].get("resources") and (pod_resources := resources.fit(pod, options).pod):
            operations.append({"op": "replace", "path": "/spec/resources", "value": pod_resources})
    else:
        operations += late_resources.operations(pod, options)
    operations += _add_missing("/spec/volumes", pod["spec"].get("volumes"), _volumes(options, injector))
    init_containers, containers = _containers(pod, options, injector)
    inserted = _add_missing("/spec/initContainers", pod["spec"].get("initContainers"), init_containers, at="0")
    operations += inserted
    operations += _add_missing("/spec/containers", pod["spec"].get("containers"), containers)
    operations += _patch_applications(pod, options, len(inserted))
    mesh_annotations, mesh_operations = _bypass_mesh(pod, injector, len(inserted)) if options.bypass_mesh else ({}, [])
    operations += mesh_operations
    pull_secrets = [{"name": name} for name in injector.pull_secrets]
    operations += _add_missing("/spec/imagePullSecrets", pod["spec"].get("imagePullSecrets"), pull_secrets)
    hooks = backup_hooks.changed_annotations(pod, options)
    operations += set_metadata(pod, "annotations", {**mesh_annotations, **hooks, STATUS: "injected"})
    operations += set_metadata(pod, "labels", {INJECTED: "true"})
    return operations


# -- what is added ---------------------------------------------------------------------------------------------------
def _volumes(options: Options, injector: InjectorSettings) -> list[Operation]:
    """Return the volumes to add: one for the files, one with the token and the CA, and any for templates."""
    token = {"audience": DELIVERY_AUDIENCE, "expirationSeconds": TOKEN_SECONDS, "path": "token"}
    bundle = {"name": injector.ca_config_map, "items": [{"key": "ca.crt", "path": "ca.crt"}]}
    return [
        {"name": VOLUME, "emptyDir": {"medium": "Memory", "sizeLimit": options.size}},
        {"name": IDENTITY, "projected": {"sources": [{"serviceAccountToken": token}, {"configMap": bundle}]}},
        *pod_files.template_volumes(options),
    ]


def _containers(pod: Pod, options: Options, injector: InjectorSettings) -> tuple[list[Operation], list[Operation]]:
    """Return the init containers and the regular containers to add for the pod's mode."""
    if options.mode == "native" and any(each["name"] == SIDECAR for each in pod["spec"].get("initContainers") or ()):
        return [], []  # a reinvocation
    base = _base_container(pod, options, injector)
    flags = [replacement.ARGUMENT] if options.has_replacement else []
    init_container = {**base, "name": pods.init_name(pod), "args": ["init", *flags]}
    if options.mode == "init":
        return [init_container], []
    sidecar = {**base, "name": SIDECAR, "args": ["run", *flags], **hold.sidecar_fields(options)}
    if options.mode == "classic":
        return [{**init_container, "env": [*base["env"], {"name": "SAFE_SIDECAR_FOLLOWS", "value": "true"}]}], [sidecar]
    return [{**sidecar, "restartPolicy": "Always"}, gate.container(pod, sidecar, _target(options))], []


def _base_container(pod: Pod, options: Options, injector: InjectorSettings) -> Operation:
    """Return the fields that the injected containers share. Raises PodDenied if a template cannot be read."""
    access = pod_files.plan_access(pod, options)
    if access.denials and pods.sidecar(pod) is None:
        raise PartMissing(access.denials[0])
    settings = _environment(options, injector) | access.settings
    pod_fields = {"SAFE_POD": "metadata.name"}
    if route.VARIABLE in settings:
        pod_fields[route.ADDRESS_VARIABLE] = "status.podIP"
    return {
        "image": injector.image,
        "imagePullPolicy": injector.pull_policy,
        "command": ["safe-sidecar"],
        "env": [
            *({"name": name, "value": pods.escape(value)} for name, value in settings.items()),
            *({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}} for name, path in pod_fields.items()),
            *access.variables,
        ],
        "resources": resources.fit(pod, options).container,
        "securityContext": _security_context(pod, options, access),
        "volumeMounts": [
            {"name": VOLUME, "mountPath": VOLUME_PATH},
            {"name": IDENTITY, "mountPath": IDENTITY_PATH, "readOnly": True},
            *([{"name": pods.REPLACED_VOLUME, "mountPath": REPLACED_PATH}] if options.has_replacement else []),
            *access.mounts,
            *_automatic_token_mount(pod, access),
        ],
    }


def _automatic_token_mount(pod: Pod, access: pod_files.FileAccess) -> list[Operation]:
    """Return the mount that the API server's ServiceAccount plugin has given every container, if there is one.

    The plugin would add it to the sidecar afterwards, and that change would make the API server call the webhook again.
    """
    is_taken = any(mount["mountPath"] == TOKEN_PATH for mount in access.mounts)
    if is_taken or pod["spec"].get("automountServiceAccountToken") is False:
        return []
    generated = [
        each["name"] for each in pod["spec"].get("volumes") or () if each["name"].startswith(f"{TOKEN_VOLUME}-")
    ]
    if not generated:
        return []
    mount = {"name": generated[0], "mountPath": TOKEN_PATH, "readOnly": True}
    return [mount] if all(mount in (each.get("volumeMounts") or ()) for each in pods.containers(pod)) else []


def _environment(options: Options, injector: InjectorSettings) -> dict[str, str]:
    """Return the sidecar's variables, before `$` is escaped for the kubelet."""
    return {
        "SAFE_NODES": injector.nodes,
        "SAFE_CA_FILE": f"{IDENTITY_PATH}/ca.crt",
        "SAFE_TOKEN_FILE": f"{IDENTITY_PATH}/token",
        "SAFE_TARGET": _target(options),
        "RES_OPTIONS": RESOLVER_OPTIONS,
        **({} if options.mode == "native" else {"SAFE_DEADLINE": str(_INIT_DEADLINE_SECONDS)}),
        **options.environment,
    }


def _target(options: Options) -> str:
    """Return the directory to which the sidecar writes."""
    return f"{REPLACED_PATH}/{replacement.TARGET}" if options.has_replacement else pods.FILES_PATH


def _security_context(pod: Pod, options: Options, access: pod_files.FileAccess) -> Operation:
    """Return a security context that meets the restricted Pod Security Standard.

    https://kubernetes.io/docs/concepts/security/pod-security-standards/
    """
    user = pods.sidecar_user(pod, options)
    context: Operation = {
        "allowPrivilegeEscalation": False,
        "capabilities": {"drop": ["ALL"]},
        "readOnlyRootFilesystem": True,
        "runAsNonRoot": user != 0,
        **security_context.shared_settings(pod, options, access),
    }
    if "runAsGroup" in context or _needs_explicit_user(pod, options, access):
        context["runAsUser"] = user
    if options.group is not None:
        context["runAsGroup"] = options.group
    # On OpenShift, a security context constraint (SCC) either sets the profile for the whole pod or, like anyuid,
    # forbids it.
    if pods.SCC not in (pod["metadata"].get("annotations") or {}):
        context["seccompProfile"] = {"type": "RuntimeDefault"}
    return context


def _needs_explicit_user(pod: Pod, options: Options, access: pod_files.FileAccess) -> bool:
    """Return whether the sidecar needs an explicit `runAsUser`.

    Without one it runs as its image's user, and a platform that assigns users later can still choose another. The
    runtime may then also change its group, so the field is omitted only if the group does not matter.
    """
    users = [
        options.user,
        pods.mesh_user(pod, options),
        *(pods.user(pod, container) for container in pods.applications(pod)),
    ]
    return (
        options.custom_image
        or any(user is not None for user in users)
        or "SAFE_FILE_GROUP" in options.environment
        or options.group is not None
        # The group matters for a file that is not world-readable, and for reading one of the pod's own volumes.
        or any(mode and not mode & 0o004 for mode in (options.file_mode, *(rule.mode for rule in options.rules)))
        or any(mount["name"] != pod_files.TEMPLATES_VOLUME for mount in access.mounts)
    )


# -- how it is added -------------------------------------------------------------------------------------------------
def _add_missing(path: str, present: Any, wanted: list[Operation], at: str = "-") -> list[Operation]:
    """Return operations that add to the list at `path` each wanted entry whose name is missing. `at` is "-" to append,
    or "0" to prepend in the given order.
    """
    names = {entry.get("name") for entry in present or ()}
    missing = [entry for entry in wanted if entry["name"] not in names]
    if missing and not present:
        return [{"op": "add", "path": path, "value": missing}]
    return [{"op": "add", "path": f"{path}/{at}", "value": entry} for entry in reversed(missing)]


def _patch_applications(pod: Pod, options: Options, shifted: int) -> list[Operation]:
    """Return operations that add mounts to the pod's own containers and wrap their commands. `shifted` is the number of
    init containers that earlier operations prepend.
    """
    operations: list[Operation] = []
    receivers = set(map(id, pods.targets(pod, options.containers)))
    mount = {"name": VOLUME, "mountPath": options.path, "subPath": FILES_DIRECTORY, "readOnly": True}
    rules = variables.ContainerRules(pod, options)
    checker = check_container.name_in(options)
    for kind, offset in (("initContainers", shifted), ("containers", 0)):
        for position, container in enumerate(pod["spec"].get(kind) or ()):
            if id(container) not in receivers:
                continue
            path = f"/spec/{kind}/{position + offset}"
            operations += _add_missing(f"{path}/volumeMounts", container.get("volumeMounts"), [mount])
            if container["name"] == checker and not check_container.sees_trial_file(container, options):
                operations.append({"op": "add", "path": f"{path}/volumeMounts/-", "value": check_container.TRIAL_MOUNT})
            changed = variables.changed_fields(container, options, rules)
            for key, value in changed.items():
                if key == "volumeMounts":
                    operations += ({"op": "add", "path": f"{path}/{key}/-", "value": each} for each in value)
                else:
                    operations.append({"op": "add", "path": f"{path}/{key}", "value": value})
    return operations


def _bypass_mesh(pod: Pod, injector: InjectorSettings, shifted: int) -> tuple[dict[str, str], list[Operation]]:
    """Return the annotations and operations that let the sidecar's connections bypass a service mesh's proxy. `shifted`
    is the number of init containers that earlier operations prepend.
    """
    ports = list(dict.fromkeys(node.rpartition(":")[2].strip() for node in injector.nodes.split(",") if node.strip()))
    names = {container["name"] for container in pods.containers(pod)}
    return mesh.exclusion_annotations(names, pod["metadata"].get("annotations") or {}, ports), [
        {"op": "replace", "path": f"/spec/initContainers/{position + shifted}/args", "value": arguments}
        for position, container in enumerate(pod["spec"].get("initContainers") or ())
        if (arguments := mesh.setup_arguments(container, ports))
    ]


def _set_mesh_user(pod: Pod, options: Options) -> list[Operation]:
    """Return operations that set the user required by a mesh on containers injected before the mesh's webhook ran."""
    user = pods.mesh_user(pod, options)
    return [
        {"op": "add", "path": f"/spec/{kind}/{position}/securityContext", "value": {**context, "runAsUser": user}}
        for kind in ("initContainers", "containers")
        for position, container in enumerate(pod["spec"].get(kind) or ())
        if user
        and pods.is_injected(container)
        and (context := container.get("securityContext") or {}).get("runAsUser") != user
    ]


def set_metadata(pod: Pod, section: str, wanted: Mapping[str, str]) -> list[Operation]:
    """Return operations that set the wanted entries in the pod's "labels" or "annotations", where they differ.

    Even an injected pod may lack them, if it is a copy (`kubectl debug --copy-to`). A JSON pointer escapes "/" as "~1"
    (RFC 6901).
    """
    present = pod["metadata"].get(section)
    if not present:
        return [{"op": "add", "path": f"/metadata/{section}", "value": dict(wanted)}]
    return [
        {"op": "add", "path": f"/metadata/{section}/{key.replace('/', '~1')}", "value": value}
        for key, value in wanted.items()
        if present.get(key) != value
    ]
