"""The applier of a release takes a login over, and this one takes its place with the same rights and variables."""

import re

import pytest

from ..upgrade import builds
from .applier_process import without_sidecar
from .databases import ORIGINAL_PASSWORD, MariaDB, MySQL, PostgreSQL, PostgreSQL165, Redis
from .programs import until
from .tenants import new_tenant, shared_server

LEFT_ALONE = "warning: a login from an earlier release differs from the original"


def program_of(commit, tmp_path_factory):
    """Return the arguments of `running` that select an old program."""
    try:
        source = builds.unpacked(commit, tmp_path_factory.mktemp("released") / "source")
    except builds.Missing as error:
        pytest.skip(str(error))
    return {"program": ("-P", "-m", builds.module_of(source, "safe-applier")), "PYTHONPATH": source}


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    return program_of("ad9cab23", tmp_path_factory)


@pytest.fixture(scope="module")
def release_0_8_0(tmp_path_factory):
    return program_of("e219d480", tmp_path_factory)


@pytest.fixture(scope="module")
def postgresql(tmp_path_factory):
    with shared_server(PostgreSQL, tmp_path_factory.mktemp("server")) as server:
        yield server


def rotated_by(program, database, **variables):
    app = new_tenant(database, keeps_user=False)
    with app.applier(**program, **variables) as applier:
        app.rotate(applier, app.original, app.first)
    return app


@pytest.mark.parametrize(
    ("change", "variables"),
    [
        ("ALTER ROLE {login} SET default_transaction_read_only = on", {}),
        ("ALTER ROLE {login} SET statement_timeout = 9000", {"KEEP_ORIGINAL": "true"}),
        ("ALTER ROLE {login} CONNECTION LIMIT 0", {}),
        ("ALTER ROLE {login} VALID UNTIL '2001-01-01'", {}),
        ("ALTER ROLE {app} RESET ALL", {}),
        ("ALTER ROLE {app} CONNECTION LIMIT 5", {}),
    ],
    ids=lambda value: value if isinstance(value, str) else "".join(value),
)
def test_postgresql_login_that_differs_stays_until_the_next_rotation(change, variables, released, postgresql):
    app = rotated_by(released, postgresql, **variables)
    postgresql.admin(change.format(app=f'"{app.user}"', login=f'"{app.first[0]}"'))

    def state(user):
        query = "SELECT rolconnlimit, coalesce(rolvaliduntil, 'infinity'), rolconfig FROM pg_roles"
        return postgresql.admin(f"{query} WHERE rolname = '{user}'")

    before = state(app.first[0])
    for _ in range(2):
        with app.applier(**variables) as applier:
            app.write(applier, app.first)
            applier.call()
            assert LEFT_ALONE in applier.said and state(app.first[0]) == before
    with app.applier(**variables) as applier:
        app.apply(applier, app.second)
        applier.passes()
        postgresql.admin(f'ALTER ROLE "{app.user}" SET lock_timeout = 1234')
        applier.passes()
    assert postgresql.execute(app.second, "SHOW lock_timeout") == [("1234ms",)]


def test_postgresql_logins_do_not_get_the_expiry_of_the_retired_original(released, postgresql):
    app = rotated_by(released, postgresql)
    postgresql.admin(f"""ALTER ROLE "{app.user}" VALID UNTIL '2200-01-01'""")
    with app.applier() as applier:
        app.rotate(applier, app.first, app.second)
        assert "expiry, which was 2200-01-01" in applier.log
    assert postgresql.admin(f"SELECT rolvaliduntil FROM pg_roles WHERE rolname = '{app.second[0]}'") == "infinity"


