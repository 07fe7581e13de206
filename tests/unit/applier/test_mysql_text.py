"""tests/process/integrations proves the verifiers on real servers."""

import pytest

from raftsafe.applier import mysql_text


def test_verifiers_match_known_values():
    """The first is from `openssl passwd -5`."""
    assert mysql_text.sha256_crypt(b"Hello world!", b"saltstring") == "5B8vYYiY.CVt1RlTTf8KbXBH3hsxY/GNooZaBBGWEc5"
    assert mysql_text.native_verifier(b"password") == "*2470C0C06DEE42FD1618BB99005ADCA2EC9D1E19"


@pytest.mark.parametrize(
    ("line", "statement"),
    [
        ("GRANT USAGE ON *.* TO `a`@`%` IDENTIFIED BY PASSWORD '*AB'", None),
        ("GRANT PROXY ON ``@`` TO `a`@`%` WITH GRANT OPTION", None),
        ("GRANT SELECT ON `x`` TO y`.* TO `a WITH GRANT OPTION`@`%`", "GRANT SELECT ON `x`` TO y`.* TO NEW"),
        (
            "GRANT PROCESS ON *.* TO `a`@`%` IDENTIFIED BY PASSWORD '*AB' WITH GRANT OPTION MAX_USER_CONNECTIONS 1",
            "GRANT PROCESS ON *.* TO NEW WITH GRANT OPTION",
        ),
        ("GRANT `r`@`%` TO `a`@`%` WITH ADMIN OPTION", "GRANT `r`@`%` TO NEW WITH ADMIN OPTION"),
        ("REVOKE INSERT ON `mysql`.* FROM `a`@`%`", "REVOKE INSERT ON `mysql`.* FROM NEW"),
        ("SET DEFAULT ROLE `r` FOR `a`@`%`", "SET DEFAULT ROLE `r` FOR NEW"),
    ],
)
def test_grant_is_copied_without_the_account_and_its_hash(line, statement):
    grant = mysql_text.parse_grant(line)
    assert (grant and f"{grant.before}NEW{grant.after}") == statement
