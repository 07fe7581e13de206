"""Records who had which version of a secret, from audit lines in any order and with any number of duplicates.

Only lines that match the question are kept, in a temporary SQLite file, so memory grows with neither the logs nor the
answer. The file contains only names and numbers, and has no directory entry.

A version counts unless the log shows that its holder gave it up before the queried range began. Only a pod can do that:
by receiving a newer version that it does not pin, or by terminating. Users and tokens without a pod keep their values.

In a line, the `claimed_` fields are what a sidecar said about itself, which nobody has verified. `fields` names the
fields that a request wrote or read, and `fields_set` those whose values it set, or that the caller supplied. sql.py
describes the tables.
"""

import dataclasses
import sqlite3
from collections import defaultdict
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

import msgspec

from raftsafe.cli.exposure import sql
from raftsafe.cli.exposure.entries import AuditLine
from raftsafe.install import installation
from raftsafe.model.api import audit
from raftsafe.model.basic import MAX_INT

SERVICE_ACCOUNT_PREFIX: Final = "system:serviceaccount:"
INSERT_BATCH_ROWS: Final = 5000
"""How many rows of a table are buffered before they are inserted."""
KEPT_VERSIONS: Final = 11
"""How many versions of a secret the store keeps, and therefore a backup contains."""
UNKNOWN_VERSION: Final = 0
"""Stands for a version number that the log does not give."""
COPY_KINDS: Final = ("backup", "replica")
"""The ways in which a holder can have the whole store."""
BOOKKEEPING_SECRETS: Final = installation.BOOKKEEPING_SECRETS

_WRITE_KINDS: Final = {
    "admin.secret.put": "put",
    "admin.secret.apply": "put",
    "admin.secret.patch": "patch",
    "admin.secret.rotate": "rotate",
    "rotation.step": "rotate",
    "admin.secret.rollback": "rollback",
    "admin.secret.undo": "undo",
    "canary.undo": "undo",
    "admin.backup.restore": "restore",
    "admin.secret.purge": "purge",
}
"""The kind of write that each event stands for."""
_STREAM_EVENTS: Final = {audit.SENT, audit.CONNECTED, audit.REPEATED, audit.DISCONNECTED}
_NOT_DELIVERED: Final = {"delivery.refused", "delivery.withheld"}


@dataclasses.dataclass(frozen=True)
class Question:
    """The filters of a query. A line must match all that are set."""

    pod: str = ""
    """As "namespace/name"."""
    account: str = ""
    """A service account, as "namespace/name" or "namespace/*"."""
    machine: str = ""
    """The name of a Kubernetes node."""
    address: str = ""
    user: str = ""
    secret: str = ""
    version: int = 0
    since: int = 0
    """The start of the range, in ms since the epoch. `until` is its end."""
    until: int = MAX_INT


class Holder(msgspec.Struct, frozen=True, array_like=True):
    """A workload, or a user of the admin API. The fields are JSON keys."""

    user: str | None
    serviceaccount: str | None
    pod: str | None
    pod_uid: str | None
    pod_bound: bool
    """Whether the token was bound to the pod. If not, `pod` is only the name that the client claimed."""
    machine: str | None
    address: str


class Exposure(NamedTuple):
    """The fact that one holder had one version of a secret."""

    secret: str
    version: int
    written_ms: int | None
    """When the version was written, if known. Unlike its number, this survives a restore."""
    holder: Holder
    how: tuple[str, ...]
    """How the holder got it: sent, claimed, read, wrote, or one of COPY_KINDS."""
    first_ms: int
    last_ms: int
    fields: frozenset[str] | None
    """The fields that the holder had, or None for all of them."""


class Write(NamedTuple):
    """The logged write that created a version."""

    version: int
    written_ms: int | None
    at_ms: int
    kind: str
    source: int | None
    """The version that a rollback went back to."""
    fields: str | None
    """The fields that a patch set, separated by commas."""
    is_certain: bool
    """False if the version can also have values from other versions than the one that `kind` implies."""


class ScratchDatabase:
    """The temporary database, with buffered inserts. Raises sqlite3.Error if its disk is full."""

    def __init__(self) -> None:
        # With an empty name, SQLite uses a temporary file and deletes it when it is closed.
        self._db = sqlite3.connect("")
        self._db.executescript(sql.TABLES)
        self._rows: defaultdict[str, list[tuple[Any, ...]]] = defaultdict(list)
        """The rows that are not inserted yet, by table."""

    def add(self, table: str, *row: Any) -> None:
        rows = self._rows[table]
        rows.append(row)
        if len(rows) >= INSERT_BATCH_ROWS:
            self._flush()

    def run(self, statement: str, **values: Any) -> sqlite3.Cursor:
        """Insert the buffered rows, and then execute a statement with named parameters."""
        self._flush()
        return self._db.execute(statement, values)

    def close(self) -> None:
        self._db.close()

    def _flush(self) -> None:
        while self._rows:
            table, rows = self._rows.popitem()
            self._db.executemany(f"INSERT INTO {table} VALUES ({', '.join('?' * len(rows[0]))})", rows)  # noqa: S608


