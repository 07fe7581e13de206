"""What applications and their administrators do in PostgreSQL. Each probe leaves the login working."""

import contextlib
import re
import threading

import psycopg

from .databases import PostgreSQL
from .postgresql_shop import connect
from .probes import Probes, Subject, once_admitted
from .programs import HOST, until

PROBES = Probes()
probe = PROBES.add
OLD = "The session acts as the generated user after `DISCARD ALL`, and always on 16.5 and 17.1"
OWNERS = "SELECT DISTINCT relowner = '{app}'::regrole FROM pg_class WHERE relnamespace = 'public'::regnamespace"


def prepare(it: Subject) -> None:
    it.database.execute(None, it.fill("CREATE DATABASE {db} OWNER {app}"))
    it.admin("ALTER ROLE {app} RESET ALL", "CREATE ROLE reader_{db}")
    it.must("CREATE TABLE orders (id serial PRIMARY KEY); INSERT INTO orders DEFAULT VALUES")


def tool(it: Subject, command: str) -> tuple[int, str]:
    """Return the exit code and the output, without the names."""
    login = {"PGUSER": it.login[0], "PGPASSWORD": it.login[1], "PGDATABASE": it.name}
    done = it.database.run(
        f'PATH="{it.database.programs}:$PATH"; {command}', check=False, PGHOST=HOST, PGPORT=it.database.port, **login
    )
    text = re.sub(r"\\(un)?restrict \w+", "", done.stdout)
    return done.returncode, text.replace(it.tenant.user, "app").replace(it.name, "db")


@contextlib.contextmanager
def rules(database: PostgreSQL, first: str):
    file = database.folder / "data/pg_hba.conf"
    before = file.read_text()

    def load(text: str) -> None:
        loaded = database.execute(None, "SELECT pg_conf_load_time()")
        file.write_text(text)
        until(lambda: database.execute(None, "SELECT pg_reload_conf()", "SELECT pg_conf_load_time()") != loaded)

    load(f"{first}\n{before}")
    yield
    load(before)


# -- migrations --------------------------------------------------------------------------------------------------------


@probe()
def alter_and_drop_what_an_earlier_login_has_created(it):
    it.must(
        "CREATE SCHEMA more; CREATE TYPE more.size AS ENUM ('s'); CREATE TABLE items (id serial, size more.size)",
        "CREATE VIEW small AS TABLE items; CREATE MATERIALIZED VIEW kept AS TABLE items; SELECT lo_create(7)",
        "CREATE FUNCTION one() RETURNS int SECURITY DEFINER RETURN 1; ALTER TABLE orders ADD note text",
    )
    it.rotate()
    return it.admin(OWNERS), it.run(
        "ALTER TYPE more.size ADD VALUE 'm'; CREATE INDEX ON items (id); INSERT INTO items DEFAULT VALUES",
        "REFRESH MATERIALIZED VIEW kept; CREATE OR REPLACE FUNCTION one() RETURNS int RETURN 2; SELECT lo_unlink(7)",
        "VACUUM items",
        "DROP VIEW small; DROP SCHEMA more CASCADE",
    )


@probe(OLD)
def use_a_schema_and_a_policy_that_go_by_the_current_user(it):
    it.admin(
        "CREATE SCHEMA AUTHORIZATION {app}; CREATE TABLE {app}.notes (author text); GRANT ALL ON {app}.notes TO {app}",
        f"INSERT INTO {{app}}.notes VALUES ('{it.tenant.user}'), ('other')",
        "ALTER TABLE {app}.notes ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON {app}.notes USING (author = user)",
    )
    found = [it.run(*reset, "SELECT count(*) FROM notes") for reset in ([], ["DISCARD ALL"])]
    it.admin("DROP SCHEMA {app} CASCADE")
    return found


@probe(OLD)
def create_a_database_for_tests(it):
    it.admin("ALTER ROLE {app} CREATEDB")
    return it.run("CREATE DATABASE test_{db}", "DROP DATABASE test_{db}")


def _default_privileges_apply(it, *first):
    it.admin("ALTER DEFAULT PRIVILEGES FOR ROLE {app} GRANT SELECT ON TABLES TO reader_{db}")
    it.must(*first, "CREATE TABLE fresh ()")
    found = it.admin(OWNERS), it.admin("SELECT has_table_privilege('reader_{db}', 'fresh', 'SELECT')")
    it.admin("DROP TABLE fresh", "ALTER DEFAULT PRIVILEGES FOR ROLE {app} REVOKE SELECT ON TABLES FROM reader_{db}")
    return found


