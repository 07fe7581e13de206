"""Which stored certificates and keys are unusable by themselves."""

import asyncio
import textwrap

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, PrivateFormat, PublicFormat
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsafe.node.certificates import checks, contents, pairs

from ....fakes.certificates import DAY_MS, NOW_MS, issue
from .samples import (
    CHAIN,
    ED25519,
    EXPIRED,
    GUESSED,
    MIDDLE,
    MISMATCHED,
    NOW,
    OLD_ROOT,
    ORDINARY,
    OTHER,
    PKCS1,
    ROOT,
    RSA,
    WEB,
    armored,
    as_json,
)


def without_line(block: bytes, number: int) -> bytes:
    lines = block.splitlines(keepends=True)
    del lines[number]
    return b"".join(lines)


def rewrapped(block: bytes, width: int) -> bytes:
    begin, *data, end = block.decode().splitlines()
    return "\n".join([begin, *textwrap.wrap("".join(data), width), end, ""]).encode()


BLOCKS = {
    "certificate": WEB.crt,
    "rsa certificate": RSA.crt,
    "pkcs8": WEB.key,
    "pkcs1": RSA.key_as(PKCS1),
    "sec1": WEB.key_as(PKCS1),
    "encrypted pkcs8": WEB.key_as(PrivateFormat.PKCS8, b"pw"),
    "public key": WEB.certificate.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo),
    "rsa public key": RSA.certificate.public_key().public_bytes(Encoding.PEM, PublicFormat.PKCS1),
    "ssh key": RSA.key_as(PrivateFormat.OpenSSH),
    "ssh key as ssh-keygen wraps it": rewrapped(ED25519.key_as(PrivateFormat.OpenSSH), 70),
}
TRUNCATED = {
    "first line only": b"-----BEGIN CERTIFICATE-----",
    "no first line": without_line(WEB.crt, 0),
    "line missing": without_line(WEB.crt, 3),
    "line of a key missing": without_line(RSA.key, 3),
    "no last line, before another block": without_line(WEB.crt, -1) + MIDDLE.crt,
    "encrypted key": RSA.key_as(PKCS1, b"pw")[:400],
    "ssh key": ED25519.key_as(PrivateFormat.OpenSSH)[:200],
    "in json": as_json(private_key=RSA.key[:500]),
    "json itself": as_json(private_key=RSA.key)[:500],
}


def found(fields: dict[str, bytes]) -> list[str]:
    """Return the code of the finding that a refusal names, if there is one."""
    return [finding.code for finding in asyncio.run(checks.check(fields, {}, NOW))][:1]


@pytest.mark.parametrize("case", ORDINARY)
def test_ordinary_bundle_has_no_defect(case):
    assert found(ORDINARY[case]) == []


@pytest.mark.parametrize("case", MISMATCHED)
def test_certificate_with_another_key_is_a_defect(case):
    assert found(MISMATCHED[case]) == ["key_mismatch"]


@pytest.mark.parametrize("case", TRUNCATED)
def test_truncated_block_is_a_defect(case):
    assert found({"value": TRUNCATED[case]}) == ["pem_truncated"]


@pytest.mark.parametrize("case", BLOCKS)
def test_block_without_any_one_of_its_lines_is_truncated(case):
    block = BLOCKS[case]
    assert found({"value": block}) == []
    for number in range(block.count(b"\n")):
        assert found({"value": without_line(block, number)}) == ["pem_truncated"], number


@settings(max_examples=100, deadline=None)
@given(st.binary(min_size=9, max_size=60).filter(lambda rest: not rest.startswith(b"\0")))
def test_ssh_key_with_impossible_lengths_is_truncated(rest):
    assert found({"value": armored(b"OPENSSH PRIVATE KEY", b"openssh-key-v1\0" + rest)}) == ["pem_truncated"]


@pytest.mark.parametrize("case", GUESSED)
def test_pair_that_is_only_guessed_from_names_is_no_defect(case):
    assert found(GUESSED[case]) == []


@pytest.mark.parametrize(("name", "is_defect"), [("tls", True), ("server", False)])
def test_chain_in_the_wrong_order_is_a_defect_only_in_tls_crt(name, is_defect):
    assert found({f"{name}.crt": MIDDLE.crt + WEB.crt, f"{name}.key": WEB.key}) == ["chain_order"] * is_defect


@pytest.mark.parametrize(
    "fields", [{"tls.crt": EXPIRED.crt + MIDDLE.crt, "tls.key": EXPIRED.key}, {"ca": OLD_ROOT.crt}]
)
def test_expired_certificate_is_a_defect(fields):
    assert found(fields) == ["certificate_expired"]


async def test_chain_ends_with_an_intermediate_that_expires_before_its_leaf():
    middle = issue("short intermediate", ROOT, ca=True, age=0, days=10)
    parts = await contents.read({"tls.crt": issue("leaf", middle).crt + middle.crt, "ca.crt": OLD_ROOT.crt + ROOT.crt})
    ends = {field: each.not_after_ms for field, each in pairs.limiting_certificates(parts).items()}
    assert ends == {"tls.crt": NOW_MS + 10 * DAY_MS, "ca.crt": NOW_MS + 3649 * DAY_MS}


async def test_finding_names_fields_and_nothing_from_their_values():
    (finding,) = await checks.check({"bundle": as_json(hunter_tls_cert=WEB.crt, hunter_tls_key=OTHER.key)}, {}, NOW)
    assert finding.cause == "the private key in bundle does not match the certificate in bundle"


async def test_other_tasks_run_while_a_large_trust_store_is_checked():
    task, turns = asyncio.ensure_future(checks.check({"ca.crt": ROOT.crt * 400}, {}, NOW)), 0
    while not task.done():
        turns += 1
        await asyncio.sleep(0)
    assert turns >= 400 // contents.BLOCKS_PER_TURN


@settings(max_examples=150, deadline=None)
@given(st.integers(len(b"-----BEGIN CERTIFICATE-----"), len(CHAIN)))
def test_chain_is_truncated_wherever_it_is_cut_within_a_block(size):
    between_blocks = len(WEB.crt) - 1 <= size <= len(WEB.crt) + len(b"-----") or size >= len(CHAIN) - 1
    assert found({"tls.crt": CHAIN[:size]}) == ([] if between_blocks else ["pem_truncated"])


@pytest.mark.extended
@settings(max_examples=150, deadline=None)
@given(st.integers(0, 3000), st.integers(0, 80), st.binary(max_size=4) | st.sampled_from([b"A", b"/", b"-----"]))
def test_damaged_bundle_never_raises_or_shows_its_content(position, removed, inserted):
    bundle = CHAIN + RSA.key
    damaged = bundle[:position] + inserted + bundle[position + removed :]
    for finding in asyncio.run(checks.check({"value": damaged}, {}, NOW)):
        assert set(finding.fields) == {"value"}
        assert max(map(len, finding.cause.split())) <= len("2030-01-01T00:00:00Z")
