"""`safe-applier` on a PostgreSQL server whose administrator is no superuser, unless a test says otherwise."""

import psycopg
import pytest

from .databases import ORIGINAL_PASSWORD, PostgreSQL
from .postgresql_shop import accepts, connect
from .programs import HOST, ROOT, blocks, until
from .tenants import OWN_PASSWORD, PostgreSQLTenant, new_tenant, shared_server


@pytest.fixture(scope="module")
def database(tmp_path_factory):
    with shared_server(PostgreSQL, tmp_path_factory.mktemp("server")) as server:
        yield server


@pytest.fixture
def app(database):
    return new_tenant(database)


def take_over(app, client):
    """Run the script that the guide of 0.6.0 used."""
    app.database.run(
        f'{client} --set original="$ORIGINAL" --set applier={app.own_user} <"$SCRIPT"',
        ORIGINAL=app.user,
        SCRIPT=ROOT / "docs/examples/postgresql/take-over.sql",
    )
    app.database.admin(f"ALTER ROLE {app.own_user} PASSWORD '{OWN_PASSWORD}'")


@pytest.mark.parametrize("cure", ["grant", "skip"])
def test_privileged_setting_is_refused_at_the_takeover_and_has_two_cures(cure, app, database):
    name = "log_min_duration_statement"
    database.admin(f'ALTER ROLE "{app.user}" SET {name} = 500')
    grant = f'GRANT SET ON PARAMETER {name} TO "{app.own_user}"'
    with app.applier() as applier:
        app.write(applier, app.original)
        applier.refuses(f"{grant}, or do without it: SKIP_SETTINGS={name}")
    assert database.admin(f"SELECT count(*) FROM pg_roles WHERE starts_with(rolname, '{app.user}_')") == "0"
    if cure == "grant":
        database.admin(grant)
    with app.applier(SKIP_SETTINGS=name if cure == "skip" else "") as applier:
        app.rotate(applier, app.original, app.first)
    with connect(database.port, *app.first) as db:
        assert db.execute(f"SHOW {name}").fetchone() == ("500ms" if cure == "grant" else "-1",)


@pytest.mark.parametrize("attributes", ["CREATEROLE CREATEDB", "CREATEDB"], ids=["administrator", "platform's"])
def test_role_that_the_administrator_cannot_grant_is_replaced_as_the_manual_says(attributes, database):
    app = PostgreSQLTenant(database)
    name, owner = f"db_{app.own_user}", f"owner_{app.own_user}"
    database.admin(f"""CREATE ROLE "{app.user}" LOGIN {attributes} PASSWORD '{ORIGINAL_PASSWORD}';
        CREATE DATABASE {name} OWNER "{app.user}" """)
    administrator = app.user if "CREATEROLE" in attributes else "master"

    def run(user, statements):
        for word, ours in {"applier": app.own_user, "shop": owner, "postgres": f'"{app.user}"'}.items():
            statements = statements.replace(word, ours)
        database.run(f'echo "$SQL" | {database.client} -U "{user}" -d {name}', SQL=statements)

    run(app.user, "CREATE SCHEMA sales; CREATE TABLE sales.orders (id serial)")
    with pytest.raises(AssertionError, match="You cannot grant this role"):
        take_over(app, f'{database.client} -U "{administrator}" -d {name}')
    as_administrator, as_application = blocks("reference/appliers.md", "The application is the administrator")
    run(administrator, as_administrator)
    database.admin(f"ALTER ROLE {app.own_user} PASSWORD '{OWN_PASSWORD}'")
    with app.applier(PGDATABASE=name) as applier:
        app.write(applier, app.original)
        applier.refuses('"The application is the administrator" in docs/reference/appliers.md')
    run(app.user, as_application)
    new = f"{owner}_login_a", "new"
    with app.applier(PGDATABASE=name, ORIGINAL_USER=app.user, OWNER=owner, KEEP_ORIGINAL="true") as applier:
        app.rotate(applier, app.original, new)
        for login in (new, app.original):
            with connect(database.port, *login, name) as db:
                db.execute("INSERT INTO sales.orders DEFAULT VALUES; ALTER TABLE sales.orders ADD IF NOT EXISTS a text")
        run(app.user, "ALTER ROLE CURRENT_USER PASSWORD 'known only to people'")
        applier.passes()


