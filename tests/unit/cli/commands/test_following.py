"""A write that gets a canary without asking for one follows it, and exits with its verdict."""

import io
import json
import signal
from types import SimpleNamespace

import pytest

from raftsafe.cli.options import Changes
from raftsafe.cli.run import run
from raftsafe.client.errors import REFUSED, UNAVAILABLE, ClientError
from raftsafe.client.rollouts import rollouts
from raftsafe.model.canaries import Cause, Evidence, Gap, Step, Waiver
from raftsafe.node.store.verdict import Undone, Untried
from raftsafe.terminal import output

from ....fakes.safe_command import Result
from ..leader import WEB, Leader, held, passed
from ..node_view import NAME, kubernetes
from ..rollouts.polls import simulate_clock

__all__ = ["kubernetes"]  # fixtures

pytestmark = pytest.mark.slow

WRITES = {
    "put": (("put", NAME), b"new"),
    "patch": (("patch", NAME), b"new"),
    "apply": (("apply", "-f", "-"), b"secrets: {payments/db: {value: new}}"),
}
each_write = pytest.mark.parametrize(("words", "stdin"), WRITES.values(), ids=WRITES)
PASSED = passed({WEB: Evidence.CHECK})
ANSWER = "GET :8080/checkout: the answer was 500"
FAILED = Undone(Cause.CHECK_FAILED, pod="payments/web-1", detail=ANSWER, was_held=True)
FOLLOW = f"safe rollout status {NAME} --wait"


@pytest.fixture
def safe(safe, monkeypatch, capsys):
    """Runs a command in this process, where it gets the simulated clock."""
    for name, value in safe.env.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(Changes, "acknowledged", False)

    def run_here(*words, stdin=b""):
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BufferedReader(io.BytesIO(stdin))))
        code = run(words)
        printed = capsys.readouterr()
        return Result(code, printed.out.encode(), printed.err.encode())

    return run_here


@pytest.fixture
def canary(safe, kubernetes, monkeypatch):
    """A secret whose writes are tried. Each pause of a command lasts 20 simulated seconds, and runs one of `steps`."""
    assert safe("patch", NAME, "--always-canary").code == 0
    kubernetes.leader.will_plan(held(step=Step.CHECKING, pod="payments/web-1"))
    state = SimpleNamespace(leader=kubernetes.leader, node=kubernetes.node, steps=[], slept=[])

    def sleep(_):
        state.slept.append(20)
        assert len(state.slept) < 100, "the command does not end"
        if state.steps:
            state.steps.pop(0)()

    simulate_clock(monkeypatch, state.slept, sleep)
    return state


def outcome_of(done):
    return done.code, done.error.splitlines()[-1].partition(":")[0]


@each_write
@pytest.mark.parametrize(
    ("verdict", "expected"),
    [
        (PASSED, (0, "passed")),
        (passed({WEB: Evidence.PROBE}, gaps=(("payments/Job/report", Gap.JOB),)), (0, "passed")),
        (passed({WEB: Evidence.START}), (3, "untried")),
        (Untried(Waiver.NO_READER), (0, "untried")),
        (FAILED, (1, "undone")),
    ],
)
def test_exit_code_is_that_of_the_verdict_and_of_the_status(safe, canary, words, stdin, verdict, expected):
    end = canary.leader.undo if verdict is FAILED else canary.leader.settle
    canary.steps += [lambda: end(verdict)]
    assert outcome_of(safe(*words, stdin=stdin)) == expected
    status = safe("rollout", "status", NAME, "--wait")
    assert (status.code, status.text.splitlines()[-1].partition(":")[0]) == expected


def test_what_a_wrong_value_prints(safe, canary):
    canary.steps += [lambda: canary.leader.undo(FAILED)]
    done = safe("put", NAME, stdin=b"wrong")
    assert done.text == f"{NAME} is at version 2 (5 bytes)\n"
    assert done.error.splitlines() == [
        f"following the canary of {NAME} version 2",
        "first pod: payments/web-1 is held, and not Ready until its check passes",
        "the canary of version 2 was undone: payments/web-1 never became Ready",
        f"cause: {ANSWER}",
        "undone: the previous value is back, as version 3. Do not revoke it at its provider.",
    ]


def test_a_check_that_fails_already_is_named_before_the_verdict(safe, canary, kubernetes):
    kubernetes.add(notify="restart", verify=True, holds=True, unwell=ANSWER)
    canary.steps += [lambda: canary.leader.settle(PASSED)]
    assert "its check already fails" in safe("put", NAME, stdin=b"new").error.splitlines()[1]


@each_write
def test_standard_output_has_only_the_result_of_the_write(safe, canary, words, stdin):
    canary.steps += [lambda: canary.leader.undo(FAILED)]
    done = safe(*words, "--json", stdin=stdin)
    document = json.loads(done.text)
    assert (done.code, document.get("secrets", [document])[0]["version"]) == (1, 2)
    canary.steps += [lambda: canary.leader.undo(FAILED)]
    assert safe(*words, "-o", "name", stdin=stdin).text == f"{NAME}\n"


def test_lost_output_does_not_turn_an_undo_into_a_success(safe, canary, monkeypatch):
    canary.steps += [lambda: canary.leader.undo(FAILED)]
    monkeypatch.setattr(output, "_try_write", lambda stream, text: not text)
    assert safe("put", NAME, stdin=b"wrong").code == 1


