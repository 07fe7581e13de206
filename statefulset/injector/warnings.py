"""What a pod that is admitted will not get, or not as its author may expect. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from statefulset.injector import checks, pod_files, pods, restart, variables
from statefulset.injector.annotations import PREFIX, VARIABLES, Options
from statefulset.injector.expansion import literal
from statefulset.injector.pods import Pod


def warnings(pod: Pod, options: Options) -> Iterator[str]:
    """Of a pod that has passed the checks."""
    access = pod_files.access(pod, options)
    yield from access.warnings
    yield from _unreadable(pod, options)
    yield from variables.warnings(pod, options)
    yield from _follow_ups(pod, options)
    yield from restart.warnings(pod["metadata"])
    yield from _nested(pod, options)
    for container in pods.targets(pod, options.plain_containers) if options.plain_path else ():
        if cause := checks.plain_obstacle(pod, container, options.plain_path):
            yield f"container {container['name']} has no files in {options.plain_path}: it has {cause}"
    if present := pods.sidecar(pod):
        has = {each["name"]: each.get("value", "") for each in present.get("env") or ()}
        wanted = {**options.environment, **access.settings}
        for name, variable in VARIABLES.items():
            if variable in wanted and has.get(variable) != literal(wanted[variable]):
                yield f"{PREFIX}{name} is not applied: the pod has a container {present['name']} with other settings"
    if options.user == 0:
        yield f"{PREFIX}user is 0: the sidecar runs as root and a restricted namespace refuses the pod"
    names = pod["spec"].get("dnsPolicy") or "ClusterFirst"
    if names == "Default" or (pod["spec"].get("hostNetwork") and names == "ClusterFirst"):
        yield (
            "the pod uses its node's DNS; if that does not know Services the sidecar cannot find the store: dnsPolicy "
            + ("ClusterFirstWithHostNet" if pod["spec"].get("hostNetwork") else "ClusterFirst")
        )


def _unreadable(pod: Pod, options: Options) -> Iterator[str]:
    """Files that a container cannot read, as far as the pod says who it runs as."""
    modes = {f"{PREFIX}file-mode": options.file_mode}
    for rule in options.rules:
        if rule.mode not in (None, options.file_mode):
            modes[f"{PREFIX}render: {rule.path}"] = rule.mode
    for what, mode in modes.items():
        for container in pods.targets(pod, options.receivers):
            if pods.may_not_read(pod, options, container, mode):
                user = pods.user(pod, container)
                whose = "the user of its image" if user is None else f"user {user}"
                yield (
                    f"{what} {mode:04o}: only user {pods.sidecar_user(pod, options)} can read, and container "
                    f"{container['name']} runs as {whose}; mode 0440 with an fsGroup of the pod lets both"
                )
                break


def _follow_ups(pod: Pod, options: Options) -> Iterator[str]:
    """Why the application is not notified or verified, as far as the pod says it (kill(2): the same user)."""
    kinds = {name: options.environment.get(VARIABLES[name], "none").split()[0] for name in ("notify", "verify")}
    if options.mode == "init":
        for name in (name for name, kind in kinds.items() if kind != "none"):
            yield f"{PREFIX}{name} has no effect: in mode init no sidecar stays to see a change; use native"
    elif kinds["notify"] == "signal":
        users = {pods.user(pod, each) for each in pod["spec"]["containers"] if each["name"] not in pods.OURS}
        ours = pods.sidecar_user(pod, options)
        if not pod["spec"].get("shareProcessNamespace") and not pod["spec"].get("hostPID"):
            yield f"{PREFIX}notify: a signal reaches no other container unless the pod has shareProcessNamespace: true"
        elif not users & {None, ours}:
            yield f"{PREFIX}notify: user {ours} may signal no container of this pod; set {PREFIX}user"


def _nested(pod: Pod, options: Options) -> Iterator[str]:
    """Mounts below ours by way of a link, which depends on the image: `/run/secrets` and the service account token."""
    for container in pods.targets(pod, options.containers):
        for mount in container.get("volumeMounts") or ():
            below = pods.within(pods.resolved(mount["mountPath"]), pods.resolved(options.path))
            if below and mount["name"] != pods.VOLUME:
                yield (
                    f"{PREFIX}path: container {container['name']} cannot start if its /var/run is a link to /run: "
                    f"{mount['mountPath']} would be inside the read-only {options.path}; choose another path"
                )
                return
