"""Which issuers' tokens are accepted without a token review."""

import base64
import json

import pytest

from raftsafe.model.errors import Fatal, Rejected
from raftsafe.node.tokens.verify import ISSUER_TRUST_SECONDS, MAX_ISSUERS, Issuers

OLD, NEW = "https://old.example", "https://new.example"


def write(path, issuer):
    path.write_bytes(b"e30." + base64.urlsafe_b64encode(json.dumps({"iss": issuer}).encode()).rstrip(b"=") + b".c2ln")


@pytest.fixture
def own(tmp_path):
    write(tmp_path / "token", OLD)
    return tmp_path / "token"


@pytest.fixture
def issuers(own, clock):
    return Issuers([], own, clock)


def test_issuer_of_the_own_token_is_trusted_and_the_former_one_for_a_day(issuers, own, clock):
    assert issuers.is_trusted(OLD) and not issuers.is_trusted(NEW)
    write(own, NEW)
    assert issuers.is_trusted(NEW) and issuers.is_trusted(OLD)
    clock.seconds += ISSUER_TRUST_SECONDS + 1
    assert issuers.is_trusted(NEW) and not issuers.is_trusted(OLD)


def test_confirmed_issuer_is_trusted_for_a_day(issuers, clock):
    issuers.mark_confirmed(NEW)
    clock.seconds += ISSUER_TRUST_SECONDS - 1
    assert issuers.is_trusted(NEW)
    clock.seconds += 2
    assert not issuers.is_trusted(NEW) and issuers.is_trusted(OLD)


def test_missing_token_file_does_not_change_the_trusted_issuers(issuers, own, clock):
    own.unlink()
    assert issuers.is_trusted(OLD) and not issuers.is_trusted(NEW)


def test_only_configured_issuers_are_trusted_if_any_are_set(own, clock):
    issuers = Issuers([NEW, "https://older.example"], own, clock)
    assert issuers.is_trusted(NEW) and not issuers.is_trusted(OLD)
    assert issuers.check("https://older.example") == "https://older.example"
    with pytest.raises(Rejected, match=r"issuer is not https://new\.example, https://older\.example") as caught:
        issuers.check(OLD)
    assert caught.value.code == "token_issuer"


@pytest.mark.parametrize("name", [None, 7, ["x"], {}])
def test_issuer_claim_that_is_not_a_string_is_rejected(issuers, name):
    with pytest.raises(Rejected):
        issuers.check(name)


def test_number_of_trusted_issuers_is_bounded(issuers):
    for number in range(3 * MAX_ISSUERS):
        issuers.mark_confirmed(f"https://{number}.example")
    assert len(issuers._trusted_until) == MAX_ISSUERS and issuers.is_trusted(f"https://{3 * MAX_ISSUERS - 1}.example")
    assert issuers.is_trusted(OLD), "the own token says so"


def test_missing_own_token_is_reported(tmp_path, clock):
    with pytest.raises(Fatal):
        Issuers([], tmp_path / "none", clock)