@probe(OLD)
def create_a_table_that_another_role_reads(it):
    return _default_privileges_apply(it)


@probe("After `SET ROLE NONE`, the session acts as the generated user")
def create_a_table_after_set_role_none(it):
    return _default_privileges_apply(it, "SET ROLE NONE")


@probe()
def use_a_table_from_set_role_none_or_discard_all_in_another_database_after_a_rotation(it):
    it.admin("CREATE DATABASE other_{db} OWNER {app}")
    other = {"name": f"other_{it.name}"}
    it.run("SET ROLE NONE", "CREATE TABLE a (id serial)", "DISCARD ALL", "CREATE TABLE b ()", **other)
    it.rotate()
    return it.run("INSERT INTO a DEFAULT VALUES; ALTER TABLE b ADD c int", OWNERS, **other)


@probe()
def switch_to_a_role_of_the_original_and_back(it):
    it.admin("GRANT reader_{db} TO {app}")
    return it.run("SET ROLE reader_{db}", "RESET ROLE", "SELECT count(*) FROM orders")


# -- dump tools, pools and jobs ----------------------------------------------------------------------------------------


@probe()
def dump_and_restore(it):
    restored = tool(it, "pg_dump -Fc -t orders | pg_restore --clean --exit-on-error -d $PGDATABASE")
    dump = tool(it, "pg_dump -t orders")
    assert restored[0] == dump[0] == 0
    return dump


@probe()
def query_after_a_pool_has_reset_the_session(it):
    resets = "DISCARD ALL", "RESET ALL", "SET SESSION AUTHORIZATION DEFAULT; RESET ALL", "SET ROLE NONE"
    return [
        it.run(reset, "CREATE TEMP TABLE t AS TABLE orders; LISTEN news", "SELECT count(*) FROM t") for reset in resets
    ]


@probe()
def cancel_a_query_with_the_driver(it):
    with connect(it.database.port, *it.login, it.name) as db:
        is_asleep = f"SELECT 1 FROM pg_stat_activity WHERE pid = {db.info.backend_pid} AND wait_event = 'PgSleep'"
        threading.Thread(target=lambda: (until(lambda: it.admin(is_asleep)), db.cancel())).start()
        with contextlib.suppress(psycopg.errors.QueryCanceled):
            return db.execute("SELECT pg_sleep(100)").fetchall()
    return "cancelled"


@probe()
def run_a_job_as_the_original_without_a_password(it):
    """pg_cron, TimescaleDB and cron on the server's socket all need LOGIN."""
    return it.database.run(f"{it.database.client} -U {it.tenant.user} -d {it.name} -c 'TABLE orders'").stdout


@probe("The application cannot see or end all of its own sessions")
def see_and_cancel_its_other_session(it):
    port = it.database.port
    with it.overlap() as old, connect(port, *old, it.name) as earlier, connect(port, *it.login, it.name) as other:
        pids = other.info.backend_pid, earlier.info.backend_pid
        queries = "SELECT state FROM pg_stat_activity WHERE pid = %d", "SELECT pg_cancel_backend(%d)"
        return [it.run(query % pid) for query in queries for pid in pids]


@probe()
def cancel_its_other_session_as_the_manual_says(it):
    with connect(it.database.port, *it.login, it.name) as other:
        return it.run("SET ROLE NONE", f"SELECT pg_cancel_backend({other.info.backend_pid})")


@probe("The session has another user name")
def use_the_session_user(it):
    return it.run("SELECT session_user = current_user"), it.run("SET SESSION AUTHORIZATION {app}")


@probe("The session has another user name")
def give_a_table_to_its_user_name(it):
    return it.run("CREATE TEMP TABLE mine ()", "ALTER TABLE mine OWNER TO {login}")


@probe()
def give_a_table_to_itself_as_the_manual_says(it):
    return it.run("CREATE TEMP TABLE mine ()", "ALTER TABLE mine OWNER TO current_user")


def _replicates(it):
    it.change("ALTER ROLE {app} REPLICATION")
    code, _ = tool(it, "psql replication=database -c IDENTIFY_SYSTEM")
    it.change("ALTER ROLE {app} NOREPLICATION")
    return code, tool(it, "psql replication=database -c IDENTIFY_SYSTEM")[0]


@probe("The applier copies only the privileges and settings that it may grant")
def replicate(it):
    return _replicates(it)


