"""The steps of a move and of a move back. Whatever can refuse comes first, and each write can be repeated."""

import contextlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from raftsafe.cli.doctor.finding import Finding
from raftsafe.cli.doctor.findings import WORST_FIRST
from raftsafe.cli.doctor.moves import checks, report
from raftsafe.cli.doctor.moves.gathering import gather
from raftsafe.cli.doctor.moves.prediction import Workload
from raftsafe.cli.doctor.moves.scene import Scene
from raftsafe.cli.moves import deletion
from raftsafe.cli.moves import plan as move_plan
from raftsafe.cli.moves.cluster import Cluster
from raftsafe.cli.moves.own_file import OtherFile, warn_of_other_releases
from raftsafe.cli.moves.plan import Plan
from raftsafe.cli.moves.programs import Helm, Images
from raftsafe.cli.moves.release import Release
from raftsafe.cli.moves.request import Request
from raftsafe.cli.moves.secrets import Copies, keep_if_dropped
from raftsafe.cli.moves.values_file import ValuesFile, nested
from raftsafe.client.errors import UNAVAILABLE, ClientError, conflict, usage
from raftsafe.control.injector import backup_hooks
from raftsafe.control.injector.entrypoint import Entrypoint
from raftsafe.model import shell
from raftsafe.terminal import output
from raftsafe.version import DOCS

_CHECKS_THAT_NEED_THE_IMPORT: Final = ("secrets", "writers")
_FAILED_CHECK_HINT: Final = "resolve each FAIL, and repeat this command"


