import ipaddress

import pytest

from sidecar.wire.addresses import canonical


@pytest.mark.parametrize("text", ["10.0.0.1", "::1", "FD00:0::A", "2001:db8:0:0:1:0:0:1", "fe80::1%eth0"])
def test_an_address_is_spelled_as_the_standard_library_does(text):
    assert canonical(text) == str(ipaddress.ip_address(text))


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
def test_anything_else_is_none(text):
    with pytest.raises(ValueError, match=r"not an address|null character"):
        canonical(text)
    with pytest.raises(ValueError, match="IPv4 or IPv6 address"):
        ipaddress.ip_address(text)
