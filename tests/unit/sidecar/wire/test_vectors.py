"""The frames that have not changed since protocol version 1 are still read and written byte for byte.

They are frozen in tests/vectors/wire_v1.json. Its WELCOME, RECEIPT and GOAWAY lack keys that are now written.
"""

import json
from pathlib import Path

import pytest

from raftsafe.sidecar.wire import frames
from raftsafe.sidecar.wire import messages as m

VECTORS = json.loads((Path(__file__).parents[3] / "vectors" / "wire_v1.json").read_text())
UNCHANGED = {
    name: bytes.fromhex(text)
    for name, text in (VECTORS["client"] | VECTORS["node"]).items()
    if name not in ("WELCOME", "RECEIPT", "GOAWAY")
}


@pytest.mark.parametrize("name", UNCHANGED)
def test_frozen_frame_is_read_and_written_again(name):
    [(kind, body)] = frames.FrameReader().feed(UNCHANGED[name])
    message = (m.FROM_CLIENT | m.FROM_NODE)[kind].from_body(body)
    assert type(message).__name__.upper() == name
    assert m.pack(message) == UNCHANGED[name]
