"""What happens to a random pod and its twin after their start: keys come, change and go, and containers restart."""

import contextlib
import copy
import dataclasses
import json
import random
from collections.abc import Callable, Iterator
from typing import Final

from ...lab.host import LabError
from . import manifests
from .generator import Case
from .manifests import Document, Fields
from .namespace import Pod
from .report import Report, differences

_ADDED_KEY: Final = "absent"
"""The key that the generator's optional variables, items and subPaths lack at first."""
_WITNESS: Final = "/mnt/witness"
_RESTARTS: Final = 2


def with_witness(case: Case) -> Case:
    """Give the first container a directory that gains a file when a Secret's change has reached the pod."""
    spec = copy.deepcopy(case.spec)
    items = {name: [{"key": _ADDED_KEY, "path": name}] for name in case.replaced}
    sources = [{"secret": {"name": name, "optional": True, "items": items[name]}} for name in items]
    spec["volumes"].append({"name": "witness", "projected": {"sources": sources}})
    spec["containers"][0]["volumeMounts"].append(manifests.mount("witness", _WITNESS))
    return dataclasses.replace(case, spec=spec)


def _mounted_keys(spec: Document, secret: str) -> Iterator[str]:
    """Yield the keys that a required item or a subPath needs. The manual lists their absence as a difference."""
    mounts = [mount for each in (*spec["initContainers"], *spec["containers"]) for mount in each["volumeMounts"]]
    for volume in spec["volumes"]:
        paths = [each.get("subPath") or each.get("subPathExpr") for each in mounts if each["name"] == volume["name"]]
        for source in (each.get("secret", {}) for each in volume.get("projected", {}).get("sources", [volume])):
            if paths and secret in (source.get("name"), source.get("secretName")):
                yield from filter(None, paths)
                if any(paths) or not source.get("optional"):
                    yield from (item["key"] for item in source.get("items", ()))


def _changes(case: Case, chance: random.Random) -> dict[str, Fields]:
    """Return the next content of all Secrets but one, whose files must keep their times."""
    changes: dict[str, Fields] = {}
    for name in chance.sample(list(case.replaced), len(case.replaced) - 1):
        needed = set(_mounted_keys(case.spec, name))
        kept = {key: value for key, value in case.replaced[name].items() if key in needed or chance.random() < 0.6}
        changes[name] = {key: value + chance.choice([b"", b"+"]) for key, value in kept.items()} | {_ADDED_KEY: b"new"}
    return changes


class Life:
    """Both pods have written all their reports."""

    def __init__(self, case: Case, kubelet: Pod, store: Pod) -> None:
        self._case, self._pods, self._chance = case, (kubelet, store), random.Random(case.seed)
        self._containers = [each["name"] for each in case.spec["containers"]]
        self._first = {(pod, name): pod.report(f"{name}.main") for pod in self._pods for name in self._containers}
        self.events: list[str] = []
        """What has happened, for the log."""

    def run(self) -> list[str]:
        """Return the differences of the first step that has any."""
        for pod in self._pods:
            pod.out.chmod(0o777)  # with the sticky bit, only root could remove a request
        if self._case.annotations.get("raftsafe.io/mode") != "init":  # which fetches the values once
            self._change(_changes(self._case, self._chance))
        return self._lasting(self._running_differences) or self._restart() or self._lasting(self._status_differences)

    def _change(self, changes: dict[str, Fields]) -> None:
        kubelet, store = self._pods
        documents = [manifests.secret(name, fields) for name, fields in changes.items()]
        kubelet.namespace.kubectl("replace", "--validate=false", "-f", "-", stdin="\n".join(map(json.dumps, documents)))
        store.namespace.put(changes)
        # The kubelet otherwise updates a pod's volumes once a minute.
        kubelet.namespace.kubectl("annotate", "pod", kubelet.name, "changed=true")

        def has_arrived() -> bool:
            reports = [pod.current_report(self._containers[0]) for pod in self._pods]
            return all(report.content(f"{_WITNESS}/{name}") for report in reports for name in changes)

        store.namespace.wait("both pods have the change", has_arrived)
        removed = sum(len(self._case.replaced[name].keys() - fields.keys()) for name, fields in changes.items())
        self.events.append(f"{len(changes)} Secrets change and lose {removed} keys")

    def _lasting(self, compare: Callable[[], list[str]]) -> list[str]:
        """Return the differences that remain after waiting. Neither pod is updated in one step."""
        with contextlib.suppress(LabError):
            self._pods[0].namespace.wait("both pods agree", lambda: not compare())
            return []
        return compare()

    def _differences(self, name: str, read: Callable[[Pod, str], Report]) -> list[str]:
        container = name.partition(".")[0]
        kubelet, store = (read(pod, name).since(self._first[pod, container]) for pod in self._pods)
        return [f"later, {name}: {line}" for line in differences(kubelet, store)]

    def _running_differences(self) -> list[str]:
        return [line for name in self._containers for line in self._differences(name, Pod.current_report)]

    def _restart(self) -> list[str]:
        """Restart some containers. Compare whether they start, what they see, and the next probes of all that run."""
        restarted = self._chance.sample(self._containers, _RESTARTS)
        # A startup probe runs again only in a restarted container.
        containers = self._case.spec["containers"]
        probed = [each["name"] for each in containers if each["name"] in restarted or "startupProbe" not in each]
        for pod in self._pods:
            for name in restarted:
                (pod.out / f"{name}.hook").unlink(missing_ok=True)
                pod.stop_container(name)
            for name in probed:
                (pod.out / f"{name}.probe").unlink(missing_ok=True)
        waiting, found = ([name for name in restarted if not _starts_again(pod, name)] for pod in self._pods)
        if waiting != found:
            return [f"{waiting} cannot start again with the kubelet, but {found} with the store"]
        self.events += [f"{name} {'waits' if name in waiting else 'restarts'}" for name in restarted]
        names = [name for name in self._case.reports if name.partition(".")[0] in set(self._containers) - set(waiting)]
        return self._lasting(lambda: [line for name in names for line in self._differences(name, Pod.report)])

    def _status_differences(self) -> list[str]:
        """Compare the outcomes of the probes."""
        statuses = (pod.namespace.get("pod", pod.name)["status"]["containerStatuses"] for pod in self._pods)
        kubelet, store = ({one["name"] for one in each if one["ready"]} & set(self._containers) for each in statuses)
        return [] if kubelet == store else [f"{kubelet} are ready with the kubelet, but {store} with the store"]


def _starts_again(pod: Pod, name: str) -> bool:
    """Wait until a stopped container's program runs, or the kubelet or the launcher has refused to start it."""

    def is_refused() -> bool:
        status = pod.status(name)
        has_failed = any(status[state].get("terminated", {}).get("exitCode") for state in ("state", "lastState"))
        return has_failed or status["state"].get("waiting", {}).get("reason", "").startswith("CreateContainer")

    report = pod.out / f"{name}.main"
    pod.namespace.wait(f"{name} starts or is refused", lambda: report.exists() or is_refused(), pause=1)
    return report.exists()
