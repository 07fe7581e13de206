"""`safe-applier` on MySQL with one user, whose two passwords must serve a version's three values."""

import contextlib
import re
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from ..cluster.store_steps import scraped
from .databases import ORIGINAL_PASSWORD, MySQL, MySQL80
from .imported_login import GENERATED, imported, start_sidecar
from .programs import HOST, until
from .tenants import new_tenant, shared_server

STRICT = "--password-history=5", "--password-reuse-interval=30", "--password-require-current=ON"


@pytest.fixture(scope="module", params=[MySQL, pytest.param(MySQL80, marks=pytest.mark.nightly)])
def database(request, tmp_path_factory):
    with shared_server(request.param, tmp_path_factory.mktemp("server"), "--server-id=1", *STRICT) as server:
        yield server


@pytest.fixture
def app(database):
    return new_tenant(database)


def test_a_third_password_waits_and_ends_neither_of_the_two(app, database):
    a, b, c = app.original, app.first, app.second
    with app.applier() as applier:
        app.apply(applier, a)
        app.apply(applier, a, b, b)
        for logins in ((b, c, a), (a, b, c), (a, c, b)):  # a write, a rotation, and a canary that replaces another
            app.write(applier, *logins)
            applier.refuses("waiting: the user has room for two passwords", 425)
            assert app.accepted() == {a, b}
        database.admin(f"ALTER USER `{app.user}` DISCARD OLD PASSWORD")
        applier.refuses("waiting", 425)
        assert app.accepted() == {a, b}
        for logins in ((b, c, c), (c, a, a), (c, c, b), (app.third,)):
            app.apply(applier, *logins)
            assert app.accepted() == set(logins)


def test_new_applier_gives_a_restored_server_the_password_that_most_pods_have(app):
    a, b, c = app.first, app.second, app.third
    with app.applier() as applier:
        app.apply(applier, app.original)
    with app.applier() as applier:
        for logins in ((b, c, a), (a, b, c)):
            app.write(applier, *logins)
            applier.refuses("waiting", 425)
            assert b in app.accepted() and app.original not in app.accepted()


def test_appliers_that_add_the_same_password_at_once_keep_the_old_one(app, database):
    with app.applier() as one, app.applier() as other, ThreadPoolExecutor() as pool:
        for applier in (one, other):
            app.apply(applier, app.original)
            app.write(applier, app.original, app.original, app.first)
        failed = database.failed_logins()
        with database.connect(None) as backup:
            backup.cursor().execute("FLUSH TABLES WITH READ LOCK")
            calls = [pool.submit(applier.call) for applier in (one, other)]
            waiting = "SELECT 1 FROM information_schema.processlist WHERE user = '{}' AND state RLIKE 'lock'"
            until(lambda: len(database.execute(None, waiting.format(app.own_user))) == 2 or calls[0].done(), pause=0.02)
        assert {call.result() for call in calls} <= {204, 503}
        one.passes()
        assert database.failed_logins() == failed  # each applier tries the old password too
    assert app.accepted() == {app.original, app.first}


@pytest.mark.parametrize("is_overlap", [False, True])
def test_password_that_a_script_keeps_setting_locks_no_pod_out(is_overlap, app, database):
    logins = [app.first, app.second, app.second] if is_overlap else [app.second]
    with app.applier() as applier:
        app.rotate(applier, app.original, app.first)
    with app.applier() as applier:
        app.apply(applier, *logins)
        for _ in range(3):
            database.admin(
                f"ALTER USER `{app.user}` IDENTIFIED BY 'of the script' PASSWORD HISTORY 0 PASSWORD REUSE INTERVAL 0 DAY"
            )
            applier.refuses("conflict: the server has a new login", 409)
            assert app.accepted() == set(logins) and database.visit(app.user, "of the script") != is_overlap
    with app.applier() as restarted:
        app.apply(restarted, app.second)
    assert app.accepted() == {app.second} and not database.visit(app.user, "of the script")


@pytest.mark.parametrize("plugin", ["caching_sha2_password", "sha256_password"])
def test_account_keeps_its_plugin_and_no_login_of_the_applier_counts_against_it(plugin, app, database):
    database.admin(f"""DROP USER `{app.user}`; CREATE USER `{app.user}` IDENTIFIED WITH {plugin} BY '{ORIGINAL_PASSWORD}'
        WITH MAX_CONNECTIONS_PER_HOUR 9 FAILED_LOGIN_ATTEMPTS 1 PASSWORD_LOCK_TIME 1 COMMENT 'billing';
        GRANT ALL ON shop.* TO `{app.user}`""")
    with app.applier() as applier:
        app.write(applier, (app.user, "mistyped"))
        applier.refuses("takeover")
        app.rotate(applier, app.original, app.first)
        for _ in range(9):
            applier.passes()
    assert database.visit(*app.first)
    shown = database.admin(f"SHOW CREATE USER `{app.user}`")
    assert plugin in shown and "billing" in shown and "FAILED_LOGIN_ATTEMPTS 1" in shown


