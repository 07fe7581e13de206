"""The steps of a move and of a move back. Whatever can refuse comes first, and each write can be repeated."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from node.model import shell
from statefulset import DOCS, output
from statefulset.cli.moves import _plan
from statefulset.cli.moves._plan import Plan
from statefulset.cli.moves._programs import Helm, Images
from statefulset.cli.moves._release import Release
from statefulset.cli.moves._request import Request
from statefulset.cli.moves._secrets import Copies
from statefulset.cli.moves._values_file import ValuesFile, nested
from statefulset.client.errors import UNAVAILABLE, ClientError, conflict, usage
from statefulset.doctor.finding import Finding
from statefulset.doctor.findings import WORST_FIRST
from statefulset.doctor.moves import _report, checks
from statefulset.doctor.moves.gathering import gather
from statefulset.doctor.moves.prediction import Workload
from statefulset.doctor.target import Target
from statefulset.injector import pods, tools
from statefulset.injector.entrypoint import Entrypoint

_CHECKS_THAT_NEED_THE_IMPORT: Final = ("secrets", "writers")
_FAILED_CHECK_HINT: Final = "resolve each FAIL, and repeat this command"


@dataclass(frozen=True)
class Move:
    """One run of `safe move`. All methods raise ClientError."""

    secrets: Sequence[Copies]
    helm: Helm
    file: ValuesFile
    target: Target
    timeout: float

    @property
    def names(self) -> list[str]:
        return [secret.name for secret in self.secrets]

    def forward(self, stated: Mapping[str, Entrypoint]) -> Release:
        """Prepare the move to the store, and return the release as the next upgrade will deploy it."""
        release = self._render_release()
        for secret in self.secrets:
            self._check_import(secret, release)
        images = Images()
        plan = self._plan_forward(release, images, stated)
        self._check_admission(plan.result, images)

        # Nothing was written up to here.
        for secret in self.secrets:
            secret.import_and_grant(_accounts_that_need(secret.name, plan.result))
        self._keep_dropped_secrets(plan.result)
        self._write_values_file(plan)

        self._check_upgrade(plan.result, images)
        for name in self.names:
            writes = "still writes" if plan.result.secret(name) else "does not write"
            output.say(f"the chart {writes} the Secret {name}")
        return plan.result

    def back(self) -> Release:
        """Prepare the move back to Kubernetes, and return the release as the next upgrade will deploy it."""
        release = self._render_release()
        self._require_moved(release)
        stored_values = {secret.name: secret.settled_values() for secret in self.secrets}
        plan = _plan.back(release, self.helm.render, self.names)
        _require_no_problems(plan)

        # Nothing was written up to here.
        result = self._write_back(stored_values, plan)
        self._keep_dropped_secrets(plan.result)
        self._write_values_file(plan)

        _note_leftovers(result, self.names)
        return result

    def _render_release(self) -> Release:
        """Render the release as it is, and raise unless its pods use each of the Secrets."""
        output.note("rendering the release")
        release = self.helm.current()
        referenced = release.referenced_secrets()
        for name in self.names:
            if name not in referenced:
                hint = f"they use {output.few(sorted(referenced), 10) or 'no Secret'}"
                raise usage(f"no pod of the release takes a variable or a file from the Secret {name}", hint)
        return release

    def _check_import(self, secret: Copies, release: Release) -> None:
        # Once any workload uses the store, even one of another release, the Kubernetes Secret may be stale.
        live_users = self._read_live_users(secret.name)
        has_moved = _release_has_moved(secret.name, release, live_users) or _any_replaces(secret.name, live_users)
        secret.check_import(has_moved=has_moved)

    def _require_moved(self, release: Release) -> None:
        unmoved = []
        for name in self.names:
            live_users = self._read_live_users(name)
            if not _release_has_moved(name, release, live_users):
                unmoved.append(name)
        if unmoved:
            raise conflict(f"the release does not get {unmoved[0]} from the store", "there is nothing to move back")

    def _read_live_users(self, name: str) -> list[Workload]:
        """Return the workloads and pods in the cluster that refer to a Secret, whichever release they belong to."""
        namespace = name.partition("/")[0]
        scene = gather.for_references(self.target, namespace)
        if scene.unread:
            raise conflict(f"it is unknown whether {name} has moved: {min(scene.unread.values())}", "run `safe doctor`")
        workloads = [Workload(source) for source in scene.live]
        return [workload for workload in workloads if name in workload.referenced]

    def _plan_forward(self, release: Release, images: Images, stated: Mapping[str, Entrypoint]) -> Plan:
        output.note("finding the chart's settings for pod annotations")
        with_applier = [secret.name for secret in self.secrets if secret.stored and secret.stored.applier]
        request = Request(self.names, images.read, stated, with_applier)
        plan = _plan.forward(release, self.helm.render, request)
        _require_no_problems(plan)
        _require_entrypoints(plan, images.failures)
        return plan

    def _check_admission(self, release: Release, images: Images) -> None:
        """Before the import, report only the failures that it cannot resolve."""
        output.note("checking that the pods are admitted")
        findings = self._examine(release, images)
        failures = [
            each for each in findings if each.level == "FAIL" and each.check not in _CHECKS_THAT_NEED_THE_IMPORT
        ]
        if failures:
            self._print_findings(failures)
            raise conflict("the check has failed; nothing was written", _FAILED_CHECK_HINT)

    def _check_upgrade(self, release: Release, images: Images) -> None:
        output.note("checking the upgrade")
        findings = self._examine(release, images)
        if findings:
            self._print_findings(findings)
        if any(each.level == "FAIL" for each in findings):
            raise conflict("the check has failed; do not upgrade yet", _FAILED_CHECK_HINT)

    def _examine(self, release: Release, images: Images) -> Sequence[Finding]:
        """Run the checks of `safe doctor -f`."""
        scene, workloads = gather.for_manifests(self.target, release.objects, self.timeout)
        if scene.outages:
            raise ClientError(scene.outages[0], code="unavailable", exit_code=UNAVAILABLE, hint="repeat this command")
        scene = replace(scene, entrypoints=images.entrypoints)
        return checks.examine(scene, workloads)

    def _print_findings(self, findings: Sequence[Finding]) -> None:
        worst_first = sorted(findings, key=lambda each: WORST_FIRST.index(each.level))
        output.say(_report.report(worst_first, self.target.describe(), is_complete=True))

    def _write_back(self, stored_values: Mapping[str, Mapping[str, bytes]], plan: Plan) -> Release:
        """Write the store's values to the Secrets, and return the release as it is rendered then.

        A chart may keep a Secret's values by reading them with `lookup`. So only a rendering after the writes shows
        whether the upgrade would overwrite them. If it would, the writes are undone.
        """
        with contextlib.ExitStack() as undo_on_error:
            for secret in self.secrets:
                undo_on_error.enter_context(secret.writing_back(stored_values[secret.name], plan.result))
            result = self.helm.render(nested(plan.blocks))
            if result is None:
                result = self.helm.current()  # unlike render(), this raises with the cause if Helm fails again
            for name, values in stored_values.items():
                _require_chart_keeps(name, values, result)
        return result

    def _keep_dropped_secrets(self, release: Release) -> None:
        for secret in self.secrets:
            secret.keep_if_dropped(release)

    def _write_values_file(self, plan: Plan) -> None:
        additions = nested(plan.blocks)
        if self.file.is_up_to_date(additions):
            output.say(f"{self.file.path} is up to date")
            return
        self.file.write(additions)
        output.say(f"wrote {self.file.path}: {_plan.describe_settings(plan.blocks)}")


def _release_has_moved(name: str, release: Release, live_users: Sequence[Workload]) -> bool:
    """Its deployed workloads decide, because the values file may not be deployed yet. Without any, the file does."""
    rendered = {workload.source.key: workload for workload in release.workloads if name in workload.referenced}
    deployed = [workload for workload in live_users if workload.source.key in rendered]
    if deployed:
        return _any_replaces(name, deployed)
    return _any_replaces(name, rendered.values())


def _any_replaces(name: str, workloads: Collection[Workload]) -> bool:
    return any(name in workload.replaced for workload in workloads)


def _accounts_that_need(name: str, release: Release) -> set[str]:
    """A shared setting also annotates pods that do not refer to the Secret. Their service accounts get no grant."""
    return {each.account for each in release.workloads if name in each.referenced and name in each.replaced}


def _require_no_problems(plan: Plan) -> None:
    if plan.problems:
        raise conflict("; ".join(plan.problems), f"nothing was written; see {DOCS}/helm.md#if-a-release-cannot-move")


def _require_entrypoints(plan: Plan, failures: Mapping[str, Sequence[str]]) -> None:
    if not plan.unknown_images:
        return
    images = sorted(plan.unknown_images)
    why = "; ".join(failures[images[0]]) or "crane, skopeo or docker is needed to read it"
    to_fill_in = " ".join(f"--entrypoint {shell.names(image + '=COMMAND')}" for image in images)
    hint = f"nothing was written; correct that, or add `{to_fill_in}` before --"
    raise usage(f"the entrypoint of {images[0]} is unknown: {why}", hint)


def _require_chart_keeps(name: str, values: Mapping[str, bytes], release: Release) -> None:
    rendered = release.secret_values(name)
    overwritten = sorted(key for key in values if key in rendered and rendered[key] != values[key])
    if overwritten:
        hint = "set the chart's `existingSecret`, or give it the current values, and repeat this command"
        raise conflict(f"the chart would overwrite {output.few(overwritten, 5)} in the Secret {name}", hint)


def _note_leftovers(release: Release, names: Collection[str]) -> None:
    """Say what remains of raftsafe in each workload whose last Secret has moved back."""
    for workload in release.workloads:
        if workload.replaced or workload.referenced.isdisjoint(names):
            continue
        # A backup tool's annotation may still call the launcher, which these pods lose.
        pod = {"metadata": {"annotations": workload.annotations}, "spec": workload.source.template["spec"]}
        for container in pods.containers(pod):
            for warning in tools.exec_warnings(pod, container, has_launcher=False):
                output.note(f"warning: {workload.source.title}: {warning}")
        if workload.asks:
            output.note(f"note: {workload.source.title} keeps its sidecar, because it may use other secrets")
