"""`safe history` and `safe rollback`: list the versions of a secret, and restore one.

During a canary, the other pods keep the version `before`. A version's `mark` says that its canary was `undone`, that it
was `superseded` during its canary, or that the secret was `deleted` at that version. `VersionUsage` says which pods use
each version, and `may_go` that no pod can still need an older one.
"""

import sys
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

import click
from msgspec.structs import replace

from raftsafe.cli import answers, effects, history_columns, options, parsing, printing, prose
from raftsafe.client.decoding import to_json
from raftsafe.client.errors import REFUSED, ClientError
from raftsafe.model.api import queries, requests, routes, way_back
from raftsafe.model.api.answers import History, Version
from raftsafe.model.api.answers_changes import Written
from raftsafe.model.errors import Rejected
from raftsafe.model.field_changes import Reading
from raftsafe.terminal import output
lazy from raftsafe.cli.advice import write_report
lazy from raftsafe.client import merge
lazy from raftsafe.client.advice import unread_fields, write_notes
lazy from raftsafe.client.merge import few_pods
lazy from raftsafe.client.rollouts import evidence, kept_values, rollouts
lazy from raftsafe.client.rollouts.gather_census import PodLookup
lazy from raftsafe.client.rollouts.version_usage import usage_of

if TYPE_CHECKING:
    from raftsafe.client.http import Client
    from raftsafe.client.rollouts.version_usage import VersionUsage

MAX_NAMES_SHOWN = 5
"""The number of pods or reasons that are named for a version. --json has all of them."""
_POD_NAMES_WIDTH: Final = 55
"""What the other columns of --pods leave of a line of 100 characters."""
OUT_OF_SERVICE_TAINT = "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute"


@parsing.command()
@options.secret_argument
@click.option("--pods", is_flag=True, help="Show which pods use each version, instead of its author and fields.")
@options.local_option
@printing.headers_option
@options.json_and_timeout
def history(name: str, pods: bool, local: bool, as_json: bool, timeout: float) -> None:
    """List the kept versions of a secret, newest first, with who wrote each and which fields it changed.

    Unless you may reveal the secret, a field that was written again with the same size is "perhaps changed". A dash
    means that the store has not recorded the author, or has not kept the version before. Long lists of fields are
    counted, and --json names them all. STATE includes how the canary of a version has ended.

    Granting or deleting a secret creates no version, so look for those changes in the audit log.

    With --pods it queries every node and shows whether any pod still uses an older version, so that you know when an
    old password can be disabled. With a kubeconfig it also checks which pods exist. Pods that were lost with a member
    or a Kubernetes node are named, because they may still run.
    """
    with options.client(timeout) as client:
        query = queries.HistoryQuery(consistency=options.consistency(local))
        answer = client.get(routes.HISTORY, name, query)
        usage = _find_usage(client, answer.data, as_json) if pods else None
        if usage is not None and usage.newest > answer.data.versions[0].version:
            answer = client.get(routes.HISTORY, name, query)  # a write or an undo came between, and its pods need a row
        # Mention NotReady Kubernetes nodes only if no pod on such a node is named already.
        not_ready_nodes = _not_ready_nodes(client) if usage is not None and not usage.stranded and not as_json else []
        newest_state = "" if as_json else _state_of_newest(client, answer.data, local)
    versions = answer.data.versions
    if as_json:
        data = to_json(answer.data)
        if usage is not None:
            unchecked = sorted({*usage.only_signalled, *usage.slowly_probed})
            older = usage.as_json() | ({"unchecked": unchecked} if unchecked else {})
            data = data | {"versions": [_with_pods(entry, usage) for entry in versions], "older": older}
        output.say_json(data)
    else:
        states = [_describe_state(place, version, answer.data, newest_state) for place, version in enumerate(versions)]
        if usage is None:
            _print_changes(versions, states)
        else:
            _print_pods(versions, states, usage)
        if not_ready_nodes:
            printing.caption(
                f"Kubernetes node {output.few(not_ready_nodes, MAX_NAMES_SHOWN)} is NotReady: "
                "a pod force-deleted there may still run"
            )
    answers.note_stale(answer.stale)


