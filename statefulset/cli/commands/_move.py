"""`safe move`: prepare the move of a Helm release. Whatever can refuse comes first, and each write can be repeated."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import click

from node.model import shell
from statefulset import DOCS, output
from statefulset.cli import arguments, options, parsing
from statefulset.cli.moves import _plan
from statefulset.cli.moves._plan import Plan, Release
from statefulset.cli.moves._programs import Helm, Images
from statefulset.cli.moves._secrets import Copies
from statefulset.cli.moves._values_file import ValuesFile, nested
from statefulset.client.errors import UNAVAILABLE, ClientError, conflict, usage
from statefulset.client.http import Client
from statefulset.doctor.findings import WORST_FIRST
from statefulset.doctor.moves import _report, checks
from statefulset.doctor.moves.gathering import gather
from statefulset.doctor.moves.prediction import Workload
from statefulset.doctor.target import Target, find_target
from statefulset.injector import entrypoint, pods, tools


class _WithHelmCommand(parsing.Command):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Take the words after `--` as they are."""
        end = args.index("--") if "--" in args else len(args)
        ctx.meta["helm"] = args[end + 1 :]
        if "helm" in args[:end] and "upgrade" in args[:end]:
            raise click.UsageError("put -- before the Helm command", ctx)
        return super().parse_args(ctx, args[:end])


@click.command(cls=_WithHelmCommand)
@options.secrets_argument
@click.option("--back", is_flag=True, help="Return to the Kubernetes Secret, with the store's current values.")
@click.option("-f", "--file", type=arguments.OUTPUT, default="raftsafe.yaml", help="The values file to write.")
@click.option("--entrypoint", "stated", multiple=True, metavar="IMAGE=COMMAND", help="What an image runs. Repeatable.")
@options.timeout_option
def move(names: tuple[str, ...], back: bool, file: Path, stated: tuple[str, ...], timeout: float) -> None:
    """Prepare the move of a Helm release from its Kubernetes Secrets to the store.

    \b
      safe move shop/db -- helm upgrade web ./chart -n shop -f values.yaml
      helm upgrade web ./chart -n shop -f values.yaml -f raftsafe.yaml --wait

    It imports and grants each Secret, reads entrypoints with crane, skopeo or docker, writes the pods' annotations to
    raftsafe.yaml, and checks the upgrade as `safe doctor -f` does. It runs your Helm command only as a dry run, and
    never deletes a Secret or replaces a stored value. Repeat both commands for each upgrade.
    """
    if not (words := click.get_current_context().meta["helm"]):
        hint = f"see `safe move --help`; to rename a secret, see {DOCS}/moving.md#rename-a-secret"
        raise usage("this command moves a Helm release to the store, and needs its `helm upgrade` after --", hint)
    entrypoints = dict(map(_parse_entrypoint, stated))
    values_file = ValuesFile(file)
    target = find_target(os.environ, os.getuid(), options.cluster())
    if isinstance(target.store, ClientError):
        raise target.store
    if target.user is None:
        raise usage("this command reads the release's Secret and workloads", target.why_no_api_access())
    helm = Helm(words, values_file, target.user.context, names_context=bool(target.cluster.context))
    with Client(target.store, timeout) as client:
        steps = _Move([Copies(name, client, target.user.api) for name in names], helm, values_file, target, timeout)
        output.note("rendering the release")
        release = helm.current()
        referenced = {name for each in release.workloads for name in each.referenced}
        if unused := [name for name in names if name not in referenced]:
            hint = f"they use {output.few(sorted(referenced), 10) or 'no Secret'}"
            raise usage(f"no pod of the release takes a variable or a file from the Secret {unused[0]}", hint)
        result = steps.back(release) if back else steps.forward(release, entrypoints)
    output.say(f"next: {helm.next_step(result)}")


def _parse_entrypoint(text: str) -> tuple[str, entrypoint.Entrypoint]:
    image, _, command = text.partition("=")
    with contextlib.suppress(ValueError, KeyError):
        if command != "COMMAND":
            return image, entrypoint.parse(command)[entrypoint.ANY_CONTAINER]
    raise usage("--entrypoint takes IMAGE=COMMAND", "for example: --entrypoint 'web:1.2=/run.sh --verbose'")


