"""Restores a backup through ordinary log commands, so that the usual rules for grants, limits and delivery apply.

node/backup/plan.py decides the *step* for each secret. A step is never split over several commands, so a second
restore finishes an interrupted one. A dry run rehearses each step's command.

After a complete restore, this store *inherits* from the backup's store (node/crypto/keyring.py): from then on, pods
lose secrets that are in neither the backup nor the store.

restore_comparison.py answers the plan's questions, restore_commands.py builds the commands, and restore_writer.py
commits and audits them.

In this module, `saved` is a secret in the backup, and `existing` is the secret of that name in the store.
"""

import asyncio
from collections.abc import Awaitable, Iterable, Sequence
from typing import Final

from msgspec import UNSET
from msgspec.structs import asdict, replace

from raftsafe.model.api.answers_cluster import Contents, Note, Restored
from raftsafe.model.api.queries import RestoreQuery
from raftsafe.model.errors import Rejected
from raftsafe.model.levels import LOWEST_WRITABLE
from raftsafe.model.quota import INSTALLED
from raftsafe.node.api import context, problems
from raftsafe.node.api.admin_api import AdminApi, Call, raise_if_rejected
from raftsafe.node.api.backup import receive_records, receiving_backup
from raftsafe.node.api.restore_commands import RestoreCommands, new_origin
from raftsafe.node.api.restore_comparison import Comparison
from raftsafe.node.api.restore_writer import RestoreWriter
from raftsafe.node.api.values import decrypt_version
from raftsafe.node.backup.duplicates import Duplicates
from raftsafe.node.backup.entry import BackupEntry, prepare_entry
from raftsafe.node.backup.header import RECOVERY_KEY, Header, public_key, recovery_id
from raftsafe.node.backup.plan import (
    MAX_LISTED_SECRETS,
    RestorePlan,
    RestoreSelection,
    RestoreStep,
    RestoreTally,
    step_for_missing,
)
from raftsafe.node.backup.reader import BackupReader, BackupVerifier, Decrypted
from raftsafe.node.crypto.primitives import NotAuthentic
from raftsafe.node.store import commands
from raftsafe.node.store.levels import NEWEST
from raftsafe.node.store.records import Record

MAX_CONCURRENT_COMMANDS: Final = 64
"""Concurrent commands: enough to share disk syncs, and a fraction of what the leader accepts."""
MAX_ATTEMPTS: Final = 4
"""Attempts for a secret that changes between planning and committing, for example with the next step of a canary."""
MAX_GROUPED_BYTES: Final = 16 << 10
"""The largest secret that shares a command with others. MAX_CONCURRENT_COMMANDS of them take a third of a command."""
SEALED_KEY_NAME: Final = ("raftsafe/backup", "key")
"""The secret name and field that `safe` seals a backup's key for. `safe seal` does not produce this name by accident,
and a node decrypts it only here.
"""
CONFLICT_CODES: Final = ("conflict", "deleted", "not_found")
"""The store's error codes for a secret that changed after its step was planned."""
NOT_IN_BACKUP: Final = (
    "the backup lacks it, so running pods keep the lost store's value until the applier has confirmed this store's, "
    "and logins with any other then fail; if that was generated, it waits for `safe rotate --force`"
)


async def restore(api: AdminApi, call: Call[bytes, RestoreQuery]) -> Restored:
    """Restore the backup in the request body, or predict the result for a dry run. Raises Rejected or Retry."""
    request = call.request
    query = call.query
    selection = RestoreSelection.parse(query.only)
    dry = query.dry_run or query.verify_only
    partial = query.partial
    details = context.current().details
    details |= {"dry_run": dry, "replace": query.replace}
    if query.verify_only:
        details["verify_only"] = True
    async with receiving_backup(api, request):
        await api.wait_until_current()
        if not query.verify_only:
            await api.require_writable()
        reader = BackupReader(lambda header: _backup_key(api, header, query.key))
        # Secrets that were changed after this log index are left as they are. A dry run tells the caller its index.
        as_of = api.services.store.index if query.as_of is None else query.as_of
        verifier = BackupVerifier(reader)
        tally = RestoreTally(planned=partial)
        # Below the newest level, only the plan shows whether the store can hold what the backup has.
        # A store that takes no changes yet cannot make one.
        has_useful_plan = LOWEST_WRITABLE <= api.services.store.level < NEWEST
        skips_plan = query.verify_only and not has_useful_plan
        restorer = Restorer(api, reader, tally, selection, as_of, replace=query.replace, dry=dry)
        async for records in receive_records(request, reader):
            decrypted = verifier.add(records)
            if skips_plan:
                restorer.select(records)
            else:
                await restorer.restore(records, decrypted)
        contents = verifier.view(selection)
        await restorer.finish(skips_plan=skips_plan)
    details |= tally.counts
    if not dry and not partial and (skipped := tally.steps["skipped"]):
        raise _incomplete_error(skipped[0], tally.counts["skipped"])
    return Restored(
        **asdict(restorer.add_notes(contents, verify_only=query.verify_only)),
        **tally.view(),
        dry_run=dry,
        as_of=as_of,
        undoable=True,
        quotas=restorer.quotas,
        recovery_keys_in_use=restorer.recovery_keys_in_use(),
        recovery_key_restored=restorer.restored_recovery_key is not None,
        from_lost_store=restorer.is_from_lost_store(),
        shared=restorer.duplicates.view() or UNSET,
    )


