"""Any change to the encrypted pieces of a backup is detected."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsafe.model.errors import Rejected
from raftsafe.node.backup import pieces
from raftsafe.node.backup.pieces import PIECE_BYTES, Opener, Sealer
from raftsafe.node.crypto.primitives import TAG_BYTES

KEY, HEADER = bytes(range(32)), b"a header\n"
SIZES = st.sampled_from([0, 1, PIECE_BYTES - 1, PIECE_BYTES, PIECE_BYTES + 1, 2 * PIECE_BYTES, 2 * PIECE_BYTES + 7])
quick = settings(max_examples=60, deadline=None, database=None)


def write(plain: bytes, step: int = 50_000, key: bytes = KEY, header: bytes = HEADER) -> bytes:
    sealer = Sealer(key, header)
    return b"".join(sealer.feed(plain[at : at + step]) for at in range(0, len(plain), step)) + sealer.finish()


def read(data: bytes, step: int = 70_000, key: bytes = KEY, header: bytes = HEADER) -> bytes:
    opener = Opener(key, header)
    return b"".join(opener.feed(data[at : at + step]) for at in range(0, len(data), step)) + opener.finish()


@quick
@given(SIZES, st.integers(1000, 200_000), st.integers(1000, 200_000))
def test_stream_round_trips_with_any_chunk_sizes(size: int, out: int, back: int) -> None:
    plain = (b"0123456789abcdef" * (size // 16 + 1))[:size]
    sealed = write(plain, out)
    assert read(sealed, back) == plain
    assert len(sealed) == size + TAG_BYTES * max(1, -(-size // PIECE_BYTES)), "pieces of a fixed size"


@quick
@given(SIZES, st.data())
def test_any_modification_is_detected(size: int, data: st.DataObject) -> None:
    sealed = write(b"x" * size)
    at = data.draw(st.integers(0, len(sealed) - 1))
    changed = {
        "a flipped bit": sealed[:at] + bytes([sealed[at] ^ 1 << data.draw(st.integers(0, 7))]) + sealed[at + 1 :],
        "cut off": sealed[:at],
        "a byte left out": sealed[:at] + sealed[at + 1 :],
        "a byte more": sealed[:at] + b"x" + sealed[at:],
        "grown": sealed + sealed,
    }
    for what, wrong in changed.items():
        with pytest.raises(Rejected, match="damaged"):
            read(wrong)
            pytest.fail(what)


def test_pieces_decrypt_only_at_their_position_in_their_file() -> None:
    sealed = write(b"x" * 3 * PIECE_BYTES)
    one, two, three = (
        sealed[at : at + PIECE_BYTES + TAG_BYTES] for at in range(0, len(sealed), PIECE_BYTES + TAG_BYTES)
    )
    for wrong in (two + one + three, one + one + three, one + three, one + two, one):
        with pytest.raises(Rejected, match="damaged"):
            read(wrong)
    for other in ({"key": bytes(32)}, {"header": b"A header\n"}):
        with pytest.raises(Rejected, match="in its header"):
            read(sealed, **other)


def test_at_most_one_piece_is_buffered() -> None:
    sealer, opener = Sealer(KEY, HEADER), Opener(KEY, HEADER)
    for _ in range(20):
        opener.feed(sealer.feed(b"x" * PIECE_BYTES))
    assert len(sealer._buffer) <= PIECE_BYTES and len(opener._buffer) <= PIECE_BYTES + TAG_BYTES
    assert pieces.PIECE_BYTES == 65536, "the module's docstring has it too"
