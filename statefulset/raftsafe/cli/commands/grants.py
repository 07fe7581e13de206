"""`safe grant`, `safe revoke` and `safe explain`: which workloads get a secret."""

import dataclasses
from collections.abc import Sequence

import click

from raftsafe.cli import answers, arguments, options, parsing, printing
from raftsafe.cli.advice import cluster_notes
from raftsafe.client.decoding import to_json
from raftsafe.client.errors import REFUSED, ClientError
from raftsafe.model import shell
from raftsafe.model.api import queries, requests, routes
from raftsafe.model.grants import matching
from raftsafe.terminal import output

workloads_argument = click.argument(
    "workloads", type=arguments.WORKLOAD, nargs=-1, required=True, metavar="NAMESPACE/SERVICEACCOUNT..."
)


@parsing.command()
@options.secret_argument
@workloads_argument
@options.name_json_and_timeout
def grant(name: str, workloads: tuple[str, ...], as_json: bool, timeout: float) -> None:
    """Grant a secret to workloads: the pods of that namespace that run as that service account.

    \b
      safe grant payments/db payments/api
      safe grant payments/db 'payments/*'     every service account of the namespace; the quotes are for your shell
    """
    unique_workloads = tuple(dict.fromkeys(workloads))
    with options.client(timeout) as client:
        answer = client.send(routes.GRANTS, name, requests.Grants(add=unique_workloads))
    answers.show(answer, as_json, f"{name} is granted to {', '.join(unique_workloads)}")


@parsing.command()
@options.secret_argument
@workloads_argument
@options.name_json_and_timeout
def revoke(name: str, workloads: tuple[str, ...], as_json: bool, timeout: float) -> None:
    """Revoke a secret from workloads. Connected pods lose the files at once, and others when they reconnect. Pods in
    mode init keep theirs.

    Name each grant exactly as it was given. Exit code 0: these grants are removed; a warning names each wildcard that
    still matches one of the workloads. 1: one of the grants did not exist; the others are removed. A pod that has
    kept the file from a lost store loses it in either case.

    A workload may remember the value. If it must not use it any more, put a new value too. If a SafeSecret declares
    the grant, remove it from that manifest instead.
    """
    unique_workloads = tuple(dict.fromkeys(workloads))
    with options.client(timeout) as client:
        before = answers.read_before_change(client, name)
        answer = client.send(routes.GRANTS, name, requests.Grants(remove=unique_workloads))
    outcome = classify_revocation(unique_workloads, before.grants, answer.grants)
    # The workloads that still get the secret through another grant, such as a wildcard.
    still = [{"workload": workload, "grant": grant} for workload, grant in outcome.still]
    try:
        if outcome.has_removed_grants:
            answers.show(answer, as_json, "\n".join(outcome.lines(name)), still=still)
    finally:  # also if standard output is lost
        still_granted = [f"{workload} still gets {name}, through {grant}" for workload, grant in outcome.still]
        if not as_json:  # with --json they are part of the result, or of the error below
            for line, (_, grant) in zip(still_granted, outcome.still, strict=True):
                output.note(f"warning: {line}; to revoke that too: safe revoke {name} {shell.quoted(grant)}")
        if outcome.absent:
            absent = f"{name} was not granted to {', '.join(outcome.absent)} by that name"
            hint = f"`safe get {name}` shows its grants" + (
                "; the others are revoked" if outcome.has_removed_grants else ""
            )
            raise ClientError(
                "; ".join([absent, *(still_granted if as_json else ())]),
                code="not_granted",
                exit_code=REFUSED,
                hint=hint,
            )


@dataclasses.dataclass(frozen=True)
class Revocation:
    """The result of revoking grants, for each workload that the user named."""

    gone: tuple[str, ...]
    """The workloads that lost the secret."""
    narrowed: tuple[str, ...]
    """The workloads whose grant was removed, but that still get the secret through a wildcard."""
    absent: tuple[str, ...]
    """The workloads that had no grant with exactly that name."""
    still: tuple[tuple[str, str], ...]
    """(workload, grant) for each remaining grant that matches a named workload."""

    @property
    def has_removed_grants(self) -> bool:
        return bool(self.gone or self.narrowed)

    def lines(self, name: str) -> list[str]:
        """Describe the removed grants. A workload that still gets the secret is never reported to have lost it."""
        revoked = [f"{name} is no longer granted to {', '.join(self.gone)}"] if self.gone else []
        return revoked + [f"{name}: the grant to {workload} is revoked" for workload in self.narrowed]


def classify_revocation(workloads: Sequence[str], before: Sequence[str], after: Sequence[str]) -> Revocation:
    """Classify the named workloads by the secret's grants before and after the revocation."""
    old_grants = set(before)
    remaining = set(after)
    still = tuple((workload, grant) for workload in workloads for grant in sorted(matching(workload) & remaining))
    still_granted = {workload for workload, _ in still}
    had_grant = [workload for workload in workloads if workload in old_grants]
    return Revocation(
        gone=tuple(workload for workload in had_grant if workload not in still_granted),
        narrowed=tuple(workload for workload in had_grant if workload in still_granted),
        absent=tuple(workload for workload in workloads if workload not in old_grants),
        still=still,
    )


@parsing.command()
@click.argument("workload", type=arguments.WORKLOAD, metavar="NAMESPACE/SERVICEACCOUNT")
@click.argument("name", type=arguments.SECRET, metavar="[SECRET]", required=False)
@click.option("-n", "--namespace", type=arguments.NAMESPACE, help="Without SECRET: only the secrets of this namespace.")
@options.local_option
@printing.headers_option
@printing.output_option("name: print only the secrets that the workload gets.")
@options.json_and_timeout
def explain(workload: str, name: str | None, namespace: str | None, local: bool, as_json: bool, timeout: float) -> None:
    """Explain why a workload does or does not get a secret, and how to change that.

    \b
      safe explain payments/api payments/db     this secret
      safe explain payments/api                 every secret with a grant that names the workload

    The exit code is 0 for either verdict.
    """
    if "*" in workload:
        raise click.BadParameter("specify one workload, without *", param_hint="NAMESPACE/SERVICEACCOUNT")
    if name is not None and namespace is not None:
        raise click.UsageError("--namespace cannot be combined with SECRET")
    query = queries.ExplainQuery(secret=name, namespace=namespace or "", consistency=options.consistency(local))
    with options.client(timeout) as client:
        answer = client.get(routes.EXPLAIN, workload, query)
        if not as_json:
            cluster_notes.note_not_requested(client, workload, answer.data.verdicts)
    if as_json:
        output.say_json(to_json(answer.data))
    elif not (explanations := answer.data.verdicts):
        output.note(
            f"no secret is granted to the workload {workload}" + (f" in namespace {namespace}" if namespace else "")
        )
    else:
        rows = [
            (
                verdict.secret,
                str(verdict.version or "-"),
                "yes" if verdict.allowed else "NO",
                f"{verdict.detail} ({verdict.code})" if verdict.code else verdict.detail,
            )
            for verdict in explanations
        ]
        printing.table(
            ("SECRET", "VERSION", "GETS IT", "WHY"),
            rows,
            (verdict.secret for verdict in explanations if verdict.allowed),
        )
        for hint in dict.fromkeys(verdict.hint for verdict in explanations if verdict.hint):
            output.note(f"hint: {hint}")
        if answer.data.total > len(explanations):
            output.note(f"{answer.data.total - len(explanations)} more: specify a secret, or --namespace")
    answers.note_stale(answer.stale)
