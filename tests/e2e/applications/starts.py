"""What pods report about their own starts, through a directory of the host.

A pod reports before it can fail, and the report outlives it, so no pod is missed for being deleted soon.
"""

from pathlib import Path
from typing import Any, Final, NamedTuple

MOUNT: Final = {"name": "starts", "mountPath": "/starts"}
VARIABLES: Final = [
    {"name": "POD_UID", "valueFrom": {"fieldRef": {"fieldPath": "metadata.uid"}}},
    {"name": "WORKLOAD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.labels['app']"}}},
]
REPORT: Final = 'echo "$POD_UID $WORKLOAD $(cat $TOKEN_FILE)" >> /starts/log'
"""How a shell script reports."""


class Start(NamedTuple):
    uid: str
    workload: str
    value: str


class Starts:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.volume: dict[str, Any] = {"name": "starts", "hostPath": {"path": str(folder), "type": "DirectoryOrCreate"}}

    def all(self) -> list[Start]:
        log = self.folder / "log"
        lines = log.read_text().split("\n")[:-1] if log.exists() else []
        return [Start(*line.split(" ", 2)) for line in lines]

    def pods(self, value: str, workload: str = "") -> set[str]:
        """Return the UIDs of the pods in which a container has ever started with this value."""
        return {each.uid for each in self.all() if each.value == value and workload in ("", each.workload)}

    def latest(self) -> dict[str, str]:
        """Return the value of each pod's last start, by UID."""
        return {each.uid: each.value for each in self.all()}
