"""Writes the audit lines of admin API requests: who did what to which secret, and with what result.

A line contains neither the query nor the body, and a name only if it is well-formed, because any other input may be a
secret value in the wrong place.
"""

import dataclasses
from collections.abc import Mapping
from typing import Any, Final

from raftsafe.model.api.answers_changes import EFFECTS
from raftsafe.model.basic import is_grant
from raftsafe.node.api.context import RequestContext
from raftsafe.node.audit.audit_log import AuditLog
from raftsafe.node.audit.results import changed_secrets
from raftsafe.node.store import commands

MAX_GROUPS_PER_LINE: Final = 32
"""Some identity providers put a user in hundreds of groups."""
MAX_GRANTS_PER_LINE: Final = 64
"""The limit for each list of grants in a line. A secret can have 4,096 grants."""
TOKEN_EXTRA_FIELDS: Final = {
    "authentication.kubernetes.io/pod-name": "pod",
    "authentication.kubernetes.io/node-name": "machine",
}
"""Maps the extra user information of a pod-bound token to the audit fields that record it."""


def record_command(ctx: RequestContext, command: commands.Command) -> None:
    """Record what `command` changes, for the audit lines of its request.

    Handlers record grants themselves, because the line of a rejected request shows them too.
    """
    for part in commands.parts_of(command):
        if isinstance(part, (commands.Put, commands.PatchMeta, commands.Rollback, commands.Undo)):
            ctx.changes.setdefault(part.name, {}).update(_describe_command(part))


def record_effects(ctx: RequestContext, name: str, notes: Mapping[str, Any]) -> None:
    """Record, for the secret's audit line, what a command did to its canary or rotation in progress.

    `notes` is the store's result for that secret.
    """
    for key in EFFECTS:
        if key in notes:
            ctx.changes.setdefault(name, {})[key] = notes[key]


def _describe_command(command: commands.Put | commands.PatchMeta | commands.Rollback | commands.Undo) -> dict[str, Any]:
    """Return the audit fields that describe a command. They name fields, but contain no values."""
    if isinstance(command, commands.Rollback):
        return {"to": command.to, "written_ms": command.t}
    if isinstance(command, commands.Undo):
        return {"why": command.why, "written_ms": command.t}
    if isinstance(command, commands.PatchMeta):
        return {"fields_set": [], **command.attributes.given()}
    fields = [field for field, _ in command.fields]
    described: dict[str, Any] = {"fields": fields, "canary": command.canary, "written_ms": command.t}
    if command.pause:
        described["pause"] = True
    if command.no_canary:
        described["no_canary"] = True
    return described | command.attributes.shown()


class AdminAudit(AuditLog):
    """Writes the `admin.<action>` audit events."""

    def write(self, ctx: RequestContext, took_ms: int, status: int, result: str) -> None:
        """Write a request's audit line, or one per secret if it names several. `result` is "ok" or the error code."""
        for name, version in ctx.secret_versions or ((ctx.name, ctx.version),):
            self._write_line(ctx, name, version, took_ms, status, result)

    def write_late(self, ctx: RequestContext, only_adds_grants: bool, result: dict[str, Any]) -> None:
        """Write the audit lines of a change that was applied after its request had ended without a result.

        `only_adds_grants` is set if the command is the first half of a request that can also remove grants.
        """
        grants = ctx.grants
        if only_adds_grants:
            grants = {name: {**given, "removed": ()} for name, given in grants.items()}
        for change in changed_secrets(result):
            details = {**ctx.details, **change.audit_fields(), "late": True}
            applied = dataclasses.replace(ctx, index=result["index"], reason=None, details=details, grants=grants)
            self._write_line(applied, change.name, change.version, 0, 200, "ok")

    def _write_line(
        self, ctx: RequestContext, name: str | None, version: int | None, took_ms: int, status: int, result: str
    ) -> None:
        """Write the audit line for one secret, and a second line if the change undid a canary."""
        fields = {
            "subject": ctx.subject,
            "groups": [] if ctx.user is None else list(ctx.user.groups[:MAX_GROUPS_PER_LINE]),
            "secret": name,
            "version": version,
            "index": ctx.index,
            "status": status,
            "result": result,
            "reason": ctx.reason,
            "took_ms": took_ms,
            "request_id": ctx.request_id,
            **ctx.details,
            **ctx.changes.get(name or "", {}),
        }
        # Copy the known "extra" attributes of the caller's token, which the API server has reported.
        for key, values in () if ctx.user is None else ctx.user.extra:
            if key in TOKEN_EXTRA_FIELDS and values:
                fields[TOKEN_EXTRA_FIELDS[key]] = values[0]
        for operation, grants in ctx.grants.get(name or "", {}).items():
            # Log only well-formed grants: anything else may be a secret value in the wrong place.
            fields[f"grants_{operation}"] = list(filter(is_grant, grants))[:MAX_GRANTS_PER_LINE]
            fields[f"grants_{operation}_count"] = len(grants)
        who = {} if ctx.subject is None else {"subject": ctx.subject}
        # The audit log limits the lines of requests that were turned away before they could change anything.
        turned_away = result != "ok" and not ctx.proposed
        self.emit(f"admin.{ctx.action}", ctx.remote, fields, who=who, turned_away=turned_away)
        if undone := fields.get("undone"):  # an undo gets its own line, as when the leader undoes a canary
            undo = {"secret": name, "version": undone["version"], "index": ctx.index, "reason": undone["why"]}
            self.emit("canary.undo", "", {**undo, "result": "ok"}, who={}, turned_away=False)
