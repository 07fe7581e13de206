"""The sample application of `safe dev --demo` with its provider, and the commands that the demo prints."""

import contextlib
import http.client
import signal
import subprocess
import threading
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftsafe.dev import demo, run, sample_app, sample_provider, view
from raftsafe.dev.harness import Options
from raftsafe.sidecar.wire.names import MAX_SECRET_BYTES
from raftsafe.terminal import signals

pytestmark = pytest.mark.extended

KEYS = (b"the old one", b"the newer one")


@pytest.fixture(scope="module")
def provider_port():
    with sample_provider.serving(KEYS) as port:
        yield port


def health(application: sample_app.Application) -> tuple[int, str]:
    threading.Thread(target=application.handle_request).start()
    with contextlib.closing(http.client.HTTPConnection(*application.server_address, timeout=60)) as connection:
        connection.request("GET", "/healthz")
        response = connection.getresponse()
        return response.status, response.read().decode()


def test_health_and_the_log_follow_the_file_and_show_no_value(provider_port: int, tmp_path: Path, capsys) -> None:
    file = tmp_path / "key"
    cases = [
        (KEYS[0], 200, "web read a key (11 bytes): accepted"),
        (b"the odd one", 503, "web read a key (11 bytes): REFUSED"),
        (KEYS[1][:-1], 503, "web read a key (12 bytes): REFUSED"),
        (b"\xff\r\n\0", 503, "web read a key (4 bytes): REFUSED"),
        (b"", 503, "web read a key (0 bytes): REFUSED"),
        (b"x" * MAX_SECRET_BYTES, 503, "web read a key (1048576 bytes): REFUSED"),
        (None, 503, "web has no key"),
        (KEYS[1], 200, "web read a key (13 bytes): accepted"),
    ]
    with sample_app.Application("web", 0, file, provider_port) as application:
        for key, status, line in cases:
            file.unlink() if key is None else file.write_bytes(key)
            assert health(application) == (status, f"{line}\n")
            application.service_actions()
            application.service_actions()
            assert tuple(capsys.readouterr()) == (f"{line}\n", "")


def test_a_key_that_could_not_be_tried_is_not_healthy(tmp_path: Path) -> None:
    (tmp_path / "key").write_bytes(KEYS[0])
    with (
        sample_provider._Provider(KEYS) as provider,
        sample_app.Application("web", 0, tmp_path / "key", provider.server_address[1]) as application,
    ):
        threading.Thread(target=lambda: provider.get_request()[0].close()).start()
        assert health(application) == (503, "web read a key (11 bytes): the provider does not respond\n")


def test_the_printed_variables_can_be_pasted_whatever_the_paths(tmp_path: Path) -> None:
    safe, folder = tmp_path / "it's a $venv" / "safe", tmp_path / "a b" / "raftsafe-dev-1"
    safe.parent.mkdir()
    safe.touch(0o755)
    cluster = SimpleNamespace(names=("safe-0",), folders=SimpleNamespace(path=folder))
    lines = demo.how_to(cluster, Path("/the/default"), str(safe)).splitlines()
    (export,) = (line for line in lines if line.startswith("  export "))
    script = f"{export}; command -v safe; printenv DEMO SAFE_DEV_MEMORY"
    shown = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=True).stdout
    assert shown.splitlines() == [str(safe), str(folder), str(folder.parent)]
    assert '  safe put demo/payments < "$DEMO/new.key"' in lines
    assert "SAFE_DEV_MEMORY" not in demo.how_to(cluster, folder, str(safe))


def test_the_instructions_are_the_last_lines_of_a_log(monkeypatch, capsys):
    snapshot = view.Snapshot({"safe-0": None}, {"safe-0": "process 1"}, {"web-1": None}, secrets=(), more=False)

    def snapshots(cluster):
        yield snapshot
        raise signals.Stopped(signal.SIGINT)

    cluster = SimpleNamespace(names=["safe-0"], start=lambda: None, stop=list)
    monkeypatch.setattr(demo, "DemoCluster", lambda options, events: cluster)
    monkeypatch.setattr(demo, "how_to", lambda *_: "the instructions")
    monkeypatch.setattr(view, "observe", lambda cluster: snapshot)
    monkeypatch.setattr(run, "_snapshots", snapshots)
    monkeypatch.setattr(signals, "leave", lambda: None)
    assert run.until_stopped(Options(), demo=True) == 0
    assert capsys.readouterr().out.splitlines() == ["safe-0: process 1", "the instructions"]
