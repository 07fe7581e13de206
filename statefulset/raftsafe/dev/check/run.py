"""Run the steps of `safe dev --check`, and report the results. The first failure ends the check."""

import os
import sys
import time
import traceback
from collections.abc import Callable
from typing import Any, Final

from raftsafe.client.errors import DONE, REFUSED, ClientError
from raftsafe.dev.check import failures, plaintext, refusals, writes
from raftsafe.dev.check.context import Context, StepError, StepResult
from raftsafe.dev.errors import DevError
from raftsafe.dev.harness import DevCluster, Options
from raftsafe.terminal import output, signals

STEPS: Final[tuple[tuple[str, Callable[[Context], StepResult]], ...]] = (
    ("a", writes.exact),
    ("b", writes.fast),
    ("c", failures.leader_lost),
    ("d", failures.quorum_lost),
    ("e", failures.everything_lost),
    ("f", refusals.refused),
    ("g", plaintext.nothing_at_rest),
)


class Log:
    """Prints each step's result, and collects it for --json. With `as_json`, the lines go to standard error."""

    def __init__(self, as_json: bool) -> None:
        self._print = output.note if as_json else output.say
        self._began = time.monotonic()
        self.steps: list[dict[str, Any]] = []
        """The result of each step so far, as it appears in the JSON output."""

    def line(self, text: str) -> None:
        self._print(text)
        sys.stdout.flush()

    def passed(self, step: str, passed: StepResult, seconds: float) -> None:
        self.steps.append({"step": step, "ok": True, "seconds": round(seconds, 3), **passed.figures})
        self.line(f"ok    {step:5}  {passed.line}  [{seconds:.1f} s]")

    def failed(self, step: str, title: str, expected: str, seen: str) -> None:
        self.steps.append({"step": step, "ok": False, "expected": expected, "seen": seen})
        self.line(f"FAIL  {step:5}  {title}\n             expected: {expected}\n             seen:     {seen}")

    def end(self, ok: bool, options: Options, as_json: bool) -> None:
        """Print the overall result."""
        seconds = time.monotonic() - self._began
        self.line(f"{'all steps passed' if ok else 'FAILED'} after {seconds:.1f} s")
        if as_json:
            summary = {"ok": ok, "seconds": round(seconds, 3), "nodes": options.nodes, "steps": self.steps}
            output.say_json(summary)
            sys.stdout.flush()


def run(options: Options, as_json: bool) -> int:
    """Run the check, and return its exit code: 0, 1, or 128 plus the number of the signal that stopped it."""
    log = Log(as_json)
    cluster = DevCluster(options)
    ok = False
    stop_signal = 0
    try:
        ok = _start(cluster, log) and _run_steps(Context(cluster, os.urandom), log)
    except signals.Stopped as signal:
        # From here on, another Ctrl-C must not change the exit code.
        signals.leave()
        stop_signal = signal.number
        log.failed("stop", "the check was interrupted", "no signal", str(signal))
    finally:
        began = time.monotonic()
        leftovers = cluster.stop()
    if leftovers:
        log.failed("end", "nothing is left behind", "no process and no file", "; ".join(leftovers))
    elif ok:
        started = len(cluster.supervisor.pids)
        log.passed("end", StepResult(f"none of {started} processes and no file is left"), time.monotonic() - began)
    log.end(ok and not leftovers, options, as_json)
    return 128 + stop_signal if stop_signal else DONE if ok and not leftovers else REFUSED


def _start(cluster: DevCluster, log: Log) -> bool:
    """Start the cluster as the first step, and return whether it passed. A problem of the host, such as a port in use,
    is not a failed step, and raises DevError.
    """
    began = time.monotonic()
    try:
        cluster.start()
    except DevError as error:
        # `details` has log lines of the cluster's processes. A problem of the host has none.
        if not error.details:
            raise
        log.failed("start", "the cluster comes up", "every node ready", error.message)
        _print_details(log, error.details)
        return False
    except ClientError as error:
        log.failed("start", "the cluster comes up", "every node ready", error.message)
        return False
    names = cluster.names
    log.passed("start", StepResult(f"{len(names)} nodes are ready: {', '.join(names)}"), time.monotonic() - began)
    return True


def _run_steps(context: Context, log: Log) -> bool:
    """Run the steps until one fails, and return whether all passed. A step's docstring provides its title."""
    for step, function in STEPS:
        began = time.monotonic()
        title = (function.__doc__ or "").partition(": ")[2].strip()
        try:
            passed = function(context)
            if dead := context.cluster.supervisor.deaths():
                how = "; ".join(f"{name} {context.cluster.supervisor[name].how_it_ended()}" for name in dead)
                raise StepError("no process to exit unexpectedly", how, dead)
        except StepError as failure:
            log.failed(step, title, failure.expected, failure.seen)
            names = failure.logs or context.cluster.names
        except DevError as error:
            log.failed(step, title, "the cluster to work", error.message)
            _print_details(log, error.details)
            return False
        except ClientError as error:
            log.failed(step, title, "the store to do it", f"{error.message} ({error.code})")
            names = context.cluster.names
        except Exception as error:  # The message is not printed, because it may quote a value.
            last = traceback.extract_tb(error.__traceback__)[-1]
            where = f"{os.path.basename(last.filename)}:{last.lineno}"
            log.failed(step, title, "the step to complete", f"{type(error).__name__} at {where}")
            names = context.cluster.names
        else:
            log.passed(step, passed, time.monotonic() - began)
            continue
        _print_details(log, context.cluster.error_with_logs(names, "").details)
        return False
    return True


def _print_details(log: Log, lines: tuple[str, ...]) -> None:
    for line in lines:
        log.line(f"  {line}")