def test_statement_in_the_log_grants_the_right_to_an_applier_whose_name_needs_quotes(app, database):
    database.admin(f"REVOKE CREATE USER ON *.* FROM {app.own_user}; RENAME USER {app.own_user} TO `billing-applier`")
    app.own_user = "billing-applier"
    with app.applier() as applier:
        app.write(applier, app.original)
        applier.refuses("rights")
        database.admin(applier.said.rpartition("; ")[2])
        applier.passes()


def test_user_whose_second_password_is_anothers_is_not_taken_over(app, database):
    database.admin(f"ALTER USER `{app.user}` IDENTIFIED BY 'of the reports' RETAIN CURRENT PASSWORD")
    with app.applier() as applier:
        app.write(applier, app.original)
        applier.refuses("takeover: the server accepts an original login")
    assert database.visit(app.user, "of the reports")


def test_now_ends_a_leaked_password_while_the_user_is_locked_and_a_rotation_renews_an_expired_one(app, database):
    with app.applier() as applier:
        app.apply(applier, app.original)
        database.admin(f"ALTER USER `{app.user}` ACCOUNT LOCK")
        app.write(applier, app.first)
        applier.refuses("access: the original user is locked")
        database.admin(f"ALTER USER `{app.user}` ACCOUNT UNLOCK")
        assert app.accepted() == {app.first}
        database.admin(f"ALTER USER `{app.user}` PASSWORD EXPIRE")
        applier.refuses("its password has expired")
        app.apply(applier, app.first, app.first, app.second)
    assert app.accepted() == {app.first, app.second}


def test_secret_can_begin_to_generate_user_names(app, database):
    database.admin(
        f"GRANT SELECT ON mysql.* TO {app.own_user}; GRANT ALL ON shop.* TO {app.own_user} WITH GRANT OPTION"
    )
    with app.applier() as applier:
        app.apply(applier, app.original)
        app.apply(applier, app.original, app.first, app.first)
        old, app.keeps_user = app.first, False
        app.rotate(applier, old, new := app.login("d"))
    assert database.visit(*new) and not app.accepted()


@pytest.mark.nightly
def test_replica_follows_the_rotations_unless_it_has_the_applications_login(app, database, tmp_path):
    replica = type(database)(tmp_path, "other", ["--server-id=2", *STRICT])

    def control(statements):
        if isinstance(replica, MySQL80):
            statements = re.sub("(REPLICATION )?SOURCE", "MASTER", statements).replace("REPLICA", "SLAVE")
        replica.admin(statements)

    with replica.running(), app.applier() as applier:
        database.admin(
            f"CREATE USER replica IDENTIFIED BY 'r'; GRANT REPLICATION SLAVE ON *.* TO replica, `{app.user}`"
        )
        replica.admin(
            f"CREATE USER `{app.user}` IDENTIFIED BY '{ORIGINAL_PASSWORD}'; GRANT ALL ON shop.* TO `{app.user}`"
        )
        file, position = database.admin("SHOW BINARY LOGS").splitlines()[-1].split()[:2]
        source = f"SOURCE_HOST = '{HOST}', SOURCE_PORT = {database.port}, SOURCE_SSL = 1"
        control(f"CHANGE REPLICATION SOURCE TO {source}, SOURCE_LOG_FILE = '{file}', SOURCE_LOG_POS = {position}")
        control(f"START REPLICA USER = '{app.user}' PASSWORD = '{ORIGINAL_PASSWORD}'")
        until(lambda: "Binlog Dump" in database.admin("SHOW PROCESSLIST"))
        app.write(applier, app.original)
        applier.refuses("takeover: a replica")
        control("STOP REPLICA; START REPLICA USER = 'replica' PASSWORD = 'r'")
        until(lambda: applier.call() == 204)
        for logins in ([app.original, app.first, app.first], [app.first, app.second, app.second], [app.first]):
            app.apply(applier, *logins)
            everyone = app.original, app.first, app.second
            until(lambda: {each for each in everyone if replica.visit(*each)} == set(logins))  # noqa: B023