def _print_changes(versions: Sequence[Version], states: Sequence[str]) -> None:
    rows = [
        (
            str(version.version),
            output.when(version.created_ms),
            history_columns.describe_author(version),
            history_columns.describe_changes(version),
            history_columns.describe_fields(version),
            state,
        )
        for version, state in zip(versions, states, strict=True)
    ]
    printing.table(("VERSION", "SINCE", "AUTHOR", "CHANGES", "FIELDS", "STATE"), rows)


def _print_pods(versions: Sequence[Version], states: Sequence[str], usage: VersionUsage) -> None:
    rows = [
        (str(version.version), output.when(version.created_ms), state, _describe_pods(usage, version.version))
        for version, state in zip(versions, states, strict=True)
    ]
    printing.table(("VERSION", "SINCE", "STATE", "PODS"), rows)
    printing.caption(prose.fitted(_describe_older_versions(usage), sys.stdout))


def _with_pods(version: Version, usage: VersionUsage) -> dict[str, Any]:
    """Return a version as JSON, with the pods that use it and those that may."""
    return to_json(version) | {
        "pods": usage.pods.get(version.version, []),
        "perhaps_pods": usage.perhaps.get(version.version, []),
    }


def _find_usage(client: Client, secret_history: History, as_json: bool) -> VersionUsage:
    """Find out from all nodes which pods use which version of a secret. Raises ClientError.

    The sidecars' reports show whether applications were notified. If the user may not list them, the result marks that
    as unknown.
    """
    name = secret_history.name
    receipts = None
    rollout = rollouts.account(client, rollouts.ask(client, name), thorough=True)
    if rollout.unasked and not as_json:
        output.note(f"hint: {rollouts.absent_hint(rollout, client.connection)}")
    consumers = evidence.ask_consumers(client, name)
    try:
        replies, _ = merge.split(client.get_each(routes.SIDECARS))
        receipts = [item for reply in replies for item in reply.data]
    except ClientError as error:
        if error.code != "forbidden":
            raise
    usage = usage_of(rollout, receipts, consumers, _undone_versions(secret_history))
    if usage.may_go and usage.pods:
        if secret_history.versions[0].version != usage.newest:  # it was written meanwhile
            usage.unknown.append(f"which fields version {usage.newest} has changed")
        elif kept_values.needs_comparison(secret_history):
            readings = unread_fields.readings_of(consumers) or {Reading()}
            usage.keep(kept_values.kept_values(_compared(client, secret_history), readings))
    return usage


def _undone_versions(secret_history: History) -> set[int]:
    undone = {version.version for version in secret_history.versions if version.mark == "undone"}
    canary = secret_history.canary
    if canary and canary.state == "undone":
        undone.add(canary.version)
    return undone


def _compared(client: Client, secret_history: History) -> History:
    """Return the history with `still_current`, or as it is if the user may not compare values."""
    try:
        compared = client.get(routes.HISTORY, secret_history.name, queries.HistoryQuery(compare=True)).data
    except ClientError:
        return secret_history
    return compared if compared.versions[0].version == secret_history.versions[0].version else secret_history


def _not_ready_nodes(client: Client) -> list[str]:
    """Return the NotReady Kubernetes nodes that have a pod of the store."""
    cluster = PodLookup.for_connection(client.connection)
    # `own` lists the pods in the store's namespace. A pod is `abandoned` if its status shows that its node is NotReady.
    return sorted({pod.machine for pod in (cluster.own() if cluster else ()) if pod.abandoned})


def _describe_pods(usage: VersionUsage, version: int) -> str:
    """Describe the pods that use a version, for the PODS column.

    The `perhaps` pods started with an older version. They use this one if a container has restarted since, which their
    sidecar cannot detect.
    """
    pods = usage.pods.get(version, [])
    perhaps = usage.perhaps.get(version, [])
    text = f"{len(pods)}: {_name_pods(pods)}" if pods else "0"
    return f"{text}; after a container restart also {_name_pods(perhaps)}" if perhaps else text


