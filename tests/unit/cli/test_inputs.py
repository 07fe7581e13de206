"""Every input of `safe`, as a process: endless and explosive ones are refused, and pipes work as files do."""

import json
import os
import re
import subprocess

import pytest

from ...fakes.safe_command import IN_SHELL

LEVELS = [f"a{n}: &a{n} [{','.join([f'*a{n - 1}'] * 9)}]" for n in range(1, 12)]
BOMB = "\n".join(["a0: &a0 [x]", *LEVELS, "current-context: *a11"])


@pytest.fixture
def bash(safe, tmp_path):
    """A line in bash, with 500 MB of memory."""

    def run(line: str) -> subprocess.CompletedProcess[str]:
        script = f'safe() {{ {IN_SHELL} "$@"; }}; ulimit -v 500000; {line}'
        return subprocess.run(["bash", "-c", script], env=safe.env, cwd=tmp_path, capture_output=True, text=True)

    return run


@pytest.mark.parametrize(
    "line",
    [
        "put a/b --file ENDLESS",
        "put a/b --from-file x=ENDLESS",
        "patch a/b --from-env-file ENDLESS",
        "seal a/b --from-json ENDLESS",
        "seal a/b --sealing-key ENDLESS",
        "apply -f ENDLESS",
        "apply -f -",
        "audit verify ENDLESS",
        "audit verify /dev/null --audit-key ENDLESS",
        "SAFE_TOKEN_FILE",
        "SAFE_CA_FILE",
    ],
)
def test_an_endless_input_is_refused(safe, server, line):
    args, env = (
        (["list"], {line: "/dev/zero"}) if line.isupper() else (line.replace("ENDLESS", "/dev/zero").split(), {})
    )
    result = safe(*args, stdin=b"secrets: {a/b: {value: {file: /dev/zero}}}", **env)
    assert result.code in (1, 2) and ("larger than" in result.error or "longer than" in result.error), result.error
    assert len(server.node.store) == 0


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (BOMB, "counting what aliases repeat"),
        (f"a: &a {'x' * 100_000}\ncurrent-context: [{'*a,' * 1000}]", "counting what aliases repeat"),
        ("a: " + "{a: " * 200, "nested more than"),
        ("".join(f"{' ' * depth}a:\n" for depth in range(1500)), "nested more than"),
        ("a: b\n#" + "x" * (16 << 20), "larger than"),
    ],
    ids=range(5),
)
def test_a_kubeconfig_over_its_limits_is_refused(safe, text, cause):
    result = safe(
        "list", stdin=text.encode(), KUBECONFIG="/dev/stdin", SAFE_SERVER="", SAFE_CA_FILE="", SAFE_TOKEN_FILE=""
    )
    assert result.code != 0 and cause in result.error, result.error


EXPLOSIVE = {
    "aliases": (BOMB, "counting what aliases repeat"),
    "merges": (re.sub(r"\[(\*.*)\]", r"{<<: [\1]}", BOMB).replace("[x]", "{x: x}"), "counting what aliases repeat"),
    "long text": (f"a: &a {'x' * 1_000_000}\nb: [{'*a,' * 1000}]", "counting what aliases repeat"),
    "nested aliases": ("a: &a x\n" + f"a: &a {'[' * 90}*a{']' * 90}\n" * 100, "nested more than"),
    "brackets": ("a: " + "[" * 5_000_000, "nested more than"),
    "entries": ("a: [" + "{}," * 5_000_000 + "]", "entries"),
    "documents": ("---\n" * 1_000_000, "documents"),
    "JSON": ('{"a": [' + "{}," * 5_000_000 + "{}]}", "values"),
}


@pytest.mark.extended
@pytest.mark.parametrize("kind", EXPLOSIVE)
def test_an_explosive_file_is_refused_within_500_mb_and_10_seconds_of_cpu(bash, tmp_path, kind):
    text, cause = EXPLOSIVE[kind]
    (tmp_path / "a.yaml").write_text(text)
    done = bash("ulimit -t 10; safe apply -f a.yaml")
    assert done.returncode == 2 and cause in done.stderr, done.stderr


