"""Commands that take a secret from pods say that its login stays valid."""

import pytest

NAME = "payments/db"


@pytest.mark.parametrize("has_applier", [True, False])
@pytest.mark.parametrize("line", ["purge --yes", "delete", "revoke payments/web"])
def test_withdrawal_says_that_the_login_stays_valid(safe, server, line, has_applier):
    applier = ("--applier", "payments/applier", "--allow-suspicious") if has_applier else ()
    safe("put", NAME, "--for", "payments/web", *applier, stdin=b"value")
    command, *options = line.split()
    result = safe(command, NAME, *options)
    assert result.code == 0
    assert ("stays valid in the system that payments/applier updates" in result.error) == has_applier
