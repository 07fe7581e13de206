"""The bounded reader returns all of an input or an error, and reads each pipe only once."""

import ast
import contextlib
import io
import os
import threading
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.terminal import reader

from ...checkout import ROOT


@pytest.fixture(autouse=True)
def fresh():
    reader.reset()
    yield
    reader.reset()


@contextlib.contextmanager
def pipe_with(data: bytes):
    source, sink = os.pipe()
    os.write(sink, data)
    os.close(sink)
    yield f"/dev/fd/{source}"
    os.close(source)


@given(st.binary(max_size=20), st.integers(0, 20), st.integers(1, 8))
def test_an_input_is_whole_or_refused(data, limit, size):
    try:
        assert b"".join(reader.pieces(io.BytesIO(data), limit, "it", size)) == data and len(data) <= limit
    except reader.TooLargeError:
        assert len(data) > limit


def test_an_endless_input_is_refused():
    with pytest.raises(reader.TooLargeError, match="the value is larger than 10 bytes"):
        reader.read("/dev/zero", 10, "the value")
    with reader.opened("/dev/zero", "the log") as file, pytest.raises(reader.TooLargeError, match="line longer"):
        reader.line(file, 10, "the log")


def test_a_pipe_has_one_reader_and_a_setting_is_kept():
    with pipe_with(b"token") as path:
        assert reader.setting(path, 10, "the token") == reader.setting(Path(path), 10, "the token") == b"token"
        with pytest.raises(reader.SharedPipeError, match="one pipe is used twice: for the token and for the CA"):
            reader.setting(path, 10, "the CA")


def test_a_slow_writer_is_awaited_on_a_non_blocking_standard_input(monkeypatch):
    source, sink = os.pipe()
    os.set_blocking(source, False)
    os.write(sink, b"first ")
    late = threading.Timer(0.05, lambda: (os.write(sink, b"second"), os.close(sink)))
    with open(source) as stdin:
        monkeypatch.setattr("sys.stdin", stdin)
        late.start()
        assert reader.read("-", 100, "it") == b"first second"


@pytest.mark.parametrize("path", ["hunter2", "hunter2\0", "/"])
def test_an_error_does_not_repeat_the_path(path):
    with pytest.raises(reader.ReadError, match="the key cannot be read") as caught:
        reader.read(path, 10, "the key")
    assert "hunter2" not in str(caught.value)


PACKAGE = ROOT / "statefulset/raftsafe"
OWN_FILES = ("terminal/reader.py", "control/", "dev/", "install/")
"""These take no path to read from a user of `safe`: they read what the package ships, mounts or wrote itself."""
READS = {"open", "fdopen", "read_text", "read_bytes", "readline", "readlines", "File", "input", "FileInput"}
READS |= {"stdin.buffer", "stdin.read", "os.read", "load_verify_locations", "load_cert_chain", "cafile"}
READS |= {f"yaml.{name}" for name in ("load", "load_all", "safe_load", "safe_load_all", "parse", "compose", "scan")}
ALLOWED = {
    ("cli/backup_file.py", "open"): "for writing",
    ("cli/backup_file.py", "fdopen"): "for writing",
    ("cli/input/prompt.py", "os.read"): "the terminal, up to LIMIT",
    ("applier/secret.py", "read_bytes"): "the files that the sidecar has written",
    ("applier/mysql_connection.py", "cafile"): "a regular file in the applier's own pod",
    ("cli/moves/local_chart.py", "open"): "regular files, up to _MAX_TEMPLATE_BYTES and _MAX_CHART_BYTES",
    ("cli/rollouts/check_process.py", "open"): "the terminal, to test that there is one",
    ("cli/rollouts/check_process.py", "read_bytes"): "a process's environment, which the kernel limits",
    ("cli/running/process.py", "read_bytes"): "a process's environment, which the kernel limits",
    ("cli/running/process.py", "open"): "a program that the kernel has refused, which is a regular file",
    ("cli/running/process.py", "readline"): "the first 80 bytes of that program",
    ("client/discovery.py", "open"): "a folder, to test its lock",
    ("client/links.py", "cafile"): "a regular file that the reader has measured",
    ("kube/endpoint.py", "load_verify_locations"): "from memory",
    ("kube/provider.py", "open"): "for writing and locking",
    ("terminal/output.py", "open"): "/dev/null",
    ("cli/moves/values_file.py", "yaml.safe_load"): "after yaml_reader.documents",
    ("cli/moves/values_file.py", "yaml.compose"): "after yaml_reader.documents",
}


def reads(source: str) -> set[str]:
    found = set()
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Attribute):
            found.add(".".join(ast.unparse(node).split(".")[-2:]))
        elif isinstance(node, ast.Call):
            found |= {
                ast.unparse(node.func).rpartition(".")[2],
                *(each.arg for each in node.keywords if each.arg == "cafile"),
            }
    return found & READS


@pytest.mark.extended
def test_nothing_reads_past_the_reader():
    assert reads("sys.stdin.buffer.read(); path.read_text(); open(x)") == {"stdin.buffer", "read_text", "open"}
    modules = {str(path.relative_to(PACKAGE)): path for path in PACKAGE.rglob("*.py")}
    found = {
        (name, word)
        for name, path in modules.items()
        if not name.startswith(OWN_FILES)
        for word in reads(path.read_text())
    }
    assert found == ALLOWED.keys(), "read what a user names with statefulset/raftsafe/terminal/reader.py"
