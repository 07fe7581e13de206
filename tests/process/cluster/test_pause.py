"""A user's check decides a paused canary. The applications' own health check accepts every value but b"wrong"."""

import fcntl
import json
import os
import pty
import shlex
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftsafe.dev import programs
from raftsafe.dev.harness import CommandResult, Options

from ...fakes.forked import forking
from .applications import WATCH_SECONDS, Applications, Cluster, Watcher, applications
from .patience import PATIENCE, poll

__all__ = ["applications"]  # fixtures

pytestmark = pytest.mark.slow

NAME, PODS = "demo/db", 3
OLD, NEW = b"the-old-value", b"the-new-value"
SAFE = shlex.join(programs.command("safe"))


class Shop:
    """What a user types, and what the pods have in their files."""

    def __init__(self, cluster: Cluster, applications: Applications) -> None:
        self.cluster, self._applications = cluster, applications
        self.safe("put", NAME, "--for", "demo/*", "--always-canary", "no", stdin=OLD)  # so a plain put resets it
        assert self.wait().code == 0
        self.watcher = Watcher(applications)

    def safe(self, *words: str, stdin: bytes = b"") -> CommandResult:
        code, out, err = forking().run(list(words), stdin, self.cluster.client_env() | {"PATH": os.environ["PATH"]})
        assert NEW not in out + err
        return CommandResult(code, out.decode(), err.decode())

    def put(self, value: bytes = NEW, name: str = NAME) -> CommandResult:
        done = self.safe("put", name, "--canary", "--pause", stdin=value)
        assert done.code == 0, done.err
        return done

    def check(self, command: str, *more: str, name: str = NAME) -> CommandResult:
        return self.safe("rollout", "resume", name, "--check", command, *more)

    def wait(self, *more: str) -> CommandResult:
        return self.safe("rollout", "status", NAME, "--wait", *more)

    def having(self, value: bytes) -> list[str]:
        return [pod for pod in self._applications.mounts if self._applications.password(pod) == value]

    def wait_for_all(self, value: bytes) -> None:
        assert poll(lambda: len(self.having(value)) == PODS)

    def file_is(self, value: bytes) -> str:
        """Return a check that passes if the pod has this value."""
        file = f'{shlex.quote(str(self._applications.mounts["web"].parent))}/"$POD_NAME"/db'
        return f'test "$POD_NAMESPACE $(cat {file})" = "demo {value.decode()}"'

    def assert_paused(self, value: bytes = NEW) -> None:
        done, (pod,) = self.wait(), self.watcher.having(value)
        last_line = done.out.splitlines()[-1]
        assert done.code == 3 and last_line.startswith("waiting: the canary is paused"), done
        for text in (f"demo/{pod};", f"safe rollout resume {NAME}", f"safe rollout undo {NAME}"):
            assert text in last_line
        assert self.having(value) == [pod]


@pytest.fixture(scope="module")
def cluster(applications: Applications) -> Iterator[Cluster]:
    with Cluster(Options(port=0, private=True, restart=False, workloads=PODS), applications) as made:
        yield made


@pytest.fixture
def shop(cluster: Cluster, applications: Applications) -> Iterator[Shop]:
    made = Shop(cluster, applications)
    yield made
    made.watcher.end()


def test_value_that_passes_the_check_reaches_all_pods(shop: Shop, tmp_path: Path) -> None:
    assert f"safe rollout resume {NAME} --check" in shop.put().err
    done = shop.check(f"{shop.file_is(NEW)} && env > {shlex.quote(str(tmp_path))}/$POD_NAME && echo from the check")
    assert done.code == 0 and "is resumed" in done.out and "from the check" in done.err, done
    (environment,) = tmp_path.iterdir()
    assert shop.having(NEW) == [environment.name] and NEW not in environment.read_bytes()

    shop.put()  # the pipeline runs again, during the canary and after it
    assert shop.check("false").out.startswith("nothing to check")
    done = shop.wait()
    assert done.code == 0 and done.out.splitlines()[-1].startswith("passed"), done
    shop.wait_for_all(NEW)
    shop.put()
    done = shop.check("false")
    assert (done.code, shop.wait().code) == (0, 0) and done.out.startswith("nothing to check")


