"""Applies an update to the volume: renders files, writes a new generation, and notifies the application.

Everything except templates runs on the event loop: the volume is in memory, a megabyte takes well under a millisecond,
and a thread would cost more than it saves.

A *plan* holds the rendered files of the next generation.
"""

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any, Final, Protocol

from raftsafe.sidecar.files import in_use, manifest
from raftsafe.sidecar.files.generations import Generations, View
from raftsafe.sidecar.files.inventory import FilesUpdate, SavedState
from raftsafe.sidecar.files.schedule import FileErrors
from raftsafe.sidecar.files.tree import WriteError
from raftsafe.sidecar.log import counted, first_few, log
from raftsafe.sidecar.render.plan import RenderPlan
from raftsafe.sidecar.render.renderer import Renderer, render_templates
from raftsafe.sidecar.settings.environment import Settings
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import names, reasons
lazy from raftsafe.sidecar.files import rereads
lazy from raftsafe.sidecar.files.mounted import MountedDirectories
lazy from raftsafe.sidecar.hold.container import ContainerHold
lazy from raftsafe.sidecar.hold.run import Hold
lazy from raftsafe.sidecar.notify.run import Notifier
lazy from raftsafe.sidecar.render.crashes import Crashes

SWEEP_DELAY_SECONDS: Final = 1.0
"""How long a superseded generation is kept for readers that are still resolving a path into it."""


class WriteListener(Protocol):
    """Receives the results of a FileWriter."""

    def on_written(
        self,
        update: FilesUpdate,
        dropped: FileErrors,
        swapped: bool,
        failed: FileErrors,
        hidden: Mapping[str, str],
        unrendered: frozenset[str],
    ) -> None:
        """Handle a completed write. `swapped` is whether a new generation became current.

        Session.on_written() describes the other arguments.
        """
        ...

    def on_write_failed(self, update: FilesUpdate, code: str) -> None:
        """Handle a failed write. The previous files are unchanged."""
        ...

    def on_files_damaged(self) -> None:
        """Handle files that another process removed: call recover(), and fetch the secrets again."""

    def on_report(self, report: m.Report) -> None:
        """Handle a change in the application's notification or health state."""
        ...

    def on_task_done(self, task: asyncio.Task[Any]) -> None:
        """Handle the end of a background task, which may have raised an unexpected exception."""


def _create_view(settings: Settings) -> View | None:
    """Return the other directories that show the pod's files, if any. Only a pod that has them imports their code."""
    if settings.replaced:
        return MountedDirectories(
            settings.target,
            settings.replaced,
            settings.file_group,
            settings.file_mode,
            settings.restricted_containers,
            settings.hidden_name,
        )
    return None


