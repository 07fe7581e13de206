"""Makes the store and the answers of level 11, as a real node of this checkout writes them.

    python tests/vectors/make_v11.py COMMIT

Run it once, on the release that brings the level. What it writes is never written again.
"""

from __future__ import annotations

import base64
import gzip
import importlib.util
import io
import json
import re
import signal
import sys
import tarfile
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import httpx
import msgpack
from msgspec.structs import replace

from node.backup.header import RECOVERY_KEY
from node.model.attributes import NONE
from node.store import commands as c
from node.store.command_bytes import encode
from node.store.levels import RESTORED_TIMES as LEVEL
from node.store.store import Store
from statefulset.dev.harness import DevCluster, Options

HERE = Path(__file__).parent
TESTS = HERE.parent / "unit" / "node" / "test_stored.py"
BY = sys.argv[1]
UNTIL = 4_102_444_800_000
"""2100, so that no window changes its meaning soon."""


class Teller:
    """Applies commands to a store of its own and writes down their bytes and the answers."""

    def __init__(self) -> None:
        self.store = Store()
        self.steps: list[list[str]] = []

    def do(self, kind: Any, **more: Any) -> None:
        index = len(self.steps) + 1
        base = {"rid": index.to_bytes(16, "big"), "t": 1_700_000_000_000 + index, "actor": "node safe-0"}
        if kind is c.Batch:
            more["changes"] = tuple(c.Put(**base | fields) for fields in more["changes"])
        command = encode(kind(**base, **more), LEVEL)
        answer = self.store.apply(index, command)
        told = msgpack.unpackb(answer)
        says = str(told) if told["ok"] else f"{told['code']}: {told['message']}; {told['hint']}"
        self.steps.append([command.hex(), answer.hex(), f"{kind.__struct_config__.tag}: {says}"])


def content(value: bytes, **more: Any) -> dict[str, Any]:
    sealed = {"generation": 1, "write_id": value, "sealed": value * 4}
    return {"name": "demo/one", "fields": (("value", 8),), **sealed, **more}


def restores() -> Teller:
    """Batches whose restored puts have their own times."""
    t = Teller()
    t.do(c.RaiseLevel, level=LEVEL, release="0.4.0")
    t.do(c.AddKey, generation=1, wrapped=b"\1" * 64)
    restored = {"restore": True, "restored_ms": 1_700_000_000_000}
    plain = [content(b"one", **restored), content(b"two", name="demo/two", t=1000, **restored)]
    for _ in range(2):
        t.do(c.Batch, expect=(("demo/one", 0), ("demo/two", 0)), changes=plain)
    window = replace(NONE, expires_ms=UNTIL)
    t.do(
        c.Batch,
        expect=(("demo/three", 0),),
        changes=[content(b"three", name="demo/three", t=0, attributes=window, **restored)],
    )
    return t


class Story:
    """Requests to the node through its socket. Those with a key are written down."""

    def __init__(self, cluster: DevCluster) -> None:
        self._socket = str(cluster.sockets()[0])
        self.requests: list[dict[str, Any]] = []
        self.connect()

    def connect(self) -> None:
        transport = httpx.HTTPTransport(uds=self._socket)
        self._client = httpx.Client(transport=transport, base_url="http://node", timeout=20)

    def ask(self, method: str, path: str, body: Any = None, key: str = "", status: int = 200) -> Any:
        content = "" if body is None else json.dumps(body)
        headers = {"Content-Type": "application/json"} if content else {}
        if key:
            headers["Idempotency-Key"] = key
        found = self._client.request(method, path, content=content.encode(), headers=headers)
        while found.status_code == 503:
            time.sleep(0.1)
            found = self._client.request(method, path, content=content.encode(), headers=headers)
        answer = found.json()
        assert found.status_code == status, (method, path, answer)
        if key:
            kept = {name: answer[name] for name in ("code", "detail", "hint")} if status != 200 else dict(answer)
            kept.pop("grants", None)  # as they are now, whenever that is
            sent = {"key": key, "method": method, "path": path, "body": content, "status": status, "answer": kept}
            self.requests.append(sent)
        return answer

    def put(self, name: str, value: bytes, key: str = "", status: int = 200, **more: Any) -> None:
        fields = {"value": base64.b64encode(value).decode()}
        self.ask("PUT", f"/v1/secrets/{name}", {"fields": fields, **more}, key, status)

    def post(self, name: str, what: str, body: Any = None, key: str = "", status: int = 200) -> None:
        self.ask("POST", f"/v1/secrets/{name}/{what}", body, key, status)

    def restore_after_purge(self, *names: str) -> None:
        """Take a backup, purge these secrets, and restore them."""
        self.put(RECOVERY_KEY, base64.b64encode(bytes(range(32))))
        backup = self._client.get("/v1/backup")
        assert backup.status_code == 200, backup.text
        for name in names:
            self.post(name, "purge")
        headers = {"Content-Type": "application/vnd.raftsafe.backup"}
        restored = self._client.post("/v1/backup/restore", content=backup.content, headers=headers)
        assert restored.json()["restored"] == len(names), restored.text

    def served(self, *names: str) -> dict[str, Any]:
        """What the node answers now, values of all versions included: of these secrets, or of all."""
        out = {path: self.ask("GET", path) for path in ("/v1/secrets", "/v1/quotas")}
        for one in out["/v1/secrets"]["secrets"]:
            if names and one["name"] not in names:
                continue
            path = f"/v1/secrets/{one['name']}"
            out[f"{path}/history"] = self.ask("GET", f"{path}/history")
            for old in [] if one["deleted"] else out[f"{path}/history"]["versions"]:
                value = f"{path}/value?version={old['version']}"
                out[value] = self.ask("GET", value)
        return out