def _name_pods(pods: Sequence[str]) -> str:
    """Name as many pods as fit in the column, but at least one, and count the rest."""
    for count in range(MAX_NAMES_SHOWN, 1, -1):
        text = few_pods(pods, count)
        if len(text) <= _POD_NAMES_WIDTH:
            return text
    return few_pods(pods, 1)


def _describe_older_versions(usage: VersionUsage) -> str:
    """Explain whether the values of older versions can be revoked, or which pods may still need them.

    `stranded` has the pods on NotReady Kubernetes nodes. They may still run, until the out-of-service taint confirms
    that the node is powered off.
    """
    if usage.may_go and usage.since_ms is None:
        return "no pod has it"
    grounds = f"; their applications {' or '.join(sorted(usage.grounds))}" if usage.grounds else ""
    if usage.may_go:
        evidence = f"all pods have version {usage.newest} since {output.when(usage.since_ms)}{grounds}"
        return "\n".join([evidence, *_advise_on_revoking(usage)])
    lines = [f"an older value is still needed: {output.few(usage.needed, MAX_NAMES_SHOWN)}"] if usage.needed else []
    if usage.with_undone:
        pods = output.few(usage.with_undone, MAX_NAMES_SHOWN)
        lines.append(f"an undone value is still loaded: {pods}")
    lines += [f"not known: {output.few(usage.unknown, MAX_NAMES_SHOWN)}"] if usage.unknown else []
    if not lines and usage.since_ms is not None:
        lines = [f"all pods on Ready Kubernetes nodes have version {usage.newest}{grounds}"]
    lines += usage.stranded_in_words(MAX_NAMES_SHOWN)
    if usage.stranded:
        taint = f"kubectl taint node {' '.join(sorted(usage.stranded))} {OUT_OF_SERVICE_TAINT}"
        lines.append(f"once you know that it is powered off, `{taint}` removes its pods")
    else:
        lines.append("revoke nothing yet, and run this command again once that has changed")
    return "\n".join(lines)


def _advise_on_revoking(usage: VersionUsage) -> list[str]:
    """Return the exceptions and then the verdict on other values, once all pods have the newest version."""
    revocable = "any other value"
    kept = ""
    if usage.kept is not None:
        revocable = usage.kept.describe_revocable()
        kept = f"; {usage.kept.describe_use()}"
    if not revocable:
        return [f"it has replaced no value{kept}"]
    if not usage.grounds and usage.pods:
        return ["the store has no older value"]
    checked = "you have checked what is not proved, and " if usage.unproved else ""
    return [
        *usage.unproved,
        "not visible here: an old value in an application's memory, or in a pod in mode init",
        f"once {checked}a request that uses version {usage.newest} has succeeded, you can revoke {revocable}{kept}",
    ]


def _state_of_newest(client: Client, secret_history: History, local: bool) -> str:
    """Return "current", or why pods do not get the newest version although it is in no canary."""
    query = queries.GetQuery(consistency=options.consistency(local))
    try:
        secret = client.get(routes.GET_SECRET, secret_history.name, query).data
    except ClientError:
        return "newest"
    if secret.version != secret_history.versions[0].version:
        return "kept"  # it was replaced meanwhile
    now_ms = int(time.time() * 1000)
    if secret.has_expired(now_ms):
        return "expired"
    if secret.starts_after(now_ms):
        return "not valid yet"
    if secret.applying and secret.applying.released != secret.version:
        return "waits for the applier"
    return "current"


def _describe_state(position: int, version: Version, secret_history: History, newest_state: str) -> str:
    """Return the STATE column for a version. `position` is its index in the history, where 0 is the newest."""
    if position == 0 and secret_history.deleted:
        return "undone, deleted" if version.mark == "undone" else "deleted"
    canary = secret_history.canary
    verdict = history_columns.describe_verdict(version)
    if canary and version.version == canary.version:
        return (verdict or "undone") if canary.state == "undone" else "canary"
    # An undo and an untried version have a mark that says less than their verdict.
    mark = version.mark
    if verdict and mark in ("", "undone", "untried"):
        mark = verdict
    if position:  # an older version
        return mark or "kept"
    return f"{newest_state}, {mark}" if mark else newest_state


