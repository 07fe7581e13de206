"""`safe recover`: recover from one node when the disks of the majority are permanently lost.

A survivor is a node that still has data. The one with the newest log restarts as the only member of the store.

In a survivor's report, `lost` means that a majority of the disks is lost, and `emptied` names the voters that came back
with new disks. `missing` counts committed log entries that it lacks, and `unsure` counts its changes that may not be
committed. `pods_ahead` counts the pods that have seen changes which it has not applied.
"""

import time
from typing import TYPE_CHECKING, Final

import click

from raftsafe.cli import options, parsing
from raftsafe.cli.commands.backup import first_few
from raftsafe.client.decoding import to_json
from raftsafe.client.errors import UNAVAILABLE, ClientError, conflict
from raftsafe.model.api import requests, routes
from raftsafe.model.api.answers_cluster import Survivor
from raftsafe.terminal import output
from raftsafe.version import DOCS
lazy from raftsafe.client import merge

if TYPE_CHECKING:
    from raftsafe.client.http import Client

POLL_INTERVAL_SECONDS: Final = 0.5
RETRY_AFTER_SECONDS: Final = 15.0
"""The wait before the request is repeated. A node that crashed before its restart has changed nothing."""


@parsing.command()
@click.option("--gone", multiple=True, metavar="NODE", help="This node's volume is lost, although it has no new disk.")
@click.option("--dry-run", is_flag=True, help="Only show what survived and what may be missing.")
@options.yes_option
@options.json_option
@click.option(
    "--timeout",
    type=options.Seconds(1),
    default=60.0,
    show_default=True,
    metavar="SECONDS",
    help="Timeout for the whole recovery.",
)
def recover(gone: tuple[str, ...], dry_run: bool, yes: bool, as_json: bool, timeout: float) -> None:
    """Recover the store from the surviving node, when the volumes of the majority are permanently lost.

    It first shows how old that node's copy is and what may be missing, and changes nothing until you confirm. The other
    nodes then join with empty disks, and older volumes are rejected. If a majority of the volumes still exists, start
    those nodes and wait instead: then nothing is lost.
    """
    with options.client(timeout) as client:
        best, others = _choose_survivor(client)
        # Neither the survivor nor the user (--gone) says that the other disks are lost.
        if not (best.lost or gone):
            output.note(
                f"{best.node} does not see a majority of new disks yet; waiting briefly for nodes that are starting"
            )
            best, others = _wait_for_new_disks(client, timeout / 2)
        if not as_json:
            output.say(_describe_survivor(best, others))
        if best.pods_ahead:
            output.note(_describe_pods_ahead(best))
        if best.with_applier:
            output.note(_describe_appliers(best))
        if dry_run:
            if as_json:
                output.say_json({"survivor": to_json(best), "left_over": list(map(to_json, others)), "done": False})
            return
        if not yes:
            question = f"Recover the store from {best.node}, without what is missing?"
            options.confirm(question, "data that only the lost disks had is lost permanently", "nothing was changed")
        _restart_as_only_member(client, best, gone, timeout)
        # The store has changed, so lost output must not fail the command.
        options.Changes.record()
    if as_json:
        output.say_json({"survivor": to_json(best), "left_over": list(map(to_json, others)), "done": True})
        return
    output.advise(
        f"{best.node} is the leader, with all of its data; the others join once their disks are empty: `safe status`"
    )
    for other in others:
        output.say(f"{other.node} has a volume from the previous store and cannot join: delete that volume and its pod")


def _describe_pods_ahead(best: Survivor) -> str:
    """Return the warning about pods that have seen newer values than the survivor has applied.

    If it has uncommitted changes, those may be what the pods saw, so the warning is less definite.
    """
    lacks = "lacks, or has not committed" if best.unsure else "lacks"
    reverts = "may revert" if best.unsure else "reverts"
    return (
        f"warning: at least {best.pods_ahead} of the pods have seen changes that {best.node} {lacks}. Recovery "
        f"{reverts} their files to the older values, which removes newer secrets. Copy what you need from them first"
    )


def _describe_appliers(best: Survivor) -> str:
    """Return the warning about logins. It does not depend on `pods_ahead`, which misses pods that do not connect."""
    return (
        f"warning: {output.counted(best.with_applier, 'secret has', 'secrets have')} an applier. Where {best.node} "
        "lacks a change, logins fail until the older values are applied and loaded, so recreate pods that read them "
        "only at startup, and repeat any `safe rotate --now`"
    )


