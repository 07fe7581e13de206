"""Does the same things with an untouched login and with a rotated one, and compares that with the manual's table."""

from __future__ import annotations

import re

import pytest

from . import probes_mysql, probes_postgresql
from .databases import MariaDB, MySQL, MySQL80, PostgreSQL, PostgreSQL160, PostgreSQL165
from .probes import Subject
from .programs import ROOT
from .tenants import new_tenant, shared_server

LOCK = "A lock that the original had from the start, or from an earlier applier, does not reach the logins"
OLD = {"PostgreSQL", "Old PostgreSQL"}
nightly = pytest.mark.nightly


def table() -> dict[str, set[str]]:
    """Return the servers of each difference."""
    page = (ROOT / "docs/reference/appliers.md").read_text("utf-8")
    section = page.partition("\n## Differences from the original login\n")[2].partition("\n## ")[0]
    _, *rows = re.findall(r"^\| (.*?) \| (.*?) \|", section, re.MULTILINE)
    return {difference: set(servers.split(", ")) for difference, servers in rows}


def lock_from_the_start_is_ignored(database, keeps_user) -> bool:
    app = new_tenant(database, keeps_user=keeps_user)
    lock = {"postgresql": f'ALTER ROLE "{app.user}" NOLOGIN', "mysql": f"ALTER USER `{app.user}` ACCOUNT LOCK"}
    database.admin(lock[database.example])
    with app.applier() as applier:
        app.write(applier, app.first)
        applier.call()
    return database.visit(*app.first)


def test_the_table_names_only_servers_that_are_compared():
    assert set().union(*table().values()) == {*OLD, "MySQL", "MariaDB"}


@pytest.mark.parametrize(
    ("kind", "keeps_user", "servers"),
    [
        (PostgreSQL, False, {"PostgreSQL"}),
        pytest.param(PostgreSQL160, False, OLD, marks=nightly),
        pytest.param(PostgreSQL165, False, OLD, marks=nightly),
        (MySQL, True, {"MySQL"}),
        pytest.param(MySQL, False, {"MariaDB"}, marks=nightly),
        pytest.param(MySQL80, True, {"MySQL"}, marks=nightly),
        pytest.param(MySQL80, False, {"MariaDB"}, marks=nightly),
        (MariaDB, False, {"MariaDB"}),
    ],
    ids=lambda value: {True: "one user", False: "generated users"}.get(value) if isinstance(value, bool) else None,
)
def test_each_difference_is_in_the_table_and_each_row_is_a_difference(kind, keeps_user, servers, tmp_path):
    module = probes_postgresql if issubclass(kind, PostgreSQL) else probes_mysql
    with shared_server(kind, tmp_path) as database:
        apps = [new_tenant(database, keeps_user=keeps_user) for _ in range(2)]
        with apps[1].applier() as applier:
            twin, rotated = Subject(apps[0], None), Subject(apps[1], applier)
            module.prepare(twin)
            module.prepare(rotated)
            rotated.tenant.apply(applier, rotated.login)
            rotated.rotate()
            results = {probe: (probe(twin), probe(rotated)) for probe in module.PROBES}
        differences = {probe: pair for probe, pair in results.items() if pair[0] != pair[1]}
        found = {module.PROBES[probe] or probe.__name__ for probe in differences}
        found |= {LOCK} if lock_from_the_start_is_ignored(database, keeps_user) else set()
    print(f"\n{len(results) + 1} probes:", *(f"{probe.__name__}: {pair}" for probe, pair in results.items()), sep="\n")
    assert found == {difference for difference, listed in table().items() if listed & servers}