def test_postgresql_superuser_that_an_administrator_has_locked_stays_locked(released, postgresql):
    app = new_tenant(postgresql)
    postgresql.admin(f'ALTER ROLE "{app.user}" SUPERUSER; ALTER ROLE {app.own_user} SUPERUSER')
    with app.applier(**released) as applier:
        app.rotate(applier, app.original, app.first)
    postgresql.admin(f'ALTER ROLE "{app.user}" NOLOGIN')
    with app.applier() as applier:
        app.apply(applier, app.first)
    on_socket = postgresql.run(f"{postgresql.client} -U {app.user} -c 'SELECT 1'", check=False)
    assert app.accepted() == {app.first} and "not permitted to log in" in on_socket.stderr


@pytest.mark.parametrize("is_through_0_8_0", [False, True])
def test_postgresql_lock_is_reported_and_after_a_rotation_followed(
    is_through_0_8_0, released, release_0_8_0, postgresql
):
    app = rotated_by(released, postgresql)
    lock, unlock = (f'ALTER ROLE "{app.user}" {word}' for word in ("NOLOGIN", "LOGIN"))
    with app.applier(**release_0_8_0 if is_through_0_8_0 else {}) as applier:
        app.apply(applier, app.first)
    postgresql.admin(lock)
    with app.applier() as applier:
        app.apply(applier, app.first)
        assert "warning: the original role is locked" in applier.said and app.accepted() == {app.first}
        postgresql.admin(unlock)
        app.rotate(applier, app.first, app.second)
        postgresql.admin(lock)
        applier.refuses("access: the original user is locked")
        assert not app.accepted()
        postgresql.admin(unlock)
        applier.passes()
    assert app.accepted() == {app.second}


def test_postgresql_login_inherits_and_jobs_run_again_and_nothing_old_locks_it_out(released, tmp_path):
    with shared_server(PostgreSQL, tmp_path) as database:
        app = new_tenant(database)
        role, job = f'"{app.user}"', f"{database.client} -U {app.user} -c 'SELECT 1'"
        database.admin("GRANT CONNECT ON DATABASE shop TO PUBLIC; GRANT CREATE ON SCHEMA sales TO PUBLIC")
        with app.applier(**released) as applier:
            app.rotate(applier, app.original, app.first)
            assert database.execute(app.first, "SET ROLE NONE", "CREATE TABLE sales.kept ()") == []
            app.rotate(applier, app.first, app.second)
        database.admin(f"""REVOKE CONNECT ON DATABASE shop FROM PUBLIC; GRANT CONNECT ON DATABASE shop TO {app.own_user};
            ALTER ROLE {role} VALID UNTIL '2001-01-01' CONNECTION LIMIT 0""")
        assert database.execute(app.second, "SELECT 1") != [(1,)] and database.run(job, check=False).returncode
        with app.applier() as applier:
            app.apply(applier, app.second)
            assert database.execute(app.second, "ALTER TABLE sales.kept ADD note text") == []
            database.admin(f"ALTER ROLE {role} CONNECTION LIMIT -1")
            database.run(job)
            database.admin(f"ALTER ROLE {role} NOLOGIN")  # as a tool does that was told what 0.7.0 leaves
            applier.passes()
            before = app.writes()
            applier.passes()
            assert app.writes() == before and app.accepted() == {app.second}
            app.rotate(applier, app.second, app.original)
            assert app.accepted() == {app.original}
            app.rotate(applier, app.original, app.third)
        assert app.accepted() == {app.third}


@pytest.mark.nightly
def test_postgresql_16_5_is_refused_only_if_inheriting_is_not_enough(released, tmp_path):
    with shared_server(PostgreSQL165, tmp_path) as database:
        old, new = new_tenant(database), new_tenant(database)
        database.admin(f"""GRANT CONNECT ON DATABASE shop TO PUBLIC; ALTER ROLE "{old.user}" CREATEDB;
            CREATE SCHEMA AUTHORIZATION "{new.user}"; CREATE TABLE own (); ALTER TABLE own OWNER TO "{old.user}" """)
        with old.applier(**released) as applier:
            old.rotate(applier, old.original, old.first)
        assert database.execute(old.first, "TABLE own") == "42501"
        with old.applier() as applier:
            old.apply(applier, old.first)
            assert "warning: before PostgreSQL 16.6" in applier.said and database.execute(old.first, "TABLE own") == []
        with new.applier() as applier:
            new.write(applier, new.original)
            applier.refuses("server: PostgreSQL 16.5 and 17.1 cannot")
            database.admin(f'DROP SCHEMA "{new.user}"')
            applier.passes()


