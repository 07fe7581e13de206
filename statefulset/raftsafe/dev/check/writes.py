"""Steps a and b: verify that a written value reaches its file unchanged, and measure how long that takes.

The timed writes use an open connection, so that the start of a process is not measured.
"""

import json
import statistics
from typing import Final

from raftsafe.dev.check.context import Context, StepError, StepResult, ms

LARGE_VALUE_BYTES: Final = 1 << 20
ROUNDS: Final = 20


def exact(context: Context) -> StepResult:
    """a: values of every kind, put on standard input, are in the files byte for byte."""
    values = {
        "text": context.random_value(),
        "binary": context.plant(bytes(range(256)) + context.random_bytes(32)),
        "large": context.plant(context.random_bytes(LARGE_VALUE_BYTES)),
        "empty": b"",
    }
    with context.watch(*values) as watcher:
        for name, value in values.items():
            context.put(name, value)
            context.wait_for_file(watcher, name, "put on standard input")
    listed = context.listed_versions("--namespace", "demo")
    if listed != {f"demo/{name}": 1 for name in values}:
        raise StepError("`safe list` to show the four secrets at version 1", str(listed))
    if not context.until(lambda: set(_reported(context)) == set(listed)):
        raise StepError("`safe sidecars` to show that the pod holds all four", str(_reported(context)))
    sizes = {name: len(value) for name, value in values.items()}
    shown = ", ".join(f"{name} {size} B" for name, size in sizes.items())
    return StepResult(f"values from standard input are in tmpfs byte for byte: {shown}", {"bytes": sizes})


def _reported(context: Context) -> dict[str, int]:
    """Return the version of each secret that the pod `web` holds, according to `safe sidecars`."""
    done = context.safe("sidecars", "--json")
    sidecars = json.loads(done.out)["sidecars"] if done.code == 0 else []
    return {name: version for item in sidecars if item["pod"] == "web" for name, version in item["placed"].items()}


def fast(context: Context) -> StepResult:
    """b: a new value is in the file without anybody polling."""
    file_lags = []
    put_durations = []
    # Each round times the put until its acknowledgement, and the delay from then until the value is in the file.
    with context.watch("rotating") as watcher:
        for _ in range(ROUNDS + 1):
            ack = context.send("rotating", context.random_value())
            in_file_at = context.wait_for_file(watcher, "rotating", "put last")
            file_lags.append(max(0.0, in_file_at - ack.at))
            put_durations.append(ack.at - ack.sent_at)
        method = watcher.method
    node = context.sidecar_status(context.web).get("node", "")
    role = "the leader" if node == context.cluster.leader() else "a follower"
    # The first opens the connection.
    file_lags = file_lags[1:]
    put_durations = put_durations[1:]
    lag = {"median": ms(statistics.median(file_lags)), "worst": ms(max(file_lags))}
    put_ms = {"median": ms(statistics.median(put_durations)), "worst": ms(max(put_durations))}
    line = (
        f"{ROUNDS} new values; from acknowledgement to file: median {lag['median']:g} ms, worst {lag['worst']:g} ms "
        f"({method}; sidecar attached to {role}); the put itself: median {put_ms['median']:g} ms"
    )
    figures = {
        "rounds": ROUNDS,
        "file_after_ack_ms": lag,
        "put_ms": put_ms,
        "noticed_by": method,
        "sidecar_attached_to": role,
    }
    return StepResult(line, figures)