async def _gather[T](operations: Iterable[Awaitable[T]]) -> list[T]:
    """Run the operations concurrently, and return their results. The first error is raised after all have ended."""
    results = []
    for outcome in await asyncio.gather(*operations, return_exceptions=True):
        if isinstance(outcome, BaseException):
            raise outcome
        results.append(outcome)
    return results


def _incomplete_error(first: RestoreStep, count: int) -> Exception:
    """Return the error for a restore that skipped secrets, for callers that would not notice them in a response."""
    skipped = "1 secret was" if count == 1 else f"{count} secrets were"
    message = f"{skipped} skipped, and all others restored; the first is {first.name}: {first.reason}"
    return problems.from_result(first.code, message, "a dry run, or partial=true, lists them all")


def _backup_key(api: AdminApi, header: Header, sealed_key: str | None) -> bytes:
    """Return the backup's key.

    If the holder of a recovery key has sealed it to this store, that is `sealed_key`; otherwise the root key unwraps
    it. Raises Rejected.
    """
    if sealed_key is None:
        return api.services.backup_keys.unwrap(header)
    try:
        return api.services.sealing.open(*SEALED_KEY_NAME, sealed_key)
    except NotAuthentic:
        pass
    raise Rejected("the backup's key was not encrypted for this store", hint="run `safe backup restore` again")


