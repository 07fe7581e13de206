"""Follows the remedies of the applier, of doctor and of the manual that no other test types.

After each, the application's login must work, and the retired one and a stranger's must not.
"""

import copy
import re

import pytest

from .databases import ORIGINAL_PASSWORD, MariaDB, MySQL, PostgreSQL, Redis
from .imported_login import GENERATED, imported
from .probes_postgresql import rules
from .programs import until
from .tenants import OWN_PASSWORD, new_tenant, shared_server


def server_of(kind):
    @pytest.fixture(scope="module")
    def server(tmp_path_factory):
        with shared_server(kind, tmp_path_factory.mktemp("server")) as database:
            yield database

    return server


postgresql, mariadb, mysql, redis = map(server_of, (PostgreSQL, MariaDB, MySQL, Redis))
CASES = {
    "postgresql": [
        (
            "REVOKE ADMIN OPTION FOR {app} FROM {own} GRANTED BY master",
            "WITH ADMIN OPTION",
            "GRANT {app} TO {own} WITH ADMIN OPTION",
        ),
        ("ALTER ROLE {app} SUPERUSER", "SUPERUSER, or see", "ALTER ROLE {own} SUPERUSER"),
        ("ALTER ROLE {own} PASSWORD 'other'", "the password in its secret", "ALTER ROLE {own} PASSWORD '{password}'"),
        ("ALTER ROLE {own} CONNECTION LIMIT 0", "raise it", "ALTER ROLE {own} CONNECTION LIMIT 5"),
        ("CREATE ROLE {taken} LOGIN", "rename or drop it", "ALTER ROLE {taken} RENAME TO renamed"),
    ],
    "mariadb": [
        ("REVOKE SELECT ON mysql.* FROM {own}", "GRANT SELECT ON mysql.* TO", "GRANT SELECT ON mysql.* TO {own}"),
        ("ALTER USER {own} ACCOUNT LOCK", "use ALTER USER", "ALTER USER {own} ACCOUNT UNLOCK"),
        ("ALTER USER {app} REQUIRE X509", "needs no client certificate", "ALTER USER {app} REQUIRE NONE"),
        ("CREATE USER {taken} IDENTIFIED BY 'x'", "rename or drop it", "DROP USER {taken}"),
        (
            "INSTALL SONAME 'simple_password_check'",
            "set strict_password_validation=OFF",
            "SET GLOBAL strict_password_validation=OFF; UNINSTALL SONAME 'simple_password_check'",
        ),
    ],
    "redis": [
        ("ACL DELUSER {app}", "create that user", "ACL SETUSER {app} on ~* +@all"),
        ("ACL SETUSER {own} resetpass", "exists with the password", "ACL SETUSER {own} >{password}"),
    ],
}


def admits_only(app, login):
    return app.accepted() == {login} and not any(app.database.visit(user, "guessed") for user in (app.user, login[0]))


@pytest.mark.parametrize(
    ("server", "fault", "words", "remedy"),
    [pytest.param(server, *case, id=f"{server}: {case[1]}") for server, cases in CASES.items() for case in cases],
)
def test_hint_of_the_log_ends_the_refusal(server, fault, words, remedy, request):
    app = new_tenant(database := request.getfixturevalue(server))
    quoted = {"postgresql": '"{}"', "mariadb": "`{}`", "redis": "{}"}[server].format
    names = {"app": quoted(app.user), "taken": quoted(f"{app.user}_login_taken"), "own": app.own_user}
    database.admin(fault.format(**names))
    with app.applier() as applier:
        app.write(applier, app.original)
        applier.refuses(words)
        first, _, clean_up = remedy.format(password=OWN_PASSWORD, **names).partition("; ")
        database.admin(first)
        app.rotate(applier, app.original, app.first)
    database.admin(clean_up)
    assert admits_only(app, app.first)


