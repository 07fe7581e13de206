"""Checks a pod against its annotations. Pure.

A pod that can never start, or whose annotations contradict each other, is denied with the cause. mistakes.py denies a
pod that would start without what it asks for. A warning names what the pod's spec does not decide, or may be intended.

patch.py describes the sidecar's modes. A pod's *targets* are the containers that get the files.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from raftsafe.control.injector import hold, pod_files, pods, restart, signals, variables, vault
from raftsafe.control.injector.annotations import PREFIX, REPLACE_SECRETS, VARIABLES, Options, PartMissing, PodDenied
from raftsafe.control.injector.pods import VOLUME, Container, Pod
from raftsafe.control.injector.replacement.sources import TOO_MANY_REFERENCES
from raftsafe.control.injector.sizing import late_resources, resources
from raftsafe.sidecar.settings import replacement, route
from raftsafe.sidecar.settings.environment import SettingsError, VariableError, load
from raftsafe.sidecar.settings.render_rules import MAX_VARIABLE_BYTES

_Volumes = Mapping[str, Mapping[str, Any]]


def check(pod: Pod, options: Options, environment: Mapping[str, str]) -> None:
    """Raise PodDenied if the pod cannot be injected with these options. `environment` holds the sidecar's variables."""
    spec = pod["spec"]
    if (spec.get("os") or {}).get("name", "linux") != "linux":
        raise PodDenied(f"{PREFIX}inject: only Linux pods can be injected")
    if options.mode == "classic" and spec.get("restartPolicy", "Always") != "Always":
        raise PodDenied(
            f"annotation {PREFIX}mode: a classic sidecar prevents a Job from completing; use native or init"
        )
    if options.mode == "init" and restart.wants_restart(pod["metadata"].get("annotations")):
        raise PodDenied(
            f"annotation {PREFIX}notify: in mode init, no sidecar keeps running to detect changes; use native"
        )
    names = {container["name"] for container in pods.containers(pod)}
    if (missing := [name for name in options.containers if name not in names]) and not options.is_for_chart:
        raise PartMissing(f"annotation {PREFIX}containers: this pod has no container {', '.join(missing)}")
    if (existing := pods.volume(pod, VOLUME)) and (existing.get("emptyDir") or {}).get("medium") != "Memory":
        raise PodDenied(f"the pod already has a volume {VOLUME} that is not in memory; rename it")
    _check_mounts(pod, options)
    _check_settings(options, environment)
    variables.check(pod, options)
    if pods.sidecar(pod) is None:  # an existing sidecar has its own settings
        _check_sizes(environment)
        _check_group(pod, options)
        if pod_files.template_volumes(options) and pods.volume(pod, pod_files.TEMPLATES_VOLUME):
            raise PodDenied(f"the pod already has a volume {pod_files.TEMPLATES_VOLUME}; rename it")


def _check_mounts(pod: Pod, options: Options) -> None:
    volumes = pods.volumes_by_name(pod)
    for container in pods.targets(pod, options.containers):
        if cause := mount_obstacle(pod, container, options.path, volumes):
            raise PodDenied(f"annotation {PREFIX}path: container {container['name']} has {cause}")


def mount_obstacle(pod: Pod, container: Container, path: str, volumes: _Volumes | None = None) -> str:
    """Describe what prevents mounting the files at `path` in the container, or return "" if nothing does. A caller
    that asks about many containers passes the pod's `volumes` by name.
    """
    volumes = pods.volumes_by_name(pod) if volumes is None else volumes
    for mount in container.get("volumeMounts") or ():
        mount_path = mount["mountPath"].rstrip("/")
        if mount["name"] == VOLUME:
            continue
        if pods.is_within(mount_path, path):
            added_by_vault = mount["name"].startswith("vault-secrets")
            advice = (
                f", by Vault's injector: add the annotation {vault.STATUS}: injected to the pod"
                if added_by_vault
                else ""
            )
            return f"another volume mounted at {mount_path}{advice}"
        if pods.is_within(path, mount_path) and pods.READ_ONLY_VOLUME_TYPES & volumes.get(mount["name"], {}).keys():
            return f"a read-only volume at {mount_path}, where a directory cannot be created; choose a path outside it"
    return ""


