"""statefulset/raftsafe/install/images/safe-env.c as a process: the command's environment, and the error for a missing command."""

import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from raftsafe.sidecar.render.formats import MAX_VARIABLE_BYTES, RenderError, render
from raftsafe.sidecar.settings.render_rules import ENVIRON, RenderRule
from raftsafe.sidecar.wire import names

from ...fakes.programs import build, variables

Run = Callable[..., subprocess.CompletedProcess[bytes]]
PATH = "/usr/bin:/bin"


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Path]:
    return build(tmp_path_factory.mktemp("programs"))


@pytest.fixture(scope="module")
def run(built: tuple[Path, Path], tmp_path_factory: pytest.TempPathFactory) -> Run:
    """With a file of variables, and the container's own."""
    file = tmp_path_factory.mktemp("variables") / ".environ"

    def run(data: bytes, command: Sequence[str | Path], **env: str) -> subprocess.CompletedProcess[bytes]:
        file.write_bytes(data)
        return subprocess.run([built[0], file, *command], env={"PATH": PATH, **env}, capture_output=True, check=False)

    return run


def test_the_command_has_its_own_variables_and_those_of_the_file_which_win(run, built):
    done = run(b"USER=u\0PASSWORD=it's\n=x\0EMPTY=\0", [built[1]], USER="image", HOME="/h")
    found = variables(done.stdout)
    assert found == {b"PATH": PATH.encode(), b"HOME": b"/h", b"USER": b"u", b"PASSWORD": b"it's\n=x", b"EMPTY": b""}
    assert (done.returncode, done.stderr) == (0, b"")


def test_without_variables_nothing_changes(run, built):
    assert variables(run(b"", [built[1]]).stdout) == {b"PATH": PATH.encode()}


def test_the_command_takes_its_place(built, tmp_path):
    """Signals, exit code, arguments and open files are the command's own: it is process 1 of its container."""
    (tmp_path / "e").write_bytes(b"A=1\0")
    script = 'echo $$ "$0" "$@"; ls /proc/self/fd; exit 7'
    command = [built[0], tmp_path / "e", "sh", "-c", script, "x y", "", "--help"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        out, _ = process.communicate()
    assert out.splitlines() == [f"{process.pid} x y  --help", "0", "1", "2", "3"] and process.returncode == 7


def test_the_command_is_looked_for_as_a_container_runtime_does(run, tmp_path):
    """By the PATH of the container; what cannot be run is passed over."""
    for folder, mode in (("first", 0o644), ("second", 0o755), ("third", 0o755)):
        (tmp_path / folder).mkdir()
        (tmp_path / folder / "app").write_text(f"#!/bin/sh\necho {folder}\n")
        (tmp_path / folder / "app").chmod(mode)
    (tmp_path / "folder" / "app").mkdir(parents=True)
    path = ":".join(str(tmp_path / each) for each in ("none", "folder", "first", "second", "third"))
    assert run(b"", ["app"], PATH=path).stdout == b"second\n"
    assert run(f"PATH={tmp_path}/third\0".encode(), ["app"], PATH=path).stdout == b"third\n"
    assert run(b"", [tmp_path / "third" / "app"], PATH="").stdout == b"third\n"


@pytest.mark.parametrize(
    ("command", "code", "said"),
    [
        (["no-such-app"], 127, "no-such-app: No such file or directory"),
        (["/no/such/app"], 127, "/no/such/app: No such file or directory"),
        (["/usr"], 126, "/usr: Permission denied"),
        (["/etc/passwd"], 126, "/etc/passwd: Permission denied"),
    ],
)
def test_a_command_that_cannot_be_run(run, command, code, said):
    done = run(b"PASSWORD=canary\0", command)
    assert (done.returncode, done.stdout, done.stderr.decode()) == (code, b"", f"safe-env: {said}\n")


@pytest.mark.parametrize("data", [b"A=1", b"A=1\0B=2", b"A\0", b"=1\0", b"\0", b"A=1\0\0", b"A=1\n\0B\0"])
def test_a_file_that_does_not_hold_variables_starts_nothing(run, data):
    done = run(data, ["true"])
    assert done.returncode == 125 and done.stderr.endswith(b"it does not hold variables\n")
    assert done.stderr.count(b"\n") == 1


@pytest.mark.parametrize(("name", "said"), [("none", "No such file"), (".", "Is a directory")])
def test_a_file_that_is_not_there(built, tmp_path, name, said):
    done = subprocess.run([built[0], tmp_path / name, "true"], capture_output=True, text=True, check=False)
    assert done.returncode == 125 and f"{tmp_path / name}: {said}" in done.stderr and done.stderr.count("\n") == 1
    assert subprocess.run([built[0], tmp_path], capture_output=True, check=False).returncode == 125


def test_the_largest_values_that_are_rendered_start_a_program(run, built):
    """And one byte more is refused where it can be put right, not at the start of a container."""
    rule = RenderRule(".environ", ENVIRON, ("db",))
    largest = b"x" * (MAX_VARIABLE_BYTES - len("A=\0"))
    data = render(rule, {"shop/db": dict.fromkeys("ABCDEFG", largest)}, "shop")
    assert len(variables(run(data, [built[1]]).stdout)[b"G"]) == len(largest)
    with pytest.raises(RenderError, match="Linux cannot start a program"):
        render(rule, {"shop/db": {"A": largest + b"x", "b": b""}}, "shop")
    done = run(b"A=" + largest + b"x\0", [built[1]])
    assert done.returncode == 126 and done.stderr.endswith(b"Argument list too long\n")


VALUES = st.binary(max_size=40) | st.text(max_size=40).map(str.encode)
FIELDS = st.dictionaries(
    st.from_regex(names._FIELD, fullmatch=True).filter(names.is_field), VALUES, min_size=1, max_size=6
)


@settings(max_examples=60)
@example({"value": b"\xff"}, True)
@example({"a.b": b"1", "a-b": b"2"}, True)
@example({"path": b"no folder"}, True)
@given(fields=FIELDS, alone=st.booleans())
def test_a_value_arrives_byte_for_byte_or_is_refused_in_words(run, built, fields, alone):
    wanted = ("db",) if alone else ("db", "api")
    secrets = {"shop/db": fields} | ({} if alone else {"shop/api": {"value": b"k"}})
    try:
        data = render(RenderRule(".environ", ENVIRON, wanted), secrets, "shop")
    except RenderError as error:
        text = str(error)
        assert any(word in text for word in ("not UTF-8", "NUL byte", "two values", "usable variable name"))
        return
    found = variables(run(data, [built[1]], PATH=PATH).stdout)
    arrived = sorted(value for name, value in found.items() if (name, value) != (b"PATH", PATH.encode()))
    assert arrived == sorted(value for each in secrets.values() for value in each.values())