@pytest.mark.parametrize(("rule", "words"), [("trust", "use scram-sha-256"), ("reject", "add a scram-sha-256 rule")])
def test_rule_that_the_log_asks_for_admits_the_logins(rule, words, postgresql):
    app = new_tenant(postgresql)
    own, members = f"host all {app.own_user} all scram-sha-256\n", f'host all +"{app.user}" all '
    with app.applier() as applier:
        app.write(applier, app.original)
        with rules(postgresql, own + members + rule):
            applier.refuses(words)
        with rules(postgresql, f"{own}{members}scram-sha-256\n{members}{rule}"):
            app.rotate(applier, app.original, app.first)
            assert admits_only(app, app.first)


@pytest.mark.parametrize("server", ["postgresql", "mariadb"])
def test_shorter_prefix_takes_the_place_of_one_whose_names_are_too_long(server, request):
    app = new_tenant(request.getfixturevalue(server))
    with app.applier() as applier:
        app.apply(applier, app.original)
        app.write(applier, app.original, app.original, app.login("x" * 80))
        applier.refuses("set ORIGINAL_USER and a shorter USER_PREFIX")
    app.first = f"{app.own_user[-3:]}_of_{server}_a", app.first[1]
    with app.applier(ORIGINAL_USER=app.user, USER_PREFIX=app.first[0][:-1]) as applier:
        app.rotate(applier, app.original, app.first)
    assert admits_only(app, app.first)


@pytest.mark.parametrize("server", ["postgresql", "mariadb"])
def test_lock_on_the_current_login_holds_while_the_applier_is_stopped(server, request):
    app = new_tenant(database := request.getfixturevalue(server))
    lock = {"postgresql": 'ALTER ROLE "{}" NOLOGIN', "mariadb": "ALTER USER `{}` ACCOUNT LOCK"}[server].format
    database.admin(lock(app.user))
    with app.applier() as applier:
        app.apply(applier, app.first)
    assert admits_only(app, app.first)
    database.admin(lock(app.first[0]))
    assert not app.accepted()


def test_corrected_value_follows_one_that_the_applier_refuses(postgresql):
    app = new_tenant(postgresql)
    mistakes = {
        "write another one": (app.first[0], ""),
        "without a line break": (app.first[0], "typed\n"),
        "change both": (app.user, "only the password"),
        "generate names that start with": ("another", app.first[1]),
    }
    with app.applier() as applier:
        app.apply(applier, app.original)
        for words, login in mistakes.items():
            app.write(applier, app.original, login, login)
            applier.refuses(words)
            assert admits_only(app, app.original)
        app.rotate(applier, app.original, app.first)
    assert admits_only(app, app.first)


def test_mariadb_is_given_a_user_name_an_object_and_no_account_with_a_host_name(mariadb):
    app = new_tenant(mariadb, keeps_user=True)
    mariadb.admin(f"""GRANT SELECT ON mysql.* TO {app.own_user}; GRANT ALL ON shop.* TO {app.own_user} WITH GRANT OPTION;
        CREATE USER `{app.user}`@'web.example' IDENTIFIED BY '{ORIGINAL_PASSWORD}'""")
    with app.applier(GRANTS="INSERT ON shop.visits; SELECT ON shop.later") as applier:
        app.write(applier, app.original)
        applier.refuses("generate the user name too")
        app.keeps_user = False
        app.first = app.login("a")
        app.write(applier, app.original)
        assert applier.call() == 503
        mariadb.admin(f"DROP USER `{app.user}`@'web.example'")
        applier.refuses("create the object")
        mariadb.admin("CREATE TABLE shop.later (id int)")
        app.rotate(applier, app.original, app.first)
    assert admits_only(app, app.first)


@pytest.mark.nightly
def test_mysql_gets_its_lock_back_and_a_new_term_for_an_expired_password(mysql):
    app = new_tenant(mysql)
    with app.applier() as applier:
        app.apply(applier, app.original)
        mysql.admin(f"ALTER USER `{app.user}` PASSWORD EXPIRE")
        applier.refuses("use ALTER USER")
        mysql.admin(f"ALTER USER `{app.user}` IDENTIFIED BY '{ORIGINAL_PASSWORD}'")
        applier.passes()
        name = re.findall(r"GET_LOCK\(('.*?')", (mysql.folder / "data/statements.log").read_text(errors="replace"))[-1]
        with mysql.connect(None) as other:
            other.cursor().execute(f"SELECT GET_LOCK({name}, 10)")
            applier.refuses("waiting: another session")
            mysql.admin(f"KILL {mysql.admin('SELECT ' + re.search(r'IS_USED_LOCK[^)]*.', applier.said)[0])}")
            app.rotate(applier, app.original, app.first)
    assert admits_only(app, app.first)


