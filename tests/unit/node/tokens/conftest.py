"""Fixtures for signing keys, the fake issuer of tokens, and their verifier."""

from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest
import trustme
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from raftsafe.dev import issuer as dev_issuer
from raftsafe.node.tokens.keys import KeySet
from raftsafe.node.tokens.verify import Issuers, Verifier

from ....fakes.manual_clock import ManualClock
from ....fakes.reserved_port import reserved_port
from .issuer import CURVES, NOW, Issuer, Signer


@pytest.fixture(scope="session")
def rsa_signer() -> Signer:
    return Signer("rsa-1", "RS256", rsa.generate_private_key(public_exponent=65537, key_size=2048))


@pytest.fixture(scope="session")
def other_rsa() -> Signer:
    """Another key under the same key id."""
    return Signer("rsa-1", "RS256", rsa.generate_private_key(public_exponent=65537, key_size=2048))


@pytest.fixture(scope="session")
def ec_signer() -> Signer:
    return Signer("ec-1", "ES256", ec.generate_private_key(ec.SECP256R1()))


@pytest.fixture(scope="session")
def signers(rsa_signer: Signer) -> dict[str, Signer]:
    """One of each algorithm that an API server signs with."""
    made = {name: Signer(name, name, ec.generate_private_key(curve())) for name, curve in CURVES.items()}
    return {"RS256": rsa_signer, **made}


@pytest.fixture(scope="session")
def authority(tmp_path_factory: pytest.TempPathFactory) -> tuple[trustme.CA, Path]:
    ca = trustme.CA()
    path = tmp_path_factory.mktemp("issuer") / "ca.pem"
    ca.cert_pem.write_to_path(str(path))
    return ca, path


@pytest.fixture
def server(tmp_path: Path) -> Iterator[dev_issuer.Issuer]:
    """The API server of `safe dev`. Each test has its own, because a canceled request can arrive after its test."""
    server = dev_issuer.Issuer(tmp_path / "issuer", reserved_port())
    server.start()
    yield server
    server.stop()


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock(wall=NOW * 1000)


@pytest.fixture
async def issuer(authority: tuple[trustme.CA, Path], rsa_signer: Signer, ec_signer: Signer) -> AsyncIterator[Issuer]:
    server = Issuer(*authority)
    server.published = [rsa_signer.jwk(), ec_signer.jwk()]
    await server.up()
    yield server
    await server.down()


@pytest.fixture
async def keys(issuer: Issuer, clock: ManualClock) -> AsyncIterator[KeySet]:
    """The key cache is not started, so it fetches only when a test asks it to."""
    key_set = KeySet(issuer.url, issuer.ca_file, issuer.token_file, clock)
    yield key_set
    await key_set.stop()


@pytest.fixture
def verifier(keys: KeySet, issuer: Issuer, clock: ManualClock) -> Iterator[Verifier]:
    yield Verifier(keys, Issuers([issuer.url], issuer.token_file, clock), "raftsafe", clock)


@pytest.fixture(autouse=True)
def patience(monkeypatch: pytest.MonkeyPatch) -> None:
    """A long timeout, so that a busy host cannot fail a test. The test of the timeout sets its own."""
    monkeypatch.setattr("raftsafe.node.tokens.keys.FETCH_TIMEOUT_SECONDS", 60.0)
