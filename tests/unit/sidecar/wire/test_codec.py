"""Field validation, and how a declared message is encoded."""

import ipaddress
from dataclasses import dataclass
from typing import Annotated

import pytest

from raftsafe.sidecar.wire import codec, names
from raftsafe.sidecar.wire.codec import OMIT_EMPTY, OPTIONAL, canonical_address
from raftsafe.sidecar.wire.frames import ProtocolError


@pytest.mark.parametrize(
    ("check", "good", "bad"),
    [
        (codec.number(1, 9), [1, 9], [0, 10, True, 1.0, "1"]),
        (codec.text(1, 3), ["a", "abc"], ["", "abcd", b"a", 1]),
        (codec.flag, [True, False], [0, 1, "true"]),
        (codec.secret_name, ["a/b"], ["a", "a/..", b"a/b"]),
        (codec.secret_versions(1), [{}, {"a/b": 1}], [[], {"a": 1}, {"a/b": 0}, {"a/b": True}, {1: 1}]),
        (codec.protocol_versions, [[1], [1, 2]], [[], [0], [True], ["1"], 1, [1] * 17]),
        (codec.secret_names, [[], ["a/b"]], [{}, ["a"], [1], ["a/b"] * 2049, "a/b"]),
        (codec.one_of(("run", "init"), "neither"), ["run"], ["other", "", ["run"], 1]),
        (codec.secret_fields, [{"value": b"x"}], [{}, [], {"..": b""}, {"a": "text"}]),
    ],
)
def test_field_check_validates_its_value(check, good, bad):
    for value in good:
        assert check("k", value) == (tuple(value) if isinstance(value, list) else value)
    for value in [*bad, None]:
        with pytest.raises(ProtocolError, match=r"^k is "):
            check("k", value)


def test_a_secret_over_the_limit_is_refused():
    with pytest.raises(ProtocolError, match="over the limit"):
        codec.secret_fields("k", {"a": bytes(names.MAX_SECRET_BYTES + 1)})


@dataclass
class Sample(codec.Declared):
    required: Annotated[int, codec.number()] = 0
    optional: Annotated[int | None, codec.number(), OPTIONAL] = None
    omitted: Annotated[tuple[str, ...], codec.secret_names, OMIT_EMPTY] = ()


def test_the_declaration_decides_which_keys_are_sent_and_required():
    assert Sample().to_body() == {"required": 0} and Sample.from_body({"required": 0}) == Sample()
    full = {"required": 1, "optional": 0, "omitted": ["a/b"]}
    assert Sample.from_body(full) == Sample(1, 0, ("a/b",)) and Sample(1, 0, ("a/b",)).to_body() == full
    for body in ({}, {"required": 0, "optional": None}):
        with pytest.raises(ProtocolError):
            Sample.from_body(body)


@pytest.mark.parametrize("text", ["10.0.0.1", "::1", "FD00:0::A", "2001:db8:0:0:1:0:0:1", "fe80::1%eth0"])
def test_canonical_address_matches_the_standard_library(text):
    assert canonical_address(text) == str(ipaddress.ip_address(text))


@pytest.mark.parametrize(
    "text",
    [
        "",
        "safe-0",
        "10.0.0",
        "10.0.0.256",
        "010.0.0.1",
        "10.0.0.1%eth0",
        "::1%",
        "::1%a%b",
        "::g",
        "1\0",
        "[::1]",
        " ::1",
    ],
)
def test_invalid_address_is_refused(text):
    with pytest.raises(ValueError, match=r"not an address|null character"):
        canonical_address(text)
    with pytest.raises(ValueError, match="IPv4 or IPv6 address"):
        ipaddress.ip_address(text)
