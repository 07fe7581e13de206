"""The cache of receipts gives what the protocol's own decoder gives, except for the client's time."""

import random

import pytest

from raftsafe.node.delivery.receipt_frames import decode_receipt
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire.frames import ProtocolError
from raftsafe.sidecar.wire.protocol import VERSIONS, ServerProtocol

NOW_MS = 1_800_000_000_000


def greeted(version):
    protocol = ServerProtocol()
    protocol.receive_data(m.pack(m.Hello(VERSIONS, "t", "p", "i", "a")))
    protocol.send(m.Welcome(version, "safe-0", 1, 1500, False))
    return protocol


def random_frame(rng):
    placed = {f"shop/key-{number}": rng.randint(1, 2) for number in range(rng.choice((0, 1, 1, 2, 200)))}
    report = m.Report(told=rng.choice((None, 7)), unwell=rng.choice(("", "\u00a5at_ms\u03c0 and more")))
    at_ms = rng.choice((1, NOW_MS + rng.randrange(1000), 1 << 63, -1))
    frame = bytearray(m.pack(m.Receipt(7, placed, rng.choice(("", "no_space")), at_ms, report)))
    if rng.random() < 0.5:
        frame[rng.randrange(len(frame))] = rng.randrange(256)
    return bytes(frame)


def test_valid_and_damaged_receipts_are_decoded_as_without_the_cache():
    rng = random.Random(1)
    for _ in range(2000):
        frame, protocol = random_frame(rng), greeted(rng.choice(VERSIONS))
        if not protocol.is_one_frame(frame, m.Receipt.TYPE):
            continue
        try:
            (expected,) = protocol.receive_data(frame)
        except ProtocolError:
            with pytest.raises(ProtocolError):
                decode_receipt(frame)
        else:
            assert decode_receipt(frame).to_body() | {"at_ms": expected.at_ms} == expected.to_body()


def test_receipts_that_differ_only_in_their_time_are_decoded_once():
    first, second = (m.pack(m.Receipt(7, {"shop/key": 1}, "", NOW_MS + later)) for later in (0, 10))
    assert decode_receipt(first) is decode_receipt(second)
