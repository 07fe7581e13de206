"""Finds the addresses on which the pod listens. It reads the kernel's tables, so the application sees no connection."""

import socket
import sys
from typing import Final

TCP_LISTEN: Final = "0A"
"""The state of a listening socket in /proc/net/tcp."""
_TABLES: Final = {"tcp": socket.AF_INET, "tcp6": socket.AF_INET6}


def addresses(port: int, proc: str = "/proc") -> list[str] | None:
    """Return the addresses on which something listens at this port, or None if neither table is readable."""
    found = []
    is_readable = False
    for table, family in _TABLES.items():
        try:
            with open(f"{proc}/net/{table}", encoding="ascii") as file:
                for line in file:
                    _, local_address, _, state, *_ = line.split()
                    digits, _, port_digits = local_address.partition(":")
                    if state == TCP_LISTEN and port_digits == f"{port:04X}":
                        found.append(_decode(digits, family))
        except OSError:
            continue
        is_readable = True
    return found if is_readable else None


def _decode(digits: str, family: int) -> str:
    """The kernel prints each four bytes of an address as a hexadecimal number, in the host's byte order."""
    words = (int(digits[start : start + 8], 16) for start in range(0, len(digits), 8))
    packed = b"".join(word.to_bytes(4, sys.byteorder) for word in words)
    return socket.inet_ntop(family, packed)
