"""Looks up what the warnings about a write need, and prints those that advice/write_notes.py decides on.

No lookup fails a command, and one that the user may not make is skipped.
"""

import contextlib
import itertools
import time
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from raftsafe.cli.advice import cluster_notes, write_warnings
from raftsafe.client.advice import write as advised_write
from raftsafe.client.advice import write_notes
from raftsafe.client.advice.note import LOGINS_AT_RISK, Note
from raftsafe.client.advice.write import Answer, Write
from raftsafe.client.appliers import MAX_PAGES
from raftsafe.client.errors import ClientError
from raftsafe.model.api import queries, routes
from raftsafe.model.api.answers import Secret
from raftsafe.model.api.requests import Declared
from raftsafe.terminal import output
lazy from raftsafe.cli.advice import many_namespaces, removal_notes, rotation_warnings

if TYPE_CHECKING:
    from raftsafe.client.http import Client


_FILE_SECONDS: Final = 10.0
"""How long `safe apply` goes on reading the secrets of a file, and again listing their consumers."""
_FEW_SECRETS: Final = 16
"""More secrets of one namespace are read as a list. In a file with more, only those with a canary or generated fields
have their consumers listed."""
_MAX_NOTES: Final = 10
"""How many secrets of a file get notes of one reason. Warnings have no limit."""


class Report:
    """The warnings of one command. With a `name`, the workloads that may miss its value are looked for at once."""

    def __init__(self, client: Client, name: str = "") -> None:
        self._client = client
        self._users = cluster_notes.SecretUsers(client, name)
        self._checked: set[str] = set()
        """The secrets whose fields have been checked."""

    def check_fields(self, stored: Secret | None, sizes: Mapping[str, int | None], *, canary: bool) -> None:
        """Warn of fields that no pod reads, once for each secret. A command that knows them can call this early."""
        if stored is not None and stored.name not in self._checked:
            self._checked.add(stored.name)
            write_warnings.warn_of_fields(self._client, stored, sizes, canary=canary)

    def before(self, writes: Sequence[Write]) -> None:
        for write in writes:
            output.note_each(write_notes.before(write))
        # Each check may list pods, so a large file checks only the secrets that have the most to lose.
        checked = writes
        if len(writes) > _FEW_SECRETS:
            checked = [write for write in writes if write.has_canary or write.generated]
        for write in _in_time(checked, "whether pods read the fields of"):
            # A patch means to change each field that it names. A size of None says so, even if the size stays.
            sizes = dict.fromkeys(write.sizes) if write.is_patch else write.sizes
            self.check_fields(write.stored, sizes, canary=write.has_canary)

    def after(self, results: Sequence[tuple[Write, Answer]]) -> None:
        """Print the notes about these accepted writes."""
        now_ms = round(time.time() * 1000)
        limit = _NoteLimit()
        for write, answer in results:
            for note in write_notes.after(write, answer, now_ms):
                if note.reason == LOGINS_AT_RISK and not write.is_dry_run:
                    continue  # effects.note prints these for every command
                if limit.admit(note, write.name):
                    output.note(str(_with_secret_name(note, write)))
            if not write.is_dry_run:
                removal_notes.note_patch(self._client, answer, write.removed, canary=write.has_canary)
            if write.concerns_applier(answer):
                rotation_warnings.warn_of_logins(self._client, write.name)
        limit.report_left_out()
        self._warn_of_unstored_way_out([write for write, _ in results])
        self._warn_of_cluster(results)

    def _warn_of_unstored_way_out(self, writes: Sequence[Write]) -> None:
        """Below storage level 17, `always-canary: no` only removes a `yes`. One secret shows that for all."""
        name = next((each.name for each in writes if each.request.always_canary is False and not each.is_dry_run), "")
        with contextlib.suppress(ClientError):
            if name and self._client.get(routes.GET_SECRET, name).data.always_canary is not False:
                output.note("warning: the store keeps `always-canary: no` only from storage level 17; repeat it then")

    def _warn_of_cluster(self, results: Sequence[tuple[Write, Answer]]) -> None:
        """Print the warnings about service accounts and workloads."""
        changed = [(write, answer) for write, answer in results if advised_write.has_changed(answer)]
        cluster_notes.warn_of_accounts(self._client, {write.name: write.added_grants for write, _ in changed})
        missed = [write for write, answer in changed if write.may_be_missed(answer)]
        self._users.warn(
            {write.name: bool(write.attributes.applier) for write in missed},
            is_rotation=any(write.sets_rotation for write in missed),
        )