@pytest.mark.parametrize("more", [(), ("--json",)])
def test_value_that_fails_the_check_is_undone(shop: Shop, more: tuple[str, ...]) -> None:
    shop.put()
    done = shop.check("echo from the check; exit 7", *more)
    (pod,) = shop.watcher.having(NEW)
    assert done.code == 1 and f"demo/{pod}: " in done.out + done.err and "exit code 7" in done.out + done.err, done
    assert not done.out if more else done.out.splitlines()[-1].startswith("undone"), done
    shop.wait_for_all(OLD)
    done = shop.wait()
    assert done.code == 1 and done.out.splitlines()[-1].startswith("undone")
    assert shop.check("true").code == 1 and shop.watcher.having(NEW) == [pod]


def test_json_has_only_the_result(shop: Shop) -> None:
    assert json.loads(shop.check("false", "--json").out)["nothing_to_check"] is True
    shop.put()
    status = shop.wait("--json")
    shown, (pod,) = json.loads(status.out), shop.having(NEW)
    assert (status.code, shown["canary"]["pause"], shown["pause"]["pods"]) == (3, "paused", [f"demo/{pod}"])
    assert json.loads(shop.check("echo from the check", "--json").out)["version"] == shown["version"]


def test_check_without_a_result_leaves_the_canary_paused(shop: Shop, tmp_path: Path) -> None:
    (script := tmp_path / "not executable").write_text("true")
    (tmp_path / "no-interpreter").write_text("#!/no/such/interpreter\n")
    (tmp_path / "no-interpreter").chmod(0o755)
    cannot_start = ["./no-such-test", shlex.quote(str(script)), shlex.quote(str(tmp_path / "no-interpreter"))]
    interrupted = ["kill -TERM $$", "kill -KILL $$", "sh -c 'kill -TERM $$'; exit $?"]
    shop.put()
    expected = dict.fromkeys([*cannot_start, "", " \n", "echo 'open", "if true"], 2) | dict.fromkeys(interrupted, 3)
    assert {command: shop.check(command).code for command in expected} == expected
    assert shop.check("true", "--if-version", "1").code == 1
    time.sleep(WATCH_SECONDS + 2)
    shop.assert_paused()


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_interrupt_of_safe_leaves_the_canary_paused(shop: Shop, number: int, tmp_path: Path) -> None:
    """The signal goes to the process group, as from a terminal or a CI runner, and the check then reports a failure."""
    shop.put()
    command = "trap 'exit 1' INT TERM; touch started; while :; do sleep 0.05; done"
    arguments = ["env", "--default-signal", *programs.command("safe"), "rollout", "resume", NAME, "--check", command]
    environment = programs.clean(os.environ) | shop.cluster.client_env()
    with subprocess.Popen(arguments, env=environment, cwd=tmp_path, stderr=subprocess.PIPE, process_group=0) as safe:
        assert poll(lambda: (tmp_path / "started").exists() or safe.poll() is not None) and safe.poll() is None
        os.killpg(safe.pid, number)
        said = safe.communicate(timeout=PATIENCE)[1].decode()
    assert "stays paused" in said
    assert safe.returncode == (130 if number == signal.SIGINT else -number)
    shop.assert_paused()


def test_check_can_clean_up_if_only_safe_is_terminated(shop: Shop, tmp_path: Path) -> None:
    shop.put()
    command = "trap 'sleep 0.5; touch cleaned; exit 1' TERM; touch started; while :; do sleep 0.05; done"
    arguments = ["env", "--default-signal", *programs.command("safe"), "rollout", "resume", NAME, "--check", command]
    with subprocess.Popen(arguments, env=programs.clean(os.environ) | shop.cluster.client_env(), cwd=tmp_path) as safe:
        assert poll(lambda: (tmp_path / "started").exists() or safe.poll() is not None) and safe.poll() is None
        safe.terminate()
        assert safe.wait(PATIENCE) == -signal.SIGTERM
    assert (tmp_path / "cleaned").exists()
    shop.assert_paused()