@pytest.mark.parametrize("options", [(), ("--timeout", "5")])
def test_no_timeout_cuts_the_following_short(safe, canary, options):
    canary.steps += [*[lambda: None] * 40, lambda: canary.leader.settle(PASSED)]
    assert outcome_of(safe("put", NAME, *options, stdin=b"new")) == (0, "passed")
    assert sum(canary.slept) > 800


@each_write
def test_a_blocked_canary_ends_the_command_at_once_with_the_remedy(safe, canary, words, stdin):
    canary.leader.will_plan(held(obstacle=Gap.RESTARTS_OFF), is_blocked=True)
    done = safe(*words, stdin=stdin)
    assert (outcome_of(done), canary.slept) == ((3, "waiting"), [])
    assert done.error.count("safe install --restart-workloads") == 1
    assert f"safe rollout promote {NAME}" in done.error
    assert safe("apply", "-f", "-", stdin=WRITES["apply"][1]).code == 3, "a pipeline that is run again fails again"


def test_a_canary_that_starts_later_is_not_waited_for(safe, canary):
    canary.leader.wait_for_test()
    done = safe("put", NAME, "--not-before", "2099-01-01", stdin=b"new")
    assert (outcome_of(done), canary.slept) == ((3, "waiting"), [])
    assert "2099-01-01" in done.error.splitlines()[-1]


def test_an_interrupt_leaves_the_canary_running(safe, canary, request):
    inherited = signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell's background job ignores it
    request.addfinalizer(lambda: signal.signal(signal.SIGINT, inherited))
    canary.steps += [lambda: signal.raise_signal(signal.SIGINT)]
    done = safe("put", NAME, stdin=b"new")
    assert done.code == 130
    assert "The canary continues" in done.error
    assert FOLLOW in done.error
    assert canary.node.store.get(NAME).trying


@pytest.mark.parametrize(
    ("words", "stdin"),
    [
        (("put", NAME, "--canary"), b"new"),
        (("patch", NAME, "--canary"), b"new"),
        (("put", NAME, "--no-canary"), b"new"),
        (("put", NAME), b"one"),
        (("apply", "-f", "-"), b"secrets: {payments/db: {value: new, canary: true}}"),
        (("apply", "-f", "-", "--dry-run"), WRITES["apply"][1]),
    ],
)
def test_other_writes_return_at_once(safe, canary, words, stdin):
    assert (safe(*words, stdin=stdin).code, canary.slept) == (0, [])


def test_a_writer_who_may_not_read_does_not_succeed(safe, canary, server):
    verbs = ("create", "update", "patch")
    server.node.authorizer.rights["system:serviceaccount:ops:admin"] = {(verb, "*", "*", "*") for verb in verbs}
    done = safe("put", NAME, stdin=b"new")
    assert outcome_of(done) == (3, "waiting")
    assert "version 2 is stored" in done.error
    assert canary.node.store.get(NAME).trying


@pytest.mark.parametrize(
    ("code", "exit_code", "failures", "expected"),
    [
        ("unavailable", UNAVAILABLE, 2, (0, "passed")),
        ("unavailable", UNAVAILABLE, 99, (3, "waiting")),
        ("token_expired", REFUSED, 1, (3, "waiting")),
        ("deleted", REFUSED, 1, (1, "undone")),
    ],
)
def test_an_error_after_the_write_is_no_verdict(safe, canary, monkeypatch, code, exit_code, failures, expected):
    errors = [ClientError("it has failed", code=code, exit_code=exit_code)] * failures
    ask = rollouts.ask

    def ask_or_fail(client, name):
        if errors:
            raise errors.pop()
        return ask(client, name)

    monkeypatch.setattr(rollouts, "ask", ask_or_fail)
    canary.steps += [lambda: canary.leader.settle(PASSED)]
    assert outcome_of(safe("put", NAME, stdin=b"new")) == expected


def test_apply_follows_each_canary_and_exits_with_the_worst_verdict(safe, canary):
    other = Leader(canary.node, "payments/key")
    assert safe("put", "payments/key", "--always-canary", stdin=b"one").code == 0
    canary.steps += [lambda: (canary.leader.undo(FAILED), other.settle(PASSED))]
    done = safe("apply", "-f", "-", stdin=b"secrets: {payments/db: {value: new}, payments/key: {value: new}}")
    outcomes = [line.partition(":")[0] for line in done.error.splitlines() if line.startswith(("passed", "undone"))]
    assert (done.code, outcomes) == (1, ["undone", "passed"])


@pytest.mark.parametrize("overlap", [(), ("--overlap", "1h")])
def test_rotate_follows_its_canary(safe, canary, overlap):
    generated = ("--generate", "key=bytes:32", "--rotate-every", "30d", *overlap)
    assert safe("put", "payments/cookie", "--always-canary", *generated).code == 0
    canary.steps += [lambda: Leader(canary.node, "payments/cookie").undo(FAILED)]
    assert outcome_of(safe("rotate", "payments/cookie")) == (1, "undone")
    assert safe("rotate", "payments/cookie", "--now").code == 0


@pytest.mark.parametrize("answer", [ANSWER, ""])
def test_promote_names_a_first_pod_that_fails_its_check(safe, canary, kubernetes, answer):
    canary.leader.will_plan(held(step=Step.CHECKING, pod="payments/web-0", uid="web-0"))
    assert safe("put", NAME, "--canary", stdin=b"new").code == 0
    kubernetes.add(notify="restart", verify=True, holds=True, version=2, held=answer)
    done = safe("rollout", "promote", NAME)
    assert done.code == 0
    assert (ANSWER in done.error, f"safe rollback {NAME}" in done.error) == (bool(answer), bool(answer))