@probe()
def replicate_once_the_applier_may(it):
    it.admin("ALTER ROLE {applier} REPLICATION")
    return _replicates(it)


# -- administrators ----------------------------------------------------------------------------------------------------


@probe()
def grant_and_revoke(it):
    it.admin("CREATE TABLE prices (); GRANT SELECT ON prices TO {app}")
    granted = it.run("TABLE prices")
    it.rotate()
    lasts = it.run("TABLE prices")
    it.admin("REVOKE ALL ON prices FROM {app}")
    found = granted, lasts, it.run("TABLE prices")
    it.admin("DROP TABLE prices")
    return found


@probe()
def revoke_connect(it):
    it.admin("REVOKE CONNECT ON DATABASE {db} FROM PUBLIC")
    hardened = it.works()
    it.admin("REVOKE CONNECT ON DATABASE {db} FROM {app}")
    found = hardened, it.works()
    it.admin("GRANT CONNECT ON DATABASE {db} TO {app}")
    return found


@probe()
def set_and_reset_settings(it):
    names = "statement_timeout", "application_name", "search_path", "datestyle", "temp_tablespaces"
    query = f"SELECT {', '.join(f'current_setting({name!r})' for name in names)}"
    it.change(
        "ALTER ROLE {app} SET statement_timeout = 12345; ALTER ROLE {app} SET temp_tablespaces = ''",
        "ALTER ROLE {app} SET application_name = 'it''s; a \\ %s'",
        """ALTER ROLE {app} IN DATABASE {db} SET search_path = "$user", "A, ""b", c""",
        "ALTER ROLE {app} IN DATABASE {db} SET datestyle = 'German, DMY'",
    )
    found = [it.run(query), it.run(query, name="shop")]
    it.rotate()
    before = it.tenant.writes()
    it.check()
    found += [it.run(query), it.tenant.writes() == before]
    it.change("ALTER ROLE {app} RESET ALL; ALTER ROLE {app} IN DATABASE {db} RESET ALL")
    return [*found, it.run(query)]


@probe()
def lock_expire_and_lift_that(it):
    found = []
    for closing, opening in (
        ("NOLOGIN", "LOGIN"),
        ("VALID UNTIL '2001-01-01'", "VALID UNTIL '2200-01-01'"),
        ("VALID UNTIL '-infinity'", "VALID UNTIL 'infinity'"),
        ("CONNECTION LIMIT 0", "CONNECTION LIMIT -1"),
    ):
        for options in (closing, opening):
            it.change(f"ALTER ROLE {{app}} {options}")
            found.append(it.works())
    return found


@probe()
def keep_an_expiry_and_a_limit_through_a_rotation(it):
    it.change("ALTER ROLE {app} VALID UNTIL '2200-01-01' CONNECTION LIMIT 1")
    with once_admitted(lambda: connect(it.database.port, *it.login, it.name), psycopg.OperationalError):
        is_full = not it.works()
        it.rotate()
    found = it.admin("SELECT rolvaliduntil, rolconnlimit FROM pg_roles WHERE oid = '{login}'::regrole")
    it.change("ALTER ROLE {app} VALID UNTIL 'infinity' CONNECTION LIMIT -1")
    return is_full, found


@probe("A connection limit counts each login by itself")
def exceed_a_limit_during_the_overlap(it):
    with it.overlap() as old, connect(it.database.port, *old, it.name):
        it.change("ALTER ROLE {app} CONNECTION LIMIT 1")
        found = it.is_admitted_soon()
        it.change("ALTER ROLE {app} CONNECTION LIMIT -1")
    return found


@probe("A change to the original takes up to a minute")
def lock_at_once(it):
    it.admin("ALTER ROLE {app} NOLOGIN")
    found = it.works()
    it.change("ALTER ROLE {app} LOGIN")
    return found


@probe("A change to a generated user does not last")
def lock_the_login(it):
    it.change("ALTER ROLE {login} NOLOGIN")
    found = it.works()
    it.change("ALTER ROLE {login} LOGIN")
    return found


@probe("A line of `pg_hba.conf` that names the original does not apply")
def reject_the_original(it):
    with rules(it.database, it.fill("host {db} {app} all reject")):
        return it.works()


@probe()
def reject_the_original_as_the_manual_says(it):
    with rules(it.database, it.fill("host {db} +{app} all reject")):
        return it.works()


@probe("A password that you set by hand does not last")
def set_a_password(it):
    it.change("ALTER ROLE {app} PASSWORD 'by hand'")
    return it.works(login=(it.tenant.user, "by hand"))
