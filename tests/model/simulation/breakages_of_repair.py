"""Deliberate breakages of how damage is found and repaired; see breakages.py."""

from typing import Any
from unittest import mock

from raftsafe.node.raft import end_mark, reclaim, restores, scrub, wal_format, wal_reader

from . import damage


def take_a_truncated_log_for_a_torn_write() -> Any:
    return mock.patch.object(wal_reader._Reader, "check_end", lambda self, mark: None)


def take_a_flipped_bit_for_a_torn_write() -> Any:
    return mock.patch.object(wal_format, "_is_torn", lambda *_: True)


def never_sync_the_end_mark() -> Any:
    """Only the first: after a power loss it describes an earlier segment."""
    original = end_mark.EndMark._sync
    return mock.patch.object(end_mark.EndMark, "_sync", lambda self: self._synced or original(self))


def set_aside_without_asking() -> Any:
    return mock.patch.object(damage, "rejoin", lambda node, error: damage.begin_again(node))


def reread_without_comparing() -> Any:
    return mock.patch.object(scrub, "_segment", lambda *_, closed: iter(()))


def delete_files_without_a_commit() -> Any:
    return mock.patch.object(reclaim.Reclaim, "_others_have_committed", lambda self, mark: True)


def acknowledge_during_the_pause() -> Any:
    return mock.patch.object(reclaim.Reclaim, "holds_writes", property(lambda self: self.deleting))


def let_a_copy_vote() -> Any:
    return mock.patch.object(restores, "is_majority_lost", lambda names, lost: True)


ALL = (
    let_a_copy_vote,
    delete_files_without_a_commit,
    acknowledge_during_the_pause,
    take_a_truncated_log_for_a_torn_write,
    take_a_flipped_bit_for_a_torn_write,
    never_sync_the_end_mark,
    set_aside_without_asking,
    reread_without_comparing,
)
