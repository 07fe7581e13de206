"""The applier of 0.7.0 takes a login over, and this one takes its place with the same rights and variables."""

from __future__ import annotations

import pytest

from ..upgrade import builds
from .applier_process import without_sidecar
from .databases import ORIGINAL_PASSWORD, MariaDB, MySQL, PostgreSQL, PostgreSQL165, Redis
from .programs import until
from .tenants import new_tenant, shared_server


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    """The variables that select the old program."""
    try:
        source = builds.unpacked("ad9cab23", tmp_path_factory.mktemp("released") / "source")
    except builds.Missing as error:
        pytest.skip(str(error))
    return {"PYTHONPATH": source, "PYTHONSAFEPATH": 1}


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
def test_mariadb_logins_follow_the_original_and_lose_its_locked_host(has_rotated, released, database):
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
        assert "warning: the current login has a privilege that the next one will lack" in applier.said
        assert opens(app.first) == ({"granted", "direct"}, False)
        before = app.writes()
        applier.passes()
        assert app.writes() == before
    with app.applier() as applier:
        for logins in ([app.first, app.original, app.original], [app.second]):
            app.apply(applier, *logins)
            assert app.accepted() == set(logins)
    assert opens(app.second) == ({"granted"}, False)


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