def _check_settings(options: Options, environment: Mapping[str, str]) -> None:
    """Validate the variables with the sidecar's own parser, so that an admitted pod can start."""
    try:
        # The kubelet sets SAFE_POD only when the pod starts, so use a placeholder.
        load({**environment, "SAFE_POD": "pod"}, "init" if options.mode == "init" else "run")
    except VariableError as error:
        raise PodDenied(_with_annotation(error)) from None
    except SettingsError as error:
        raise PodDenied(str(error)) from None


def _with_annotation(error: VariableError) -> str:
    """Return the error's message, naming the annotation that sets the variable if there is one."""
    for name, variable in VARIABLES.items():
        if variable == error.variable:
            return f"annotation {PREFIX}{name}{error.detail}"
    if error.variable == replacement.VARIABLE:
        return f"annotation {PREFIX}{REPLACE_SECRETS}: a reference cannot be rewritten{error.detail}"
    return str(error)


def _check_sizes(environment: Mapping[str, str]) -> None:
    """Raise PodDenied if an annotation is too long to be passed as an environment variable."""
    for name, variable in VARIABLES.items():
        if len(f"{variable}={environment.get(variable, '')}\0".encode(errors="replace")) > MAX_VARIABLE_BYTES:
            raise PodDenied(
                f"annotation {PREFIX}{name} becomes an environment variable of the sidecar, and Linux cannot start a "
                f"program with one that exceeds {MAX_VARIABLE_BYTES} bytes; shorten it, or read templates from "
                "configmap/NAME:KEY"
            )
    if len(f"{route.VARIABLE}={environment.get(route.VARIABLE, '')}\0") > MAX_VARIABLE_BYTES:
        raise PodDenied(f"annotation {PREFIX}verify: its headers exceed {MAX_VARIABLE_BYTES} bytes; shorten them")
    if len(f"{replacement.VARIABLE}={environment.get(replacement.VARIABLE, '')}\0") > MAX_VARIABLE_BYTES:
        raise PodDenied(TOO_MANY_REFERENCES)


def _check_group(pod: Pod, options: Options) -> None:
    """Raise PodDenied unless the sidecar is a member of `file-group`. Without capabilities, a process can assign a file
    only to one of its own groups (chown(2)).
    """
    if not (text := options.environment.get("SAFE_FILE_GROUP")):
        return
    context = pods.security_context(pod)
    user = pods.sidecar_user(pod, options)
    # Without runAsGroup, the container runtime takes the primary group from the image.
    primary_groups = [context["runAsGroup"]] if "runAsGroup" in context else [0, user, pods.DEFAULT_USER]
    if int(text) not in (*primary_groups, context.get("fsGroup"), *(context.get("supplementalGroups") or ())):
        raise PodDenied(
            f"annotation {PREFIX}file-group: the sidecar is not a member of group {int(text)}; make it the fsGroup or "
            "one of the supplementalGroups of the pod"
        )


# -- warnings ------------------------------------------------------------------------------------------------------
def warnings(pod: Pod, options: Options) -> Iterator[str]:
    """Yield a warning for each thing that may not work as the pod's author expects. Call `check` first."""
    yield from _runtime_warnings(pod)
    yield from pod_files.plan_access(pod, options).warnings
    yield from _permission_warnings(pod, options)
    yield from variables.warnings(pod, options)
    if options.environment.get(VARIABLES["notify"], "").split()[:1] == ["signal"]:
        yield from signals.warnings(pod, options)
    yield from restart.warnings(pod["metadata"])
    yield from hold.warnings(pod, options)
    yield from _nested_mount_warnings(pod, options)
    if sidecar := next(filter(pods.is_ours, pods.containers(pod)), None):
        for name in pod_files.unapplied_annotations(pod, options):
            yield f"{PREFIX}{name} is not applied: this copy of a pod keeps its container {sidecar['name']}"
        yield from late_resources.warnings(pod, options)
    else:
        yield from resources.fit(pod, options).warnings
    if options.user == 0 and not (options.has_replacement and f"{PREFIX}user" not in pod["metadata"]["annotations"]):
        yield f"{PREFIX}user is 0: the sidecar runs as root, and a restricted namespace rejects the pod"
    yield from _dns_warnings(pod["spec"])