class Ledger:
    """Collects the exposures that match a question. Call `add` for every line, then `close`, and then the queries."""

    def __init__(self, question: Question, scratch: ScratchDatabase) -> None:
        self._question = question
        self._db = scratch
        self.seen = False
        """Whether any line names the holder that the question is about."""
        self.unplaced: dict[str, tuple[int, int]] = {}
        """For a question about a Kubernetes node: the first and last delivery to tokens that name none, by account."""
        self.copies = 0
        """How many times a backup or replica was recorded."""
        self.given_up = 0
        """How many records `close` dropped because the holder gave up the version before the range began."""

    def add(self, line: AuditLine) -> None:
        """Record what an audit line shows: a delivery, a write, or a request that gave the caller a value."""
        if line.event in _STREAM_EVENTS:
            if self._matches_holder(line, line.namespace, line.serviceaccount):
                self._record_stream_event(line, line.at_ms or 0)
        # This release does not know the event, so assume that it delivered something.
        elif line.event.startswith("delivery.") and line.event not in _NOT_DELIVERED:
            self.add_incomplete(line)
        elif line.event == "change.inherited":
            self._record_inherited_write(line)
        elif not line.dry_run:
            if (
                line.event in _WRITE_KINDS
                and line.result == "ok"
                and line.version
                and self._matches_secret(line.secret)
            ):
                self._record_write(line)
            if line.subject is not None:
                self._record_request(line, line.subject, line.at_ms or 0)

    def add_incomplete(self, line: AuditLine) -> None:
        """Count a line that is not fully understood as an exposure of the secrets that it names.

        To be safe, the version counts as unknown, and the holder as never giving it up.
        """
        namespace, account = _account_of(line.subject) if line.subject else (line.namespace, line.serviceaccount)
        if (line.subject or namespace) and self._matches_holder(line, namespace, account):
            holder = _encode_holder(line, namespace, account)
            how = "read" if line.subject else "sent"
            for secret in (line.secret, *(line.claimed_versions or ())):
                self._record_exposure(secret, None, None, holder, how, line.at_ms or 0, True)

    def _record_inherited_write(self, line: AuditLine) -> None:
        """Record a write that a new leader logged. If the node that accepted it crashed, there is no other line."""
        # Only a user who wrote values knows them. A command that a store node issued exposes nothing.
        if line.command not in ("put", "batch") or not line.actor or line.actor.startswith("node "):
            return
        line = msgspec.structs.replace(line, subject=line.actor)
        namespace, account = _account_of(line.actor)
        if self._matches_holder(line, namespace, account):
            self._record_exposure(
                line.secret,
                line.version,
                None,
                _encode_holder(line, namespace, account),
                "wrote",
                line.at_ms or 0,
                True,
            )

    def _matches_secret(self, secret: str | None) -> bool:
        return secret is not None and self._question.secret in ("", secret)

    def _matches_holder(self, line: AuditLine, namespace: str, account: str) -> bool:
        """Return whether a line's holder matches the question, and if so set `seen`.

        If the question names a Kubernetes node and the line does not, the line is recorded as unplaced and does not
        match.
        """
        question = self._question
        if question.machine and line.machine and line.machine != question.machine:
            return False
        if question.pod and question.pod != f"{namespace}/{line.pod or line.claimed_pod}":
            return False
        if question.account and question.account not in (f"{namespace}/{account}", f"{namespace}/*"):
            return False
        if question.user and question.user != (line.subject or f"{SERVICE_ACCOUNT_PREFIX}{namespace}:{account}"):
            return False
        # A node that logs a change for another node may not know the caller's address.
        if question.address and line.peer and question.address != line.peer.removeprefix("::ffff:"):
            return False
        if question.machine and not line.machine:
            self._note_unplaced(line, f"{namespace}/{account}")
            return False
        self.seen = True
        return True

    def _note_unplaced(self, line: AuditLine, account: str) -> None:
        """Record a delivery to a token that names no Kubernetes node, so that the answer can list it as a gap.

        To bound memory, all accounts after the first 1000 share one entry.
        """
        at = line.at_ms or 0
        if line.event == audit.SENT and self._matches_secret(line.secret) and at <= self._question.until:
            name = account if account in self.unplaced or len(self.unplaced) < 1000 else "other service accounts"
            first, last = self.unplaced.get(name, (at, at))
            self.unplaced[name] = min(first, at), max(last, at)

    def _record_stream_event(self, line: AuditLine, at: int) -> None:
        """Record a line about a sidecar's stream: a delivery, or the versions that it claims and its state.

        The state is needed only with `since`, to tell whether the pod terminated before the range began.
        """
        if line.event == audit.SENT and not self._matches_secret(line.secret):
            return
        holder = _encode_holder(line, line.namespace, line.serviceaccount)
        # A newer version replaces the value only in a pod that keeps following its files.
        keeps_value = not line.pod_bound or line.claimed_pinned or line.claimed_mode == "init"
        if line.event == audit.SENT:
            self._record_exposure(line.secret, line.version, line.written_ms, holder, "sent", at, keeps_value)
            return
        for secret, version in (line.claimed_versions or {}).items():
            self._record_exposure(secret, version, None, holder, "claimed", at, keeps_value)
        if self._question.since:
            # The stream is "gone" if the sidecar said goodbye, and "closed" if it just ended. For a holder that keeps
            # its values, it always counts as "open".
            state = "open"
            if line.event == audit.DISCONNECTED and not keeps_value:
                state = "gone" if line.claimed_goodbye else "closed"
            self._db.add("signs", holder, line.chain, line.seq, at, state)

    def _record_request(self, line: AuditLine, subject: str, at: int) -> None:
        """Record an admin API request through which the caller read or wrote a value, or handled a backup."""
        namespace, account = _account_of(subject)
        if not self._matches_holder(line, namespace, account):
            return
        holder = _encode_holder(line, namespace, account)
        kind = _WRITE_KINDS.get(line.event)
        succeeded = line.result == "ok"
        if line.event == "admin.backup.save":
            has_sent_data = succeeded or line.index is not None  # an interrupted backup has sent some data too
            if has_sent_data and at <= self._question.until:
                self._record_copy(holder, "backup", at)
        elif line.event == "admin.secret.value":
            if succeeded:
                self._record_exposure(line.secret, line.version, line.written_ms, holder, "read", at, True, line.fields)
        # Whoever restores a backup has it, and so has the values in it.
        elif kind == "restore":
            if succeeded and line.restore in ("restored", "replaced"):
                self._record_exposure(line.secret, line.version, line.written_ms, holder, "backup", at, True)
        elif kind in ("put", "patch") and line.fields_set != () and (succeeded or (line.status >= 500 and line.fields)):
            # A write that got no answer may still have been applied.
            self._record_exposure(
                line.secret, line.version, line.written_ms, holder, "wrote", at, True, line.fields_set
            )

    def _record_exposure(
        self,
        secret: str | None,
        version: int | None,
        written_ms: int | None,
        holder: str,
        how: str,
        at: int,
        keeps_value: bool,
        fields: tuple[str, ...] | None = None,
    ) -> None:
        """Record that a holder had a version, unless the secret or the time is outside the question.

        `keeps_value` means that receiving a newer version does not make the holder give this one up.

        `how` is the way in which the holder got it, such as "sent" or "read", and `at` is when. `fields` is None if it
        had all fields. `version` and `written_ms`, the version's write time, are None if the line lacks them.
        """
        if self._matches_secret(secret) and at <= self._question.until:
            names = "*" if fields is None else ",".join(fields)
            self._db.add("had", secret, version or UNKNOWN_VERSION, written_ms, holder, how, at, keeps_value, names)

    def _record_copy(self, holder: str, how: str, at: int) -> None:
        self.copies += 1
        self._db.add("copies", holder, how, at)

    def _record_write(self, line: AuditLine) -> None:
        """Record how a version was created, so that its values can be traced to earlier versions."""
        kind = _WRITE_KINDS[line.event]
        if kind == "rotate" and line.written_ms is None:
            return  # this step created no version
        if kind == "rotate" or (line.event == "admin.secret.apply" and line.fields and line.fields_set is not None):
            kind = "patch"  # an apply keeps the values of generated fields
        # Without a write time, skip a line that set no values, or a restore that left the secret as it was.
        # A put sets none only if it repeats the version on trial.
        is_new_put = line.event == "admin.secret.put" and line.fields_set != ()
        if line.written_ms is None and kind not in ("purge", "undo") and not is_new_put:
            if line.fields_set == () or line.restore not in ("", "restored", "replaced"):
                return
            kind = "unclear"  # an older release, which does not say whether this made a version, nor from what
        # For a rollback, `to` is the version that it restored.
        source = line.to if isinstance(line.to, int) and 0 < line.to <= MAX_INT else None
        fields = None if line.fields_set is None else ",".join(line.fields_set)
        # During a canary or rotation, the base of a new version need not be the version before it. An apply that was
        # logged without its response may not say which generated values it kept.
        is_certain = bool(line.status) or line.event != "admin.secret.apply"
        if line.in_progress and line.event != "admin.secret.put":
            is_certain = False
        at = line.at_ms or 0
        self._db.add("writes", line.secret, line.version, line.written_ms, at, kind, source, fields, is_certain)

    # -- after the last line ---------------------------------------------------------------------------------------

    def add_replica(self, member: str, first_ms: int, last_ms: int) -> None:
        """Record that a store member, and so a replica, ran on the queried Kubernetes node during this period."""
        self.seen = True
        # The holder is the member's pod on that Kubernetes node, without a user, service account, UID or address.
        holder = msgspec.json.encode(Holder(None, None, member, None, True, self._question.machine, "")).decode()
        # Record both ends of the period: `close` adds every version that the store held between them.
        for at in (first_ms, min(last_ms, self._question.until)):
            self._record_copy(holder, "replica", at)

    def add_to_copies(self, secret: str, created_ms: int) -> None:
        """Record an unknown version of a secret for each copy that was made after the secret was created."""
        if self._matches_secret(secret) and secret not in BOOKKEEPING_SECRETS:
            self._db.run(
                "INSERT INTO had SELECT :secret, :any, NULL, holder, how, max(at), 1, '*' FROM copies"
                " WHERE at >= :created GROUP BY holder, how",
                secret=secret,
                any=UNKNOWN_VERSION,
                created=created_ms,
            )

    def close(self) -> None:
        """Add the logged versions that each copy holds, and drop what holders gave up before the range began.

        Call `Coverage.close` first, which fills the table `restarted`.
        """
        self._db.run("CREATE INDEX lineage ON writes (secret, version, at)")
        if self.copies:
            recovery_key, proven_backup = BOOKKEEPING_SECRETS
            self._db.run(
                sql.INSERT_COPIED_VERSIONS,
                kept=KEPT_VERSIONS,
                never=MAX_INT,
                recovery_key=recovery_key,
                proven_backup=proven_backup,
            )
        if self._question.since:
            self._db.run(sql.CREATE_SENT_BEFORE, since=self._question.since)
            self._db.run("CREATE INDEX newer ON sent_before (holder, secret, version)")
            for statement in (sql.DELETE_TERMINATED_PODS, sql.DELETE_REPLACED):
                self.given_up += self._db.run(statement, since=self._question.since).rowcount

    def exposures(self) -> Iterator[Exposure]:
        """Yield one exposure for each version and holder, sorted by secret and version."""
        for secret, version, written, holder, how, first, last, fields in self._db.run(
            sql.SELECT_EXPOSURES, only=self._question.version
        ):
            names = frozenset(fields.split(","))
            decoded_holder = msgspec.json.decode(holder, type=Holder)
            ways = tuple(sorted(how.split(",")))
            yield Exposure(secret, version, written, decoded_holder, ways, first, last, None if "*" in names else names)

    def write_of(self, secret: str, version: int, written_ms: int | None, before_ms: int) -> Write | None:
        """Return the logged write that created a version, or None if the logs do not have it.

        A lost store may have used the same number, so the write is identified by time: `written_ms` if it is known,
        otherwise the last write up to `before_ms`.
        """
        rows = self._db.run(sql.SELECT_WRITES, secret=secret, version=version, written=written_ms, before=before_ms)
        writes = [Write(*row) for row in rows]
        if not writes:
            return None
        # A change can be logged twice, and each line can know something that the other does not.
        latest = writes[0]
        same_write = [write for write in writes if write.written_ms == latest.written_ms]
        agree = len({(write.kind, write.source, write.fields) for write in same_write}) == 1
        return latest._replace(is_certain=agree and all(write.is_certain for write in same_write))


def _account_of(subject: str) -> tuple[str, str]:
    """Returns the namespace and name of a service account, or two empty strings for any other user."""
    namespace, _, name = subject.removeprefix(SERVICE_ACCOUNT_PREFIX).partition(":")
    return (namespace, name) if subject.startswith(SERVICE_ACCOUNT_PREFIX) else ("", "")


def _encode_holder(line: AuditLine, namespace: str, account: str) -> str:
    """Return the holder that a line names as JSON, which is its key in the database."""
    pod = line.pod or line.claimed_pod
    holder = Holder(
        line.subject,
        f"{namespace}/{account}" if namespace else None,
        f"{namespace}/{pod}" if pod else None,
        line.pod_uid,
        bool(line.pod),
        line.machine,
        line.peer,
    )
    return msgspec.json.encode(holder).decode()
