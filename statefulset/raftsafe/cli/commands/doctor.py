"""`safe doctor`: print the findings with their remedies. It repairs nothing."""

import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import click

from raftsafe.cli import arguments, options, parsing
from raftsafe.client.errors import DONE, REFUSED, UNAVAILABLE, ClientError
from raftsafe.terminal import hints, output
lazy from raftsafe.cli.doctor import scope
lazy from raftsafe.cli.doctor.facts import Unknown, why_unavailable
lazy from raftsafe.cli.doctor.findings import WORST_FIRST, examine, relevant, report, summary
lazy from raftsafe.cli.doctor.gathering.gather import gather_from
lazy from raftsafe.cli.doctor.moves import checks
lazy from raftsafe.cli.doctor.moves import report as moves_report
lazy from raftsafe.cli.doctor.moves.gathering import gather
lazy from raftsafe.cli.doctor.target import find_target
lazy from raftsafe.cli.input.manifest_files import read_objects

if TYPE_CHECKING:
    from raftsafe.cli.doctor.finding import Finding
    from raftsafe.cli.doctor.target import Target


@parsing.command()
@click.option(
    "-f",
    "--file",
    "paths",
    type=arguments.PATH,
    multiple=True,
    metavar="PATH",
    help="Check these manifests instead of the installation: a file, a directory, or - for standard input. Repeatable.",
)
@click.option(
    "-n",
    "--namespace",
    type=arguments.NAMESPACE,
    help="The namespace for manifests that specify none (default: the context's). Without -f, leave out the "
    "workloads and secrets of other namespaces.",
)
@options.json_option
@options.timeout_option
@click.pass_context
def doctor(
    ctx: click.Context, as_json: bool, timeout: float, paths: Sequence[Path] = (), namespace: str | None = None
) -> None:
    """Diagnose an installation and suggest fixes.

    With a kubeconfig it checks everything: the installed objects, nodes, certificates, clocks, permissions, the
    webhook, storage, sidecars, SafeSecrets and workloads. In a store pod, or with `safe dev`, it checks what the nodes
    know, and reports the rest as `skipped`, with the reason. Most checks that pass are only named, and --json
    has what they observed.

    With -f, it checks whether the workloads in manifests would run from the store. It changes nothing. If they
    change a replaced Secret, it may read the store's values to compare them, which is audited. It prints none.

    \b
      helm upgrade web ./chart -n shop --dry-run=server -o json | safe doctor -f -

    Exit code 0: no check failed (warnings are allowed); 1: a check failed; 3: a check was skipped because the store,
    the API server or a webhook did not answer. A check that you lack a permission for is skipped with exit code 0.
    """
    target = find_target(os.environ, os.getuid(), options.cluster())
    if paths:
        result = _check_manifests(target, paths, namespace or target.default_namespace, timeout)
    else:
        result = _check_installation(target, namespace or "", timeout)
    failed = any(finding.level == "FAIL" for finding in result.findings)
    if as_json:
        is_ok = not (failed or result.outages)
        checks = list(map(_as_json, result.findings))
        output.say_json(
            {"ok": is_ok, "summary": summary(result.findings), "where": target.describe(), "checks": checks}
        )
    else:
        output.say(result.text)
    if result.outages and not failed:
        message = f"not everything could be checked: {result.outages[0]}"
        raise ClientError(message, code="unavailable", exit_code=UNAVAILABLE, hint="check again before you continue")
    ctx.exit(REFUSED if failed else DONE)


@dataclass(frozen=True)
class _Result:
    findings: Sequence[Finding]
    text: str
    outages: Sequence[str]
    """Why checks were skipped that another attempt may complete."""


def _as_json(finding: Finding) -> dict[str, str]:
    fields = {name: getattr(finding, name) for name in ("check", "level", "what", "remedy", "subject")}
    return fields | {"remedy": hints.for_selected_store(finding.remedy)}


def _check_manifests(target: Target, paths: Sequence[Path], namespace: str, timeout: float) -> _Result:
    scene, workloads = gather.for_manifests(target, read_objects(paths, namespace), timeout)
    findings = _worst_first(checks.examine(scene, workloads))
    outages = scene.outages
    # SAFE_SERVER is a choice to do without the API server. A running `safe dev` takes the cluster's place unasked.
    if target.user is None and not os.environ.get("SAFE_SERVER"):
        outages = [f"no cluster was asked: {target.why_no_api_access()}"]
    return _Result(findings, moves_report.report(findings, target.describe(), is_complete=not outages), outages)


def _check_installation(target: Target, namespace: str, timeout: float) -> _Result:
    facts = gather_from(target, timeout, namespace)
    live = gather.for_cluster(target, namespace, facts, timeout)
    outages = [*facts.outages, *(why_unavailable([live]) if isinstance(live, Unknown) else live.scene.outages)]
    if namespace:
        facts = scope.only_in(namespace, facts)
    of_workloads = checks.skipped(live.why) if isinstance(live, Unknown) else checks.examine(*live)
    findings = _worst_first(checks.merge(examine(facts), of_workloads))
    return _Result(findings, report(relevant(facts, findings), target.describe()), outages)


def _worst_first(findings: Sequence[Finding]) -> list[Finding]:
    return sorted(findings, key=lambda finding: WORST_FIRST.index(finding.level))