def test_an_exec_plugin_that_never_stops_writing_is_refused(safe):
    config = {
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        "clusters": [{"name": "c", "cluster": {"server": safe.env["SAFE_SERVER"]}}],
        "users": [{"name": "u", "user": {"exec": {"command": "yes", "apiVersion": "v1"}}}],
    }
    unset = dict.fromkeys(("SAFE_SERVER", "SAFE_CA_FILE", "SAFE_TOKEN_FILE"), "")
    assert "plugin yes is larger than" in safe("list", stdin=json.dumps(config).encode(), KUBECONFIG="-", **unset).error


def test_a_large_env_file_is_never_cut(safe, server):
    result = safe("put", "a/b", "--from-env-file", "-", stdin=b"A=" + b"x" * 1_500_000 + b"\nPASSWORD=last\n")
    assert result.code == 1 and "too_large" in result.error and len(server.node.store) == 0
    assert safe("put", "a/b", "--from-env-file", "-", stdin=b"#" + b"x" * 1_500_000 + b"\nPASSWORD=last\n").code == 0
    assert server.node.value("a/b") == {"PASSWORD": b"last"}


def test_many_large_files_are_refused_within_500_mb(bash, tmp_path):
    (tmp_path / "one").write_bytes(bytes(1_000_000))
    secrets = {f"a/n{number}": {"value": {"file": "one"}} for number in range(1000)}
    (tmp_path / "a.json").write_text(json.dumps({"secrets": secrets}))
    assert "too large for one command" in bash("safe apply -f a.json").stderr


@pytest.mark.slow
def test_an_endless_pipe_is_no_audit_log(bash):
    assert "without a new audit line" in bash("yes | safe audit verify -").stderr


def test_pipes_work_where_files_do(bash, server, tmp_path):
    (tmp_path / "-").write_text("a file")
    done = bash(
        'SAFE_TOKEN_FILE=<(cat "$SAFE_TOKEN_FILE") SAFE_CA_FILE=<(cat "$SAFE_CA_FILE") safe put a/b --for a/x '
        "--from-env-file <(echo A=1) --from-file B=/dev/stdin --from-file C=./- < <(printf 2) && "
        "printf 3 | safe apply -f <(echo 'secrets: {a/c: {fields: {A: {file: /dev/stdin}, B: {file: ./-}}}}')"
    )
    assert done.returncode == 0, done.stderr
    assert server.node.value("a/b") == {"A": b"1", "B": b"2", "C": b"a file"}
    assert server.node.value("a/c") == {"A": b"3", "B": b"a file"}


def test_an_empty_pipe_is_no_ca_file(safe):
    """Without a certificate, Python would trust the system's CAs."""
    assert "contains no certificate" in safe("list", SAFE_CA_FILE="-").error


@pytest.mark.parametrize(
    "line",
    [
        "put a/b --file - --from-file x=/dev/stdin",
        "put a/b --field x --from-json /dev/fd/0",
        "put a/b --from-file x=FIFO --from-file y=FIFO",
        "seal a/b --sealing-key -",
        "apply -f - -f /dev/stdin",
        "audit verify - --audit-key -",
    ],
)
def test_one_pipe_does_not_serve_two_options(safe, tmp_path, line):
    os.mkfifo(tmp_path / "fifo")
    result = safe(*line.replace("FIFO", str(tmp_path / "fifo")).split(), stdin=b"x")
    assert result.code == 2 and "is used twice" in result.error, result.error


@pytest.mark.parametrize(
    "line",
    ["put a/b --from-dir -", "backup save --into -", "install --chart -", "images --output -", "images --ca -"],
)
def test_a_dash_is_refused_where_no_pipe_can_be(safe, line):
    assert safe(*line.split()).code == 2
