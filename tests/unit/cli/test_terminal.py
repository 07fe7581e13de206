"""`safe` at a terminal, in a pipe, and with standard files that are closed or full."""

import os
import pty
import resource
import signal
import subprocess

import pytest

from ...fakes.safe_command import IN_SHELL, INSTALLED, shell

pytestmark = [
    pytest.mark.slow,
    # The fake store has a thread, but each child takes no lock before it becomes `safe`.
    pytest.mark.filterwarnings("ignore:.*use of forkpty:DeprecationWarning"),
]


def at_a_terminal(safe, args: list[str], typed: list[tuple[bytes, bytes]]) -> tuple[int, bytes]:
    """Runs `safe` with a terminal; types each text when the terminal shows what goes before it."""
    child, descriptor = pty.fork()
    if child == 0:
        # As a person's shell starts it: what runs in the background of a script inherits an ignored Ctrl-C.
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        os.execve(INSTALLED, [INSTALLED, *args], safe.env)
    everything = b""
    for expected, text in typed:
        shown = b""
        while expected not in shown:
            shown += os.read(descriptor, 4096)
        everything += shown
        while text:  # as much as the terminal takes at once
            text = text[os.write(descriptor, text[:1000]) :]
    try:
        while data := os.read(descriptor, 4096):
            everything += data
    except OSError:
        pass
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), everything


def test_at_a_terminal_the_value_is_asked_for_and_not_shown(safe, server):
    typed = [(b"Value", b"typed-value\n"), (b"Once more", b"typed-value\n")]
    code, shown = at_a_terminal(safe, ["put", "a/b"], typed)
    assert code == 0 and b"version 1" in shown and b"typed-value" not in shown
    assert server.node.value("a/b") == {"value": b"typed-value"}


def test_at_a_terminal_several_fields_are_asked_for(safe, server):
    typed = [(b"user", b"me\n"), (b"Once more", b"me\n"), (b"password", b"pw\n"), (b"Once more", b"pw\n")]
    code, _ = at_a_terminal(safe, ["put", "a/b", "--field", "user", "--field", "password"], typed)
    assert code == 0
    assert server.node.value("a/b") == {"user": b"me", "password": b"pw"}


def test_at_a_terminal_an_empty_value_is_refused(safe, server):
    code, shown = at_a_terminal(safe, ["put", "a/b"], [(b"Value", b"\n")])
    assert code == 2 and b"the value is empty" in shown and b"--allow-empty" in shown
    assert len(server.node.store) == 0
    assert at_a_terminal(safe, ["put", "a/b", "--allow-empty"], [(b"Value", b"\n"), (b"Once more", b"\n")])[0] == 0
    assert server.node.value("a/b") == {"value": b""}


def test_status_watch_runs_until_ctrl_c(safe, server):
    code, shown = at_a_terminal(
        safe, ["status", "--watch"], [(b"writes work", b""), (b"changes per second", b""), (b"safe-0", b"\x03")]
    )
    assert code == 0 and b"Traceback" not in shown and b"safe:" not in shown
    lines = shown.partition(b"\033[J")[2].partition(b"\033[")[0].count(b"\n")
    assert b"\033[%dF\033[J" % lines in shown, "drawn in the same place"


def test_status_watch_prints_plain_text_to_a_pipe(safe, server):
    done = shell(safe, "safe status --watch | head -n 6")
    assert done.stdout.startswith(b"writes work: safe-0 leads") and b"\033" not in done.stdout and not done.stderr


