"""SAFE_VERIFY_ROUTE: how the request of `verify` reaches the application.

It never contains an address. The only one besides loopback is the pod's own, which the kubelet puts in SAFE_POD_IP.
"""

import json
import re
import socket
from dataclasses import dataclass
from typing import Final

VARIABLE: Final = "SAFE_VERIFY_ROUTE"
ADDRESS_VARIABLE: Final = "SAFE_POD_IP"
_HEADER_OPTION: Final = "header="
_HEADER_NAME: Final = r"[A-Za-z0-9!#$%&'*+.^_`|~-]+"
_HEADER_VALUE: Final = r"[^\x00-\x08\x0a-\x1f\x7f\ud800-\udfff]*"
"""What the kubelet can send in a probe: any text without a control character, apart from a tab."""

Header = tuple[str, str]


@dataclass(frozen=True, slots=True)
class Route:
    address: str = ""
    """The pod's own address, or "" for the loopback address in the URL."""
    is_https: bool = False
    """Like the kubelet, the sidecar then verifies no certificate."""
    headers: tuple[Header, ...] = ()
    is_optional: bool = False
    """Whether the pod may be a worker that only shares the annotation. It is healthy while nothing has the port."""


LOOPBACK: Final = Route()


def is_header(name: str, value: str) -> bool:
    return bool(re.fullmatch(_HEADER_NAME, name) and re.fullmatch(_HEADER_VALUE, value))


def split_headers(words: list[str]) -> tuple[list[str], tuple[Header, ...]]:
    """Separate the `header=` options of a rule from its other words.

    Raises ValueError, which does not quote a header, because that can be a credential.
    """
    others = []
    headers = []
    for word in words:
        if not word.startswith(_HEADER_OPTION):
            others.append(word)
            continue
        name, _, value = word.removeprefix(_HEADER_OPTION).partition(":")
        if not value or not is_header(name, value):
            raise ValueError("a header must be header=NAME:VALUE without spaces, such as header=Host:shop.example")
        headers.append((name, value))
    return others, tuple(headers)


def unparse(headers: tuple[Header, ...], *, calls_pod_address: bool, is_https: bool, is_optional: bool = False) -> str:
    """Return the value of the variable."""
    fields = {"podAddress": calls_pod_address, "https": is_https, "headers": headers}
    return json.dumps(fields | ({"optional": True} if is_optional else {}), separators=(",", ":"))


def parse(text: str, pod_address: str) -> Route:
    """Return the route that the two variables describe. Raises ValueError."""
    try:
        given = json.loads(text or "{}")
        headers = tuple((name, value) for name, value in given.get("headers", ()))
        is_valid = all(is_header(name, value) for name, value in headers)
    except ValueError, TypeError, AttributeError, RecursionError:
        is_valid = False
    if not is_valid:
        raise ValueError("it is not as the webhook writes it")
    address = pod_address if given.get("podAddress") else ""
    if address and not _is_ip_address(address):
        raise ValueError(f"{ADDRESS_VARIABLE} is not an IP address")
    return Route(address, bool(given.get("https")), headers, bool(given.get("optional")))


def _is_ip_address(text: str) -> bool:
    family = socket.AF_INET6 if ":" in text else socket.AF_INET
    try:
        socket.inet_pton(family, text)
    except OSError, ValueError:
        return False
    return True
