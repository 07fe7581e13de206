"""`safe` against nodes that are older, newer or broken: what it sends, and how it reads their responses."""

import http.server
import json
import re
import threading
from pathlib import Path

import pytest

from raftsafe.client.decoding import to_json
from raftsafe.model.api.answers import Rollout, Secret, Sidecar, Standing
from raftsafe.model.api.answers_cluster import Status

from ...fakes.answers import made

NEW = {"of_a_newer_node": [1, {"a": None}]}
SECRET = to_json(made(Secret, name="a/b", version=2, canary={"state": "paused"})) | NEW
SIDECAR = to_json(made(Sidecar, pod="p", mode="ambient", connected=True)) | NEW
STATUS = to_json(made(Status, node="safe-0", state="witness")) | NEW
WRITTEN = {"name": "a/b", "version": 1, "index": 1}


@pytest.fixture
def node(tls, make_safe):
    """Runs `safe` against one node for each answer. Returns its result, and the requests as (target, body)."""
    servers, requests = [], []

    def serve(answer):
        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                body, data = self.rfile.read(int(self.headers.get("Content-Length", 0))), json.dumps(answer).encode()
                requests.append((self.path, json.loads(body or b"null")))
                self.wfile.write(
                    b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n" % len(data) + data
                )

            do_PUT = do_POST = do_PATCH = do_GET

        servers.append(server := http.server.HTTPServer(("127.0.0.1", 0), Handler))
        server.socket = tls.server.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        return f"https://localhost:{server.server_port}"

    yield lambda line, *answers, stdin=b"": (make_safe(*map(serve, answers))(*line.split(), stdin=stdin), requests)
    for server in servers:
        server.shutdown()
        server.server_close()


@pytest.mark.parametrize(
    ("line", "answer", "key", "expected"),
    [
        ("get a/b", SECRET, None, SECRET),
        ("list", {"secrets": [SECRET], "next": None}, "secrets", [SECRET]),
        ("sidecars", [SIDECAR], "sidecars", [SIDECAR]),
        ("undelete a/b", WRITTEN | NEW, None, WRITTEN | NEW),
    ],
)
def test_json_output_is_the_original_response(node, line, answer, key, expected):
    """With the fields and enum values of a newer node, and without the fields that an older one lacks."""
    found = json.loads(node(f"{line} --json", answer)[0].text)
    assert (found[key] if key else found) == expected
    assert node(line, answer)[0].code == 0


def test_amended_pod_keeps_its_other_json_keys(node):
    pod = to_json(made(Standing, pod="p", version=1, connected=True, counts=True)) | NEW
    result, _ = node("rollout status a/b --json", to_json(made(Rollout, version=2)) | {"pods": [pod]})
    assert json.loads(result.text)["pods"] == [pod | {"reason": "behind"}]


@pytest.mark.parametrize(
    ("line", "target", "body"),
    [
        ("put a/b", "/v1/secrets/a/b", {"fields": {"value": "dg=="}, "keep_fields": True}),
        ("patch a/b --expires never", "/v1/secrets/a/b", {"expires_ms": None}),
        ("purge a/b --yes", "/v1/secrets/a/b/purge", None),
        ("get a/b", "/v1/secrets/a/b", None),
        ("list --local", "/v1/secrets?consistency=local&limit=500", None),
    ],
)
def test_request_omits_default_values(node, line, target, body):
    # A purge looks for what uses the secret.
    read_first = [("/v1/secrets/a/b", None)] if line.startswith("purge") else []
    answer = SECRET | WRITTEN | {"fields": []} if line.startswith("put") else WRITTEN
    assert node(line, answer, stdin=b"v")[1] == [*read_first, (target, body)]


@pytest.mark.parametrize(
    "wrong", [{"fields": {"hunter2": "hunter2!"}}, {"fields": "hunter2"}, {"fields": {}, "version": "hunter2"}]
)
def test_an_answer_that_cannot_be_decoded_is_not_quoted(node, wrong):
    result, _ = node("get a/b --reveal", {"name": "a/b", "version": 1} | wrong)
    assert (result.code, result.out) == (3, b"") and "hunter2" not in result.error
    assert re.search(
        r"the response from https://localhost:\d+ cannot be parsed: .*\$\.\w+.* \(invalid_answer\)", result.error
    )


def test_one_broken_node_does_not_hide_the_others(node):
    found = json.loads(node("status --json", {"node": 1}, STATUS)[0].text)
    assert [each["code"] for each in found["unreachable"]] == ["invalid_answer"]
    assert found["nodes"] == [{"server": found["nodes"][0]["server"], **STATUS}]


def test_only_the_route_table_spells_a_path():
    files = list((Path(__file__).parents[3] / "statefulset" / "raftsafe").rglob("*.py"))
    assert files
    assert [file.name for file in files if re.search(r"""["' ]/v1/""", file.read_text())] == []
