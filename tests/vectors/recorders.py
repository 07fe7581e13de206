"""Records commands, responses and volumes in the formats that tests/unit/node/test_stored.py reads."""

import base64
import contextlib
import gzip
import io
import json
import re
import shutil
import signal
import tarfile
import tempfile
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import httpx
import msgpack

from raftsafe.dev.harness import DevCluster
from raftsafe.node.backup.header import RECOVERY_KEY
from raftsafe.node.raft.log import ADD
from raftsafe.node.store import commands
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.levels import NEWEST, RELEASES
from raftsafe.node.store.store import Store

from ..unit.node.api.backups import PRIVATE
from ..unit.node.stored import COMMAND, SESSION, Opened, digest, rows
from ..waiting import poll, until

CLUSTER, NODE = "raftsafe-dev", "safe-0"
WAIT_SECONDS = 60


def _origin(index: int) -> dict[str, Any]:
    return {"rid": index.to_bytes(16, "big"), "t": 1_700_000_000_000 + index, "actor": f"node {NODE}"}


def _guard(kind: Any, store: Store, name: str) -> dict[str, Any]:
    """Return the fields that tie a leader's command to the secret as it is now."""
    if kind is commands.NoteVerified:
        return {"names": (name,)}
    record = store.get(name)
    return {"name": name} | ({"if_version": record.version} if kind is commands.Undo else {"index": record.index})


class CommandRecorder:
    """A store at the newest level, with one data key. It records the bytes of each command and of its answer."""

    def __init__(self) -> None:
        self.store = Store()
        self._steps: list[list[str]] = []
        self.apply(commands.RaiseLevel, level=NEWEST, release=RELEASES[NEWEST])
        self.apply(commands.AddKey, generation=1, wrapped=b"\1" * 64)

    def apply(self, kind: Any, **fields: Any) -> None:
        """Apply a command. For a batch, `changes` lists the fields of each put."""
        index = len(self._steps) + 1
        origin = _origin(index)
        if kind is commands.Batch:
            fields["changes"] = tuple(commands.Put(**origin | put) for put in fields["changes"])
        command = encode(kind(**origin | fields), NEWEST)
        packed = self.store.apply(index, command)
        answer = msgpack.unpackb(packed)
        text = str(answer) if answer["ok"] else f"{answer['code']}: {answer['message']}; {answer['hint']}"
        self._steps.append([command.hex(), packed.hex(), f"{kind.__struct_config__.tag}: {text}"])

    def decide(self, kind: Any, name: str, **fields: Any) -> None:
        """Apply a leader's command to the secret as it is now."""
        self.apply(kind, **_guard(kind, self.store, name), **fields)

    def story(self) -> dict[str, Any]:
        return {"limits": {}, "steps": self._steps, "sha256": digest(self.store)}


class Cluster(DevCluster):
    api_server = ""
    """If set, the URL that a node uses from its next start on."""

    def settings_of(self, name: str) -> dict[str, str]:
        return {"SAFE_API_SERVER": self.api_server} if self.api_server else {}


