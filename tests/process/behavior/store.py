"""A store node, two sidecars and `safe`, all of one commit, and what can be seen of them after a command."""

import base64
import itertools
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from raftsafe.dev.harness import silent

from ...fakes.forked import Forking
from ...waiting import until
from ..upgrade import builds
from ..upgrade.api import Client, Refused
from ..upgrade.cluster import PATIENCE, Cluster
from .scripts import BACKUP, NAME, Command

PODS: Final = {"web": "demo", "job": "demo"}
"""The namespace of each pod."""
MARKER: Final = "marker/marker"
"""A secret of all pods. A pod gets changes in order, so once it has a new version of this, it has all earlier changes."""


@dataclass(frozen=True)
class Outcome:
    """The result of a command. The secret's state shows a difference at once, even before a pod notices it."""

    code: int
    files: dict[str, str]
    """The content of each POD:PATH."""
    value: dict[str, str]
    """The fields of the newest version. Those of a deleted secret are the ones that were last read."""
    versions: list[int]
    """The versions in the history, newest first."""
    is_on_trial: bool
    is_deleted: bool
    history: dict[str, Any] = field(compare=False, repr=False)
    """The whole response of the route, for allowed.py."""
    said: str = field(compare=False, repr=False)


NOTHING: Final = Outcome(0, {}, {}, [], False, False, {}, "")
"""The state before a script's first command."""
WAITS: Final = -1
"""Stands for the exit code of a command that waits for a canary's verdict."""
WAITING_SECONDS: Final = 15
HANGING_SECONDS: Final = 120


def _is_on_trial(history: dict[str, Any]) -> bool:
    return (history.get("canary") or {}).get("state") == "running"


class Store(Cluster):
    # The marker must not count toward a quota of demo, and a pod gets another namespace's secret only by name.
    rendered = f"all.json=json:\nmarker.json=json:{MARKER}"

    def __init__(self, source: Path, folder: Path) -> None:
        """`source` has the files of the commit."""
        commands = {name: builds.command(source, name) for name in ("safe", "safe-sidecar")}
        commands["safe-node"] = builds.python(source, source / "tests/process/behavior/node_main.py")
        folder.mkdir()
        super().__init__(builds.Build(source.name, commands), folder, silent, nodes=1)
        self._source, self._folder = source, folder
        self._numbers = itertools.count(1)
        self._name = NAME
        self._fields: dict[str, str] = {}
        self._script: list[Command] = []

    def settings_of(self, name: str) -> dict[str, str]:
        return {"SAFE_ADMIN_RATE": "100000"}

    def start(self) -> None:
        self._safe = Forking(builds.python(self._source, self._source / "tests/fakes/forked.py"))
        self._closing.callback(self._safe.stop)
        super().start()
        self._api = Client(self.access())
        self._closing.callback(self._api.close)
        for pod, namespace in PODS.items():
            self.add_workload(pod, namespace=namespace, settings={"SAFE_RENDER": self.rendered})
        self._wait_for_pods()

    def begin_script(self) -> None:
        """Remove what the last script has left. NAME gets a new meaning, because a purged name keeps its version."""
        if self._read("history"):
            self._api.call("POST", f"/v1/secrets/{self._name}/purge")
        if any(command.words[0] == "quota" for command in self._script):
            self.run(Command("quota unset demo"))
        self._script.clear()
        self._name = f"{NAME}-{next(self._numbers)}"

    def run(self, command: Command) -> Outcome:
        self._script.append(command)
        backup = self._folder / f"{Path(self._name).name}.backup"
        words = [{NAME: self._name, BACKUP: str(backup)}.get(word, word) for word in command.words]
        stdin = command.stdin.replace(NAME, self._name).encode()
        code, said = self._run_safe(command, words, stdin)
        self._wait_for_pods()
        history = self._read("history")
        if not history.get("deleted"):
            self._fields = self._read("value").get("fields", {})
        return Outcome(
            code,
            self._files(),
            self._value(),
            [each["version"] for each in history.get("versions", ())],
            _is_on_trial(history),
            history.get("deleted", False),
            history,
            said.decode(),
        )

    def _run_safe(self, command: Command, words: list[str], stdin: bytes) -> tuple[int, bytes]:
        """Return the exit code and the standard error. No canary ends here, so a wait for its verdict is cut short."""
        may_wait = command.applies_without_canary(self._value()) and _is_on_trial(self._read("history"))
        seconds = WAITING_SECONDS if may_wait else HANGING_SECONDS
        try:
            code, _, said = self._safe.run([*words, "--timeout", "60"], stdin, self.client_env(), seconds)
        except TimeoutError as error:
            if may_wait:
                return WAITS, b""
            error.add_note("\n".join([f"the last command hangs in {self._folder.name}:", *map(str, self._script)]))
            raise
        return code, said

    def _value(self) -> dict[str, str]:
        return {name: base64.b64decode(text).decode() for name, text in self._fields.items()}

    def _read(self, part: str) -> dict[str, Any]:
        """Return a part of the secret, or nothing if that is deleted or does not exist."""
        try:
            return self._api.call("GET", f"/v1/secrets/{self._name}/{part}")
        except Refused as refused:
            if refused.problem.get("code") not in ("not_found", "deleted"):
                raise
            return {}

    def _files(self) -> dict[str, str]:
        def plain(text: str) -> str:
            return text.replace(Path(self._name).name, Path(NAME).name)

        return {
            f"{pod}:{plain(path)}": plain(content.decode())
            for pod in PODS
            for path, content in sorted(self.files(pod).items())
            if Path(MARKER).name not in path
        }

    def _wait_for_pods(self) -> None:
        """Wait until each sidecar has reported the files of all changes so far."""
        body = {"fields": {"value": base64.b64encode(b"same").decode()}, "grants": ["demo/*"]}
        version = self._api.call("PUT", f"/v1/secrets/{MARKER}", body)["version"]

        def all_have_it() -> bool:
            placed = [each["placed"].get(MARKER) for each in self._api.call("GET", "/v1/sidecars")]
            return placed.count(version) == len(PODS)

        until(all_have_it, f"the pods get version {version} of {MARKER}", seconds=PATIENCE, pause=0.005)