@dataclass(frozen=True)
class _Move:
    copies: Sequence[Copies]
    helm: Helm
    file: ValuesFile
    target: Target
    timeout: float

    def forward(self, release: Release, stated: Mapping[str, entrypoint.Entrypoint]) -> Release:
        for each in self.copies:
            each.check_import(has_moved=self._has_moved(each.name, release, or_others=True))
        names = [each.name for each in self.copies]
        images = Images()
        with_applier = [each.name for each in self.copies if each.stored and each.stored.applier]
        output.note("finding the chart's settings for pod annotations")
        request = _plan.Request(names, images.read, stated, with_applier)
        plan = _plan.forward(release, self.helm.render, request)
        _require_complete(plan, images.failures)
        self._check(plan.result, images, is_imported=False)
        for each in self.copies:
            users = [one for one in plan.result.workloads if each.name in one.referenced & one.replaced]
            each.import_and_grant({one.account for one in users})
        self._write(plan)
        self._check(plan.result, images, is_imported=True)
        for name in names:
            writes = "still writes" if plan.result.secret(name) else "does not write"
            output.say(f"the chart {writes} the Secret {name}")
        return plan.result

    def back(self, release: Release) -> Release:
        if unmoved := [each.name for each in self.copies if not self._has_moved(each.name, release)]:
            raise conflict(f"the release does not get {unmoved[0]} from the store", "there is nothing to move back")
        values = {each.name: each.settled_values() for each in self.copies}
        _require_complete(plan := _plan.back(release, self.helm.render, values), {})
        with contextlib.ExitStack() as written:
            for each in self.copies:
                written.enter_context(each.writing_back(values[each.name], plan.result))
            result = self.helm.render(nested(plan.blocks)) or self.helm.current()  # `lookup` now finds those values
            for name, fields in values.items():
                rendered = secret.rendering.values if (secret := result.secret(name)) and secret.rendering else {}
                if keys := sorted(key for key in rendered.keys() & fields.keys() if rendered[key] != fields[key]):
                    hint = "set the chart's `existingSecret`, or give it the current values, and repeat this command"
                    raise conflict(f"the chart would overwrite {output.few(keys, 5)} in the Secret {name}", hint)
        self._write(plan)
        _note_leftovers(result, set(values))
        return result

    def _has_moved(self, name: str, release: Release, *, or_others: bool = False) -> bool:
        """The live workloads decide, because the file may not be deployed yet. If there are none, the file does."""
        scene = gather.for_references(self.target, name.partition("/")[0])
        if scene.unread:
            raise conflict(f"it is unknown whether {name} has moved: {min(scene.unread.values())}", "run `safe doctor`")
        users = {each.source.key: each for each in release.workloads if name in each.referenced}
        live = [each for each in map(Workload, scene.live) if name in each.referenced]
        deciding = [each for each in live if each.source.key in users] or [*users.values()]
        return any(name in each.replaced for each in deciding + (live if or_others else []))

    def _check(self, release: Release, images: Images, *, is_imported: bool) -> None:
        """Before the import, only the failures that it cannot resolve are reported."""
        output.note("checking the upgrade" if is_imported else "checking that the pods are admitted")
        scene, workloads = gather.for_manifests(self.target, release.objects, self.timeout)
        if scene.outages:
            raise ClientError(scene.outages[0], code="unavailable", exit_code=UNAVAILABLE, hint="repeat this command")
        findings = checks.examine(replace(scene, entrypoints=images.entrypoints), workloads)
        too_early = () if is_imported else ("secrets", "writers")
        failures = [each for each in findings if each.level == "FAIL" and each.check not in too_early]
        if shown := sorted(findings, key=lambda each: WORST_FIRST.index(each.level)) if is_imported else failures:
            output.say(_report.report(shown, self.target.describe(), is_complete=True))
        if failures:
            outcome = "do not upgrade yet" if is_imported else "nothing was written"
            raise conflict(f"the check has failed; {outcome}", "resolve each FAIL, and repeat this command")

    def _write(self, plan: Plan) -> None:
        for each in self.copies:
            each.keep(plan.result)
        has_changed = self.file.write(nested(plan.blocks))
        settings = ", ".join(map(".".join, plan.blocks))
        output.say(f"wrote {self.file.path}: {settings}" if has_changed else f"{self.file.path} is up to date")


def _note_leftovers(release: Release, names: set[str]) -> None:
    for left in (each for each in release.workloads if each.referenced & names and not each.replaced):
        pod = {"metadata": {"annotations": left.annotations}, "spec": left.source.template["spec"]}
        for warning in (text for each in pods.containers(pod) for text in tools.exec_warnings(pod, each, False)):
            output.note(f"warning: {left.source.title}: {warning}")
        if left.asks:
            output.note(f"note: {left.source.title} keeps its sidecar, because it may use other secrets")


def _require_complete(plan: Plan, failures: Mapping[str, Sequence[str]]) -> None:
    if plan.problems:
        raise conflict("; ".join(plan.problems), f"nothing was written; see {DOCS}/helm.md#if-a-release-cannot-move")
    if images := sorted(plan.unknown_images):
        why = "; ".join(failures[images[0]]) or "crane, skopeo or docker is needed to read it"
        to_fill_in = " ".join(f"--entrypoint {shell.names(image + '=COMMAND')}" for image in images)
        hint = f"nothing was written; correct that, or add `{to_fill_in}` before --"
        raise usage(f"the entrypoint of {images[0]} is unknown: {why}", hint)
