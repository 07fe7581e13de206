"""Encode and parse WAL segments, and tell a torn write from damage.

A torn write is an incomplete last record that a crash left behind, and is discarded. Anything else that fails to
decrypt is damage, and raises an error: discarding it would lose acknowledged writes. No record is ever skipped.

    segment = magic (8) | header length (2) | key header | crc32 of all before (4) | record*
    record  = length (4) | number (4) | crc32 of these two (4) | AES-256-GCM ciphertext

The first 12 bytes of a record are its head. Preallocated zeros may follow the last record.

A record's number counts from 0 and is its nonce, so a dropped, swapped or repeated record fails to decrypt. Record 0
begins with a START operation, which repeats the node's durable state and the tail of the previous segment: the
authentication tag of its last record. Segments therefore cannot be dropped or swapped either. The loss of whole records
at the end of the last segment cannot be seen in the file; end_mark.py detects that.

An operation is a tuple that starts with its kind.
"""

import dataclasses
import struct
import zlib

from raftsafe.model.errors import NEW_VOLUME, NEWER, Damage, Fatal
from raftsafe.node.raft import codec
from raftsafe.node.raft.interfaces import Cipher, FileKeys
from raftsafe.node.raft.log import COMMIT, CUT, HARD, RESET, Op, last_added

MAGIC = b"RSWAL\0\0\1"
PURPOSE = "wal"
_LENGTH = struct.Struct(">H")
_CRC = struct.Struct(">I")
_RECORD = struct.Struct(">III")
TAG_BYTES = 16
"""The size of the authentication tag at the end of each record."""
SECTOR_BYTES = 512
"""A sector that a crash kept from being written is all zeros. This is etcd's rule for recognizing a torn record."""
SECTOR_MARGIN_BYTES = 16
"""No record ends closer than this to a sector boundary. Each sector's part of a record therefore has many bits set, and
one flipped bit cannot make it look unwritten.
"""
_PADDING: list[Op] = [(COMMIT, 0)] * 11
"""Operations without effect, which move the end of a record past the margin around a sector boundary."""

REMEDY = (
    f"{NEW_VOLUME}. Do not restore an older copy of the volume: it lacks the votes and writes that this node has "
    "acknowledged since"
)
"""The hint for a node that cannot start because of the data on its disk."""

START = 0  # (START, member, term, vote, last index, last term, commit hint, tail of the previous segment)


@dataclasses.dataclass
class Segment:
    """The parsed content of a segment file."""

    batches: list[list[Op]]
    """The operations of each intact record."""
    records_start: int
    records_end: int
    """The offset at which the intact records end."""
    last_record_start: int
    """The offset of the last intact record."""
    tail: bytes
    """The authentication tag of that record."""


def is_newer(data: bytes, magic: bytes) -> bool:
    """Return whether `data` starts with `magic`, but with a higher format number in its last byte."""
    prefix_length = len(magic) - 1
    return data[:prefix_length] == magic[:prefix_length] and data[prefix_length : len(magic)] > magic[prefix_length:]


def is_flipped(data: bytes, magic: bytes) -> bool:
    """Return whether the format number in `data` differs from that in `magic` by exactly one bit."""
    return len(data) >= len(magic) and (data[len(magic) - 1] ^ magic[-1]).bit_count() == 1


def header(key_header: bytes) -> bytes:
    head = MAGIC + _LENGTH.pack(len(key_header)) + key_header
    return head + _CRC.pack(zlib.crc32(head))


def rewrapped_header(data: bytes, keys: FileKeys) -> bytes:
    """Return the header of the segment that starts with `data`, rewrapped with the current root key. Raises Damage."""
    parsed = _parse_header(data)
    if parsed is None:
        raise Damage("the header of a WAL segment is damaged")
    return header(keys.renew(PURPOSE, parsed[0]))


def has_header(data: bytes) -> bool:
    return _parse_header(data) is not None


def ends_in_zeros(data: bytes, offset: int) -> bool:
    """Return whether only zeros follow `offset`, and too many of them to be the start of a truncated record."""
    return len(data) - offset >= _RECORD.size and data.count(0, offset) == len(data) - offset