def _dns_warnings(spec: Mapping[str, Any]) -> Iterator[str]:
    """Warn if the pod may not resolve the store's Service, whose name is relative to the cluster's domain."""
    policy = spec.get("dnsPolicy") or "ClusterFirst"
    remedy = "dnsPolicy " + ("ClusterFirstWithHostNet" if spec.get("hostNetwork") else "ClusterFirst")
    searches = {domain.rstrip(".") for domain in (spec.get("dnsConfig") or {}).get("searches") or ()}
    has_cluster_domain = any(domain == "cluster.local" or f"svc.{domain}" in searches for domain in searches)
    # With `hostNetwork`, Kubernetes treats the policy ClusterFirst like Default.
    if policy == "Default" or (spec.get("hostNetwork") and policy == "ClusterFirst"):
        yield (
            "the pod uses its node's DNS; if that does not resolve Services, the sidecar cannot find the store: "
            + remedy
        )
    elif policy == "None" and not has_cluster_domain:
        yield (
            "with dnsPolicy None, the sidecar cannot find the store unless the pod's name servers resolve Services; "
            f"put the cluster's DNS server and search domains into dnsConfig, or set: {remedy}"
        )


def _runtime_warnings(pod: Pod) -> Iterator[str]:
    """Warn about a sandbox, which can keep a memory volume to itself while the kubelet resolves subPaths outside it."""
    runtime = pod["spec"].get("runtimeClassName") or ""
    if any(name in runtime for name in ("gvisor", "runsc", "kata")):
        yield (
            f"runtimeClassName {runtime}: under gVisor and Kata Containers, the sidecar may not start, or the "
            "application may find its directories empty; use the default runtime, or keep a Kubernetes Secret"
        )


def _permission_warnings(pod: Pod, options: Options) -> Iterator[str]:
    """Yield a warning for each file mode that a container cannot read, judging by the users in the pod's spec."""
    modes = {f"{PREFIX}file-mode": options.file_mode}
    for rule in options.rules:
        if rule.mode not in (None, options.file_mode):
            modes[f"{PREFIX}render: {rule.path}"] = rule.mode
    receivers = pods.targets(pod, options.containers)
    owner = pods.sidecar_user(pod, options)
    for annotation, mode in modes.items():
        for container in receivers:
            if pods.may_not_read(pod, options, container, mode, owner):
                user = pods.user(pod, container)
                user_text = "the user of its image" if user is None else f"user {user}"
                yield (
                    f"{annotation} {mode:04o}: only user {owner} can read the files, but "
                    f"container {container['name']} runs as {user_text}; use mode 0440 with an fsGroup to allow both"
                )
                break


def _nested_mount_warnings(pod: Pod, options: Options) -> Iterator[str]:
    """Warn if another mount would be inside the secrets mount in an image whose /var/run is a link to /run.

    For example, the path `/run/secrets` would contain the service account token.
    """
    path = pods.resolve_path(options.path)
    for container in pods.targets(pod, options.containers):
        for mount in container.get("volumeMounts") or ():
            below = pods.is_within(pods.resolve_path(mount["mountPath"]), path)
            if below and mount["name"] != pods.VOLUME:
                yield (
                    f"{PREFIX}path: container {container['name']} cannot start if its /var/run is a link to /run: "
                    f"{mount['mountPath']} would be inside the read-only {options.path}; choose another path"
                )
                return