class NodeRecorder:
    """Sends requests to the only node of a cluster, and archives its volume."""

    def __init__(self, cluster: DevCluster) -> None:
        self._cluster = cluster
        self._data = cluster.folders.node_data(NODE)
        self._requests: list[dict[str, Any]] = []

    def request(self, method: str, path: str, body: Any = None, key: str = "", status: int = 200) -> Any:
        """Return the JSON response. A request with an idempotency `key` is recorded, and the tests retry it."""
        content = "" if body is None else json.dumps(body)
        headers = {"Content-Type": "application/json"} if content else {}
        if key:
            headers["Idempotency-Key"] = key
        answer = self._send(method, path, status, content=content, headers=headers).json()
        if key:
            stable = dict(answer) if status == 200 else {name: answer[name] for name in ("code", "detail", "hint")}
            stable.pop("grants", None)  # a retry returns the current grants
            self._requests.append(
                {"key": key, "method": method, "path": path, "body": content, "status": status, "answer": stable}
            )
        return answer

    def put(self, name: str, value: bytes, key: str = "", status: int = 200, **more: Any) -> None:
        fields = {"value": base64.b64encode(value).decode()}
        self.request("PUT", f"/v1/secrets/{name}", {"fields": fields, **more}, key, status)

    def decide(self, decisions: Iterable[tuple[Any, str, dict[str, Any]]]) -> None:
        """Commit commands that only a leader proposes, each given as its kind, its secret and its other fields.

        They are appended to the log while the node is stopped, and it commits them when it starts.
        """
        self.stop(signal.SIGTERM)
        with tempfile.TemporaryDirectory() as links:
            for name, folder in self._folders().items():
                Path(links, name).symlink_to(folder)
            with contextlib.closing(Opened(Path(links), CLUSTER)) as opened:
                first = opened.log.last_index + 1
                entries = []
                for index, (kind, name, fields) in enumerate(decisions, start=first):
                    origin = _origin(index) | {"t": time.time_ns() // 1_000_000}
                    command = encode(kind(**origin, **_guard(kind, opened.store, name), **fields), NEWEST)
                    assert msgpack.unpackb(opened.store.apply(index, command))["ok"], (kind, name)
                    entries.append(COMMAND + command)
                operations = [(ADD, first, opened.log.last_term, entries)]
                opened.wal.write(opened.wal.seal(operations), operations)
        self.start()

    def backup(self) -> bytes:
        """Add the recovery key of the tests, and return a backup."""
        self.put(RECOVERY_KEY, base64.b64encode(PRIVATE.public_key().public_bytes_raw()))
        return self._send("GET", "/v1/backup").content

    def wait_for_snapshot(self) -> None:
        until(lambda: any(self._data.glob("snapshot-*.rss")), "the node writes a snapshot", seconds=WAIT_SECONDS)

    def start(self) -> None:
        self._cluster.restart(NODE)
        until(
            lambda: self._send("GET", "/readyz"), "the node is ready", seconds=WAIT_SECONDS, ignore=httpx.TransportError
        )

    def stop(self, signal_number: int) -> None:
        self._cluster.supervisor.end(NODE, signal_number)

    def stop_and_archive(self, signal_number: int, archive: Path) -> dict[str, Any]:
        """Stop the node and archive its folders. Return what it served, and what they hold."""
        served = self._served()
        self.stop(signal_number)
        folders = self._folders()
        _pack(archive, folders)
        return {**_read(folders), "served": served, "requests": list(self._requests)}

    def _folders(self) -> dict[str, Path]:
        return {"identity": self._cluster.folders.identity, "data": self._data}

    def _send(self, method: str, path: str, status: int = 200, **more: Any) -> httpx.Response:
        transport = httpx.HTTPTransport(uds=str(self._cluster.sockets()[0]))
        with httpx.Client(transport=transport, base_url="http://node", timeout=WAIT_SECONDS) as client:
            response = poll(
                lambda: client.request(method, path, **more),
                accept=lambda answer: answer.status_code != 503,
                seconds=WAIT_SECONDS,
                pause=0.1,
            )
        assert response.status_code == status, (method, path, response.text)
        return response

    def _served(self) -> dict[str, Any]:
        """Return the node's responses by path, including the value of every version."""
        served = {path: self.request("GET", path) for path in ("/v1/secrets", "/v1/quotas")}
        for secret in served["/v1/secrets"]["secrets"]:
            path = f"/v1/secrets/{secret['name']}"
            history = served[f"{path}/history"] = self.request("GET", f"{path}/history")
            for version in [] if secret["deleted"] else history["versions"]:
                value_path = f"{path}/value?version={version['version']}"
                served[value_path] = self.request("GET", value_path)
        return served


def _read(folders: dict[str, Path]) -> dict[str, Any]:
    """Return what a stopped node's folders hold. This opens a copy, because opening a log can modify it."""
    with tempfile.TemporaryDirectory() as copy:
        for name, folder in folders.items():
            shutil.copytree(folder, Path(copy, name))
        with contextlib.closing(Opened(Path(copy), CLUSTER)) as opened:
            return {
                "raft": opened.raft(),
                "log_holds": opened.log_holds(),
                "state": opened.state(),
                "secrets": opened.secrets(),
                "answers": [[index, rid.hex(), answer.hex()] for index, rid, answer in rows(opened.store, SESSION)],
            }


def _pack(target: Path, folders: dict[str, Path]) -> None:
    """Write an archive without times or owners, so that the same files give the same bytes."""
    raw = io.BytesIO()
    with tarfile.open(fileobj=raw, mode="w", format=tarfile.USTAR_FORMAT) as archive:
        for name, folder in folders.items():
            for path in sorted(each for each in folder.iterdir() if each.is_file()):
                info = tarfile.TarInfo(f"{name}/{path.name}")
                info.size, info.mode = path.stat().st_size, 0o600
                archive.addfile(info, io.BytesIO(path.read_bytes()))
    target.write_bytes(gzip.compress(raw.getvalue(), 9, mtime=0))


def write_json(path: Path, value: Any) -> None:
    text = json.dumps(value, ensure_ascii=False, indent=1)
    # Lists of plain items on one line.
    text = re.sub(
        r"\[[^\[\]{}]*\]", lambda found: re.sub(r"\n\s*", " ", found[0]).replace("[ ", "[").replace(" ]", "]"), text
    )
    path.write_text(text + "\n", "utf-8")