@pytest.mark.parametrize("length", [4095, 4096, 70_000])
def test_a_long_value_is_taken_whole(safe, server, length):
    """A terminal in its line mode keeps 4095 bytes of a line and drops the rest, both times."""
    value = os.urandom(length // 2).hex().encode()[:length]
    code, shown = at_a_terminal(safe, ["put", "a/b"], [(b"Value", value + b"\n"), (b"Once more", value + b"\n")])
    assert code == 0 and value[:20] not in shown
    assert server.node.value("a/b") == {"value": value}


def test_several_lines_are_not_cut_to_the_first(safe, server):
    key = b"-----BEGIN-----\nQUJD\n-----END-----\n"
    code, shown = at_a_terminal(safe, ["put", "a/b"], [(b"Value", key)])
    assert code == 2 and b"several lines" in shown and b"--file" in shown and b"QUJD" not in shown
    assert len(server.node.store) == 0


def test_editing_keys_work_at_the_prompt(safe, server):
    typed = b"nonsense\x15one  two\x17th\xc3\xa4\x7f\x7fwo\x16\x15\n"
    wrong = [(b"Value", b"x\n"), (b"Once more", b"y\n")]
    code, shown = at_a_terminal(safe, ["put", "a/b"], [*wrong, (b"Value", typed), (b"Once more", typed)])
    assert code == 0 and b"do not match" in shown
    assert server.node.value("a/b") == {"value": b"one  two"[:5] + b"two\x15"}


def test_a_quit_at_the_prompt_leaves_no_core_file(safe, tmp_path):
    """Ctrl-\\ ends a process with a core dump, the typed value in it, in whatever folder that is."""
    child, descriptor = pty.fork()
    if child == 0:
        os.chdir(tmp_path)
        hard = resource.getrlimit(resource.RLIMIT_CORE)[1]
        resource.setrlimit(resource.RLIMIT_CORE, (hard, hard))
        signal.signal(signal.SIGQUIT, signal.SIG_DFL)
        os.execve(INSTALLED, [INSTALLED, "put", "a/b"], safe.env)
    for expected, text in ((b"Value", b"typed-value\n"), (b"Once more", b"\x1c")):
        shown = b""
        while expected not in shown:
            shown += os.read(descriptor, 4096)
        os.write(descriptor, text)
    status = os.waitpid(child, 0)[1]
    os.close(descriptor)
    assert os.WTERMSIG(status) == signal.SIGQUIT and not os.WCOREDUMP(status)
    assert not list(tmp_path.glob("core*"))


def test_closed_pipe_ends_the_command_cleanly(safe, server):
    safe("put", "a/b", stdin=b"1")
    command = f"{IN_SHELL} list | true"
    done = subprocess.run(["bash", "-c", command], env=safe.env, capture_output=True, timeout=60, check=False)
    assert b"Traceback" not in done.stderr and b"Exception" not in done.stderr


def test_interrupted_at_the_prompt_nothing_is_sent(safe, server):
    code, shown = at_a_terminal(safe, ["put", "a/b"], [(b"Value", b"\x03")])
    assert code == 130 and b"Traceback" not in shown
    assert len(server.node.store) == 0


@pytest.mark.parametrize("out", [">&-", ">/dev/full"])
def test_acknowledged_change_exits_0_if_its_output_is_lost(safe, server, out):
    done = shell(safe, f"printf w | safe put a/b {out}")
    assert done.returncode == 0 and b"done" in done.stderr and b"internal" not in done.stderr
    assert server.node.store.get("a/b").version == 1


@pytest.mark.parametrize("out", [">&-", ">/dev/full"])
def test_read_command_reports_lost_output(safe, server, out):
    done = shell(safe, f"safe list --json {out}")
    assert done.returncode == 1 and b"standard output cannot be written" in done.stderr


@pytest.mark.parametrize("out", [">&-", ">/dev/full"])
def test_a_reveal_reports_lost_output(safe, out):
    safe("put", "a/b", stdin=b"1")
    done = shell(safe, f"safe get a/b --reveal {out}")
    assert done.returncode == 1
    assert b"standard output cannot be written" in done.stderr


@pytest.mark.parametrize("unbuffered", ["", "1"])
@pytest.mark.parametrize("form", ["", "--json"])
def test_a_value_that_fits_only_in_part_is_not_a_success(safe, tmp_path, unbuffered, form):
    """The limit on a file's size acts like a nearly full disk: the first write is short, and only the next one fails."""
    safe("put", "a/b", stdin=b"x" * 20_000)
    safe.env |= {"PYTHONUNBUFFERED": unbuffered, "PYTHONDONTWRITEBYTECODE": "1", "OUT": str(tmp_path / "value")}
    done = shell(safe, f'ulimit -f 4; safe get a/b --reveal {form} >"$OUT"')
    assert 0 < (tmp_path / "value").stat().st_size < 20_000
    assert done.returncode == 1
    assert b"standard output cannot be written" in done.stderr


def test_a_closed_standard_input_is_a_usage_error(safe, server):
    done = shell(safe, "safe put a/b <&-")
    assert done.returncode == 2 and b"standard input is closed" in done.stderr
    assert len(server.node.store) == 0


def test_declining_a_purge_is_not_an_interruption(safe, server):
    safe("put", "a/b", stdin=b"1")
    code, shown = at_a_terminal(safe, ["purge", "a/b"], [(b"its versions?", b"n\n")])
    assert code == 1 and b"nothing was sent" in shown and server.node.store.get("a/b") is not None
    assert at_a_terminal(safe, ["purge", "a/b"], [(b"its versions?", b"y\n")])[0] == 0
    assert server.node.store.get("a/b") is None


@pytest.mark.parametrize(
    "line", ["safe --help >/dev/full", "safe --help >&-", "safe list >&-", "safe get a/b >/dev/full"]
)
def test_lost_output_is_not_an_internal_error(safe, line):
    done = shell(safe, f"safe put a/b --allow-empty </dev/null 2>&1 >/dev/null; safe delete a/b >/dev/null; {line}")
    assert done.returncode in (0, 1) and b"internal" not in done.stderr and b"Traceback" not in done.stderr


def test_change_succeeds_without_any_output_stream(safe, server):
    for out in (">&- 2>&-", ">/dev/full 2>/dev/full"):
        assert shell(safe, f"printf w | safe put a/{len(out)} {out}").returncode == 0
    done = shell(safe, "(sleep 1; printf w) | safe put a/pipe | true; echo")
    assert b"internal" not in done.stderr and server.node.store.get("a/pipe").version == 1


def test_purge_is_permanent_and_asks_for_confirmation(safe, server):
    safe("put", "a/b", stdin=b"1")
    assert safe("purge", "a/b").code == 2 and server.node.store.get("a/b") is not None
    assert safe("purge", "a/b", "--if-version", "7", "--yes").code == 1
    assert safe("purge", "a/b", "--yes").code == 0 and server.node.store.get("a/b") is None
    assert safe("undelete", "a/b").code == 1