class Operator:
    """Reads what `safe` and the applier say about demo/db, and types the commands in it."""

    def __init__(self, store, app):
        self.store, self.app = store, app

    def advice(self, pattern):
        """Wait until doctor prints a command, and return its words."""
        found = until(
            lambda: re.search(f"safe ({pattern})", " ".join(self.store.safe("doctor").out.split())),
            lambda: self.store.safe("doctor").out,
        )
        return found[1].replace("NAME ", "demo/db ").split()

    def login(self):
        return self.app.user, self.store.held("db")["password"].decode()

    def check_logins(self):
        self.store.run("rollout", "status", "demo/db", "--wait")
        assert self.app.database.visit(*self.login()) and not self.app.database.visit(self.app.user, "guessed")


@pytest.mark.nightly
def test_commands_that_doctor_and_the_log_print_keep_the_login(redis, tmp_path):
    app = new_tenant(redis)
    with imported(app, tmp_path / "files", *GENERATED) as (store, applier):
        store.start_pod("web", SAFE_SECRETS="demo/db")
        operator = Operator(store, app)
        operator.check_logins()

        for remedy in (["rollback", "demo/db"], ["patch", "demo/db", *GENERATED]):
            refusals = applier.log.count("undo that with `safe rollback`")
            without_overlap = f"{{user: {app.user}, password: '{operator.login()[1]}'}}"
            declared = f"secrets: {{demo/db: {{fields: {without_overlap}}}}}"
            store.run("apply", "-f", "-", "--allow-suspicious", stdin=declared.encode())
            until(lambda: applier.log.count("undo that with `safe rollback`") > refusals)  # noqa: B023
            store.run(*remedy)
            operator.check_logins()

        store.run("revoke", "demo/db", "demo/applier")
        store.run("patch", "demo/db", "--field", "password", stdin=b"with a grant")
        store.run(*operator.advice("grant demo/db demo/applier"))
        operator.check_logins()

        for remedy in ("rollback demo/db", "patch demo/db --not-before never --expires never"):
            store.run("put", "demo/db", "--field", "user", *GENERATED, "--not-before", "2d", stdin=app.user.encode())
            store.run(*operator.advice(remedy))
            operator.check_logins()

        store.run("put", "demo/applier", stdin=b"replaced")
        redis.admin(f"ACL SETUSER {app.own_user} resetpass >replaced")
        store.run("rotate", "demo/db", "--now")
        operator.check_logins()
        assert not app.accepted() and not redis.visit(app.own_user, OWN_PASSWORD)

        store.end_workload("applier")
        store.run(*operator.advice("patch NAME --rotate-every never --applier never"))
        operator.check_logins()


def test_force_that_doctor_advises_restores_logins_while_one_redis_is_down(redis, tmp_path):
    app, other = new_tenant(redis), Redis(tmp_path, "app")
    hosts = ",".join(each.variables["REDIS_HOSTS"] for each in (redis, other))
    with imported(app, tmp_path / "files", *GENERATED, REDIS_HOSTS=hosts) as (store, _):
        operator = Operator(store, app)
        with other.running():
            twin = copy.copy(app)
            twin.database = other
            twin.create()
            store.start_pod("web", SAFE_SECRETS="demo/db")
            operator.check_logins()
        store.run("rotate", "demo/db", "--now")
        until(lambda: not redis.visit(*app.original))
        store.run(*operator.advice("rotate demo/db --force"))
        until(lambda: redis.visit(*operator.login()))
        with other.running():
            until(lambda: other.visit(*operator.login()) and not other.visit(*app.original))
