"""`safe sidecars`: show which pods hold which versions.

Every node is queried, because each knows only its own sidecars.

In a receipt, `placed` is the version of each secret in the pod's files. `started` is the older versions that the
application still uses because it read them at startup, with 0 for none. `former` names the secrets whose files came
from an earlier store. `render` and `notify` are the errors from rendering templates and from notifying the application.
`left` means that the sidecar shut down cleanly.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final

import click

from raftsafe.cli import answers, arguments, options, parsing, printing
from raftsafe.client import canaries
from raftsafe.client.errors import ClientError
from raftsafe.model.api import routes
from raftsafe.model.api.answers import Sidecar
from raftsafe.sidecar.wire import reasons
from raftsafe.terminal import output
lazy from raftsafe.client import merge
lazy from raftsafe.client.rollouts import gather_census
lazy from raftsafe.client.rollouts.census import Census

if TYPE_CHECKING:
    from raftsafe.client.http import Client

_REFUSALS: Final = {
    reasons.NODE_BEHIND: "it has newer data than this store",
    reasons.VERSION: "its sidecar is too old for this store",
}


def _describe_state(receipt: Sidecar, not_ready_node: str) -> str:
    """Describe a sidecar's problems, the most important first, or return "ok".

    `not_ready_node` is the pod's Kubernetes node if that is NotReady, and otherwise "".
    """
    if not receipt.connected and receipt.error in _REFUSALS:
        return f"refused {output.when(receipt.since_ms)}: {_REFUSALS[receipt.error]}; recreate the pod"
    if not_ready_node:
        return f"left {output.when(receipt.since_ms)}: its Kubernetes node {not_ready_node} is NotReady"
    if not receipt.connected:
        ended = f"{'ended' if receipt.left else 'left'} {output.when(receipt.since_ms)}"
        return "; ".join([ended, *_describe_missing(receipt)]) if receipt.mode == "init" else ended
    parts = [receipt.error, *_describe_missing(receipt)]
    if receipt.former:
        parts.append(f"holds from a former store: {output.few(receipt.former, MAX_SECRETS_SHOWN)}")
    parts += [f"{key}: {why}" for key, why in (("render", receipt.render), ("notify", receipt.notify)) if why]
    parts.append(_describe_health(merge.unhealthy_reason(receipt)))
    if started := receipt.started:
        used = [f"{name}@{version}" if version else f"no {name}" for name, version in sorted(started.items())]
        parts.append(f"started with: {output.few(used, MAX_SECRETS_SHOWN)}")
    if receipt.stale or receipt.staleness_ms:
        parts.append(f"stale for {(receipt.staleness_ms or 0) / 1000:.0f} s")
    return "; ".join(part for part in parts if part) or "ok"


def _describe_health(problem: str) -> str:
    if reasons.is_wait_for_room(problem):
        return "waits for room for a third password"
    return problem and f"unhealthy: {problem}"


def _describe_missing(receipt: Sidecar) -> list[str]:
    """List the secrets that a sidecar requests and lacks, grouped by reason."""
    by_reason: dict[str, list[str]] = {}
    for name in merge.missing_secrets(receipt):
        if name not in receipt.former:
            code = receipt.denied.get(name, "")
            by_reason.setdefault(reasons.DENIED.get(code, code), []).append(name)
    if merge.has_no_secret(receipt):
        return ["has no secret: it names none, and no valid one is granted to its service account"]
    return [f"lacks {output.few(names, MAX_SECRETS_SHOWN)}{why and f': {why}'}" for why, names in by_reason.items()]


MAX_SECRETS_SHOWN = 3
"""The number of a pod's secrets that the table names. A pod with a hundred would push STATE off the screen."""


def _describe_holdings(placed: Mapping[str, int], secret: str | None, wide: bool) -> str:
    """List a pod's secrets and their versions, if they are few or `wide` is set.

    Otherwise give only their number, and the version of `secret`, which the user selected with --secret.
    """
    named = [f"{name}@{version}" for name, version in sorted(placed.items())]
    if wide or len(named) <= MAX_SECRETS_SHOWN:
        return ", ".join(named) or "-"
    if secret is not None and secret in placed:
        return f"{secret}@{placed[secret]} of {len(named)} secrets"
    return f"{len(named)} secrets"


def _explain_mixed_versions(client: Client, receipts: Sequence[Sidecar], secret: str | None) -> list[str]:
    """Return a line for each secret of which pods hold different versions because of a canary.

    A canary gives a new version to a few pods first. With `secret`, only that secret is considered.
    """
    # The distinct (name, version) pairs. A name that occurs in several is held in different versions.
    held_name_versions = {version for receipt in receipts if receipt.connected for version in receipt.placed.items()}
    version_counts = Counter(name for name, _ in held_name_versions if secret in (None, name))
    mixed = {name for name, count in version_counts.items() if count > 1}
    try:
        canaries_by_secret = canaries.list_canaries(client) if mixed else {}
    except ClientError:  # permission to list sidecars does not include listing secrets
        return []
    return [
        f"{name}: {canaries.describe_canary(canary)}" for name, canary in canaries_by_secret.items() if name in mixed
    ]


@parsing.command()
@click.option("--secret", type=arguments.SECRET, metavar="NAMESPACE/NAME", help="Only sidecars that hold this secret.")
@printing.headers_option
@printing.output_option("name: print only NAMESPACE/POD. wide: list all secrets of each pod.", "wide")
@options.json_option
@options.timeout_option
def sidecars(secret: str | None, as_json: bool, timeout: float) -> None:
    """Show the pods that are or recently were connected, and which version of each secret they hold.

    For a pod with more than three secrets only their number is shown; -o wide and --json list all. HOLDS is what its
    files contain; STATE shows which secrets it lacks and why, and whether the application still uses older versions.

    It queries every node, because each sidecar is connected to one. A missing pod may be connected to a node that was
    not queried or did not respond. Deleted pods are left out if your kubeconfig may list their namespace's pods.
    """
    with options.client(timeout) as client:
        replies, failures = merge.split(client.get_each(routes.SIDECARS))
        receipts = merge.sidecars([receipt for answer in replies for receipt in answer.data])
        # With --secret, keep the pods that have it in their files, or whose application started with it.
        selected = [receipt for receipt in receipts if secret in (None, *receipt.placed, *(receipt.started or ()))]
        # The census is what Kubernetes knows about these pods. Without a kubeconfig it is empty.
        pods = gather_census.PodLookup.for_connection(client.connection)
        census = Census() if pods is None else pods.census(selected)
        selected = [receipt for receipt in selected if not census.is_gone(receipt)]
        if pods is not None:
            selected = pods.without_deleted(selected)
        notes = [] if as_json else _explain_mixed_versions(client, selected, secret)
    if as_json:
        listed = [merge.pod_json(receipt, census.stranded_on(receipt)) for receipt in selected]
        output.say_json({"sidecars": listed, "unreachable": merge.unreachable(failures)})
        return
    if selected:
        rows = [
            (
                f"{receipt.namespace}/{receipt.pod}",
                receipt.serviceaccount,
                receipt.node,
                _describe_holdings(receipt.placed, secret, printing.output_format() == "wide"),
                _describe_state(receipt, census.stranded_on(receipt)),
            )
            for receipt in selected
        ]
        pod_names = dict.fromkeys(row[0] for row in rows)
        printing.table(("POD", "SERVICEACCOUNT", "NODE", "HOLDS", "STATE"), rows, pod_names)
    else:
        output.note("no sidecar is connected" + (f" that holds {secret}" if secret else ""))
    for line in notes:
        output.note(line)
    answers.note_failures(failures)