class Pod:
    """Logs in again and again with the password in its files."""

    def __init__(self, store, app):
        self.store, self.app, self.logins, self.failures = store, app, 0, 0

    def password(self):
        return self.store.held("db")["password"].decode()

    @contextlib.contextmanager
    def visiting(self):
        done = threading.Event()

        def visit():
            while not done.wait(0.1):
                self.logins += 1
                self.failures += not self.app.database.visit(self.app.user, self.password())

        with ThreadPoolExecutor() as pool:
            visits = pool.submit(visit)
            try:
                yield
            finally:
                done.set()
                visits.result()


def test_store_makes_room_for_a_second_change_within_the_overlap(app, database, tmp_path):
    with imported(app, tmp_path / "files", *GENERATED) as (store, applier):
        store.start_pod("web", SAFE_SECRETS="demo/db")
        store.run("rollout", "status", "demo/db", "--wait")
        pod = Pod(store, app)
        with pod.visiting():
            store.run("patch", "demo/db", "--field", "password", stdin=b"second")
            until(lambda: store.held("db")["password"] == b"second")
            store.run("patch", "demo/db", "--field", "password", stdin=b"third")
            until(lambda: "not applied: waiting" in applier.log)
            start_sidecar(store, applier)  # this pod's check has never passed
            doctor = until(lambda: "holds only two" in (said := store.safe("doctor")).out and said, lambda: applier.log)
            assert doctor.code == 0 and "--force" not in doctor.out + store.safe("rotate", "demo/db").err
            assert scraped(store)["raftsafe_appliers_failing"] == 0 and "unhealthy" not in store.run("sidecars")
            assert database.visit(*app.original) and store.held("db")["password"] == b"second"
            store.run("patch", "demo/db", "--overlap", "1s")
            until(lambda: set(map(store.held("db").get, ("password", "password.previous"))) == {b"third"})
            until(lambda: not database.visit(app.user, "second"))
    assert pod.logins and not pod.failures and not database.visit(*app.original)


def test_logins_recover_by_themselves_after_a_third_password_was_forced(app, database, tmp_path):
    with imported(app, tmp_path / "files", *GENERATED) as (store, applier):
        store.start_pod("web", SAFE_SECRETS="demo/db")
        store.run("rollout", "status", "demo/db", "--wait")
        store.run("patch", "demo/db", "--field", "password", stdin=b"second")
        until(lambda: store.held("db")["password"] == b"second")
        store.run("patch", "demo/db", "--field", "password", stdin=b"third")
        until(lambda: "not applied: waiting" in applier.log)
        store.run("rotate", "demo/db", "--force")
        until(lambda: database.visit(app.user, "third"), lambda: store.run("get", "demo/db"))
        store.run("rollout", "status", "demo/db", "--wait")
        assert store.held("db")["password"] == b"third"
        # The database accepts the password before the applier has finished its check and reported it.
        until(lambda: scraped(store)["raftsafe_appliers_failing"] == 0, lambda: applier.log)
    assert database.visit(app.user, "second") and not database.visit(*app.original)


def test_store_makes_room_for_a_change_that_cancels_the_first_canary_of_an_imported_password(app, database, tmp_path):
    with imported(app, tmp_path / "files", "--allow-suspicious") as (store, applier):  # it has no overlap yet
        put = "put", "demo/db", "--field", "user", *GENERATED
        store.run("patch", "demo/db", "--always-canary", "no")  # so that a plain put cancels the canary
        # The check never runs, so the canary lasts.
        store.start_pod("web", SAFE_SECRETS="demo/db", SAFE_VERIFY=f"{applier.verify} delay=250 within=300")
        pod = Pod(store, app)
        with pod.visiting():
            store.run(*put, "--canary", stdin=app.user.encode())
            until(lambda: pod.password() != ORIGINAL_PASSWORD, lambda: applier.log)
            tried = pod.password()
            store.run(*put, stdin=app.user.encode())
            until(lambda: pod.password() == ORIGINAL_PASSWORD, lambda: store.run("get", "demo/db"))
            assert database.visit(app.user, tried)
        store.end_workload("web")
        store.run("grant", "demo/db", "demo/api")
        store.start_pod("api", SAFE_SECRETS="demo/db")
        store.run("patch", "demo/db", "--overlap", "1s")
        until(lambda: not database.visit(app.user, tried) and not database.visit(*app.original))
        assert database.visit(app.user, store.held("db", "api")["password"].decode())
    assert pod.logins and not pod.failures
