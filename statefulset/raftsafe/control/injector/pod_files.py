"""Gives the sidecar access to the pod's files that annotations name: templates, and the pid file for a signal. Pure.

An annotation gives the path that the pod's containers see, and the sidecar gets the same mount, read-only. If that
mount would hide a part of the sidecar's image, it is moved below RELOCATED_MOUNTS and the path is rewritten, so that no
container can replace the sidecar's programs.

Templates named as `configmap/NAME:KEY` get a volume that only the sidecar mounts. The kubelet reads the ConfigMaps, so
the injector needs no access to them.

A *source* is the mount through which one of the pod's containers sees such a file.
"""

import functools
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from raftsafe.control.injector import pods
from raftsafe.control.injector.annotations import PREFIX, VARIABLES, Options, check_growth
from raftsafe.control.injector.pods import Container, Pod
from raftsafe.sidecar.settings import notify_rule, render_rules
from raftsafe.sidecar.settings.render_rules import RenderRule

RELOCATED_MOUNTS: Final = "/run/raftsafe/pod"
TEMPLATES_VOLUME: Final = "raftsafe-templates"
_PROVIDED_PATHS: Final = (
    "/opt/raftsafe",
    "/run/raftsafe",
    "/dev",
    "/proc",
    "/etc/hostname",
    "/etc/hosts",
    "/etc/resolv.conf",
)
"""The paths at which the sidecar may have files without a mount from the pod. A custom image keeps its templates in the
first.
"""
_RESERVED_PATHS: Final = (
    *_PROVIDED_PATHS,
    *("/bin", "/lib", "/lib64", "/sbin", "/sys", "/usr", "/var", "/run/secrets", "/etc/ssl", "/etc/passwd"),
    *("/etc/group", "/etc/nsswitch.conf", "/etc/host.conf", "/etc/gai.conf", "/etc/ld.so.cache", "/etc/ld.so.preload"),
)
"""The sidecar's paths that a mount from the pod must not overlap."""


@dataclass(slots=True)
class FileAccess:
    """What the sidecar needs in order to read the pod's files."""

    mounts: list[dict[str, Any]] = field(default_factory=list)
    variables: list[dict[str, Any]] = field(default_factory=list)
    """The environment variables that the mounts' subPathExpr fields reference."""
    settings: dict[str, str] = field(default_factory=dict)
    """The SAFE_* variables in which a path was rewritten."""
    warnings: list[str] = field(default_factory=list)
    denials: list[str] = field(default_factory=list)
    """The reasons why the pod could never start."""
    mistakes: list[str] = field(default_factory=list)
    """The reasons why the sidecar could never send its signal."""
    mount_paths: dict[tuple[str, str], str] = field(default_factory=dict)
    """The sidecar's path for each copied mount, by the original's container name and mountPath."""


class _Source(NamedTuple):
    """The mount through which a container sees a file."""

    container: Container
    mount: Mapping[str, Any]
    rest: str
    """The file's path after the mount path: either "" or with a leading slash."""

    @property
    def sub_path(self) -> str:
        """The mount's subPath or subPathExpr, or "" if the whole volume is mounted."""
        return str(self.mount.get("subPath") or self.mount.get("subPathExpr") or "")

    @property
    def path_in_volume(self) -> str:
        """The file's path in the volume, with a leading slash."""
        # The temporary prefix keeps `resolve_path` from treating a /var/run inside the volume as a link.
        return pods.resolve_path(f"/volume/{self.sub_path}{self.rest}").removeprefix("/volume")


class _Files(NamedTuple):
    """What the pod's spec says about the files of a read-only volume."""

    items: Mapping[str, Mapping[str, Any]]
    """By their paths below /volume."""
    others: set[str]
    """The files of projections that have no items, such as a service account token."""
    has_all_keys: bool


