"""`safe-applier` on MySQL and MariaDB."""

import contextlib
import itertools

import pymysql
import pytest

from .databases import ORIGINAL_PASSWORD, MariaDB, MySQL
from .programs import HOST
from .tenants import MANAGED_MYSQL, OWN_PASSWORD, MySQLTenant, new_tenant, shared_server


@pytest.fixture(scope="module", params=[MySQL, MariaDB], ids=lambda kind: kind.__name__)
def database(request, tmp_path_factory):
    with shared_server(request.param, tmp_path_factory.mktemp("server")) as server:
        yield server


@pytest.fixture
def app(database):
    return new_tenant(database, keeps_user=False)


def privileges(database, login):
    """Return what the server says in a session of this login, which includes its active roles."""
    with pymysql.connect(host=HOST, port=database.port, user=login[0], password=login[1].encode()) as db:
        cursor = db.cursor()
        cursor.execute("SHOW GRANTS")
        return {line.replace(login[0], "USER").partition(" IDENTIFIED ")[0] for (line,) in cursor}


def test_privileges_and_roles_are_copied(app, database):
    is_mariadb = isinstance(database, MariaDB)
    database.admin(f"""CREATE DATABASE `a TO b`; CREATE TABLE `a TO b`.t (x int, y int);
        GRANT SELECT (x) ON `a TO b`.t TO `{app.user}` WITH GRANT OPTION; GRANT PROCESS ON *.* TO `{app.user}`;
        CREATE ROLE reader; GRANT SELECT ON `a TO b`.* TO reader; GRANT reader TO `{app.user}`;
        SET DEFAULT ROLE reader {"FOR" if is_mariadb else "TO"} `{app.user}`""")
    expected = privileges(database, app.original)
    with app.applier() as applier:
        app.write(applier, app.original)
        for _ in range(5):  # each refusal has the statement that cures it
            if applier.call() != 204:
                assert "rights: the applier may not give a new user its privileges" in applier.said
                database.admin(applier.said.rpartition("; ")[2])
        app.rotate(applier, app.original, app.first)
        app.rotate(applier, app.first, app.second)
    assert privileges(database, app.second) == expected


def test_users_of_the_example_of_0_6_0_are_managed_with_its_variables(app, database):
    database.admin(f"""CREATE USER shop_login_a IDENTIFIED BY 'a'; GRANT ALL ON shop.* TO shop_login_a;
        ALTER USER `{app.user}` ACCOUNT LOCK""")
    old, new = ("shop_login_a", "a"), ("shop_login_b", "b")
    variables = {"ORIGINAL_USER": app.user, "USER_PREFIX": "shop_login_", "USER_FIELD": "x", "PASSWORD_FIELD": "y"}
    with app.applier(GRANTS="INSERT ON shop.*; SELECT ON shop.log", **variables) as applier:
        applier.write(old, keys=("x", "y"))
        applier.passes()
        assert database.visit(*old)
        applier.write(new, keys=("x", "y"))
        applier.passes()
    assert database.visit(*new) and not database.visit(*old)
    assert "GRANT INSERT ON `shop`.* TO `USER`@`%`" in privileges(database, new)


@pytest.mark.parametrize("is_kept", [True, False])
def test_application_that_logs_in_as_a_managed_servers_administrator(is_kept, database):
    app = MySQLTenant(database, keeps_user=False)
    database.admin(f"""CREATE USER `{app.user}` IDENTIFIED BY '{ORIGINAL_PASSWORD}';
        GRANT {MANAGED_MYSQL} ON *.* TO `{app.user}` WITH GRANT OPTION""")
    app.master(f"""CREATE USER {app.own_user} IDENTIFIED BY '{OWN_PASSWORD}'; GRANT CREATE USER ON *.* TO {app.own_user};
        GRANT SELECT ON mysql.* TO {app.own_user}; GRANT ALL ON shop.* TO {app.own_user} WITH GRANT OPTION""")
    with app.applier() as applier:
        app.write(applier, app.original)
        applier.refuses("rights: the applier may not give a new user its privileges")
    with app.applier(GRANTS="ALL ON shop.*", KEEP_ORIGINAL=is_kept) as applier:
        app.rotate(applier, app.original, app.first)
    assert app.accepted() == ({app.first, app.original} if is_kept else {app.first})


def test_root_keeps_its_account_for_the_socket(database):
    app = new_tenant(database, "root")
    database.admin("GRANT ALL ON *.* TO root")
    with app.applier(GRANTS="ALL ON shop.*") as applier:
        app.write(applier, app.original)
        if not isinstance(database, MariaDB):
            applier.refuses(f"GRANT SYSTEM_USER ON *.* TO {app.own_user}")
            database.admin(applier.said.rpartition("; ")[2])
        app.rotate(applier, app.original, app.first)
    assert app.accepted() == {app.first}
    database.run(database.client.replace("-u admin", "-u root"))


def test_read_only_server_is_named(app, database):
    database.admin("SET GLOBAL read_only = ON")
    try:
        with app.applier() as applier:
            app.write(applier, app.original)
            applier.refuses("server: the server is read-only")
    finally:
        database.admin("SET GLOBAL read_only = OFF")


KILLED_AFTER_SOME_CHANGES = """
import os, re
from raftsafe.applier import __main__, mysql_connection as module

def run(self, statement, *more, run=module.Connection.run):
    global changes
    rows = run(self, statement, *more)
    changes -= not re.match("SELECT|SHOW|SET SESSION", statement)
    return rows if changes else os._exit(0)

changes, module.Connection.run = int(os.environ["CHANGES"]), run
__main__.main()
"""


@pytest.mark.nightly
def test_kill_after_any_statement_ends_no_login_in_use_and_opens_no_other_host(database):
    app = new_tenant(database)
    database.admin(f"""CREATE USER `{app.user}`@'127.0.0.2' IDENTIFIED BY '{ORIGINAL_PASSWORD}';
        CREATE USER `{app.user}`@'127.0.0.3' IDENTIFIED BY 'for maintenance'""")
    a, b, c = app.original, app.first, app.second

    def admitted(login):
        hosts = (f"127.0.0.{number}" for number in (1, 2, 3))
        return [
            database.execute(login, "DO 1", name=None, bind_address=host, ssl_disabled=False) == [] for host in hosts
        ]

    for logins, in_use in (([a], a), ([a, a, b], a), ([b, a, a], a), ([a], a), ([a, c, c], a), ([c], c), ([b], None)):
        for changes in itertools.count(1):
            with app.applier(program=("-c", KILLED_AFTER_SOME_CHANGES), CHANGES=changes) as applier:
                app.write(applier, *logins)
                with contextlib.suppress(ConnectionError):
                    applier.passes()
                    break
            assert in_use is None or admitted(in_use) == [True, True, False]
            assert not any(admitted(login)[2] for login in logins)
        assert app.accepted() == set(logins) and all(admitted(login) == [True, True, False] for login in logins)
    assert admitted((app.user, "for maintenance")) == [False, False, True]
