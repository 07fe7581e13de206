"""Splitting the lines of SHOW GRANTS into single privileges."""

from hypothesis import given
from hypothesis import strategies as st

from raftsafe.applier import mysql_privileges as privileges
from raftsafe.applier.mysql_text import parse_grant

NAMES = st.lists(st.sampled_from(["a", "`", ",", " (", ")", " ON ", " TO ", "'"]), min_size=1, max_size=4).map(
    lambda parts: "`" + "".join(parts).replace("`", "``") + "`"
)


def of(*lines):
    return privileges.of(map(parse_grant, lines))


@given(NAMES, st.lists(NAMES, min_size=1, max_size=3, unique=True))
def test_each_column_is_a_privilege_whatever_the_names(table, columns):
    found = of(f"GRANT INSERT, SELECT ({', '.join(columns)}) ON `db`.{table} TO `app`@`%` WITH GRANT OPTION")
    expected = ["INSERT", "GRANT OPTION", *(f"SELECT ({column})" for column in columns)]
    assert {(each.what, each.on) for each in found} == {(what, f"`db`.{table}") for what in expected}
    assert privileges.of(each.grant for each in found) == found


def test_all_covers_a_list_and_is_narrowed_without_being_revoked():
    whole, some = of("GRANT ALL PRIVILEGES ON `db`.* TO `app`@`%`"), of("GRANT SELECT, DROP ON `db`.* TO `app`@`%`")
    assert privileges.lacking(some, whole) == [] and privileges.narrowed(some, whole) == []
    assert [each.before for each in privileges.narrowed(whole, some)] == ["REVOKE DROP, SELECT ON `db`.* FROM "]


def test_a_partial_revoke_is_withdrawn_by_a_grant():
    (restriction,) = of("REVOKE INSERT ON `mysql`.* FROM `app`@`%`")
    assert restriction.withdrawal(is_mariadb=False).before == "GRANT INSERT ON `mysql`.* TO "