@dataclass(frozen=True)
class Move:
    """One run of `safe move`. All methods raise ClientError."""

    secrets: Sequence[Copies]
    helm: Helm
    file: ValuesFile
    cluster: Cluster
    timeout: float

    @property
    def names(self) -> list[str]:
        return [secret.name for secret in self.secrets]

    def forward(self, stated: Mapping[str, Entrypoint], other_file: OtherFile | None = None) -> None:
        """Prepare the move to the store, and say what is left to do."""
        release = self._render_release()
        to_import = self._check_imports(release)
        images = Images(lambda: self.cluster.architectures(self.names))
        plan = self._plan_forward(release, images, stated)
        self._check_admission(plan.result, images)
        is_deployed = self.cluster.moved_secrets(release).issuperset(self.names)
        is_repeated = is_deployed or self.file.is_up_to_date(nested(plan.blocks))

        # Nothing was written up to here.
        for secret in to_import:
            secret.import_and_grant(_accounts_that_need(secret.name, plan.result))
        self._keep_dropped_secrets(plan.result)
        self._write_values_file(plan)

        upgraded = self._check_upgrade(plan.result, images)
        if other_file:
            other_file.check(plan.result, self.file.path)
        for name in self.names:
            writes = "still writes" if plan.result.secret(name) else "does not write"
            output.say(f"the chart {writes} the Secret {name}")
        output.say(f"next: {self.helm.next_step(plan.result)}")
        if is_repeated:
            for secret in self.secrets:
                output.advise(self._judge_deletion(secret, plan, upgraded))

    def back(self) -> None:
        """Prepare the move back to Kubernetes, and say how to deploy it."""
        for secret in self.secrets:
            secret.require_not_deleted()
        release = self._render_release()
        for name in self.names:
            if not self._release_has_moved(name, release):
                raise conflict(f"the release does not get {name} from the store", "there is nothing to move back")
        # The stamps are read first, so that a write in between gets the upgrade denied.
        stamps = {secret.name: secret.stamp() for secret in self.secrets}
        stored_values = {secret.name: secret.settled_values() for secret in self.secrets}
        plan = move_plan.back(release, self.helm.render, stamps)
        self._require_no_problems(plan)
        for secret in self.secrets:
            secret.check_other_writer(stored_values[secret.name], plan.result)

        # Nothing was written up to here.
        result = self._write_back(stored_values, plan)
        self._keep_dropped_secrets(result)
        self._write_values_file(plan)

        _note_leftovers(result, self.names)
        warn_of_other_releases(self.file.path)
        output.say(f"next: {self.helm.next_step(result)}")

    def _render_release(self) -> Release:
        """Render the release as it is, and raise unless its pods use each of the Secrets."""
        release = self.helm.current()
        referenced = release.referenced_secrets()
        for name in self.names:
            if name not in referenced:
                hint = f"they use {output.few(sorted(referenced), 10) or 'no Secret'}"
                raise usage(f"no pod of the release takes a variable or a file from the Secret {name}", hint)
        return release

    def _check_imports(self, release: Release) -> list[Copies]:
        """Return the secrets that this command imports and grants, and raise if it cannot."""
        checked = []
        for secret in self.secrets:
            has_moved = self._any_release_has_moved(secret.name, release)
            if secret.is_left_to_chart(release, has_moved=has_moved):
                output.note(f"note: {secret.name} is not in the store yet; the chart's SafeSecret creates it")
                continue
            secret.check_import(has_moved=has_moved)
            checked.append(secret)
        return checked

    def _release_has_moved(self, name: str, release: Release) -> bool:
        """Its live workloads decide, because the values file may not be deployed yet. Without any, the file does."""
        rendered = [workload for workload in release.workloads if name in workload.referenced]
        own_keys = {workload.source.key for workload in rendered}
        deployed = [workload for workload in self.cluster.users_of(name) if workload.source.key in own_keys]
        return _any_replaces(name, deployed or rendered)

    def _any_release_has_moved(self, name: str, release: Release) -> bool:
        """Once any workload uses the store, even one of another release, the Kubernetes Secret may be stale."""
        return self._release_has_moved(name, release) or _any_replaces(name, self.cluster.users_of(name))

    def _plan_forward(self, release: Release, images: Images, stated: Mapping[str, Entrypoint]) -> Plan:
        output.note("finding the chart's settings for pod annotations")
        with_applier = [secret.name for secret in self.secrets if secret.stored and secret.stored.applier]
        request = Request(self.names, images.read, stated, with_applier)
        plan = move_plan.forward(release, self.helm.render, request)
        self._require_no_problems(plan)
        _require_entrypoints(plan, images.failures)
        return plan

    def _require_no_problems(self, plan: Plan) -> None:
        if not plan.problems:
            return
        message = "; ".join(plan.problems)
        helm_error = self.helm.last_error()
        if plan.is_rejected and helm_error:
            message += f" (Helm: {helm_error})"
        raise conflict(message, f"nothing was written; see {DOCS}/moving.md#if-a-release-cannot-move")

    def _check_admission(self, release: Release, images: Images) -> None:
        """Before the import, report only the failures that it cannot resolve."""
        output.note("checking that the pods are admitted")
        _, findings = self._examine(release, images)
        failures = [
            each for each in findings if each.level == "FAIL" and each.check not in _CHECKS_THAT_NEED_THE_IMPORT
        ]
        if failures:
            self._print_findings(failures)
            raise conflict("the check has failed; nothing was written", _FAILED_CHECK_HINT)

    def _check_upgrade(self, release: Release, images: Images) -> Scene:
        """Return the cluster as it will be after the upgrade."""
        output.note("checking the upgrade")
        scene, findings = self._examine(release, images)
        if findings:
            self._print_findings(findings)
        if any(each.level == "FAIL" for each in findings):
            raise conflict("the check has failed; do not upgrade yet", _FAILED_CHECK_HINT)
        return scene

    def _examine(self, release: Release, images: Images) -> tuple[Scene, Sequence[Finding]]:
        """Run the checks of `safe doctor -f`."""
        scene, workloads = gather.for_manifests(self.cluster.target, release.objects, self.timeout)
        if scene.outages:
            raise ClientError(scene.outages[0], code="unavailable", exit_code=UNAVAILABLE, hint="repeat this command")
        scene = replace(scene, entrypoints=images.entrypoints)
        return scene, checks.examine(scene, workloads)

    def _print_findings(self, findings: Sequence[Finding]) -> None:
        worst_first = sorted(findings, key=lambda each: WORST_FIRST.index(each.level))
        output.say(report.report(worst_first, self.cluster.target.describe(), is_complete=True))

    def _judge_deletion(self, secret: Copies, plan: Plan, upgraded: Scene) -> str:
        """Say whether the Kubernetes Secret can be deleted now."""
        release = plan.result
        if not secret.live and not release.secret(secret.name):
            return f"the Secret {secret.name} is already deleted"
        obstacles = [
            *deletion.reading_obstacles(secret.name, release, upgraded),
            *deletion.writing_obstacles(secret.name, release, secret.other_writer(release)),
        ]
        if not obstacles:  # this comes last, because it runs Helm twice
            without_lookup = self.helm.render_without_lookup(nested(plan.blocks))
            again = self.helm.render(nested(plan.blocks))
            obstacles += deletion.lookup_obstacles(release, without_lookup, again)
        return deletion.verdict(secret.name, obstacles)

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
                raise self.helm.failure()
            for name, values in stored_values.items():
                _require_chart_keeps(name, values, result)
        return result

    def _keep_dropped_secrets(self, release: Release) -> None:
        for name in sorted(self.cluster.secrets_needed_after(release)):
            keep_if_dropped(name, release, self.cluster.api)

    def _write_values_file(self, plan: Plan) -> None:
        additions = nested(plan.blocks)
        if self.file.is_up_to_date(additions):
            output.say(f"{self.file.path} is up to date")
            return
        try:
            self.file.write(additions)
        except ClientError:
            if not self.file.has_values(additions):
                raise
            # Only the comment is missing, which must not fail a run in a read-only checkout.
            output.note(f"warning: {self.file.path} is up to date, but the name of its release cannot be added")
            return
        output.say(f"wrote {self.file.path}: {move_plan.describe_settings(plan.blocks)}")


def list_secrets(release: Release, cluster: Cluster) -> None:
    """Say which Secrets the release's pods read, and from where."""
    names = sorted(release.referenced_secrets())
    if not names:
        output.say("no pod of the release takes a variable or a file from a Secret")
        return
    moved = cluster.moved_secrets(release)
    for name in names:
        titles = [workload.source.title for workload in release.workloads if name in workload.referenced]
        origin = "the store" if name in moved else "Kubernetes"
        output.say(f"{name} is read from {origin} by {output.few(titles, 5)}")
    output.note("nothing was written; to move Secrets, put their names before --")


def _any_replaces(name: str, workloads: Collection[Workload]) -> bool:
    return any(name in workload.replaced for workload in workloads)


def _accounts_that_need(name: str, release: Release) -> set[str]:
    """A shared setting also annotates pods that do not refer to the Secret. Their service accounts get no grant."""
    return {each.account for each in release.workloads if name in each.referenced and name in each.replaced}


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
        for key in backup_hooks.with_launcher(workload.annotations):
            output.note(f"warning: {workload.source.title}: {key} fails without raftsafe; remove the safe-env prefix")
        if workload.asks:
            output.note(f"note: {workload.source.title} keeps its sidecar, because it may use other secrets")