class Restorer:
    """Carries out one restore. Call `restore` with the backup's records as they arrive, and then `finish`.

    Both raise Retry if the store does not respond. A secret that cannot be restored is skipped.
    """

    def __init__(
        self,
        api: AdminApi,
        reader: BackupReader,
        tally: RestoreTally,
        part: RestoreSelection,
        as_of: int,
        *,
        replace: bool,
        dry: bool,
    ) -> None:
        self._api = api
        self._reader = reader
        self._store = api.services.store
        self._dry = dry
        self._comparison = comparison = Comparison(api, reader)
        self._plan = RestorePlan(
            part,
            replace,
            as_of,
            comparison.has_same_values,
            comparison.is_recreated,
            comparison.is_standby,
            comparison.has_in_history,
            comparison.has_same_current_values,
            api.services.clock.wall_ms(),
        )
        self._commands = RestoreCommands(api, reader)
        self._writer = RestoreWriter(api, dry=dry)
        self._in_backup: set[str] = set()
        """The names of the selected secrets that the backup has, as far as it has been read."""
        self._complete = True
        """Whether the store has every secret of the backup that a pod may have. Inheriting requires this."""
        self._tally = tally
        """Counts and lists the steps for the response."""
        self._notes: list[Note] = []
        """The first notes about affected rotations and canaries. `_notes_count` counts all of them."""
        self._notes_count = 0
        self._untouched: set[tuple[str, str]] = set()
        """The backup's own notes, as (name, note), about secrets whose values this restore does not write."""
        self.duplicates = Duplicates()
        self.quotas = 0
        """The number of limits that were restored."""
        self.restored_recovery_key: Record | None = None
        """The backup's recovery key secret, if this restore wrote it."""

    def select(self, records: list[Record]) -> list[BackupEntry]:
        """Return the selected secrets among `records`, and remember that the backup has them.

        Raises Rejected if one of them needs `replace`. `safe` verifies the whole backup first, so nothing has changed.
        """
        made_ms = self._reader.made_ms
        part = self._plan.part
        candidates = [prepare_entry(record, made_ms) for record in records if part.has(record.name)]
        entries = [saved for saved in candidates if saved is not None]
        if not self._plan.replace:
            for saved in entries:
                self._comparison.check_generated_values(saved)
        self._in_backup.update(saved.name for saved in entries)
        return entries

    async def restore(self, records: list[Record], decrypted: Decrypted) -> None:
        """Restore the selected secrets among `records`. `decrypted` has their current values, and is emptied."""
        entries = self.select(records)
        self._commands.decrypted = decrypted
        group = self._group(entries)
        steps = {step.name: step for step in await self._restore_group(group)} if group else {}
        steps |= await self._restore_each([(saved.name, saved) for saved in entries if saved.name not in steps])
        decrypted.clear()
        for saved in entries:
            if step := steps.get(saved.name):
                self._tally.add(step, in_backup=True)
                if self._comparison.is_from_other_store():
                    self.duplicates.add(saved, step)
                if step.action not in ("restored", "replaced") and not self._is_same_in_standby(step):
                    self._untouched.update((saved.name, note) for note in saved.notes)

    def _is_same_in_standby(self, step: RestoreStep) -> bool:
        """Return whether a secret with an applier needs no change, but pods still have it from the backup's store."""
        existing = self._store.get(step.name)
        if step.action != "same" or existing is None or not existing.attributes.applier:
            return False
        return self._comparison.is_standby(existing)

    async def finish(self, *, skips_plan: bool) -> None:
        """Delete the secrets that the backup lacks, if requested.

        After a restore of everything, also restore the quotas and inherit from the backup's store.

        Raises Rejected if a selected name is in neither the backup nor the store.
        """
        after = ""
        part = self._plan.part
        known = set(self._in_backup)
        removes_surplus = self._plan.replace and not skips_plan
        while removes_surplus and (page := self._store.list(after=after, limit=MAX_CONCURRENT_COMMANDS)):
            surplus = [(record.name, None) for record in page if part.has(record.name) and record.name not in known]
            for step in (await self._restore_each(surplus)).values():
                self._tally.add(step, in_backup=False)
            known.update(record.name for record in page)
            after = page[-1].name
            await asyncio.sleep(0)
        part.check(known)
        if part.everything and self._comparison.is_from_lost_store():
            await self._restore_quotas()
            self._note_newer_secrets()
        if part.everything and not self._dry and self._complete:
            await self._inherit()

    def _note_newer_secrets(self) -> None:
        """Name the secrets with an applier that the backup lacks, and that pods may have from the lost store."""
        for record in () if self._plan.replace else self._store.with_applier():
            if not (record.name in self._in_backup or record.deleted or record.is_applied):
                self._notes_count += 1
                if len(self._notes) < MAX_LISTED_SECRETS:
                    self._notes.append(Note(name=record.name, note=NOT_IN_BACKUP))

    def add_notes(self, contents: Contents, *, verify_only: bool = False) -> Contents:
        """Return `contents` with the notes about the rotations and canaries that this restore affects."""
        untouched = set() if verify_only else self._untouched
        written = (note for note in contents.notes if (note.name, note.note) not in untouched)
        count = contents.notes_count - len(untouched) + self._notes_count
        return replace(contents, notes=(*written, *self._notes)[:MAX_LISTED_SECRETS], notes_count=count)

    def is_from_lost_store(self) -> bool:
        """Return whether the backup is from another store, whose values running pods may still have."""
        return self._comparison.is_from_lost_store()

    def recovery_keys_in_use(self) -> tuple[str, ...]:
        """Return the IDs of the recovery keys that backups are encrypted for after this restore."""
        try:
            if self.restored_recovery_key is not None:
                fields = self._reader.open(RECOVERY_KEY, self.restored_recovery_key.content())
            elif (record := self._store.get(RECOVERY_KEY)) is not None and not record.deleted:
                fields = decrypt_version(self._api, RECOVERY_KEY, record.content())
            else:
                return ()
            return tuple(sorted(recovery_id(public_key(text)) for text in fields.values()))
        except Rejected, NotAuthentic:
            return ()  # the secret holds no usable key, so the store cannot take a backup

    async def _restore_quotas(self) -> None:
        """Restore the limits that this store has not set itself.

        The installed default comes from the nodes' settings.
        """
        saved = self._reader.quotas.items()
        store = self._store
        # Each key is (scope, resource).
        limits = tuple((*key, limit) for key, limit in saved if key not in store.quotas and key[0] != INSTALLED)
        if not limits:
            return
        if not self._dry:
            raise_if_rejected(await self._writer.propose(commands.SetQuota(**new_origin(self._api), limits=limits)))
        self.quotas = context.current().details["quotas"] = len(limits)

    def _group(self, entries: Sequence[BackupEntry]) -> list[Record]:
        """Return the new secrets that one command can create, which costs the nodes much less.

        Near the store's limits there is no group, so that the same secrets are skipped as in the dry run.
        """
        store = self._store
        limits = self._store.limits
        room_needed = 2 * sum(saved.saved.weight for saved in entries)  # generated fields may be added
        has_room = store.stored_bytes + room_needed <= limits.stored_bytes
        if self._dry or not has_room or store.stored_secrets + len(entries) > limits.secrets:
            return []
        group = []
        for entry in entries:
            saved = entry.saved
            # Any other secret needs notes, or more than a put of its record.
            is_plain = entry.settled is saved and saved.rotation is None and saved.name != RECOVERY_KEY
            is_plain = is_plain and not saved.attributes.applier
            if is_plain and saved.weight <= MAX_GROUPED_BYTES and store.get(saved.name) is None:
                group.append(saved)
        return group if len(group) > 1 else []

    async def _restore_group(self, secrets: Sequence[Record]) -> list[RestoreStep]:
        """Create the secrets with one command, and return their steps.

        If that is rejected, for example at a quota, return no step: each secret is then restored on its own.
        """
        steps = [step_for_missing(saved.name, saved.access) for saved in secrets]
        try:
            result = await self._writer.apply(steps, self._commands.build_group(secrets))
        except Rejected:
            return []
        return steps if result["ok"] else []

    async def _restore_each(self, entries: Sequence[tuple[str, BackupEntry | None]]) -> dict[str, RestoreStep]:
        """Restore each secret with its own command, and return the steps by name.

        An entry of None means that the backup lacks the secret.
        """
        if self._dry:  # nothing is waited for, so tasks would only add overhead
            steps = [await self._restore_secret(name, saved) for name, saved in entries]
        else:
            steps = await _gather(self._restore_secret(name, saved) for name, saved in entries)
        return {step.name: step for step in steps if step is not None}

    async def _restore_secret(self, name: str, saved: BackupEntry | None) -> RestoreStep | None:
        """Plan, apply and audit the step for one secret, planning again if the secret changes in between.

        Returns the step, which is "skipped" if it failed, or None if the plan has no step for it.
        """
        for _ in range(MAX_ATTEMPTS):
            existing = self._store.get(name)
            step = RestoreStep(name, "skipped")
            try:
                planned = self._plan.step(name, saved, existing)
                if planned is None or planned.done or planned.action in ("same", "kept"):
                    return planned
                step = planned
                if step.action == "skipped":
                    break
                command, notes = self._commands.build(step, saved, existing)
                if saved and existing and step.action in ("restored", "replaced") and not step.generated_only:
                    notes += self._comparison.describe_old_passwords(saved, existing)
                result = await self._writer.apply((step,), command)
            except Rejected as error:
                result = {"ok": False, "code": error.code, "message": error.message}
            if result["ok"]:
                self._record_success(step, saved, notes)
                return step
            step = step.skipped(result["code"], result["message"])
            if result["code"] not in CONFLICT_CODES:
                break
            await self._catch_up()
        if existing is None and saved is not None and saved.saved.grants:
            self._complete = False  # pods may have this secret, and the store still lacks it
        self._writer.audit_failure(step, step.code)
        return step

    def _record_success(self, step: RestoreStep, saved: BackupEntry | None, notes: tuple[str, ...]) -> None:
        """Keep what the response reports about a successful step: its notes, and a restored recovery key."""
        if notes:
            self._notes += [Note(name=step.name, note=note) for note in notes][: MAX_LISTED_SECRETS - len(self._notes)]
            self._notes_count += len(notes)
        if step.name == RECOVERY_KEY and saved is not None and step.action in ("restored", "replaced"):
            self.restored_recovery_key = saved.settled

    async def _catch_up(self) -> None:
        """Extend the request's deadline, and wait until the local copy is current."""
        services = self._api.services
        context.current().deadline = services.clock.now() + services.deadline
        await self._api.wait_until_current()

    async def _inherit(self) -> None:
        """Inherit from the backup's store by importing its keys, unless it is this store or that was done before."""
        header = self._reader.header
        keyring = self._reader.keyring
        assert header is not None and keyring is not None, "the whole backup was read"
        for generation, wrapped in self._api.services.key_transfer.keys_to_import(keyring).items():
            result = await self._writer.propose(
                commands.AddKey(**new_origin(self._api), generation=generation, wrapped=wrapped)
            )
            raise_if_rejected(result)
            context.current().details["inherits"] = header.store