class _Volumes:
    """A pod's volumes as the sidecar would see them. Each is read once, however many containers mount it."""

    def __init__(self, pod: Pod, options: Options) -> None:
        self._pod = pod
        self._options = options
        self._by_name = pods.volumes_by_name(pod)
        self._files: dict[str, _Files] = {}

    @functools.cached_property
    def reader(self) -> int:
        """The sidecar's user."""
        return pods.sidecar_user(self._pod, self._options)

    def of(self, source: _Source) -> Mapping[str, Any]:
        return self._by_name.get(source.mount["name"], {})

    def item(self, source: _Source) -> Mapping[str, Any] | None:
        """Return the item of a read-only volume that provides the file. Return {} if the file may exist without being
        listed, and None if it cannot exist.
        """
        # The path depends on variables, so it is not known here.
        if source.mount.get("subPathExpr"):
            return {}
        if (name := source.mount["name"]) not in self._files:
            self._files[name] = _list_files(self.of(source))
        # The kubelet keeps the files of such a volume in `..data`, and links to them from its root.
        files = self._files[name]
        path = source.path_in_volume.removeprefix("/").removeprefix("..data/")
        may_be_key = files.has_all_keys and path and "/" not in path
        return files.items.get(f"/volume/{path}", {} if may_be_key or path in files.others else None)

    def file_mode(self, source: _Source) -> int:
        """Return the file's permissions, as far as the pod's spec determines them."""
        volume = self.of(source)
        for kind in pods.READ_ONLY_VOLUME_TYPES & volume.keys():
            return int((self.item(source) or {}).get("mode", volume[kind].get("defaultMode", 0o644)))
        return 0o644


def plan_access(pod: Pod, options: Options) -> FileAccess:
    """Return the mounts and settings that the sidecar needs for the pod's files. Validate its settings first."""
    access = FileAccess()
    pod_volumes = _Volumes(pod, options)
    rules = tuple(
        rule._replace(template_file=_mount_template(pod, options, rule, access, pod_volumes)) for rule in options.rules
    )
    if volumes := template_volumes(options):
        access.mounts.append({"name": TEMPLATES_VOLUME, "mountPath": render_rules.CONFIG_MAPS, "readOnly": True})
    if volumes or rules != options.rules:  # as plain paths, which the sidecar reads
        access.settings["SAFE_RENDER"] = render_rules.unparse(rules)
    text = options.environment.get("SAFE_NOTIFY", "")
    notify = notify_rule.parse(text)
    if notify and notify.kind == "signal" and notify.target.startswith("/") and options.mode != "init":
        access.settings["SAFE_NOTIFY"] = text.replace(
            notify.target, _mount_pid_file(pod, options, notify.target, access, pod_volumes), 1
        )
    return access


def unapplied_annotations(pod: Pod, options: Options) -> Iterator[str]:
    """Yield the annotations, without their prefix, that differ from the settings of a sidecar that the pod has."""
    if sidecar := next(filter(pods.is_ours, pods.containers(pod)), None):
        present = {entry["name"]: entry.get("value", "") for entry in sidecar.get("env") or ()}
        wanted = {**options.environment, **plan_access(pod, options).settings}
        for name, variable in VARIABLES.items():
            is_annotated = PREFIX + name in (pod["metadata"].get("annotations") or {})
            if is_annotated and variable in wanted and present.get(variable) != pods.escape(wanted[variable]):
                yield name


def template_volumes(options: Options) -> list[dict[str, Any]]:
    """Return the volume for templates from ConfigMaps, if there are any.

    The ConfigMaps are not optional. The kubelet therefore reports a missing one in an Event, starts the pod once it
    exists, and keeps the files of a running pod if it is deleted.
    """
    items: dict[str, list[dict[str, str]]] = {}
    for name, key in dict.fromkeys(
        filter(None, (render_rules.config_map(rule.template_file) for rule in options.rules))
    ):
        items.setdefault(name, []).append({"key": key, "path": f"{name}/{key}"})
    sources = [{"configMap": {"name": name, "items": keys}} for name, keys in items.items()]
    return [{"name": TEMPLATES_VOLUME, "projected": {"sources": sources}}] if sources else []


def _mount_template(pod: Pod, options: Options, rule: RenderRule, access: FileAccess, volumes: _Volumes) -> str:
    """Add the mount for a rule's template file, or a warning or denial, to `access`. Return the sidecar's path for
    it.
    """
    path = rule.template_file
    subject = f"{PREFIX}render: {rule.path}: the template {rule.template_file[:100]}"
    # An inline template needs no mount, and one from a ConfigMap gets its own volume.
    if not path or render_rules.config_map(path):
        return path
    sources = list(_find_sources(pod, options, path))
    causes = [_why_unreadable(pod, volumes, source) or _why_unexpandable(source) for source in sources]
    if usable := [source for source, cause in zip(sources, causes, strict=True) if not cause]:
        # 0o004 is the permission for other users to read.
        if not volumes.file_mode(usable[0]) & 0o004 and "fsGroup" not in pods.security_context(pod):
            access.warnings.append(f"{subject} is not world-readable; set an fsGroup if the pod does not start")
        return _add_mount(_choose_source(usable, subject, access), access)
    # No usable volume has the file, but the sidecar's own container may.
    if options.custom_image or any(pods.is_within(pods.resolve_path(path), directory) for directory in _PROVIDED_PATHS):
        access.warnings.append(f"{subject} is read from the sidecar's own container; the pod waits until it exists")
    else:
        cause = (
            causes[0] if causes else "is not in a volume that a container mounts, and the sidecar cannot read images"
        )
        access.denials.append(
            f"annotation {subject} {cause}; use configmap/NAME:KEY, or write it inline in the annotation"
        )
    return path