@parsing.command()
@options.secret_argument
@click.option(
    "--to", type=click.IntRange(min=1), metavar="N", help="The version to restore. Default: the previous one."
)
@click.option("--with-grants", is_flag=True, help="Undo a restore: also the grants and window that it replaced.")
@options.if_version_option
@options.name_json_and_timeout
def rollback(
    name: str, to: int | None, with_grants: bool, if_version: int | None, as_json: bool, timeout: float
) -> None:
    """Restore the fields of an older version as a new version. Grants and validity window are unchanged.

    A canary or a rotation in progress is cancelled. If the version had other generated fields, its rotation settings
    come back with it.

    `safe history` lists the versions. The default is the previous one, so a second rollback undoes the first. During a
    canary, it is the version before the canary. If pods have that value already, the command fails. A version that
    failed its canary, or was deleted, comes back only with --to.

    Workloads with `notify: restart` are restarted without back-off. `safe rollout status NAME --wait` waits for that.

    \b
    To undo `safe backup restore --replace` for one secret:
      safe rollback shop/db --with-grants
    """
    with options.client(timeout) as client:
        secret_history = _read_history(client, name, needed=to is None)
        body = requests.Rollback(to=to, if_version=if_version, with_grants=with_grants)
        if to is None:
            assert secret_history is not None
            # The store chooses the same version, because if_version ensures that the history has not changed.
            to = _default_rollback_version(secret_history, with_grants)
            body = replace(body, if_version=if_version or secret_history.versions[0].version)
        replaced_by_restore = (
            [version.version for version in secret_history.versions if version.before_restore] if secret_history else []
        )
        try:
            answer = client.send(routes.ROLLBACK, name, body)
        except ClientError as error:
            if with_grants:
                _explain_with_grants_error(error, name, to, replaced_by_restore)
            raise
    write_report.warn(name, write_notes.about_answer(answer))
    restored_parts = "fields, grants and window" if with_grants else "fields"
    answers.show(answer, as_json, f"{name} is at version {answer.version}, with the {restored_parts} of version {to}")
    _note_rotation(answer)
    if to in replaced_by_restore and not with_grants:
        output.note(
            f"note: a restore replaced version {to}, and the restored grants and window still apply; to undo those "
            f"too: safe rollback {name} --to {to} --with-grants"
        )


def _explain_with_grants_error(error: ClientError, name: str, target: int, replaced_by_restore: list[int]) -> None:
    """Reword the refusal of `rollback --with-grants` if a restore replaced another version.

    `target` is the requested version. `replaced_by_restore` lists the versions whose grants a restore saved, newest
    first.
    """
    if error.code == "conflict" and replaced_by_restore and target not in replaced_by_restore:
        newest = replaced_by_restore[0]
        error.hint = f"a restore replaced version {newest}: safe rollback {name} --to {newest} --with-grants"


def _note_rotation(answer: Written) -> None:
    """Report what a rollback has done to generated values and to their rotation settings."""
    name = answer.name
    effects.warn_of_old_passwords(answer)
    if answer.rotation_ended:
        output.note(f"note: the store no longer generates or rotates {name}, because it did not at that version")


def _read_history(client: Client, name: str, *, needed: bool) -> History | None:
    """Read the history for a rollback. Raises ClientError.

    Unless it is `needed` to choose the version, it only improves the messages: a local read is then enough, and None is
    returned if it is forbidden or not found.
    """
    query = queries.HistoryQuery(consistency=options.consistency(not needed))
    try:
        return client.get(routes.HISTORY, name, query, patient=True).data
    except ClientError as error:
        if needed or error.code not in ("forbidden", "not_found"):
            raise
        return None


def _default_rollback_version(secret_history: History, with_grants: bool) -> int:
    """Choose the default version for a rollback. Raises ClientError."""
    try:
        return way_back.default_version(secret_history, with_grants=with_grants).version
    except Rejected as error:
        raise ClientError(error.message, code=error.code, exit_code=REFUSED, hint=error.hint) from None
