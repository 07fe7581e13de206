"""Rewrites the volumes of replaced Secrets. Pure.

The volume becomes empty, and each of its mounts becomes a read-only mount of a directory that the sidecar writes. The
kubelet's rules are in pkg/volume/secret and pkg/volume/projected.
"""

import posixpath
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

from raftsafe.control.injector import pods
from raftsafe.control.injector.annotations import PREFIX, REPLACE_SECRETS, Options, PodDenied
from raftsafe.control.injector.pods import REPLACED_VOLUME, Container, Pod
from raftsafe.control.injector.prefixes import Prefixes
from raftsafe.model.kube.documents import MutableDocument
from raftsafe.sidecar.settings.replacement import VOLUMES, Item, Volume, VolumeSource

DEFAULT_MODE: Final = 0o644
FS_GROUP_MODE: Final = 0o440
"""The permissions that the kubelet adds to each file if the pod has an fsGroup."""
_SUB_PATH_KEYS: Final = ("subPath", "subPathExpr")

_Mounts = list[tuple[Container, Mapping[str, Any]]]


def find(pod: Pod, replaced: Mapping[str, str], options: Options) -> dict[str, Volume]:
    """Return the mounted volumes that refer to replaced Secrets, by name. The kubelet ignores any that is not mounted.

    `replaced` maps each Secret to the full name of the store's secret. Raises PodDenied.
    """
    found = {}
    mounted = mounts_by_volume(pod)
    paths = {
        id(container): Prefixes(_mount_path(mount) for mount in container["volumeMounts"])
        for container in pods.containers(pod)
        if container.get("volumeMounts")
    }
    for volume in pod["spec"].get("volumes") or ():
        mounts = [mount for _, mount in mounted.get(volume["name"], ())]
        if mounts and (sources := _sources(pod, volume, replaced)):
            sub_paths = sorted({path for mount in mounts if (path := _path_in_volume(mount.get("subPath") or ""))})
            found[volume["name"]] = Volume(
                sources,
                pinned=any(map(is_pinned, mounts)),
                required_paths=tuple(_required(sub_paths, sources)) if sub_paths else (),
                mount_points=tuple(sorted(set(_mount_points(mounted[volume["name"]], paths, options)))),
            )
    return found


def mounts_by_volume(pod: Pod) -> dict[str, _Mounts]:
    """Return the mounts of each volume that has any, with their containers."""
    found: dict[str, _Mounts] = {}
    for container in pods.containers(pod):
        for mount in container.get("volumeMounts") or ():
            found.setdefault(mount["name"], []).append((container, mount))
    return found


def _projections(volume: Mapping[str, Any]) -> list[MutableDocument]:
    if body := volume.get("secret"):
        return [{"secret": {**body, "name": body.get("secretName")}}]
    return (volume.get("projected") or {}).get("sources") or []


def is_pinned(mount: Mapping[str, Any]) -> bool:
    """Return whether a container mounts only a part of a volume, which is never updated."""
    return bool(_path_in_volume(mount.get("subPath") or "") or mount.get("subPathExpr"))


def secret_names(volume: Mapping[str, Any]) -> list[str]:
    """Return the Secrets whose keys are files of the volume."""
    return [name for each in _projections(volume) if (name := (each.get("secret") or {}).get("name"))]


def _remedy(volume: Mapping[str, Any], replaced: Mapping[str, str]) -> str:
    """Say how to replace a Secret that is projected together with other sources."""
    secrets = secret_names(volume)
    if len(secrets) < len(_projections(volume)):
        return "mount it as a volume of its own"
    others = ", ".join(name for name in dict.fromkeys(secrets) if name not in replaced)
    return f"import {others} too and extend the annotation"


def _sources(pod: Pod, volume: Mapping[str, Any], replaced: Mapping[str, str]) -> tuple[VolumeSource, ...]:
    """Return the volume's sources if they are replaced Secrets. Raises PodDenied if only some are."""
    body = volume.get("secret") or volume.get("projected") or {}
    projections = _projections(volume)
    secrets = [secret for each in projections if (secret := each.get("secret") or {}).get("name") in replaced]
    if secrets and len(secrets) < len(projections):
        raise PodDenied(
            f"annotation {PREFIX}{REPLACE_SECRETS}: the volume {volume['name']} projects the Secret "
            f"{secrets[0]['name']} together with sources that are not replaced; {_remedy(volume, replaced)}, "
            "or keep this Secret and remove it from the annotation"
        )
    added_mode = 0 if pods.security_context(pod).get("fsGroup") is None else FS_GROUP_MODE

    def mode(declared: int | None) -> int:
        return next(each for each in (declared, body.get("defaultMode"), DEFAULT_MODE) if each is not None) | added_mode

    return tuple(
        VolumeSource(
            replaced[secret["name"]],
            mode(None),
            bool(secret.get("optional")),
            tuple(
                Item(item["key"], posixpath.normpath(item["path"]), mode(item.get("mode")))
                for item in secret.get("items") or ()
            ),
        )
        for secret in secrets
    )


def _path_in_volume(sub_path: str) -> str:
    """Return the file or directory that a subPath names, or "" for the whole volume."""
    parts = [part for part in sub_path.split("/") if part not in ("", ".")]
    return "/".join(parts[1:] if parts[:1] == ["..data"] else parts)