@pytest.fixture(scope="module", params=[MariaDB, pytest.param(MySQL, marks=pytest.mark.nightly)])
def database(request, tmp_path_factory):
    with shared_server(request.param, tmp_path_factory.mktemp("server")) as server:
        yield server


@pytest.mark.parametrize("has_rotated", [True, False])
def test_mariadb_logins_lose_the_locked_host_and_keep_their_privileges(has_rotated, released, database):
    app = new_tenant(database, keeps_user=False)
    user, name = f"`{app.user}`", f"db_{app.own_user}"
    database.admin(f"""CREATE DATABASE {name}; GRANT ALL ON {name}.* TO {app.own_user} WITH GRANT OPTION;
        {" ".join(f"CREATE TABLE {name}.{table} (id int);" for table in ("revoked", "granted", "direct"))}
        GRANT SELECT ON {name}.revoked TO {user};
        CREATE USER {user}@'127.0.0.2' IDENTIFIED BY '{ORIGINAL_PASSWORD}' ACCOUNT LOCK""")
    created = database.admin("SELECT UNIX_TIMESTAMP()")
    until(lambda: database.admin("SELECT UNIX_TIMESTAMP()") != created)
    logins = [app.first] if has_rotated else [app.original, app.first, app.first]
    with app.applier(**released) as applier:
        app.apply(applier, app.original)
        app.apply(applier, *logins)
    database.admin(f"""REVOKE SELECT ON {name}.revoked FROM {user}; GRANT SELECT ON {name}.granted TO {user};
        GRANT SELECT ON {name}.direct TO `{app.first[0]}`""")

    def opens(login):
        tables = {
            each
            for each in ("revoked", "granted", "direct")
            if database.execute(login, f"DO (SELECT 1 FROM {name}.{each})") == []
        }
        return tables, database.execute(login, "DO 1", name=None, bind_address="127.0.0.2") == []

    assert opens(app.first) == ({"revoked", "direct"}, True)
    with app.applier() as applier:
        app.apply(applier, *logins)
        assert LEFT_ALONE in applier.said and opens(app.first) == ({"revoked", "direct"}, False)
        before = app.writes()
        applier.passes()
        assert app.writes() == before
    with app.applier() as applier:
        for logins in ([app.first, app.original, app.original], [app.second]):
            app.apply(applier, *logins)
            assert app.accepted() == set(logins)
        applier.passes()
        assert opens(app.second) == ({"granted"}, False)
        database.admin(f"GRANT SELECT ON {name}.revoked TO {user}")
        applier.passes()
    assert opens(app.second) == ({"granted", "revoked"}, False)


@pytest.mark.parametrize(
    "change",
    [
        "REVOKE DELETE ON shop.* FROM {app}",
        "REVOKE DELETE ON shop.* FROM {login}",
        "ALTER USER {app} REQUIRE X509",
        "ALTER USER {login} WITH MAX_USER_CONNECTIONS 5",
        "DROP USER {app}",
    ],
)
def test_mariadb_login_that_differs_stays_as_it_is(change, released, database):
    app = new_tenant(database, keeps_user=False)
    database.admin(f"CREATE USER `{app.user}`@'127.0.0.2' IDENTIFIED BY '{ORIGINAL_PASSWORD}'")
    with app.applier(**released) as applier:
        app.rotate(applier, app.original, app.first)
    login = f"`{app.first[0]}`"
    database.admin(change.format(app=f"`{app.user}`", login=login))

    def state():
        shown = database.admin(f"SHOW GRANTS FOR {login}; SHOW CREATE USER {login}")
        return re.sub(r" (AS|BY PASSWORD) \S+", "", shown)

    before = state()
    for _ in range(2):
        with app.applier() as applier:
            app.apply(applier, app.first)
            assert LEFT_ALONE in applier.said and state() == before and app.accepted() == {app.first}


