"""`safe move` reads entrypoints with the real crane, from a registry on a loopback port."""

import hashlib
import json
import shutil
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from raftsafe.cli.moves.programs import Images
from raftsafe.control.injector.entrypoint import Entrypoint

from .programs import HOST, PATH, need

SERVE = Entrypoint(("/serve",), ("--all",))


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        reference = self.path.rpartition("/")[2]
        if reference not in self.server.content:
            self.send_error(404)
            return
        media_type, body = self.server.content[reference]
        self.send_response(200)
        self.send_header("Content-Type", media_type)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class Registry(ThreadingHTTPServer):
    def __init__(self):
        super().__init__((HOST, 0), Handler)
        self.content = {"": ("application/json", b"{}")}

    def add(self, kind, **document):
        media_type = f"application/vnd.oci.image.{kind}.v1+json"
        body = json.dumps({"schemaVersion": 2, "mediaType": media_type, **document}).encode()
        digest = f"sha256:{hashlib.sha256(body).hexdigest()}"
        self.content[digest] = media_type, body
        return {"mediaType": media_type, "digest": digest, "size": len(body)}

    def image(self, architecture, program="/serve", system="linux"):
        config = self.add("config", config={"Entrypoint": [program], "Cmd": ["--all"]})
        manifest = self.add("manifest", config=config, layers=[])
        return manifest | {"platform": {"os": system, "architecture": architecture}}

    def tag(self, descriptor):
        self.content["latest"] = self.content[descriptor["digest"]]
        return f"{HOST}:{self.server_port}/web:latest"

    def index(self, *images):
        return self.tag(self.add("index", manifests=images))


@pytest.fixture
def registry(tmp_path, monkeypatch):
    """crane is the only program on PATH, and has none of the user's logins."""
    need("crane")
    (tmp_path / "crane").symlink_to(shutil.which("crane", path=PATH))
    (tmp_path / "config.json").write_text("{}")
    for name in ("PATH", "HOME", "DOCKER_CONFIG"):
        monkeypatch.setenv(name, str(tmp_path))
    with Registry() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


def test_an_image_without_an_index_is_read_by_tag_and_by_digest(registry):
    image = registry.image("arm64")
    name = registry.tag(image)
    assert Images().read(name) == SERVE
    assert Images().read(f"{name}@{image['digest']}") == SERVE


@pytest.mark.parametrize("architecture", ["amd64", "s390x"])
def test_any_architecture_is_read_and_other_systems_are_ignored(registry, architecture):
    attestation = registry.image("unknown", "", "unknown")
    windows = registry.image("amd64", "serve.exe", "windows")
    assert Images().read(registry.index(attestation, windows, registry.image(architecture))) == SERVE


def test_the_nodes_decide_between_entrypoints_that_differ(registry):
    name = registry.index(registry.image("amd64", "/other"), registry.image("arm64"))
    assert Images(lambda: {"arm64"}).read(name) == SERVE
    images = Images(lambda: {"amd64", "arm64"})
    assert images.read(name) is None
    assert images.failures[name] == ["it differs between amd64 and arm64"]


def test_a_user_who_may_not_list_nodes_gets_amd64_and_a_warning(registry, capsys):
    assert Images().read(registry.index(registry.image("arm64", "/other"), registry.image("amd64"))) == SERVE
    assert "keep the pods on amd64" in capsys.readouterr().err


def test_a_mirror_may_lack_some_architectures_but_not_all(registry):
    absent = registry.image("s390x", "/other")
    del registry.content[absent["digest"]]
    assert Images().read(registry.index(absent, registry.image("amd64"))) == SERVE
    assert Images().read(registry.index(absent)) is None