def _required(paths: Iterable[str], sources: Sequence[VolumeSource]) -> Iterator[str]:
    """Yield the paths that must exist, because no optional Secret could be meant to provide them."""
    required, optional = (
        Prefixes(f"{item.path}/" for source in sources if source.optional == is_optional for item in source.items)
        for is_optional in (False, True)
    )
    unlisted = [source for source in sources if not source.items]
    is_rest_required = not any(source.optional for source in unlisted or sources)
    for path in paths:
        if required.any_starts_with(f"{path}/") or (is_rest_required and not optional.any_starts_with(f"{path}/")):
            yield path


def _mount_path(mount: Mapping[str, Any]) -> str:
    """Return where a volume is mounted. The API server also accepts a relative path, and repeated slashes."""
    return posixpath.normpath("/" + str(mount["mountPath"]).lstrip("/"))


def _mount_points(mounts: _Mounts, paths: Mapping[int, Prefixes], options: Options) -> Iterator[str]:
    """Yield the directories in a volume on which other volumes are mounted, as the kubelet creates them. `paths` has
    the paths of all mounts of each container, by its id().
    """
    files_path = pods.resolve_path(options.path)
    for container, mount in mounts:
        if any(_path_in_volume(mount.get(key) or "") for key in _SUB_PATH_KEYS):
            continue
        root = _mount_path(mount)
        nestings = [(other, root) for other in paths[id(container)].starting_with(f"{root.rstrip('/')}/")]
        if options.has_files(container["name"]):
            # Injection adds this mount. In most images, it is also inside a volume at /var/run/secrets.
            nestings.append((files_path, pods.resolve_path(root)))
        yield from (posixpath.relpath(*pair) for pair in nestings if pair[0] != pair[1] and pods.is_within(*pair))


def rewrite_mounts(container: MutableDocument, volumes: Iterable[str]) -> None:
    """Point the container's mounts of these volumes to the sidecar's directories."""
    for mount in container.get("volumeMounts") or ():
        if mount["name"] in volumes:
            key = "subPathExpr" if mount.get("subPathExpr") else "subPath"
            directory = f"{VOLUMES}/{mount['name']}"
            mount[key] = f"{directory}/{mount[key]}" if mount.get(key) else directory
            mount.update(name=REPLACED_VOLUME, readOnly=True)


def restore_mounts(container: MutableDocument, replaced: Mapping[str, Volume] | None = None) -> None:
    """Undo rewrite_mounts(). The mounts stay read-only, as the kubelet makes those of Secrets."""
    for mount in container.get("volumeMounts") or ():
        key = "subPathExpr" if mount.get("subPathExpr") else "subPath"
        if mount["name"] == REPLACED_VOLUME and (mount.get(key) or "").startswith(f"{VOLUMES}/"):
            mount["name"], _, sub_path = mount.pop(key).removeprefix(f"{VOLUMES}/").partition("/")
            mount.update({key: sub_path} if sub_path else {})
        elif replaced and mount["name"] in replaced:
            _restore_merged_mount(mount, replaced[mount["name"]])
    if mounts := container.get("volumeMounts"):
        # A webhook that looks for its mount by the volume's name has added it a second time.
        distinct = {tuple(map(mount.get, ("name", "mountPath", *_SUB_PATH_KEYS))): mount for mount in mounts}
        container["volumeMounts"] = list(distinct.values())


def _restore_merged_mount(mount: MutableDocument, volume: Volume) -> None:
    """Remove our directory from a mount that a strategic merge has found by its path, and given its old name again."""
    directory = f"{VOLUMES}/{mount['name']}"
    for key in _SUB_PATH_KEYS:
        path = mount.get(key) or ""
        if pods.is_within(path, directory) and path not in volume.required_paths:
            sub_path = mount.pop(key).removeprefix(directory).removeprefix("/")
            mount.update({key: sub_path} if sub_path else {})


def stand_in(name: str) -> MutableDocument:
    """Return an empty volume, by which other webhooks find that the pod has a volume of this name."""
    return {"name": name, "projected": {"defaultMode": DEFAULT_MODE, "sources": []}}


def restore_all(present: Sequence[MutableDocument], replaced: Mapping[str, Volume]) -> list[MutableDocument]:
    """Return a pod's volumes with the replaced ones, except those for which another webhook has set a new source."""
    by_name = {volume["name"]: volume for volume in present}
    for name, volume in replaced.items():
        if name not in by_name or ("projected" in by_name[name] and not _projections(by_name[name])):
            by_name[name] = restore(name, volume)
        elif "projected" in by_name[name] and (merged := by_name[name].get("secret")):
            by_name[name] = {"name": name, "secret": _restore_merged_source(merged, volume.sources[0])}
    return list(by_name.values())


def _restore_merged_source(merged: MutableDocument, source: VolumeSource) -> MutableDocument:
    """Return a Secret volume's source with the fields that a strategic merge has added to its stand-in."""
    items = [item._asdict() | ({"mode": None} if item.mode == source.mode else {}) for item in source.items]
    original = {"secretName": source.secret.partition("/")[2], "optional": source.optional, "items": items}
    # The API server sets the default mode if the merge has none.
    has_mode = merged.get("defaultMode", DEFAULT_MODE) != DEFAULT_MODE
    return original | merged | ({} if has_mode else {"defaultMode": source.mode})


def restore(name: str, volume: Volume) -> MutableDocument:
    """Return a volume for which find() gives the same sources."""
    projections = [
        {
            "secret": {
                "name": source.secret.partition("/")[2],
                "optional": source.optional,
                "items": [item._asdict() for item in source.items],
            }
        }
        for source in volume.sources
    ]
    return {"name": name, "projected": {"defaultMode": volume.sources[0].mode, "sources": projections}}
