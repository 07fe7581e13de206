"""`safe-applier` with the PostgreSQL sample's set-up and a real store, also behind PgBouncer with Debian's lighttpd."""

import contextlib
import functools
import shutil
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest

from ...fakes.reserved_port import reserved_port
from .applier_process import listens, running, without_sidecar
from .postgresql_shop import EXAMPLES, UNPRIVILEGED, Shop, accepts, connect
from .programs import CACHE, HOST, PATH, need, serving, shell, until

# With server_lifetime = 0, each transaction logs in to PostgreSQL with the keys from its client's login.
PGBOUNCER = """
[databases]
shop = host={host} port={database_port} auth_user=postgres
[pgbouncer]
listen_addr = {host}
listen_port = {port}
unix_socket_dir =
auth_type = scram-sha-256
auth_file = /dev/null
pool_mode = transaction
server_lifetime = 0
query_wait_timeout = 5
"""
# A template for the sidecar. lighttpd looks up the visitor of each request in the database.
LIGHTTPD = """
server.bind = "%(host)s"
server.port = %(port)d
server.document-root = "%(folder)s"
server.pid-file = "%(folder)s/pid"
server.modules = ("mod_auth", "mod_authn_dbi")
auth.require = ("/" => ("method" => "basic", "realm" => "shop", "require" => "valid-user"))
auth.backend = "dbi"
auth.backend.dbi = (
  "dbtype" => "pgsql", "host" => "%(host)s", "port" => %(pooler_port)d, "dbname" => "shop",
  "username" => "{{ secret('db', 'user') }}", "password" => "{{ secret('db', 'password') }}",
  "sql" => "SELECT md5(name || ':shop:welcome') FROM visitors WHERE name = '?'",
)
"""


def apply(applier, *logins, password="password"):
    """Apply the previous, the current and the next login."""
    applier.write(*((f"shop_login_{login}", f"{password}-{login}") for login in logins))
    applier.passes()


def variables(port):
    return {"OWNER": "shop", "PGHOST": HOST, "PGPORT": port, "PGUSER": "applier", "PGDATABASE": "shop"}


@pytest.fixture
def database(tmp_path):
    """The port of a server that `admin`, who is no superuser, has prepared with setup.sql."""
    need("postgres", "pgbouncer", "lighttpd")
    port = reserved_port()
    run = functools.partial(shell, folder=tmp_path, PGHOST=HOST, PGPORT=port, PGDATABASE="postgres")
    run(" ".join([*UNPRIVILEGED, "initdb --no-sync -E UTF8 -U postgres data"]))
    (tmp_path / "data/pg_hba.conf").write_text("host all postgres,admin all trust\nhost all all all scram-sha-256\n")
    command = [*UNPRIVILEGED, shutil.which("postgres", path=PATH), "-FD", "data", "-k", "", "-h", HOST, "-p", str(port)]
    with serving(tmp_path, command, lambda: run("pg_isready", check=False).returncode == 0):
        run("psql -U postgres -c 'CREATE ROLE admin LOGIN CREATEROLE CREATEDB IN ROLE pg_signal_backend'")
        run('psql -U admin -v ON_ERROR_STOP=1 -f "$SETUP"', SETUP=EXAMPLES / "postgresql/setup.sql")
        run("psql -U admin -c \"ALTER ROLE applier PASSWORD 'own'\"")
        yield port
        run(" ".join([*UNPRIVILEGED, "pg_ctl stop --no-wait -m immediate -D data"]))
        until(lambda: not (tmp_path / "data/postmaster.pid").exists(), lambda: "PostgreSQL does not stop")


@pytest.fixture
def pooler(database, tmp_path_factory):
    port, folder = reserved_port(), tmp_path_factory.mktemp("pgbouncer")
    (folder / "ini").write_text(PGBOUNCER.format(host=HOST, port=port, database_port=database))
    with serving(folder, [*UNPRIVILEGED, shutil.which("pgbouncer", path=PATH), "ini"], lambda: listens(port)):
        yield port


@pytest.fixture
def applier(database):
    with without_sidecar("own", **variables(database)) as process:
        yield process


def test_client_of_pgbouncer_keeps_working_when_a_rotation_starts(applier, pooler):
    apply(applier, *"aaa")
    with connect(pooler, "shop_login_a", "password-a") as client:
        apply(applier, *"aab")
        for _ in range(3):
            assert client.execute("SELECT current_user").fetchone() == ("shop",)


def test_connections_of_a_retired_login_can_be_ended_by_its_name(applier, database):
    apply(applier, *"aaa")
    with contextlib.closing(connect(database, "shop_login_a", "password-a")), connect(database, "admin") as admin:
        apply(applier, *"bbb")
        assert not accepts(database, "shop_login_a", "password-a")
        end = "SELECT pg_terminate_backend(pid, 30000) FROM pg_stat_activity WHERE usename = 'shop_login_a'"
        assert admin.execute(end).fetchall() == [(True,)]
        applier.passes()
        assert admin.execute("SELECT to_regrole('shop_login_a')").fetchone() == (None,)


