"""Steps c, d and e: kill nodes, and verify that acknowledged writes survive and that delivery continues.

A stale node still delivers the values that it knows to be committed, and its sidecars report them as stale.

The steps print the times that they measure, and assert none.
"""

import os
import time

from raftsafe.client.errors import UNAVAILABLE
from raftsafe.dev.check.context import Context, StepError, StepResult, ms
from raftsafe.install.installation import DELIVERY_AUDIENCE


def leader_lost(context: Context) -> StepResult:
    """c: the leader is killed; a write succeeds on the others, and its value reaches the pod."""
    cluster = context.cluster
    leader = cluster.leader()
    attached = context.sidecar_status(context.web).get("node", "") == leader
    with context.watch("failover", "failover-cli") as watcher:
        killed_at = cluster.kill(leader)
        context.killed.append(leader)
        done = context.send("failover", context.random_value())
        file_at = context.wait_for_file(watcher, "failover", "put after the leader was killed")
        context.put("failover-cli", context.random_value())
        context.wait_for_file(watcher, "failover-cli", "put by `safe` after the leader was killed")
    figures = {
        "kill_to_ack_ms": ms(done.at - killed_at),
        "kill_to_file_ms": ms(file_at - killed_at),
        "sidecar_was_attached": attached,
    }
    where = "was attached to it too" if attached else "was attached to another node"
    line = (
        f"leader {leader} killed; next acknowledged put after {figures['kill_to_ack_ms']:g} ms, its file after "
        f"{figures['kill_to_file_ms']:g} ms (the sidecar {where})"
    )
    return StepResult(line, figures)


def quorum_lost(context: Context) -> StepResult:
    """d: without a majority writes are refused, files stay, and a new pod still gets what was committed."""
    cluster = context.cluster
    quorum = len(cluster.names) // 2 + 1
    cluster.wait_applied()  # a surviving node delivers only what it knows to be committed
    while len(cluster.running()) >= quorum:
        leader = cluster.leader()
        cluster.kill(leader)
        context.killed.append(leader)
    before = _fingerprints(context)
    began = time.monotonic()
    done = context.safe("put", "demo/text", "--for", "demo/web", stdin=context.random_value())
    refused_after = time.monotonic() - began
    if done.code != UNAVAILABLE or "no_quorum" not in done.err:
        raise StepError(
            f"`safe put` to exit with code {UNAVAILABLE} and no_quorum", f"code {done.code}: {done.err.strip()}"
        )
    late = cluster.add_workload("late", serviceaccount="web")
    context.wait_for_all_files(late.mount, "committed before the quorum was lost")
    if not context.until(lambda: _stale(context.sidecar_status(late))):
        raise StepError("the new sidecar to report stale", str(context.sidecar_status(late)), [late.process])
    if (after := _fingerprints(context)) != before:
        changed = sorted(name for name in before.keys() | after.keys() if before.get(name) != after.get(name))
        raise StepError("the files of the first pod to be untouched", f"changed: {', '.join(changed)}")
    cluster.end_workload("late")
    survivors = ", ".join(cluster.running())
    line = (
        f"{len(context.killed)} of {len(cluster.names)} nodes killed; put refused (no_quorum, exit code "
        f"{UNAVAILABLE}), files untouched, a new sidecar got {len(context.acknowledged)} secrets from "
        f"{survivors}, marked stale"
    )
    return StepResult(
        line, {"refused_after_ms": ms(refused_after), "secrets": len(context.acknowledged), "survivors": survivors}
    )


def _stale(status: dict[str, object]) -> bool:
    """Return whether a sidecar has all of its files from a node that reports itself as stale."""
    return bool(status.get("stale") and status.get("connected") and status.get("complete"))


def _fingerprints(context: Context) -> dict[str, tuple[int, int, int]]:
    """Return each file's inode, size and modification time, which change even if the same bytes are rewritten."""
    fingerprints = {}
    for name in context.acknowledged:
        status = os.stat(context.web.mount / name)
        fingerprints[name] = (status.st_ino, status.st_size, status.st_mtime_ns)
    return fingerprints


def everything_lost(context: Context) -> StepResult:
    """e: the killed ones come back; then all are killed at once and started without any other input."""
    cluster = context.cluster
    cluster.restart(*context.killed)
    cluster.wait_ready(cluster.names)
    context.killed.clear()
    context.send("rotating", context.random_value())  # a write that is in no snapshot, and newer than any node's start
    cluster.kill_all()
    began = time.monotonic()
    cluster.restart(*cluster.names)
    cluster.wait_ready(cluster.names)
    ready = time.monotonic() - began
    versions = context.listed_versions()
    wanted = {f"demo/{name}": stored.version for name, stored in context.acknowledged.items()}
    if versions != wanted:
        raise StepError(f"every acknowledged version: {wanted}", str(versions))
    _verify_all_values(context)
    with context.watch("text") as watcher:
        version = context.put("text", context.random_value())
        context.wait_for_file(watcher, "text", "put after the restart of all")
    line = (
        f"all {len(cluster.names)} nodes killed at once and restarted: ready after {ready:.2f} s, all {len(wanted)} "
        f"acknowledged values present, demo/text continues at version {version} and is in the file"
    )
    return StepResult(line, {"ready_ms": ms(ready), "secrets": len(wanted)})


def _verify_all_values(context: Context) -> None:
    """Verify every acknowledged value by fetching it into a new directory from the restarted nodes."""
    cluster = context.cluster
    mount = cluster.folders.mount("again")
    token = cluster.issuer.token("demo", "web", audience=DELIVERY_AUDIENCE, pod="again")
    done = cluster.init_sidecar("again", token, mount)
    if done.code != 0:
        raise StepError("`safe-sidecar init` to succeed", f"exit code {done.code}: {done.err.strip()}")
    for name, stored in context.acknowledged.items():
        path = mount / name
        if not path.is_file() or path.read_bytes() != stored.value:
            raise context.wrong_file_error(path, stored.value, "acknowledged before all nodes were killed")