def record(cipher: Cipher, number: int, ops: list[Op], offset: int) -> bytes:
    """Encrypt a batch as the record to write at `offset`, padded if it would end near a sector boundary."""
    packed = codec.pack(ops)
    # This tests whether the record would end within the margin on either side of a sector boundary.
    if (offset + _RECORD.size + len(packed) + TAG_BYTES + SECTOR_MARGIN_BYTES) % SECTOR_BYTES < 2 * SECTOR_MARGIN_BYTES:
        packed = codec.pack(ops + _PADDING)
    sealed = cipher.seal(number, packed)
    head = struct.pack(">II", len(sealed), number)
    return head + _CRC.pack(zlib.crc32(head)) + sealed


def _parse_header(data: bytes) -> tuple[bytes, int] | None:
    """Return the key header and the offset of the first record, or None if the header is incomplete or damaged."""
    key_header_start = len(MAGIC) + _LENGTH.size
    if len(data) < key_header_start or data[: len(MAGIC)] != MAGIC:
        return None
    crc_at = key_header_start + _LENGTH.unpack_from(data, len(MAGIC))[0]
    if len(data) < crc_at + _CRC.size or _CRC.unpack_from(data, crc_at)[0] != zlib.crc32(data[:crc_at]):
        return None
    return data[key_header_start:crc_at], crc_at + _CRC.size


def _read_record(data: bytes, offset: int, number: int, cipher: Cipher) -> tuple[list[Op], int] | None:
    """Return the operations and end offset of the record at `offset`, or None unless it is intact and has this
    number.
    """
    if offset + _RECORD.size > len(data):
        return None
    length, stored_number, crc = _RECORD.unpack_from(data, offset)
    start = offset + _RECORD.size
    if crc != zlib.crc32(data[offset : offset + 8]) or stored_number != number or start + length > len(data):
        return None
    try:
        ops = codec.unpack(cipher.open(number, data[start : start + length]))
    except ValueError:
        return None
    return [tuple(op) for op in ops], start + length


def _has_later_record(data: bytes, offset: int, until: int, number: int, cipher: Cipher) -> bool:
    """Return whether an intact record with a number above `number` starts between `offset` and `until`.

    Each record is durable before the next one is written, so a later record proves that the earlier ones were once
    complete.
    """
    # Each record takes at least the size of a head, which limits the numbers that can occur in this range.
    highest = number + (until - offset) // _RECORD.size
    for position in range(offset, until - _RECORD.size + 1):
        stored_number = _RECORD.unpack_from(data, position)[1]
        if number < stored_number <= highest and _read_record(data, position, stored_number, cipher) is not None:
            return True
    return False


def _has_second_record(data: bytes) -> bool:
    """Return whether the head of record 1 occurs anywhere in `data`, which proves that the header was once complete."""
    heads = (_RECORD.unpack_from(data, at) for at in range(len(data) - _RECORD.size + 1))
    return any(number == 1 and crc == zlib.crc32(struct.pack(">II", length, 1)) for length, number, crc in heads)


