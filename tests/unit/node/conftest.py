"""Fixtures for the admin and delivery ports: TLS contexts, and waiting for a condition."""

import ssl
from collections.abc import Awaitable, Callable

import pytest
import trustme

from ... import waiting


@pytest.fixture(scope="session")
def contexts() -> tuple[ssl.SSLContext, ssl.SSLContext]:
    authority = trustme.CA(key_type=trustme.KeyType.ECDSA)
    leaf = authority.issue_cert("127.0.0.1", key_type=trustme.KeyType.ECDSA)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.minimum_version = ssl.TLSVersion.TLSv1_3
    leaf.configure_cert(server)
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    authority.configure_trust(client)
    return server, client


@pytest.fixture
def eventually(real_time: None) -> Callable[..., Awaitable[None]]:
    """`waiting.eventually`, which marks the test as `extended`."""
    return waiting.eventually