def test_mariadb_original_without_privileges_stops_rotations_until_it_has_them_again(released, database):
    app = rotated_by(released, database)
    database.admin(f"REVOKE ALL PRIVILEGES, GRANT OPTION FROM `{app.user}`")
    with app.applier() as applier:
        app.apply(applier, app.first)
        app.write(applier, app.first, app.first, app.second)
        applier.refuses("grant those of the current login to the original user")
        assert app.accepted() == {app.first}
        database.admin(f"GRANT ALL ON shop.* TO `{app.user}`")
        app.rotate(applier, app.first, app.second)
    assert app.accepted() == {app.second}


def test_mariadb_host_that_is_dropped_after_the_upgrade_admits_no_login(released, database):
    app = new_tenant(database, keeps_user=False)
    database.admin(f"""CREATE USER `{app.user}`@'127.0.0.2' IDENTIFIED BY 'of another team';
        GRANT SELECT ON shop.* TO `{app.user}`@'127.0.0.2'""")
    for program, old, new in ((released, app.original, app.first), ({}, app.first, app.second)):
        with app.applier(**program) as applier:
            app.rotate(applier, old, new)
    database.admin(f"DROP USER `{app.user}`@'127.0.0.2'")
    with app.applier() as applier:
        app.apply(applier, app.second)
    assert database.admin(f"SELECT host FROM mysql.user WHERE user = '{app.second[0]}'") == "%"
    assert app.accepted() == {app.second}


@pytest.fixture(params=["postgresql", "mysql"])
def either(request, postgresql, database):
    return postgresql if request.param == "postgresql" else database


def set_lock(app, is_locked):
    if isinstance(app.database, PostgreSQL):
        app.database.admin(f'ALTER ROLE "{app.user}" {"NOLOGIN" if is_locked else "LOGIN"}')
    else:
        app.database.admin(f"ALTER USER `{app.user}` ACCOUNT {'LOCK' if is_locked else 'UNLOCK'}")


@pytest.mark.parametrize("is_locked", [False, True])
def test_upgrade_from_0_8_0_writes_nothing_and_keeps_a_lock(is_locked, release_0_8_0, either):
    app = rotated_by(release_0_8_0, either)
    set_lock(app, is_locked)
    for program in (release_0_8_0, {}):
        before = app.writes()
        with app.applier(**program) as applier:
            app.write(applier, app.first)
            assert applier.call() == (503 if is_locked else 204) and "warning" not in applier.said
    assert app.writes() == before and app.accepted() == (set() if is_locked else {app.first})


def test_return_from_0_7_0_keeps_the_login_if_the_original_is_unlocked_in_between(released, either):
    app = rotated_by({}, either)
    with app.applier(**released) as applier:
        app.apply(applier, app.first)
    set_lock(app, False)
    with app.applier() as applier:
        app.apply(applier, app.first)
    assert app.accepted() == {app.first}


def test_redis_applier_loses_its_empty_password_and_goes_on(released, tmp_path):
    database = Redis(tmp_path, "app")
    variables = {**database.variables, "REDIS_USER": "app"}
    with database.running():
        database.admin("ACL SETUSER applier on > >own +acl|getuser +acl|setuser +acl|save +config|rewrite")
        for program, passwords in ((released, (ORIGINAL_PASSWORD, "first")), ({}, ("first", "second"))):
            assert database.admin("AUTH applier ''") == "OK"
            with without_sidecar("own", **variables, **program) as applier:
                for password in passwords:
                    applier.write(("", password), keys=("", "password"))
                    applier.passes()
    with database.running():
        assert database.admin("AUTH applier ''") != "OK"
        assert database.visit("app", "second") and not database.visit("app", "first")