def _is_torn(data: bytes, offset: int, number: int, cipher: Cipher) -> bool:
    """Return whether the unreadable data at `offset` is a write that a crash interrupted, rather than damage."""
    written_end = len(data.rstrip(b"\0"))
    # The write is torn if not even the head is complete.
    if written_end - offset < _RECORD.size:
        return True
    length, stored_number, crc = _RECORD.unpack_from(data, offset)
    head_intact = crc == zlib.crc32(data[offset : offset + 8]) and stored_number == number
    record_end = offset + _RECORD.size + length if head_intact else written_end
    # It is also torn if the file ends in the middle of the record.
    if record_end > len(data):
        return True
    # The record has its full length, or its head is damaged. It is torn only if nothing was written after it, and one
    # of its sectors is all zeros.
    if _has_later_record(data, offset + 1, written_end, number, cipher):
        return False
    # A damaged head must itself be in such a sector, since zeros further on may belong to the next write.
    start = offset
    search_end = record_end if head_intact else offset + _RECORD.size
    while start < search_end:
        end = min(record_end, (start // SECTOR_BYTES + 1) * SECTOR_BYTES)
        # The first bytes of an intact head can be zero, so a sector with only head bytes proves nothing.
        if not any(data[start:end]) and not (head_intact and end <= offset + _RECORD.size):
            return True
        start = end
    return False


def read(data: bytes, keys: FileKeys, name: str, *, last: bool) -> Segment | None:
    """Parse a segment. Return None for a `last` segment whose creation was interrupted.

    Raises Damage, with the file and offset, for any defect except a torn end of the last segment. Raises Fatal for a
    different root key or a newer format.
    """
    parsed = _parse_header(data)
    if parsed is None:
        # If the header is intact with this version's magic, the format number has a flipped bit and is not newer.
        if is_flipped(data, MAGIC) and has_header(MAGIC + data[len(MAGIC) : SECTOR_BYTES]):
            raise damage_error(name, 0)
        if is_newer(data, MAGIC):
            raise Fatal(f"WAL segment {name} has a format that this version does not support", hint=NEWER)
        written = data.rstrip(b"\0")
        # A crash during creation leaves less than one sector of data, and no record after the first.
        if last and len(written) < SECTOR_BYTES and not _has_second_record(written):
            return None
        raise damage_error(name, 0)
    key_header, offset = parsed
    cipher = keys.open(PURPOSE, key_header)
    segment = Segment([], offset, offset, offset, b"")
    while segment.records_end < len(data):
        parsed_record = _read_record(data, segment.records_end, len(segment.batches), cipher)
        if parsed_record is None:
            if not data[segment.records_end :].rstrip(b"\0"):
                break  # only preallocated zeros follow
            if not (last and _is_torn(data, segment.records_end, len(segment.batches), cipher)):
                raise damage_error(name, segment.records_end, _owner(segment))
            break
        batch, end = parsed_record
        segment.batches.append(batch)
        segment.last_record_start = segment.records_end
        segment.records_end = end
        segment.tail = data[end - TAG_BYTES : end]
    # Without a complete first record, the segment's creation was interrupted. Only the last one can be in that state.
    if not segment.batches:
        if last:
            return None
        raise damage_error(name, offset)
    # The first operation of the first record must be a START.
    if segment.batches[0][0][0] != START:
        raise damage_error(name, offset)
    return segment


def _owner(segment: Segment) -> str:
    """Return the member ID in a segment's START operation, or "" if no record has been read."""
    if not segment.batches:
        return ""
    _, member, *_ = segment.batches[0][0]
    return str(member)


def damage_error(name: str, offset: int, member: str = "") -> Damage:
    """Build the error for a segment that is damaged at `offset`. `member` is the volume's owner, if known."""
    damage = Damage(f"WAL segment {name} is damaged at byte {offset}; nothing was changed", hint=REMEDY)
    damage.member = member
    return damage


@dataclasses.dataclass
class EndState:
    """The state after the last written record, which the next segment's START repeats."""

    term: int = 0
    vote: str | None = None
    index: int = 0
    """The index of the last entry."""
    last_term: int = 0
    commit: int = 0
    """The last commit hint."""

    def note(self, ops: list[Op]) -> None:
        """Update the state with a batch that is being written. The operations have these fields:

        - (ADD, first index, term, list of data) appends entries.
        - (CUT, index, term of the previous entry) removes the entries from that index on.
        - (HARD, term, vote) and (COMMIT, commit hint) store those values.
        - (RESET, index, term) restarts the log after a snapshot.
        """
        for op in ops:
            if last_added_index := last_added(op):
                self.index = last_added_index
                self.last_term = op[2]
            elif op[0] == CUT:
                self.index = op[1] - 1
                self.last_term = op[2]
            elif op[0] == HARD:
                self.term = op[1]
                self.vote = op[2]
            elif op[0] == COMMIT:
                self.commit = op[1]
            elif op[0] == RESET:
                self.index = op[1]
                self.last_term = op[2]

    def start_op(self, member: str, tail: bytes) -> Op:
        """Return the START operation for a segment that follows the record with the authentication tag `tail`."""
        return (START, member, self.term, self.vote, self.index, self.last_term, self.commit, tail)
