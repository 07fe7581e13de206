"""A listener on all addresses serves IPv4 and IPv6, and works where IPv6 is turned off."""

import asyncio
import errno
import socket
import subprocess
import sys

import pytest

from raftsafe.node.base.listener.acceptor import Acceptor
from raftsafe.node.settings import Settings

from .....fakes.namespaces import unshare

ALL = Settings.admin_listen.host
WITHOUT_IPV6 = f"""
import socket
from raftsafe.node.base.listener.acceptor import _listen
from raftsafe.sidecar.notify.send import http_request
open("/proc/sys/net/ipv6/conf/all/disable_ipv6", "w").write("1")
listening = _listen({ALL!r}, 8500)
socket.create_connection(("127.0.0.1", 8500), 5)
print(http_request("GET", "http://localhost:1/", 5).error)
"""


@pytest.fixture
def ipv6():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError as error:
        pytest.skip(f"this needs IPv6 on loopback: {error}")


class SaysPeer(asyncio.Protocol):
    def connection_made(self, transport):
        transport.write(transport.get_extra_info("peername")[0].encode())
        transport.close()


@pytest.fixture
def acceptor(contexts):
    made = Acceptor(SaysPeer, contexts[0])
    yield made
    made.close()


async def seen_as(host, port, contexts):
    reader, writer = await asyncio.open_connection(host, port, ssl=contexts[1], server_hostname="127.0.0.1")
    data = await reader.read()
    writer.close()
    return data.decode()


async def test_both_families_are_served_and_no_address_is_mapped(ipv6, acceptor, contexts):
    acceptor.start(ALL, 0)
    port = acceptor.port
    assert [await seen_as(host, port, contexts) for host in ("127.0.0.1", "::1")] == ["127.0.0.1", "::1"]
    acceptor.close()
    for host in ("127.0.0.1", "::1"):
        with pytest.raises(ConnectionRefusedError):
            await seen_as(host, port, contexts)


@pytest.mark.parametrize(("host", "served", "other"), [("0.0.0.0", "127.0.0.1", "::1"), ("::", "::1", "127.0.0.1")])
async def test_explicit_host_listens_on_one_family(ipv6, acceptor, contexts, host, served, other):
    acceptor.start(host, 0)
    assert await seen_as(served, acceptor.port, contexts) == served
    with pytest.raises(ConnectionRefusedError):
        await seen_as(other, acceptor.port, contexts)


async def test_a_port_that_is_taken_in_one_family_is_an_error(ipv6, acceptor):
    with socket.create_server(("::1", 0), family=socket.AF_INET6) as taken:
        port = taken.getsockname()[1]
        with pytest.raises(OSError, match="in use"):
            acceptor.start(ALL, port)
        socket.create_server(("127.0.0.1", port)).close()


async def test_kernel_without_ipv6_is_served_on_ipv4(acceptor, contexts, monkeypatch):
    """With ipv6.disable=1, creating the socket fails."""

    class Socket(socket.socket):
        def __init__(self, family=-1, *more, **named):
            if family == socket.AF_INET6:
                raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
            super().__init__(family, *more, **named)

    monkeypatch.setattr(socket, "socket", Socket)
    with pytest.raises(OSError, match="not supported"):
        acceptor.start("::", 0)
    acceptor.start(ALL, 0)
    assert await seen_as("127.0.0.1", acceptor.port, contexts) == "127.0.0.1"


def test_listener_starts_when_ipv6_is_disabled_by_sysctl(ipv6):
    if subprocess.run(["sh", "-c", "command -v ip"], capture_output=True, check=False).returncode:
        pytest.skip("this needs `ip`, of iproute2")
    command = [*unshare("--net"), "sh", "-ec", 'ip link set lo up; exec "$0" -c "$1"', sys.executable, WITHOUT_IPV6]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.stdout == "GET http://localhost:1/: connection refused\n", done.stderr