def level_1(s: Story) -> None:
    for number in range(1, 4):
        s.put("demo/history", b"made-up test value %d" % number, grants=["demo/web"])
    s.put("demo/deleted", b"test, deleted and kept")
    s.put("demo/purged", b"test, purged")
    s.put("demo/window", b"test", expires_ms=UNTIL)
    s.put("demo/history", b"never stored", if_version=1, key="refused at first", status=409)


def restored(s: Story, prefix: str) -> None:
    """Restore secrets that were written at different times."""
    names = [f"demo/{prefix}-{number}" for number in range(3)]
    for name in names:
        s.put(name, b"test, restored", grants=["demo/web"])
        time.sleep(0.01)
    s.restore_after_purge(*names)


def until(condition: Callable[[], Any]) -> None:
    end = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.05)


def stores(test: Any) -> dict[str, Any]:
    """One life of one node, kept twice."""
    options = Options(
        nodes=1,
        port=0,
        private=True,
        restart=False,
        settings={"SAFE_SNAPSHOT_BYTES": "65536"},
    )
    with DevCluster(options) as cluster:
        story, data = Story(cluster), cluster.folders.node_data("safe-0")
        level_1(story)
        cluster.end_workload("web")
        first = kept(cluster, story, "log-only", story.served(), signal.SIGKILL, test)
        again(cluster, story)
        restored(story, "early")
        # What it takes for a snapshot. It is refused, so the snapshot is small.
        story.put("demo/history", bytes(70_000), if_version=99, status=409)
        until(lambda: list(data.glob("snapshot-*.rss")))
        cluster.supervisor.end("safe-0", signal.SIGTERM)
        again(cluster, story)
        restored(story, "late")
        second = kept(cluster, story, "with-snapshot", story.served(), signal.SIGTERM, test)
        return {"log-only": first, "with-snapshot": second}


def again(cluster: DevCluster, story: Story) -> None:
    cluster.restart("safe-0")
    cluster.wait_ready(["safe-0"])
    story.connect()


def kept(
    cluster: DevCluster, story: Story, name: str, served: dict[str, Any], number: int, test: Any
) -> dict[str, Any]:
    """Ends the node, packs its folders and reads them."""
    cluster.supervisor.end("safe-0", number)
    data = cluster.folders.node_data("safe-0")
    print(name, {path.name: path.stat().st_size for path in data.iterdir()})
    pack(HERE / f"store_v{LEVEL}" / f"{name}.tar.gz", {"identity": cluster.folders.identity, "data": data})
    with tempfile.TemporaryDirectory() as folder:
        opened = test.Opened(test.unpacked(f"store_v{LEVEL}/{name}", Path(folder)), "raftsafe-dev")
        found = {
            "raft": opened.raft(),
            "log_holds": opened.log_holds(),
            "state": opened.state(),
            "secrets": opened.secrets(),
            "answers": [
                [index, rid.hex(), answer.hex()] for index, rid, answer in test.rows(opened.store, test.SESSION)
            ],
        }
        opened.close()
        print(name, found["raft"], found["log_holds"], [one["canary"] for one in found["secrets"]])
    return {**found, "served": served, "requests": list(story.requests)}


def pack(target: Path, folders: dict[str, Path]) -> None:
    """The same bytes for the same files."""
    raw = io.BytesIO()
    with tarfile.open(fileobj=raw, mode="w", format=tarfile.USTAR_FORMAT) as archive:
        for name, folder in folders.items():
            for path in sorted(each for each in folder.iterdir() if each.is_file()):
                info = tarfile.TarInfo(f"{name}/{path.name}")
                info.size, info.mode = path.stat().st_size, 0o600
                archive.addfile(info, io.BytesIO(path.read_bytes()))
    target.write_bytes(gzip.compress(raw.getvalue(), 9, mtime=0))


def write(path: Path, value: Any) -> None:
    text = json.dumps(value, ensure_ascii=False, indent=1)
    # Lists of plain items on one line.
    text = re.sub(
        r"\[[^\[\]{}]*\]", lambda found: re.sub(r"\n\s*", " ", found[0]).replace("[ ", "[").replace(" ]", "]"), text
    )
    path.write_text(text + "\n", "utf-8")


def main() -> None:
    found = importlib.util.spec_from_file_location("test_stored", TESTS)
    assert found is not None and found.loader is not None
    test = importlib.util.module_from_spec(found)
    sys.modules["test_stored"] = test
    found.loader.exec_module(test)
    told = restores()
    answers = {
        "why": f"Commands and answers of level {LEVEL} as {BY} packs them: [command, answer, what it says]. Both are replicated.",
        "stories": {"restores": {"limits": {}, "steps": told.steps, "sha256": test.digest(told.store)}},
    }
    write(HERE / f"answers_v{LEVEL}.json", answers)
    (HERE / f"store_v{LEVEL}").mkdir(exist_ok=True)
    expected = {
        "why": f"What {BY} answered (served, requests) and what it read from its own disk (the rest).",
        "keys": "The root key and the CAs in the archives are made up for this test and guard nothing.",
        "cluster": "raftsafe-dev",
        "stores": stores(test),
    }
    write(HERE / f"store_v{LEVEL}" / "expected.json", expected)


if __name__ == "__main__":
    main()
