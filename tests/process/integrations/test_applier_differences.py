"""Does the same things with an untouched login and with a rotated one, and compares that with the manual's table."""

import contextlib
import re
import shlex

import pytest

from . import probes_mysql, probes_postgresql
from .applier_process import listens
from .databases import MariaDB, MySQL, MySQL80, PostgreSQL, PostgreSQL160, PostgreSQL165
from .postgresql_shop import UNPRIVILEGED
from .probes import Subject
from .programs import HOST, ROOT, serving, until
from .tenants import MySQLTenant, new_tenant, shared_server

LOCK = "A lock that the original had from the start, or from an earlier applier, does not reach the logins"
LAG = "A replica that lags refuses a new login"
OLD = {"PostgreSQL", "Old PostgreSQL"}
nightly = pytest.mark.nightly


def table() -> dict[str, set[str]]:
    """Return the servers of each difference."""
    page = (ROOT / "docs/reference/appliers.md").read_text("utf-8")
    section = page.partition("\n## Differences from the original login\n")[2].partition("\n## ")[0]
    rows = re.findall(r"^\| (.*?) \| (.*?) \|", section, re.MULTILINE)[1:]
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
    assert found == {difference for difference, listed in table().items() if listed & servers} - {LAG}


@contextlib.contextmanager
def replica_of(database, folder):
    """Yield a replica that has caught up, and the statements that stop and continue its replay."""
    replica = type(database)(folder, "app", ["--server-id=2", "--read-only"])
    if isinstance(database, PostgreSQL):
        socket = f"@raftsafe-test-{replica.port}"
        source = f"-h @raftsafe-test-{database.port} -p {database.port} -U postgres"
        replica.run(f"{shlex.join(UNPRIVILEGED)} pg_basebackup -RN -c fast -D data {source}")
        command = [
            str(database.programs / "postgres"),
            "-FD",
            "data",
            "-k",
            socket,
            "-h",
            HOST,
            "-p",
            str(replica.port),
        ]
        replica.client = database.client.replace(str(database.port), str(replica.port))
        with serving(folder, [*UNPRIVILEGED, *command], lambda: listens(replica.port)):
            yield replica, "SELECT pg_wal_replay_pause()", "SELECT pg_wal_replay_resume()"
            replica.run(f"{shlex.join(UNPRIVILEGED)} pg_ctl stop --no-wait -m immediate -D data")
        return
    database.admin("CREATE USER copier IDENTIFIED BY 'copier'; GRANT REPLICATION SLAVE ON *.* TO copier")
    file, position = database.admin("SHOW BINARY LOGS").splitlines()[-1].split()[:2]
    source = f"HOST = '{HOST}'", f"PORT = {database.port}", f"LOG_FILE = '{file}'", f"LOG_POS = {position}"
    source += "USER = 'copier'", "PASSWORD = 'copier'"
    with replica.running():
        replica.admin(MySQLTenant.ADMINISTRATOR)
        if isinstance(database, MariaDB):
            replica.admin(f"CHANGE MASTER TO {', '.join(f'MASTER_{each}' for each in source)}")
        else:
            replica.admin(
                f"CHANGE REPLICATION SOURCE TO {', '.join(f'SOURCE_{each}' for each in source)}, SOURCE_SSL = 1"
            )
        replica.admin("START REPLICA")
        yield replica, "STOP REPLICA SQL_THREAD", "START REPLICA SQL_THREAD"


@pytest.mark.parametrize("kind", [PostgreSQL, pytest.param(MySQL, marks=nightly), pytest.param(MariaDB, marks=nightly)])
def test_replica_that_lags_refuses_a_new_login_that_the_primary_accepts(kind, tmp_path, tmp_path_factory):
    options = () if kind is PostgreSQL else ("--server-id=1", "--log-bin=changes")
    tls = {"ssl_disabled": False} if kind is MySQL else {}
    with (
        shared_server(kind, tmp_path, *options) as database,
        replica_of(database, tmp_path_factory.mktemp("replica")) as (replica, stop, resume),
    ):
        app = new_tenant(database)

        def reads(login):
            return replica.execute(login, "SELECT 1", **tls) == [(1,)]

        until(lambda: reads(app.original))
        with app.applier(**replica.variables) as misdirected, app.applier() as applier:
            app.write(misdirected, app.original)
            until(lambda: misdirected.call() == 503 and "connect the applier to the primary" in misdirected.said)
            app.apply(applier, app.original)
            replica.admin(stop)
            app.apply(applier, app.original, app.first, app.first)
        assert database.visit(*app.first) and reads(app.original) and not reads(app.first)
        replica.admin(resume)
        until(lambda: reads(app.first))
    assert kind.title in table()[LAG]
