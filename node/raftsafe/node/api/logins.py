"""Compares the versions of a secret, to tell which logins have ended and which replaced passwords return.

A *password* is a field that the store generates, or any field of a secret that has an applier and generates none. A
*login* is the values of all passwords of one version. With overlap, a version accepts the logins in its three *slots*
(node/store/overlap.py). The results name only fields and versions. A version that cannot be decrypted proves nothing.
"""

import hashlib
from collections.abc import Callable, Iterable

from raftsafe.model.api.answers_changes import BROUGHT_BACK, ContentWarning, describe_brought_back
from raftsafe.node.crypto.primitives import NotAuthentic
from raftsafe.node.store import overlap
from raftsafe.node.store.overlap import Fields
from raftsafe.node.store.records import UNDONE, Record, Version


def password_fields(record: Record) -> set[str]:
    """Return the passwords of a secret, including those that only an older version generated."""
    generated = {field for old in record.history if old.recipe for field in old.recipe.generate or ()}
    return generated | _login_fields(record)


def _login_fields(version: Record) -> set[str]:
    attributes = version.attributes
    if attributes.applier and not attributes.patterns:
        return {field for field, _ in version.fields}
    return set(attributes.patterns)


def _digests(fields: Fields) -> Fields:
    """Hash the values, so that the time taken by a comparison does not reveal where two of them differ."""
    return {field: hashlib.sha256(value).digest() for field, value in fields.items()}


class Logins:
    def __init__(self, record: Record, decrypt: Callable[[Version], Fields]) -> None:
        self._record = record
        self._decrypt = decrypt

    def ended(self, versions: Iterable[int]) -> set[int]:
        """Return those of these versions whose login the released versions do not accept.

        Without an applier or overlap, the store does not know how long an old value works, so none has ended.
        """
        released = self._record.released()
        trial = self._record.released_trial()
        older = {number for number in versions if number < released.version}
        if not older or not (released.attributes.applier or released.attributes.overlap):
            return set()
        accepting = [self._open(each.content()) for each in (released, trial) if each]
        names = _login_fields(released)
        if not all(accepting):
            return set()
        return {number for number in older if self._has_ended(number, accepting, names)}

    def _has_ended(self, version: int, accepting: list[Fields], names: set[str]) -> bool:
        """Return whether none of the `accepting` versions, of which the released one is first, has a version's login.

        The values of a version that has left the history are unknown. Its login has ended if the only login of the
        released version was written after it.
        """
        if old := self._record.find(version):
            return not any(_accepts(each, self._open(old), names) for each in accepting)
        released = self._record.released()
        if len(overlap.logins_of(accepting[0], names)) > 1:
            return False
        if released.rotation is None:  # any version may have replaced it, and a late restart would lock the pod out
            return True
        later = (each for each in (*self._record.history, released.content()) if each.version > version)
        return any(each.created_ms <= released.rotation.rotated_ms for each in later)

    def keeps_released(self) -> bool:
        """Return whether every version that the applier may have applied accepts the login that applications have."""
        record = self._record
        released = self._record.released()
        newer = [each for each in (*record.history, record.content()) if each.version > released.version]
        if not released.version or len(newer) < record.version - released.version:
            return False
        in_use = self._open(released.content())
        names = set(record.attributes.patterns)
        others = in_use.keys() - names - record.attributes.reserved
        return bool(in_use) and all(
            _accepts(fields, in_use, names) and all(fields.get(name) == in_use[name] for name in others)
            for fields in map(self._open, newer)
        )

    def missing_from(self, versions: Iterable[Version], fields: Fields) -> set[str]:
        """Return the passwords among `fields` whose values are in no slot of these versions."""
        missing = _digests({name: fields[name] for name in password_fields(self._record) & fields.keys()})
        for version in versions:
            if not missing:
                break
            stored = self._open(version)
            missing = {
                name: value
                for name, value in missing.items()
                if all(stored.get(name + slot) != value for slot in overlap.SLOTS)
            }
        return set(missing)

    def brought_back(self, fields: Fields) -> set[str]:
        """Return the passwords in which a write of `fields` brings back a value that only the history has."""
        record = self._record
        if not password_fields(record):
            return set()
        changed = self.missing_from((record.content(), record.settled().content()), fields)
        history = (old for old in record.history if old.mark != UNDONE)
        return changed - self.missing_from(history, {name: fields[name] for name in changed})

    def brought_back_by_undo(self) -> set[str]:
        """Return the passwords whose settled values the version on trial has replaced without overlap."""
        record = self._record
        if record.trying is None or record.settled().deleted:
            return set()
        try:
            return self.missing_from([record.content()], self._decrypt(record.settled().content()))
        except NotAuthentic:
            return set()

    def check_write(self, fields: Fields) -> list[ContentWarning]:
        """Return the warning for a write of `fields` that brings back a password, if it does."""
        if not (names := tuple(sorted(self.brought_back(fields)))):
            return []
        message = describe_brought_back(self._record.name, names)
        return [ContentWarning(code=BROUGHT_BACK, fields=names, message=message)]

    def _open(self, version: Version) -> Fields:
        """Return the digests of a version's values, or none if it cannot be decrypted."""
        try:
            return _digests(self._decrypt(version))
        except NotAuthentic:
            return {}


def _accepts(fields: Fields, older: Fields, names: set[str]) -> bool:
    """Return whether a slot of `fields` has the current login of `older`. A field that is new is no part of that."""
    shared = names & older.keys()
    return overlap.login_in(older, "", shared) in overlap.logins_of(fields, shared)