def test_first_version_has_nothing_to_check_and_one_without_a_pod_stays_paused(shop: Shop) -> None:
    shop.put(OLD, "demo/unused")
    done = shop.check("false", name="demo/unused")
    assert done.code == 0 and done.out.startswith("nothing to check")
    shop.put(NEW, "demo/unused")
    done = shop.check("true", name="demo/unused")
    assert done.code == 3 and "no pod has" in done.err and "stays paused" in done.err, done
    done = shop.safe("rollout", "status", "demo/unused", "--wait")
    assert done.code == 3 and done.out.splitlines()[-1].startswith("waiting: the canary is paused, and no pod"), done


def test_missing_or_deleted_secret_does_not_pass(shop: Shop) -> None:
    assert shop.check("true", name="demo/mistyped").code == 1
    for value in (OLD, NEW):  # without a canary, and with one
        shop.put(value)
        shop.safe("delete", NAME)
        assert shop.check("true").code == 1
        shop.safe("undelete", NAME)
    assert json.loads(shop.safe("get", NAME, "--json").out)["canary"]["pause"] == "paused"


def test_probe_undoes_a_paused_value_and_no_check_passes_it(shop: Shop, tmp_path: Path) -> None:
    shop.put(b"wrong")
    for _ in ("while it waits for the pod", "afterwards"):
        done = shop.check(f"touch {shlex.quote(str(tmp_path))}/checked")
        assert done.code == 1 and done.out.splitlines()[-1].startswith("undone"), done
    shop.wait_for_all(OLD)
    assert len(shop.watcher.having(b"wrong")) == 1 and not list(tmp_path.iterdir())


@pytest.mark.parametrize("result", ["true", "false"])
def test_verdict_does_not_touch_a_value_that_has_replaced_the_checked_one(shop: Shop, result: str) -> None:
    shop.put()
    done = shop.check(f"printf unchecked | {SAFE} put {NAME} --canary --pause; {result}")
    assert done.code == 1, done
    shop.assert_paused(b"unchecked")


@pytest.mark.parametrize(
    ("meanwhile", "result", "code", "value"),
    [("undo", "true", 1, OLD), ("resume", "false", 1, OLD), ("resume", "true", 0, NEW), ("promote", "false", 1, NEW)],
)
def test_somebody_else_decides_during_the_check(shop: Shop, meanwhile: str, result: str, code: int, value: bytes):
    shop.put()
    done = shop.check(f"{SAFE} rollout {meanwhile} {NAME}; {result}")
    assert done.code == code, done
    assert ("safe rollback" in done.err) == (meanwhile == "promote"), done
    shop.wait_for_all(value)


def test_canary_without_a_pause_is_not_checked(shop: Shop) -> None:
    assert shop.safe("put", NAME, "--pause", stdin=NEW).code == 2
    shop.safe("put", NAME, "--canary", stdin=NEW)
    done = shop.check("true")
    assert done.code == 1 and "has no pause" in done.err
    assert shop.safe("rollout", "resume", NAME).code == 1


@pytest.mark.parametrize(
    ("words", "stdin"),
    [
        (("patch", NAME, "--canary", "--pause"), NEW),
        (("apply", "-f", "-"), b"secrets: {demo/db: {value: %s, canary: true, pause: true}}" % NEW),
    ],
    ids=["patch", "apply"],
)
def test_other_ways_of_writing_pause_too(shop: Shop, words: tuple[str, ...], stdin: bytes) -> None:
    done = shop.safe(*words, stdin=stdin)
    assert done.code == 0 and "the canary is paused" in done.err, done
    shop.assert_paused()
    assert "paused" in shop.safe("get", NAME).out
    assert f"safe rollout resume {NAME}" in shop.safe("doctor").out


