"""What Velero does with a pod, according to its source. No test runs Velero itself."""

import copy

EXCLUDED = "backup.velero.io/backup-volumes-excludes"
INCLUDED = "backup.velero.io/backup-volumes"
_NEVER_COPIED = {"hostPath", "secret", "configMap", "projected", "downwardAPI"}


def copied(pod: dict, by_default: bool = True) -> set[str]:
    """Return the volumes that a file system backup copies, with or without --default-volumes-to-fs-backup."""
    annotations = pod["metadata"].get("annotations") or {}
    names = {volume["name"] for volume in pod["spec"].get("volumes", ()) if not _NEVER_COPIED & volume.keys()}
    if by_default:
        return names - set(annotations.get(EXCLUDED, "").split(","))
    return names & set(annotations.get(INCLUDED, "").split(","))


def copied_from_memory(pod: dict) -> set[str]:
    """Return the memory volumes that either kind of backup copies."""
    volumes = pod["spec"].get("volumes", ())
    in_memory = {volume["name"] for volume in volumes if volume.get("emptyDir", {}).get("medium") == "Memory"}
    return in_memory & (copied(pod) | copied(pod, by_default=False))


def restored(pod: dict, volumes: tuple[str, ...] = (), **helper: object) -> dict:
    """Return the pod that a restore creates. An init container waits for the files of `volumes`."""
    pod = copy.deepcopy(pod)
    pod.pop("status", None)
    pod["spec"].pop("nodeName", None)
    pod["metadata"] = {key: pod["metadata"][key] for key in ("name", "labels", "annotations") if key in pod["metadata"]}
    if volumes:
        mounts = [{"name": name, "mountPath": f"/restores/{name}"} for name in volumes]
        waiting = {"name": "restore-wait", "image": "velero", "command": ["/wait"], "volumeMounts": mounts}
        pod["spec"]["initContainers"].insert(0, waiting | helper)
    return pod
