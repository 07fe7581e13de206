"""docs/internals/auditing.md names every module that holds a value or the root key. Real processes are traced.

Values are traced through a put, a patch, an apply, a generation, a read, a delivery, a backup and a restore, and the
root key through the init container. Libraries, the launcher, `safe doctor`, sealed values, canaries, key rotation and
the KMS (node/keys/) are not traced. `safe doctor -f` holds the values of Secrets too, but only the names of the keys
that differ leave its gathering/renderings.py.
"""

import base64
import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
import trustme

from raftsafe.dev import programs
from raftsafe.dev.harness import DevCluster, Options

from ...checkout import ROOT, SOURCE_PATH
from ...fakes.node_rights import Api
from ...unit.docs.reading_order import listed_files
from . import tracer
from .patience import PATIENCE, poll

pytestmark = pytest.mark.slow

GENERATOR = "Traced[0-9]{24}"
"""A pattern of --generate. As a regular expression, it matches its values but not itself."""
TYPED = b"TypedPassword-7f3a9c51e2d84b60"


def spellings(value: bytes) -> list[bytes]:
    """Expressions for the bytes as they are, and at any position in base64."""
    encoded = (base64.b64encode(value[skip:])[:-4] for skip in range(3))
    return [re.escape(each) for each in (value, *encoded)]


@pytest.fixture
def trace(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[..., Callable[[], set[str]]]:
    """Traces these expressions in every process that starts later. Returns a function that lists the holders."""

    def start(*expressions: bytes) -> Callable[[], set[str]]:
        log = tmp_path / "holders"
        log.mkdir()
        shutil.copy(tracer.__file__, tmp_path / "sitecustomize.py")
        monkeypatch.setenv("PYTHONPATH", f"{tmp_path}{os.pathsep}{SOURCE_PATH}")
        monkeypatch.setenv("TRACE_PATTERN", b"|".join(expressions).hex())
        monkeypatch.setenv("TRACE_ROOT", str(ROOT))
        monkeypatch.setenv("TRACE_LOG", str(log))
        return lambda: {str(path.relative_to(log)) for path in log.rglob("*.py")}

    return start


def omitted(files: set[str]) -> list[str]:
    return sorted(files - listed_files())


def write_and_generate(safe: Callable[..., str], certificate: trustme.LeafCert, folder: Path) -> None:
    (folder / "crt").write_bytes(certificate.cert_chain_pems[0].bytes())
    (folder / "key").write_bytes(certificate.private_key_pem.bytes())
    (folder / "typed").write_bytes(TYPED)
    pair = ("--from-file", f"tls.crt={folder}/crt", "--from-file", f"tls.key={folder}/key")
    for _ in range(2):  # the second version is compared with the first
        safe("put", "demo/tls", *pair, "--for", "demo/web")
    generating = ("--generate", f"password={GENERATOR}", "--rotate-every", "30d", "--overlap", "1h")
    safe("put", "demo/db", *generating, "--for", "demo/web")
    safe("patch", "demo/db", "--from-file", f"other={folder}/typed")
    safe("rotate", "demo/db", "--now")
    fields = {"typed": TYPED.decode(), "drawn": {"generate": GENERATOR}}
    safe("apply", "-f", "-", stdin=json.dumps({"secrets": {"demo/applied": {"fields": fields}}}).encode())


def render(cluster: DevCluster, target: Path) -> None:
    env = programs.sidecar_env(
        cluster.ports, cluster.folders.ca_file, cluster.workloads["web"].token_file, target, "web"
    )
    template = {"path": "app.conf", "format": "template", "template": "{{ secret('db', 'other') }}"}
    env["SAFE_RENDER"] = json.dumps([{"path": "app.env", "format": "env", "secrets": ["db"]}, template])
    command = [*programs.command("safe-sidecar"), "init"]
    subprocess.run(command, env=programs.clean(os.environ) | env, timeout=PATIENCE, check=True)
    assert all(TYPED in (target / name).read_bytes() for name in ("app.env", "app.conf"))


def test_page_names_every_module_that_holds_a_value(trace, tmp_path: Path, memory: Path) -> None:
    certificate = trustme.CA().issue_cert("web.example")
    key_line = certificate.private_key_pem.bytes().splitlines()[1]
    secret_bytes = base64.b64decode(key_line)[-12:]
    holders = trace(GENERATOR.encode(), *spellings(TYPED), *spellings(key_line[-24:]), re.escape(secret_bytes))
    with DevCluster(Options(nodes=1, port=0, private=True, restart=False)) as cluster:

        def safe(*arguments: str, stdin: bytes = b"") -> str:
            done = cluster.safe(*arguments, stdin=stdin)
            assert done.code == 0, done.err
            return done.out

        write_and_generate(safe, certificate, tmp_path)
        assert safe("get", "demo/db", "--reveal", "--field", "other").encode().strip() == TYPED
        mount = cluster.workloads["web"].mount
        assert poll(lambda: (mount / "db" / "other").exists() and (mount / "tls" / "tls.key").exists())
        render(cluster, memory / "rendered")
        backup = str(tmp_path / "backup")
        safe("backup", "keygen", str(tmp_path / "recovery.key"))
        safe("backup", "save", backup)
        safe("backup", "verify", backup, "--recovery-key", str(tmp_path / "recovery.key"))
        safe("patch", "demo/applied", "--field", "typed", stdin=b"another value")
        safe("backup", "restore", backup, "--replace", "--yes")
    one_of_each_stage = {
        "node/raftsafe/node/writes/put_builder.py",
        "node/raftsafe/node/certificates/pem.py",
        "node/raftsafe/model/patterns.py",
        "node/raftsafe/node/delivery/secret_frames.py",
        "sidecar/raftsafe/sidecar/files/generations.py",
        "sidecar/raftsafe/sidecar/render/template.py",
        "node/raftsafe/node/backup/reader.py",
    }
    assert one_of_each_stage <= holders()
    assert not [
        file
        for file in holders()
        if file.startswith(("node/raftsafe/node/raft/", "node/raftsafe/node/store/", "node/raftsafe/node/audit/"))
    ]
    assert omitted(holders()) == []


def test_page_names_every_module_of_the_init_container_that_holds_the_root_key(trace, tmp_path: Path, memory: Path):
    (tmp_path / "api").mkdir()
    api = Api(tmp_path / "api")

    def start(pod: str) -> bytes:
        identity = memory / pod / "identity"
        identity.parent.mkdir()
        settings = {"SAFE_ACCOUNT_DIR": api.folder, "SAFE_DATA_DIR": tmp_path / pod, "SAFE_IDENTITY_DIR": identity}
        env = programs.clean(os.environ) | api.env | {name: str(path) for name, path in settings.items()}
        subprocess.run([sys.executable, "-m", "raftsafe.control", "identity"], env=env, timeout=PATIENCE, check=True)
        return (identity / "root.key").read_bytes()

    try:
        key = start("safe-0")
        holders = trace(*spellings(key))
        assert start("safe-1") == key
    finally:
        api.stop()
    assert {"statefulset/raftsafe/control/identity/folder.py", "node/raftsafe/node/crypto/identity.py"} <= holders()
    assert omitted(holders()) == []