class _NoteLimit:
    """Keeps the similar notes about a large file from burying its warnings."""

    def __init__(self) -> None:
        # The inner dictionaries are sets that keep their order.
        self._secrets_by_reason: dict[str, dict[str, None]] = defaultdict(dict)

    def admit(self, note: Note, secret: str) -> bool:
        """Count the note, and return whether to print it."""
        if note.level == "warning":
            return True
        secrets = self._secrets_by_reason[note.reason]
        secrets[secret] = None
        return len(secrets) <= _MAX_NOTES

    def report_left_out(self) -> None:
        for secrets in self._secrets_by_reason.values():
            left_out = list(secrets)[_MAX_NOTES:]
            if left_out:
                output.note(f"note: similar notes about {output.few(left_out, _MAX_NOTES)} are left out")


def _with_secret_name(note: Note, write: Write) -> Note:
    """A file declares many secrets, so each of its notes names one."""
    if isinstance(write.request, Declared) and not note.names_secret:
        return replace(note, subject=write.name)
    return note


def writes_of(secrets: Sequence[Declared], stored: Mapping[str, Secret | None], *, is_dry_run: bool) -> list[Write]:
    return [Write(each.name, each, stored.get(each.name), each.patterns, is_dry_run=is_dry_run) for each in secrets]


def read_stored(client: Client, secrets: Sequence[Declared]) -> dict[str, Secret | None]:
    """Return the stored secrets of a file by name, with None for one that is known to be new, and without the rest."""
    by_namespace: dict[str, set[str]] = defaultdict(set)
    for secret in secrets:
        by_namespace[secret.name.partition("/")[0]].add(secret.name)
    stored = many_namespaces.stored_secrets(client, {secret.name for secret in secrets})
    # A user who may not list reads them one by one, and may run out of time. Those with the most to lose go first.
    urgent = [secret for secret in secrets if secret.patterns or secret.canary]
    others = [secret for secret in secrets if not (secret.patterns or secret.canary)]
    for secret in _in_time(urgent + others, "what changes in"):
        namespace = secret.name.partition("/")[0]
        names = by_namespace.pop(namespace, set())  # so each namespace is listed at most once
        if len(names) > _FEW_SECRETS and secret.name not in stored:
            stored |= _list(client, namespace, names)
        if secret.name not in stored and (found := write_warnings.read_for_put(client, secret.name)):
            stored[secret.name] = found
    return stored


def _list(client: Client, namespace: str, names: set[str]) -> dict[str, Secret | None]:
    """Return these secrets of one namespace, with None for a new one. Return nothing if they cannot be listed."""
    query = queries.ListQuery(namespace=namespace, limit=queries.MAX_PAGE, consistency="local")
    stored: dict[str, Secret | None] = dict.fromkeys(names)
    try:
        for page in itertools.islice(client.pages(query), MAX_PAGES):
            for secret in page.data.secrets:
                if secret.name in names:
                    stored[secret.name] = secret
    except ClientError:
        return {}
    return stored


def _in_time[Item](items: Sequence[Item], question: str) -> Iterator[Item]:
    """Yield the items until the time is up, and then say that the `question` is open for the rest."""
    deadline = time.monotonic() + _FILE_SECONDS
    for position, item in enumerate(items):
        if time.monotonic() > deadline:
            output.note(f"note: it is unknown {question} {len(items) - position} more secrets")
            return
        yield item