class FileWriter:
    """Writes the files of one pod. Call recover() first. `jitter` returns a random number from 0 to 1."""

    def __init__(self, listener: WriteListener, settings: Settings, jitter: Callable[[], float]) -> None:
        self._listener = listener
        self._settings = settings
        # If the application reads some secrets only at startup, record the versions that it started with.
        track_started = settings.mode == "run" and bool(in_use.pinned_secrets(settings))
        marker = manifest.TRIAL if settings.check_container else manifest.HELD
        self.files = Generations(
            settings.target, settings.file_mode, settings.file_group, _create_view(settings), track_started, marker
        )
        self._renderer = Renderer(settings.render, self.files, settings.private_secrets)
        self._rendering: asyncio.Task[None] | None = None
        """The task that renders the templates of the update in progress, if any."""
        self._crashes: Crashes | None = None
        """None until the first template is rendered, because most pods have none."""
        self._rereads = rereads.start(settings, self.files, self._send_report) if settings.watches_reads else None
        self._notifier: Notifier | None = None
        """Notifies the application and checks its health. None without a notify or verify rule, and in init mode."""
        if (settings.notify or settings.verify) and settings.mode == "run":
            self._notifier = Notifier(
                settings.notify,
                settings.verify,
                jitter,
                lambda _: self._send_report(),
                self.files.clear_pending_notification,
                settings.verify_route,
                self._rereads.problem if self._rereads is not None else None,
            )
        self._hold: Hold | ContainerHold | None = None
        """Decides when a hold ends. None in a pod that is never held, and in init mode."""
        if settings.check_container and self._notifier is not None:
            self._hold = ContainerHold(self.files)
        elif settings.holds and self._notifier is not None:
            self._hold = Hold(settings, self.files, self._notifier, self._send_report, listener.on_task_done)

    def recover(self) -> SavedState:
        """Load the state that an earlier run left in the volume, and resume a pending notification. Raises OSError."""
        saved = self.files.recover()
        if saved.secrets:
            log(f"found {counted(len(saved.secrets), 'secret')} from an earlier run, index {saved.index}")
        if self._rereads is not None:
            self._rereads.recover()
        if self._notifier is not None:
            pending = self.files.notification_pending
            if pending:
                log("the application may not have been notified of the last change yet")
            # Verify the application's health again, because the result is not saved across restarts.
            self._notifier.on_files_written(saved.index, pending or saved.complete, pending)
        if self._hold is not None:
            self._hold.on_files_written(saved.index, None)
        fields = {name: entry.fields for name, entry in saved.secrets.items()}
        return SavedState(
            saved.versions(),
            saved.floors,
            saved.index,
            saved.complete,
            saved.store,
            saved.former,
            fields,
            saved.written,
        )

    def allow_health_checks(self, is_allowed: bool) -> None:
        if self._hold is not None and self._hold.judges_health:
            is_allowed = False
        if self._notifier is not None:
            self._notifier.allow_health_checks(is_allowed)

    def set_rechecks(self, is_asked: bool) -> None:
        """Begin or end the repeated health checks that a canary asks for."""
        if self._notifier is not None:
            self._notifier.set_rechecks(is_asked)

    def report(self) -> m.Report | None:
        """Return the application's notification and health state, or None without a notify or verify rule."""
        return None if self._notifier is None else self._completed(self._notifier.follow_up.report())

    def last_report(self) -> m.Report | None:
        """Return the report to send when the pod stops, or None without a notify or verify rule."""
        return None if self._notifier is None else self._completed(self._notifier.follow_up.last_report())

    def _completed(self, report: m.Report) -> m.Report:
        assert self._notifier is not None
        unread = () if self._rereads is None else self._rereads.unread()
        report = replace(report, listens=self._notifier.listens, unread=unread)
        return report if self._hold is None else self._hold.add_to(report)

    def _send_report(self) -> None:
        report = self.report()
        assert report is not None  # only the parts of a pod with a notifier call this
        self._listener.on_report(report)

    def usage(self, own_namespace: str) -> in_use.Usage:
        """Return which versions the application uses, for the next receipt."""
        return in_use.usage(self._settings, self.files.manifest, own_namespace)

    def named(self, own_namespace: str) -> frozenset[str]:
        """Return the secrets that the variables and rendered files name, unless the pod lists all its secrets."""
        if self._settings.secrets or not names.is_namespace(own_namespace):
            return frozenset()
        return self._renderer.named(own_namespace)

    def write(self, update: FilesUpdate, own_namespace: str) -> None:
        """Write the update, at once or after its templates are rendered, and report the result to the listener.

        An earlier update that is still being rendered is abandoned. `own_namespace` is the pod's namespace.
        """
        if self._rendering is not None:
            self._rendering.cancel()
            self._rendering = None
        try:
            update = self._with_remaining_fields(update)
            changes = self.files.effective_changes(update.changes)
            # No history covers a former store's value, so it counts as withdrawn if this store sends another.
            replaced = self.files.manifest.former_secrets(update.store).intersection(changes)
            update = replace(update, withdrawn=update.withdrawn | replaced)
            plan = self._renderer.plan(changes, own_namespace, update.floors, update.partial, update.withdrawn)
        except WriteError as error:
            self._report_failure(update, error)
            return
        if not plan.templates:
            self._write_plan(update, own_namespace, plan)
            return
        self._rendering = asyncio.get_running_loop().create_task(self._render(update, own_namespace, plan))
        self._rendering.add_done_callback(self._listener.on_task_done)

    def _with_remaining_fields(self, update: FilesUpdate) -> FilesUpdate:
        """Add a change for each secret that loses fields: what is left of it in the files. Raises WriteError."""
        for name, removed in update.removed_fields.items():
            entry = self.files.manifest.secrets.get(name)
            left = {key: value for key, value in self.files.read(name).items() if key not in removed} if entry else {}
            written_ms = self.files.manifest.written.get(name, 0)
            change = m.Secret(name, entry.version, update.index, left, written_ms) if entry and left else None
            update = replace(update, changes={**update.changes, name: change})
        return update

    def cancel(self) -> None:
        """Cancel rendering and notifications, before the process exits."""
        for pending in (self._rendering, self._notifier, self._hold):
            if pending is not None:
                pending.cancel()

    async def _render(self, update: FilesUpdate, own_namespace: str, plan: RenderPlan) -> None:
        """Render the plan's templates in a child process, then write the files."""
        if self._crashes is None:
            self._crashes = Crashes(self._settings.target)
        plan = await render_templates(plan, own_namespace, self._crashes)
        self._rendering = None
        self._write_plan(update, own_namespace, plan)

    def _write_plan(self, update: FilesUpdate, own_namespace: str, plan: RenderPlan) -> None:
        """Write a fully rendered plan, schedule the notification, and report the result to the listener."""
        app_started = self.files.manifest.complete  # it starts once the first set is complete
        if not plan.allows_start and not app_started:  # keep the application from starting without a required file
            update = replace(update, complete=False)
        update = replace(update, unused=self._unused_changes(update, own_namespace, plan))
        # Notify if there is a rule that applies now, and either an earlier notification is still owed or this update
        # needs one.
        notify = self._notifier is not None and self._notifier.follow_up.should_notify(app_started)
        notify = notify and (self.files.notification_pending or self._needs_notification(update, own_namespace, plan))
        # Another pod of an applier may have applied a version that this one has missed, so equal files prove nothing.
        misses_version = self.files.manifest.misses_version(update)
        write = self.files.remove if update.partial else self.files.apply
        # A first set with versions on trial begins a hold, which a pod that only watches its reads must not have.
        stored = replace(update, trials=None) if self._settings.watches_reads and self._hold is None else update
        try:
            swapped = write(stored, own_namespace, plan.rendered, notify)
        except WriteError as error:
            if smaller := self._smaller_plan(plan, error):
                self._write_plan(update, own_namespace, smaller)
            else:
                self._report_failure(update, error)
            return
        if lost := update.removed_fields.keys() - self.files.manifest.secrets.keys():  # not even the rest has fitted
            update = replace(update, changes={**update.changes, **dict.fromkeys(lost)})
        if swapped:
            self._after_swap(update)
        if self._rereads is not None:
            self._rereads.on_files_written(update, own_namespace)
        if self._notifier is not None:
            changed = swapped and self.files.changed
            self._notifier.on_files_written(update.index, changed or misses_version, changed and notify)
            if self._hold is not None:
                self._hold.on_files_written(update.index, update.trials, changed)
        self._warn_of_ignored_hold(update, app_started)
        for warning in self._renderer.new_warnings(plan):
            log(f"warning: {warning}")
        # `hidden` has the secrets whose path a rendered file uses. `unrendered` has those whose current value is
        # missing from a file that was dropped or has failed.
        hidden = self._renderer.hidden(own_namespace)
        unrendered = self._renderer.unrendered(plan)
        self._listener.on_written(update, plan.dropped, swapped, plan.failures, hidden, unrendered)

    def _smaller_plan(self, plan: RenderPlan, error: WriteError) -> RenderPlan | None:
        """Return a plan with which a running pod gets its secrets although a rendered file does not fit, if any."""
        if error.code != reasons.NO_SPACE or not self.files.manifest.complete:
            return None
        return self._renderer.without_largest(plan)

    def _warn_of_ignored_hold(self, update: FilesUpdate, app_started: bool) -> None:
        """Report a store that cannot hold the pod. A node of 0.11.0 sends no `trials` below storage level 15."""
        is_first_set = self.files.manifest.complete and not app_started
        if self._settings.holds and is_first_set and update.trials is None:
            log("warning: hold=yes has no effect on this start: the storage level is too low; see `safe status`")

    def _unused_changes(self, update: FilesUpdate, own_namespace: str, plan: RenderPlan) -> frozenset[str]:
        """Return the changed secrets for which the application does not need a restart."""
        settings = self._settings
        files = self.files
        if not in_use.pinned_secrets(settings):
            return frozenset()
        changed_files = self._changed_files(plan)
        unused = set()
        for name, secret in files.effective_changes(update.changes).items():
            try:
                old = files.read(name) if name in files.manifest.secrets else {}
            except WriteError:
                # The old value cannot be compared, so the change counts as used.
                continue
            new = secret.fields if secret else {}
            if not in_use.needs_restart(settings, name, old, new, own_namespace, changed_files):
                unused.add(name)
        return frozenset(unused)

    def _changed_files(self, plan: RenderPlan) -> set[str]:
        """Return the paths of the rendered files that the plan changes, or whose new content is unknown."""
        unknown = plan.failures.keys() | plan.dropped.keys()
        return unknown | self.files.differing_files(plan.rendered)

    def _needs_notification(self, update: FilesUpdate, own_namespace: str, plan: RenderPlan) -> bool:
        """Return whether the application must be notified of this update.

        A signal or HTTP rule always notifies, but `notify: restart` avoids needless restarts. If a pod without
        `secrets` has `env` or `render`, only the secrets that those use cause a restart.
        """
        settings = self._settings
        if not in_use.restarts_on_change(settings):
            return True
        changed = self.files.effective_changes(update.changes).keys()
        if changed and changed <= update.unused:
            return False
        # A pod that lists its secrets is assumed to use all of them.
        if settings.secrets:
            return True
        # Without `env` or `render`, any secret may be in use. With them, the secrets that they name are.
        if not settings.render or changed & in_use.named_secrets(settings, own_namespace):
            return True
        # Otherwise, restart only if a rendered file has changed.
        return not self.files.has_rendered_files(plan.rendered)

    def _after_swap(self, update: FilesUpdate) -> None:
        """Log the new generation, and schedule the removal of the previous one."""
        changed = [
            f"{name} v{secret.version}" if secret else f"{name} removed" for name, secret in update.changes.items()
        ]
        log(f"placed {first_few(changed) or 'no new secrets'} at index {update.index}")
        if old := self.files.superseded:
            asyncio.get_running_loop().call_later(SWEEP_DELAY_SECONDS, self._sweep, old)

    def _sweep(self, old: str) -> None:
        """Remove a superseded generation, and log if that fails."""
        if not self.files.sweep(old):
            log(f"{old} cannot be removed: its contents remain readable")

    def _report_failure(self, update: FilesUpdate, error: WriteError) -> None:
        """Log a write error, and report it to the listener: as damage if another process has removed files."""
        log(f"{error} ({error.code})")
        if error.damaged:
            self._listener.on_files_damaged()
        else:
            self._listener.on_write_failed(update, error.code)