def test_pause_outlasts_a_killed_leader_and_a_restart_of_all_nodes(shop: Shop) -> None:
    cluster = shop.cluster
    shop.put()
    shop.assert_paused()
    cluster.kill(cluster.leader())
    shop.assert_paused()
    cluster.kill_all()
    cluster.restart(*cluster.names)
    cluster.wait_ready(cluster.names)
    shop.assert_paused()
    time.sleep(WATCH_SECONDS + 2)
    assert len(shop.watcher.having(NEW)) == 1
    assert shop.check(shop.file_is(NEW)).code == 0
    shop.wait_for_all(NEW)


@pytest.mark.parametrize(("ending", "code"), [("wait", 3), ("exit 126", 2)], ids=["hangs", "cannot tell"])
def test_check_without_a_verdict_leaves_no_program_behind(shop: Shop, ending: str, code: int, tmp_path: Path) -> None:
    shop.put()
    shop.assert_paused()
    lock = shlex.quote(str(tmp_path / "lock"))
    done = shop.check(f"exec 9> {lock}; flock 9; sleep 300 & {ending}", "--timeout", "3")
    assert done.code == code, done
    assert "(usage)" not in done.err
    with (tmp_path / "lock").open() as file:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)  # this raises while `sleep` has the lock
    shop.assert_paused()


def test_workload_without_a_pod_leaves_the_canary_paused(shop: Shop) -> None:
    shop.put()
    assert shop.safe("rollout", "resume", NAME, "--workload", "web").code == 2
    assert shop.check("true", "--workload", "").code == 2
    done = shop.check("true", "--workload", "mistyped")
    assert done.code == 3, done
    assert "no pod of mistyped" in done.err
    shop.assert_paused()


def test_job_whose_value_was_discarded_fails_by_the_hint_of_its_put(shop: Shop) -> None:
    hinted = shop.put().err.partition("--check COMMAND ")[2].split()[:2]
    shop.put(OLD)
    assert shop.check("true", *hinted).code == 1
    assert f"has replaced version {hinted[1]} " in shop.check("true").out


def test_nothing_to_check_says_what_has_happened(shop: Shop) -> None:
    shop.put(OLD)
    assert "the same value" in shop.check("false").out
    shop.safe("put", NAME, stdin=NEW)
    assert "written without a canary" in shop.check("false").out
    shop.safe("rollback", NAME)
    assert "is a rollback" in shop.check("false").out
    shop.put()
    shop.safe("rollout", "promote", NAME)
    assert "was promoted" in shop.check("false").out


@pytest.mark.parametrize(("typed", "code"), [(b"yes\n", 0), (b"\x03", 130)], ids=["answer", "Ctrl-C"])
def test_check_can_prompt_at_a_terminal(shop: Shop, typed: bytes, code: int, tmp_path: Path) -> None:
    shop.put()
    background = "exec 9> lock; flock 9; trap '' HUP; sleep 300 &"
    command = f"{background} trap 'exit 1' INT; touch started; read answer < /dev/tty; test $answer = yes"
    resume = [*programs.command("safe"), "rollout", "resume", NAME, "--check", command, "--timeout", str(PATIENCE)]
    arguments = ["setsid", "--ctty", "env", "--default-signal", *resume]
    environment = programs.clean(os.environ) | shop.cluster.client_env()
    keyboard, terminal = pty.openpty()
    with subprocess.Popen(arguments, env=environment, cwd=tmp_path, stdin=terminal) as safe:
        assert poll((tmp_path / "started").exists)
        os.write(keyboard, typed)
    os.close(keyboard)
    os.close(terminal)
    assert safe.returncode == code
    with (tmp_path / "lock").open() as file:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)  # this raises while `sleep` has the lock
    if code:
        shop.assert_paused()
