"""Commits the commands of a restore, and writes an audit line for each secret. A dry run only rehearses them."""

import asyncio
import dataclasses
import functools
from collections.abc import Sequence
from typing import Any, Final

import msgpack

from raftsafe.model.api.answers_changes import EFFECTS
from raftsafe.model.errors import Retry
from raftsafe.node.api import context
from raftsafe.node.api.admin_api import AdminApi, effects_on_secret
from raftsafe.node.api.audit import AdminAudit, record_effects
from raftsafe.node.api.context import RequestContext
from raftsafe.node.api.restore_commands import Change
from raftsafe.node.backup.plan import RestoreStep
from raftsafe.node.store import commands
from raftsafe.node.store.command_bytes import encode
from raftsafe.sidecar.wire.reasons import STATUS

PROPOSE_TIMEOUT_SECONDS: Final = 30.0
"""How long one command is retried. A new leader accepts writes within 1 s, and a restarted node within about 10."""


class RestoreWriter:
    """Applies and audits the commands of one restore. Create it in the request's task."""

    def __init__(self, api: AdminApi, *, dry: bool) -> None:
        self._api = api
        self._rehearsal = api.services.store.rehearsal() if dry else None
        """The store's dry run, or None in a real restore."""
        self._audit = AdminAudit(api.services.settings.name, api.services.clock)
        self._line = dataclasses.replace(context.current(), proposed=True)
        """A copy of the request's context, which is filled in again for each audit line."""

    async def apply(self, steps: Sequence[RestoreStep], command: Change) -> dict[str, Any]:
        """Propose or rehearse the command that takes these steps, and return the store's result. Raises Retry.

        The steps are audited unless the store rejects the command, because the caller may then plan them again.
        """
        if self._rehearsal is not None:
            return self._api.predict(self._rehearsal, command)
        try:
            result = await self.propose(command)
        except Retry as error:
            for step in steps:
                self.audit_failure(step, error.code)
            # The command may still take effect, even after the request has ended.
            self._api.proposals.track(command.rid, functools.partial(self._audit_applied, steps, command, late=True))
            raise
        if result["ok"]:
            self._audit_applied(steps, command, result)
        return result

    async def propose(self, command: commands.Command) -> dict[str, Any]:
        """Propose a command and return the store's result.

        Retries use the same ID, so it is applied once. Raises Retry after PROPOSE_TIMEOUT_SECONDS, or sooner if the
        volume stays full.
        """
        services = self._api.services
        ctx = context.current()
        ctx.proposed = True
        data = encode(command, services.store.level)
        began = services.clock.now()
        while True:
            try:
                result: dict[str, Any] = msgpack.unpackb(await services.raft.propose(data, services.deadline))
                return result
            except Retry as error:
                waited = services.clock.now() - began
                if error.code == "volume_full" and waited > error.after:  # a snapshot may have made room by then
                    error.hint += "; the secrets restored so far are kept, so run the restore again"
                    raise
                if waited > PROPOSE_TIMEOUT_SECONDS:
                    raise error.unsure() from None  # an earlier attempt may have been applied
                await asyncio.sleep(min(error.after, 1.0))

    def audit_failure(self, step: RestoreStep, code: str) -> None:
        """Write the audit line for a step that was skipped or got no result, except in a dry run."""
        if self._rehearsal is None:
            self._start_line(step, None, None)
            self._finish_line(step, code)

    def _audit_applied(
        self, steps: Sequence[RestoreStep], command: Change, result: dict[str, Any], *, late: bool = False
    ) -> None:
        """Write the audit lines for the steps of an applied command.

        `late` means that the command was applied after the request had ended.
        """
        written_ms = {part.name: part.t for part in commands.parts_of(command)}
        is_batch = "changed" in result
        versions = {name: version for name, version, _ in result.get("changed", ())}
        has_effects = not result.keys().isdisjoint(EFFECTS)
        for step in steps:
            line = self._start_line(step, versions.get(step.name, result.get("version")), result.get("index"))
            if late:
                line.details["late"] = True
            if has_effects:
                effects = effects_on_secret(result, step.name) if is_batch else result
                record_effects(line, step.name, effects)
                if in_progress := effects.get("in_progress"):
                    line.details["in_progress"] = in_progress
            if step.action in ("restored", "replaced"):  # the other steps write no value
                line.details["written_ms"] = written_ms[step.name]
            self._finish_line(step, "ok")

    def _start_line(self, step: RestoreStep, version: int | None, index: int | None) -> RequestContext:
        """Reset the audit line for a step, and return it."""
        line = self._line
        line.name = step.name
        line.version = version
        line.index = index
        line.reason = step.reason or None
        line.details = {"restore": step.action}
        line.changes = {}
        line.grants = {}
        return line

    def _finish_line(self, step: RestoreStep, outcome: str) -> None:
        """Add the step's grants and attributes to the audit line, and write it. `outcome` is "ok" or the error code."""
        line = self._line
        if step.after is not None:
            line.grants = {step.name: {"set": step.after.grants, **step.grants()}}
            line.details |= step.after.attributes.shown()
        self._audit.write(line, 0, STATUS.get(outcome, 200), outcome)
