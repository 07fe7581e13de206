"""DNS names are resolved again, cached while DNS is down, and dropped when they no longer exist."""

import asyncio
import socket

import pytest

from raftsafe.sidecar.link.dialer import DNS_WAIT_SECONDS, AddressCache
from raftsafe.sidecar.link.schedule import Route
from raftsafe.sidecar.settings.environment import Node

from ....fakes.virtual_time import use_virtual_time

ONE, TWO = Node("safe-0.safe", 8400), Node("safe-1.safe", 8400)


class Resolver:
    """In place of the loop's getaddrinfo: what a name resolves to, an error, or None to hang."""

    def __init__(self, loop, **answers):
        self.answers, self.asked = answers, []
        loop.getaddrinfo = self.ask

    async def ask(self, host, port, *, type):
        name = host.decode().partition(".")[0].replace("-", "_")
        self.asked.append(name)
        answer = self.answers[name]
        if answer is None:
            await asyncio.Event().wait()
        if isinstance(answer, Exception):
            raise answer
        return [(socket.AF_INET, type, 6, "", (address, port)) for address in answer]


@pytest.fixture
async def resolver():
    use_virtual_time()
    return Resolver(asyncio.get_running_loop(), safe_0=["10.0.0.2", "10.0.0.1", "10.0.0.1"], safe_1=["10.0.0.3"])


async def test_find_returns_all_addresses_of_all_names(resolver):
    found = await AddressCache().find((ONE, TWO))
    assert found == [Route(ONE, "10.0.0.1"), Route(ONE, "10.0.0.2"), Route(TWO, "10.0.0.3")]


async def test_numeric_addresses_need_no_resolver(resolver):
    nodes = (Node("127.0.0.1", 1), Node("::1", 2))
    assert await AddressCache().find(nodes) == [Route(nodes[0], "127.0.0.1"), Route(nodes[1], "::1")]
    assert resolver.asked == []


async def test_names_are_resolved_again_for_each_dial(resolver):
    book = AddressCache()
    await book.find((ONE,))
    resolver.answers["safe_0"] = ["10.0.0.9"]
    assert await book.find((ONE,)) == [Route(ONE, "10.0.0.9")]


async def test_cached_addresses_are_used_when_the_resolver_hangs(resolver):
    book, loop = AddressCache(), asyncio.get_running_loop()
    before = await book.find((ONE, TWO))
    resolver.answers.update(safe_0=None, safe_1=None)
    began = loop.time()
    assert await book.find((ONE, TWO)) == before
    assert loop.time() - began >= DNS_WAIT_SECONDS * 0.9
    asked = len(resolver.asked)
    began = loop.time()
    assert await book.find((ONE, TWO)) == before
    assert loop.time() - began < DNS_WAIT_SECONDS / 2, "asked for already, and the patience is over"
    assert len(resolver.asked) == asked, "one question at a time"


async def test_earlier_refresh_avoids_the_wait_for_dns(resolver):
    book, loop = AddressCache(), asyncio.get_running_loop()
    await book.find((ONE,))
    resolver.answers["safe_0"] = None
    book.refresh((ONE,))
    await asyncio.sleep(DNS_WAIT_SECONDS)
    began = loop.time()
    assert len(await book.find((ONE,))) == 2
    assert loop.time() - began < DNS_WAIT_SECONDS / 2


async def test_find_waits_for_dns_if_nothing_is_cached(resolver):
    resolver.answers["safe_0"] = None
    finding = asyncio.ensure_future(AddressCache().find((ONE, TWO)))
    assert await finding == [Route(TWO, "10.0.0.3")]


async def test_cache_drops_a_nonexistent_name_but_survives_a_temporary_failure(resolver):
    book = AddressCache()
    await book.find((ONE, TWO))
    resolver.answers["safe_0"] = socket.gaierror(socket.EAI_NONAME, "gone")
    resolver.answers["safe_1"] = socket.gaierror(socket.EAI_AGAIN, "away")
    assert await book.find((ONE, TWO)) == [Route(TWO, "10.0.0.3")]


async def test_suggested_addresses_are_returned_with_or_without_names(resolver):
    suggested = (Route(ONE, "10.0.0.7"),)
    assert await AddressCache().find((TWO,), suggested) == [*suggested, Route(TWO, "10.0.0.3")]
    resolver.answers["safe_0"] = None
    assert await AddressCache().find((ONE,), suggested) == [*suggested]


async def test_find_fails_without_any_address(resolver):
    resolver.answers["safe_0"] = socket.gaierror(socket.EAI_AGAIN, "away")
    with pytest.raises(socket.gaierror):
        await AddressCache().find((ONE,))
    resolver.answers["safe_1"] = UnicodeError("label too long")
    with pytest.raises(ValueError):
        await AddressCache().find((TWO,))