def _mount_pid_file(pod: Pod, options: Options, path: str, access: FileAccess, volumes: _Volumes) -> str:
    """Add the mount for a pid file, or a mistake, to `access`, and return the sidecar's path for it."""
    subject = f"{PREFIX}notify: the pid file {path[:100]}"
    writable = [
        candidate
        for candidate in _find_sources(pod, options, path)
        if not pods.READ_ONLY_VOLUME_TYPES & volumes.of(candidate).keys()
    ]
    cause = "is not in a writable volume that a container mounts"
    if writable:
        source = _choose_source(writable, subject, access)
        # The sidecar starts first, and the kubelet creates a directory for a subPath that does not exist yet.
        may_not_exist = source.sub_path and (not source.rest or _init_container_may_create(pod, source))
        if may_not_exist and source.mount.get("subPath"):
            # Mount the whole volume instead, so that the kubelet creates nothing.
            whole_volume = {"name": source.mount["name"], "mountPath": f"{RELOCATED_MOUNTS}/pid"}
            return _add_mount(_Source(source.container, whole_volume, source.path_in_volume), access)
        cause = (
            "is in a subPathExpr that may not exist when the sidecar starts"
            if may_not_exist
            else _why_unexpandable(source)
        )
        if not cause:
            return _add_mount(source, access)
    access.mistakes.append(f"annotation {subject} {cause}, so no signal is sent; use an emptyDir, or name the process")
    return path


def _init_container_may_create(pod: Pod, source: _Source) -> bool:
    """Return whether an init container may create the subPath that `source` mounts, because it mounts the same volume
    with another subPath or with none.
    """
    mounts = [mount for container in pod["spec"].get("initContainers") or () for mount in _own_mounts(container)]
    return any(
        mount["name"] == source.mount["name"] and _Source({}, mount, "").sub_path != source.sub_path for mount in mounts
    )


def _own_mounts(container: Container) -> list[Mapping[str, Any]]:
    """Return the container's mounts, except for those that injection added."""
    mounts = container.get("volumeMounts") or ()
    return [] if pods.is_injected(container) else [mount for mount in mounts if mount["name"] != pods.VOLUME]


def _find_sources(pod: Pod, options: Options, path: str) -> Iterator[_Source]:
    """Yield each container's innermost mount that contains `path`. Containers named in the annotation come first, and
    regular containers come before init containers.
    """
    path = pods.resolve_path(path)
    ordered = [*(pod["spec"].get("containers") or ()), *(pod["spec"].get("initContainers") or ())]
    for container in sorted(ordered, key=lambda candidate: not options.has_files(candidate["name"])):
        mounts = {pods.resolve_path(mount["mountPath"]): mount for mount in _own_mounts(container)}
        if enclosing := [mount_path for mount_path in mounts if pods.is_within(path, mount_path)]:
            innermost = max(enclosing, key=len)
            yield _Source(container, mounts[innermost], path.removeprefix(innermost.rstrip("/")))


def _choose_source(sources: list[_Source], subject: str, access: FileAccess) -> _Source:
    """Return the first source, and add a warning if the containers see different files."""
    first = sources[0]
    if len({(source.mount["name"], source.path_in_volume) for source in sources}) > 1:
        access.warnings.append(f"{subject} differs between containers; the one in {first.container['name']} is used")
    return first