def test_existing_role_is_enabled_again_and_gets_a_changed_password(applier, database):
    apply(applier, *"aaa")
    with connect(database, "shop_login_a", "password-a"):
        apply(applier, *"bbb")
        apply(applier, *"baa", password="new")
    assert accepts(database, "shop_login_a", "new-a") and accepts(database, "shop_login_b", "new-b")
    assert not accepts(database, "shop_login_b", "password-b")


def test_applier_runs_no_function_of_the_application(applier, database):
    apply(applier, *"aaa")
    with connect(database, "shop_login_a", "password-a") as application:
        for function in ("starts_with(name, text)", "current_database()"):
            application.execute(
                f"CREATE FUNCTION {function} RETURNS bool LANGUAGE plpgsql AS $$BEGIN RAISE 'ran'; END$$"
            )
        application.execute("ALTER DATABASE shop SET search_path = public, pg_catalog")
    apply(applier, *"bbb")
    assert accepts(database, "shop_login_b", "password-b")


def test_role_that_cannot_be_retired_keeps_no_other_valid(applier, database):
    apply(applier, *"bbb")
    with connect(database, "admin") as admin:
        admin.execute("CREATE ROLE shop_login_a LOGIN")
    applier.write(("shop_login_c", "password-c"))
    applier.refuses("rights: the applier may not retire a role")
    assert not accepts(database, "shop_login_b", "password-b")


@pytest.fixture
def shop(database, tmp_path):
    secrets = tmp_path / "secrets"
    with Shop() as store, running(secrets, **variables(database)) as applier:
        store.declare_secrets()
        secrets.symlink_to(store.start_pod("applier", SAFE_SECRETS="demo/db,demo/applier", SAFE_VERIFY=applier.verify))
        yield store


@pytest.fixture
def visit(shop, database, pooler, tmp_path_factory):
    """Start lighttpd, and return a function that requests a page and returns the status."""
    port, folder = reserved_port(), tmp_path_factory.mktemp("lighttpd")
    with connect(database, "admin") as admin:
        admin.execute("SET ROLE shop; CREATE TABLE visitors AS SELECT 'guest' AS name")
    (folder / "page").write_text("hello")
    (folder / "j2").write_text(LIGHTTPD % {"host": HOST, "port": port, "pooler_port": pooler, "folder": folder})
    settings = {"SAFE_RENDER": f"conf=template:{folder}/j2", "SAFE_NOTIFY": f"signal USR1 {folder}/pid"}
    mount = shop.start_pod("web", SAFE_SECRETS="demo/db", **settings)
    command = ["lighttpd", "-D", "-f", str(mount / "conf"), "-m", str(CACHE / "debian/usr/lib/lighttpd")]
    client = httpx.Client(auth=("guest", "welcome"), headers={"Connection": "close"}, timeout=30, trust_env=False)
    with client, serving(folder, command, lambda: listens(port)):
        yield lambda: client.get(f"http://{HOST}:{port}/page").status_code


def test_lighttpd_behind_pgbouncer_fails_no_request_during_rotations(shop, visit, database):
    statuses, done = Counter(), threading.Event()

    def keep_visiting():
        while not done.wait(0.1):
            statuses[visit()] += 1

    with ThreadPoolExecutor() as pool:
        visits = pool.submit(keep_visiting)
        try:
            assert not accepts(database, *shop.rotate())
            shop.kill(shop.leader())
            assert not accepts(database, *shop.rotate())
        finally:
            done.set()
        visits.result()
    print(f"requests by status: {dict(statuses)}")
    assert statuses.keys() == {200}
    assert not accepts(database, *shop.rotate("--now"))
    until(lambda: visit() == 200, lambda: "lighttpd does not use the new login")


def test_lost_login_is_repaired_without_a_new_version(shop, database):
    """The sidecar calls the applier again after a minute."""
    shop.run("rollout", "status", "demo/db", "--wait")
    user, password = (shop.held("db", "applier")[field].decode() for field in ("user", "password"))
    with connect(database, "postgres") as superuser:
        superuser.execute(f'DROP ROLE "{user}"')
    assert not accepts(database, user, password)
    until(lambda: accepts(database, user, password), lambda: "the login is not repaired", pause=2)


def test_existing_member_of_the_owner_is_taken_over(applier, database):
    with connect(database, "admin") as admin:
        admin.execute("CREATE ROLE app LOGIN PASSWORD 'old' IN ROLE shop; GRANT app TO applier WITH ADMIN TRUE")
    apply(applier, *"aaa")
    assert accepts(database, "app", "old")
    with without_sidecar("own", ORIGINAL_USER="app", **variables(database)) as restarted:
        apply(restarted, *"aaa")
        apply(restarted, *"bbb")
    assert accepts(database, "shop_login_b", "password-b") and not accepts(database, "app", "old")
