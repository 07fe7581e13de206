"""Links audit lines into a hash chain, so that a missing or altered line can be detected.

Each line ends with `chain` (which identifies one run of one process), `seq` (0, 1, 2, ...), `prev` (the hash of the
previous line) and `mac`. `prev` is a plain hash, so anybody with a copy can detect lost lines without a key. But
whoever can write to the file could recompute plain hashes. So `mac` is an HMAC (RFC 2104) with a key derived from the
root key, without which no line can be changed, forged or moved. In a file, the first line of a run also identifies the
line before it, so that the removal of a whole run is detected too.

Nothing proves that the end of the log was not cut off. A graceful stop ends the chain with a line of its own, and the
metric raftsafe_audit_lines_total reports its length independently.
"""

import dataclasses
import hashlib
import hmac
import json
from typing import Final

HASH_HEX_DIGITS: Final = 32
"""The length of a hash or an HMAC: the first 128 bits of SHA-256, as RFC 2104 (5) requires for an HMAC. `prev` must
resist a second preimage (2^128 attempts). A collision (2^64) is useless to somebody who cannot choose what the node
writes, including its time and the previous hash.
"""


@dataclasses.dataclass(frozen=True, slots=True)
class ChainPosition:
    """Identifies one audit line by its chain, sequence number and hash. The field names are JSON keys."""

    chain: str
    seq: int
    hash: str


def hash_of(line: bytes) -> str:
    """Return the hash of a complete line without its newline. It is the `prev` of the next line."""
    return hashlib.sha256(line).hexdigest()[:HASH_HEX_DIGITS]


def last_position(text: bytes) -> ChainPosition | None:
    """Return the position of the last complete audit line in the tail of a file, or None if there is none."""
    for line in reversed(text.split(b"\n")):
        try:
            fields = json.loads(line)
        except ValueError, RecursionError:
            continue
        if isinstance(fields, dict) and isinstance(fields.get("chain"), str) and type(fields.get("seq")) is int:
            return ChainPosition(fields["chain"], fields["seq"], hash_of(line))
    return None


class Chain:
    """One chain of audit lines. Its `name` must never be reused, so it should contain random bytes."""

    def __init__(self, name: str, key: bytes) -> None:
        self._name = name
        self._mac = hmac.new(key, digestmod=hashlib.sha256)
        """An HMAC that has the key and no data yet. It is copied for each line."""
        self._prev = ""
        """The hash of the last line, or "" before the first."""
        self.length = 0
        """The number of lines so far, which is also the `seq` of the next one."""

    def add(self, line: str) -> str:
        """Return the line with `chain`, `seq`, `prev` and `mac` appended. It must be a JSON object with at least one
        member.
        """
        text = f'{line[:-1]}, "chain": "{self._name}", "seq": {self.length}, "prev": "{self._prev}"'
        mac = self._mac.copy()
        mac.update(text.encode())
        text = f'{text}, "mac": "{mac.hexdigest()[:HASH_HEX_DIGITS]}"}}'
        self._prev = hash_of(text.encode())
        self.length += 1
        return text

    def __repr__(self) -> str:
        return f"Chain({self._name}, {self.length} lines)"