def _why_unreadable(pod: Pod, volumes: _Volumes, source: _Source) -> str:
    """Return why the sidecar cannot read a template from `source` before other containers start, or "" if it may."""
    name = source.mount["name"]
    volume = volumes.of(source)
    pvc_spec = ((volume.get("ephemeral") or {}).get("volumeClaimTemplate") or {}).get("spec")
    # An ephemeral volume starts empty too, unless it has a data source or binds an existing volume.
    if "emptyDir" in volume or (
        pvc_spec and not {"dataSource", "dataSourceRef", "volumeName", "selector"} & pvc_spec.keys()
    ):
        return (
            f"is in the volume {name}, which is still empty when it is read: the sidecar starts before all other "
            "containers"
        )
    # The pod's spec does not show which files any other kind of volume has.
    if not pods.READ_ONLY_VOLUME_TYPES & volume.keys():
        return ""
    if volumes.item(source) is None:
        return f"is not among the files of the volume {name}"
    user = volumes.reader
    # 0o044 is the permission for the group and for other users to read.
    if not volumes.file_mode(source) & 0o044 and user != 0 and "fsGroup" not in pods.security_context(pod):
        return f"has a mode that prevents the sidecar's user {user} from reading it, and the pod has no fsGroup"
    return ""


def _list_files(volume: Mapping[str, Any]) -> _Files:
    (kind,) = pods.READ_ONLY_VOLUME_TYPES & volume.keys()
    items: dict[str, Mapping[str, Any]] = {}
    others: set[str] = set()
    has_all_keys = False
    # Treat a plain volume like a projected one with a single source.
    for projection in volume[kind].get("sources") or () if kind == "projected" else [{kind: volume[kind]}]:
        for name, body in projection.items():
            if name not in ("configMap", "secret", "downwardAPI"):
                # Other projections, such as a service account token, name their single file in a field of their own.
                others.update(value for value in body.values() if isinstance(value, str))
            elif not body.get("items") and name != "downwardAPI":
                has_all_keys = True
            for item in body.get("items") or ():
                items.setdefault(pods.resolve_path(f"/volume/{item['path']}"), item)
    return _Files(items, others, has_all_keys)


def _why_unexpandable(source: _Source) -> str:
    """Return why the mount's subPathExpr cannot be expanded in the sidecar, or "" if it can."""
    declared = {variable["name"] for variable in source.container.get("env") or ()}
    missing = [name for name in pods.references(source.mount.get("subPathExpr") or "") if name not in declared]
    return f"is in a subPathExpr with $({missing[0][:40]}), which is not in the container's `env`" if missing else ""


def _add_mount(source: _Source, access: FileAccess) -> str:
    """Add a copy of the source's mount to `access` unless it has one, and return the file's path in the sidecar."""
    key = source.container["name"], source.mount["mountPath"]
    if key not in access.mount_paths:
        mount_path = pods.resolve_path(source.mount["mountPath"])
        number = len(access.mounts)
        if any(pods.overlap(mount_path, taken) for taken in (*_RESERVED_PATHS, *access.mount_paths.values())):
            mount_path = f"{RELOCATED_MOUNTS}/{number}{mount_path.removeprefix(RELOCATED_MOUNTS).rstrip('/')}"
        mount = {"name": source.mount["name"], "mountPath": mount_path, "readOnly": True}
        if source.mount.get("subPath"):
            mount["subPath"] = source.sub_path
        elif source.sub_path:
            mount["subPathExpr"] = _copy_expression(source, f"MOUNT{number}_", access)
        access.mounts.append(mount)
        access.mount_paths[key] = mount_path
    return access.mount_paths[key] + source.rest


def _copy_expression(source: _Source, prefix: str, access: FileAccess) -> str:
    """Copy the variables that the source's subPathExpr needs to `access`, and return the rewritten expression. They get
    `prefix`, so that none can override a setting of the sidecar.
    """
    needed = set(pods.references(source.sub_path))
    copied = []
    for variable in reversed(source.container.get("env") or ()):  # a value refers to the variables before it
        if variable["name"] in needed:
            needed.update(pods.references(variable.get("value") or ""))
            copied.append(variable)
    names = {variable["name"] for variable in copied}
    for variable in reversed(copied):
        value = {"value": pods.prefix_references(variable["value"], prefix, names)} if variable.get("value") else {}
        access.variables.append({**variable, "name": prefix + variable["name"], **value})
    copied_bytes = sum(len(variable["name"]) + len(variable.get("value") or "") for variable in access.variables)
    check_growth(copied_bytes, "the sidecar's copies of the variables in each subPathExpr")
    return pods.prefix_references(source.sub_path, prefix, names)