def test_original_superuser_loses_its_password_once_and_keeps_its_socket(database):
    app = PostgreSQLTenant(database)
    database.admin(f"""CREATE ROLE "{app.user}" LOGIN SUPERUSER PASSWORD '{ORIGINAL_PASSWORD}';
        ALTER ROLE "{app.user}" SET search_path = sales""")
    take_over(app, database.client)
    with app.applier() as applier:
        app.write(applier, app.original)
        applier.refuses("a generated user may not connect to the database")  # being a superuser is not inherited
        database.admin(f'GRANT CONNECT ON DATABASE shop TO "{app.user}"')
        app.rotate(applier, app.original, app.first)
        before = app.writes()
        applier.passes()
    assert app.writes() == before and app.accepted() == {app.first}
    assert database.run(f"{database.client} -U {app.user} -c 'SELECT 1'").stdout == "1\n"


def test_rule_that_admits_only_the_original_is_found_at_the_takeover(app, database):
    rules = database.folder / "data/pg_hba.conf"
    admitted = f'host all "{app.user}",{app.own_user} all scram-sha-256\nhost all +"{app.user}" all reject\n'
    loaded = database.admin("SELECT pg_conf_load_time()")
    rules.write_text(admitted + rules.read_text())
    database.admin("SELECT pg_reload_conf()")
    until(lambda: database.admin("SELECT pg_conf_load_time()") != loaded)
    with app.applier() as applier:
        app.write(applier, app.original)
        for _ in range(2):
            applier.refuses("access: pg_hba.conf does not admit a generated user")


def test_role_that_has_the_prefix_by_chance_is_neither_retired_nor_a_proof(app, database):
    other = f"{app.user}_login_service"
    app.master(f"""CREATE ROLE "{other}" LOGIN PASSWORD 'x'; GRANT "{other}" TO {app.own_user} WITH ADMIN OPTION""")
    before = app.writes()
    with app.applier() as applier:
        app.write(applier, app.original)
        applier.refuses("takeover: a user that no applier has created")
        app.write(applier, app.first)
        applier.refuses("takeover: the server accepts an original login")
        assert app.writes() == before
        app.master(f'ALTER ROLE "{other}" NOLOGIN')
        app.rotate(applier, app.original, app.first)
    assert database.admin(f"SELECT count(*) FROM pg_roles WHERE rolname = '{other}'") == "1"


def test_server_without_tls_is_named(app):
    with app.applier(PGSSLMODE="require") as applier:
        app.write(applier, app.original)
        applier.refuses("tls: TLS is demanded, and the server offers none")


def test_snapshot_with_a_login_from_before_the_pod_started_is_repaired(app, database):
    with app.applier() as applier:
        app.rotate(applier, app.original, app.first)
        with connect(database.port, *app.first):
            app.rotate(applier, app.first, app.second)
    # The role keeps its OID, as in a snapshot.
    database.admin(f'ALTER ROLE "{app.first[0]}" RENAME TO hidden')
    with app.applier() as applier:
        app.apply(applier, app.second)
        database.admin(f'ALTER ROLE hidden RENAME TO "{app.first[0]}"')
        app.restore(lost=app.second, regained=(app.first[0], "old"))
        applier.passes()
    assert app.accepted() == {app.second} and not accepts(database.port, app.first[0], "old")


def test_retired_role_that_has_a_privilege_causes_no_statement(app, database):
    with app.applier() as applier:
        app.rotate(applier, app.original, app.first)
        database.admin(f'GRANT USAGE ON SCHEMA sales TO "{app.first[0]}"')
        app.apply(applier, app.second)
        before = app.writes()
        applier.passes()
    assert app.writes() == before and app.accepted() == {app.second}


def test_standby_with_the_applications_login_is_refused(app, database):
    database.admin(f'ALTER ROLE "{app.user}" REPLICATION')
    options = {"host": HOST, "port": database.port, "user": app.user, "password": ORIGINAL_PASSWORD}
    with app.applier() as applier, psycopg.connect(replication="true", **options):
        app.write(applier, app.original)
        applier.refuses("takeover: a replica")


def test_password_that_a_script_sets_again_does_not_open_the_retired_original(app, database):
    with app.applier() as applier:
        app.rotate(applier, app.original, app.first)
    database.admin(f"""ALTER ROLE "{app.user}" LOGIN PASSWORD '{ORIGINAL_PASSWORD}'""")
    assert app.accepted() == {app.first}


def test_now_ends_the_leaked_logins_while_the_original_is_locked(app, database):
    with app.applier() as applier:
        app.apply(applier, app.original)
        app.apply(applier, app.original, app.first, app.first)
        database.admin(f'ALTER ROLE "{app.user}" NOLOGIN')
        app.write(applier, app.second)
        applier.refuses("access: the original user is locked")
        database.admin(f'ALTER ROLE "{app.user}" LOGIN')
        assert not app.accepted()
        applier.passes()
    assert app.accepted() == {app.second}