def _query_nodes(client: Client) -> list[Survivor]:
    """Ask every node what data it has, and return the reports of those that respond."""
    answers, _ = merge.split(client.get_each(routes.SURVIVOR))
    return [answer.data for answer in answers]


def _choose_survivor(client: Client) -> tuple[Survivor, list[Survivor]]:
    """Return the survivor with the newest log, and the other survivors.

    Raises ClientError if the store has a quorum, or if no node has data.
    """
    survivors = _query_nodes(client)
    if any(survivor.quorum for survivor in survivors):
        raise conflict(
            "the store has a quorum, so there is nothing to recover", "run `safe doctor` to find other problems"
        )
    survivors = [survivor for survivor in survivors if survivor.voters]  # a node with an empty disk knows no voters
    if not survivors:
        hint = f"create a new store and restore a backup: {DOCS}/recovery.md#all"
        raise conflict("no responding node has any of the store's data", hint)
    best, *others = sorted(survivors, key=lambda survivor: (survivor.last_term, survivor.index), reverse=True)
    return best, others


def _wait_for_new_disks(client: Client, seconds: float) -> tuple[Survivor, list[Survivor]]:
    """Poll the survivors until the best one sees a majority of new disks, or for `seconds`, and return them."""
    deadline = time.monotonic() + seconds
    while True:
        best, others = _choose_survivor(client)
        if best.lost or time.monotonic() > deadline:
            return best, others
        time.sleep(POLL_INTERVAL_SECONDS)


def _describe_survivor(best: Survivor, others: list[Survivor]) -> str:
    """Describe the survivor's copy, and what may be missing from it."""
    now = time.time()
    last_quorum_ms = best.in_touch_ms
    rows = [
        ("survivor", f"{best.node}, with {output.counted(best.secrets, 'secret')}, at index {best.index}"),
        ("last change", f"{output.when(best.changed_ms)}, {output.ago(now - best.changed_ms / 1000)}"),
        (
            "last quorum",
            f"{output.when(last_quorum_ms)}, {output.ago(now - last_quorum_ms / 1000)}"
            if last_quorum_ms
            else "not since this node was started",
        ),
        (
            "lost disks",
            ", ".join(best.emptied) + " (new disks)" if best.emptied else "none detected",
        ),
        ("may be missing", "what was written after its last quorum; pods lose those values too"),
    ]
    if best.missing:
        rows.append(
            ("is missing", f"{output.counted(best.missing, 'log entry', 'log entries')} that the other nodes had")
        )
    if best.unsure:
        names = first_few(best.unsure_names)
        rows.append(
            ("is kept", f"{output.counted(best.unsure, 'change')} that may never have been acknowledged: {names}")
        )
    rows += [("left over", f"{other.node}, at index {other.index}: it will be excluded") for other in others]
    return output.pairs(rows)


def _restart_as_only_member(client: Client, best: Survivor, gone: tuple[str, ...], timeout: float) -> None:
    """Ask the survivor to restart as the only member, and wait until it has a quorum. Raises ClientError.

    `gone` names the nodes whose volumes the user has declared lost. A survivor that crashes before it has stored the
    decision to recover has changed nothing, so the request is repeated.
    """
    body = requests.Recover(member=best.member, index=best.index, gone=gone)
    deadline = time.monotonic() + timeout
    was_accepted = False
    while time.monotonic() < deadline:
        try:
            client.send(routes.RECOVER, body=body)
        except ClientError as error:
            if error.code == "conflict" and was_accepted and _has_quorum(client, best.member):
                return  # it crashed after the decision, and has finished the recovery by itself
            raise
        was_accepted = True
        retry_at = min(deadline, time.monotonic() + RETRY_AFTER_SECONDS)
        while time.monotonic() < retry_at:
            time.sleep(POLL_INTERVAL_SECONDS)
            if _has_quorum(client, best.member):
                return
    hint = "check its log; it is safe to run this command again"
    raise ClientError(
        f"{best.node} has not restarted as the only member", code="unavailable", exit_code=UNAVAILABLE, hint=hint
    )


def _has_quorum(client: Client, member: str) -> bool:
    """Return whether this member responds and has a quorum."""
    try:
        return any(survivor.quorum and survivor.member == member for survivor in _query_nodes(client))
    except ClientError:
        return False  # it is starting
