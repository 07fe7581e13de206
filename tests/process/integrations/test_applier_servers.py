"""What `safe-applier` does on every kind of server. The tests of a kind share one server, as applications do."""

import contextlib
import re
from urllib.parse import quote

import pytest
import trustme

from ...fakes.reserved_port import reserved_port
from .applier_process import listens
from .databases import ORIGINAL_PASSWORD, MariaDB, MySQL, PostgreSQL, Redis
from .programs import HOST, ROOT, until
from .tenants import OWN_PASSWORD, new_tenant, shared_server


def tls_options(kind, folder, tls_port):
    """Give the server a certificate for its IP address from a private CA, which is ca.pem."""
    authority = trustme.CA(key_type=trustme.KeyType.RSA)
    authority.cert_pem.write_to_path(folder / "ca.pem")
    trustme.CA().cert_pem.write_to_path(folder / "other-ca.pem")
    both = folder / "server.pem"
    authority.issue_cert(HOST, key_type=trustme.KeyType.RSA).private_key_and_cert_chain_pem.write_to_path(both)
    both.chmod(0o600)
    if kind is PostgreSQL:
        return ["--ssl=on", f"--ssl_cert_file={both}", f"--ssl_key_file={both}"]
    if kind is Redis:
        files = ["--tls-cert-file", str(both), "--tls-key-file", str(both)]
        return ["--tls-port", str(tls_port), "--tls-auth-clients", "no", *files]
    return [f"--ssl-cert={both}", f"--ssl-key={both}"]


@pytest.fixture(scope="module", params=[PostgreSQL, MySQL, MariaDB, Redis], ids=lambda kind: kind.__name__)
def database(request, tmp_path_factory):
    folder, tls_port = tmp_path_factory.mktemp("server"), reserved_port()
    with shared_server(request.param, folder, *tls_options(request.param, folder, tls_port)) as server:
        server.tls_port = tls_port
        yield server


@pytest.fixture
def app(database):
    return new_tenant(database)


def only(database, *kinds):
    return isinstance(database, kinds)


def test_takeover_needs_only_the_address_and_each_step_has_exactly_its_logins(app, database):
    neighbour, failed = new_tenant(database), database.failed_logins()
    old, new = app.original, app.first
    with app.applier() as applier:
        app.rotate(applier, old, app.third)
        assert database.failed_logins() == failed
        for logins in ([old], [old, old, new], [old, new, new], [new], [new, new, app.second], [app.second]):
            app.apply(applier, *logins)
            assert app.accepted() == set(logins)
        assert applier.recheck == "60"
    assert neighbour.accepted() == {neighbour.original}
    assert not any(b"%s \xc3\xa9" in log.read_bytes() for log in database.folder.rglob("*.log"))


def test_check_that_finds_nothing_wrong_writes_nothing_and_fails_no_login(app, database):
    at_start = app.writes()
    with app.applier() as applier:
        app.rotate(applier, app.original, app.first)
        app.apply(applier, app.first, app.first, app.second)
        before = app.writes(), database.failed_logins()
        applier.passes()
        assert applier.said == ""
    with app.applier() as restarted:
        app.apply(restarted, app.first, app.first, app.second)
    assert (app.writes(), database.failed_logins()) == before
    assert before[0] != at_start


def test_nothing_changes_until_the_secret_holds_the_login_that_the_application_uses(app, database):
    before = app.writes()
    with app.applier() as applier:
        invented = app.first if app.keeps_user else (app.first[0], ORIGINAL_PASSWORD)
        url = f"db://{app.user}:{quote(ORIGINAL_PASSWORD, safe='')}@database/shop"
        for login, fixed in ((invented, {"username": app.user}), (app.first, {"DATABASE_URL": url})):
            app.write(applier, login, **({} if app.keeps_user and "username" in fixed else fixed))
            applier.refuses("takeover: the server accepts an original login")
        app.write(applier, (app.user, "mistyped"))
        applier.refuses("takeover: the server")
        app.write(applier, app.original, DATABASE_URL=url)
        applier.refuses("takeover: DATABASE_URL would keep the original login")
        assert app.writes() == before and app.accepted() == {app.original}
        app.apply(applier, app.original)


def test_first_rotation_may_be_one_with_now_by_a_new_pod_and_a_rollback_undoes_it(app):
    with app.applier() as applier:
        app.apply(applier, app.original)
    with app.applier() as applier:
        for logins in ([app.first], [app.first, app.original, app.original], [app.second]):
            app.apply(applier, *logins)
            assert app.accepted() == set(logins)


def test_restored_snapshot_is_repaired(app):
    with app.applier() as applier:
        app.rotate(applier, app.original, app.first)
        app.restore(lost=app.first, regained=app.original)
        assert app.accepted() == {app.original}
        applier.passes()
        assert app.accepted() == {app.first}
        assert "repaired: the server had lost" in applier.said and "had regained" in applier.said


def test_server_that_was_reset_to_before_the_takeover_is_repaired(app, database):
    with app.applier() as applier, app.applier() as started_later:
        app.rotate(applier, app.original, app.first)
        app.reset()
        assert app.accepted() == {app.original}
        applier.passes()
        assert app.accepted() == {app.first}
        app.reset()
        app.write(started_later, app.first)
        started_later.refuses('if the server was reset or restored, see "A server that was reset"')
        page = (ROOT / "docs/reference/appliers.md").read_text().partition("### A server that was reset")[2]
        remedy = re.search(rf"\| {database.title} \| `(.*?)`", page)[1]
        name = {"postgresql": '"{}"', "mysql": "`{}`", "redis": "{}"}[database.example].format(app.user)
        password = app.first[1].replace("\\", "\\\\").replace("'", "''")
        database.admin(remedy.replace("app", name) + (f" '{password}'" if remedy.endswith(" BY") else ""))
        started_later.passes()
        assert app.accepted() == {app.first}
        if only(database, PostgreSQL):
            database.admin(re.search(r"and `(.*?)` once", page)[1].replace("app", name))
            started_later.passes()
            assert app.accepted() == {app.first}


def test_applier_leaves_the_login_of_another_store_alone(app, database):
    with app.applier() as blue, app.applier() as green:
        app.rotate(blue, app.original, app.first)
        app.apply(green, app.first)
        app.apply(green, app.first, app.first, app.second)
        before = app.writes()
        blue.refuses("conflict: the server has a new login", 409)
        app.write(blue, app.first, app.first, app.third)  # its own schedule
        blue.refuses("conflict", 409)
        assert app.writes() == before
        app.apply(green, app.second)
        blue.refuses("conflict", 409)
        # Redis does not show whether an applier or a script has replaced a password.
        assert app.accepted() == ({app.first, app.second} if only(database, Redis) else {app.second})
        app.apply(blue, app.original)  # as after --now, which must end every other login
        assert app.accepted() == {app.original}


def test_two_appliers_that_know_each_others_logins_stop_fighting(app):
    with app.applier() as blue, app.applier() as green:
        app.rotate(blue, app.original, app.first)
        app.apply(green, app.first)
        app.apply(green, app.first, app.first, app.second)
        with app.applier() as restarted_blue:
            app.apply(restarted_blue, app.first)
            app.write(green, app.second)
            for _ in range(3):
                statuses = green.call(), restarted_blue.call()
            before = app.writes()
            assert 409 in statuses and (green.call(), restarted_blue.call()) == statuses
            assert app.writes() == before


def test_names_stay_text(database):
    app = new_tenant(database, "a'\"`;%s\\--" if only(database, Redis) else "a'\"` TO %s\\;")
    with app.applier() as applier:
        app.rotate(applier, app.original, app.first)
    assert app.accepted() == {app.first}


def address(database, host, port):
    if only(database, Redis):
        return {"REDIS_HOSTS": f"{host}:{port}"}
    return {"PGHOST" if only(database, PostgreSQL) else "MYSQL_HOST": host, database.port_variable: port}


def test_log_names_the_cause(app, database):
    port = database.tls_port if only(database, Redis) else database.port
    ca, other_ca = database.folder / "ca.pem", database.folder / "other-ca.pem"
    mistakes = {
        "password: the server refuses the password of the applier": {"own_password": "another-one"},
        "address: nothing listens": address(database, HOST, reserved_port()),
        "tls: the server's certificate is not trusted": address(database, HOST, port) | {"TLS_CA_FILE": other_ca},
        "tls: the server's certificate is for another": address(database, "localhost", port) | {"TLS_CA_FILE": ca},
        "takeover: the application's user" if only(database, Redis) else "secret: ": {
            "ORIGINAL_USER": "mistyped",
            "REDIS_USER": "mistyped",
        },
    }
    if only(database, PostgreSQL):
        mistakes["database: the database in PGDATABASE does not exist"] = {"PGDATABASE": "shpo"}
    for words, variables in mistakes.items():
        with app.applier(**variables) as applier:
            app.write(applier, app.original)
            applier.refuses(f"not applied: {words}")


@contextlib.contextmanager
def tls_required(app, database):
    """Yield the port. The other applications on the server need no TLS."""
    if only(database, PostgreSQL):
        rules = database.folder / "data/pg_hba.conf"
        before, loaded = rules.read_text(), database.admin("SELECT pg_conf_load_time()")
        rules.write_text(f'hostnossl all +"{app.user}" all reject\n{before}')
        database.admin("SELECT pg_reload_conf()")
        until(lambda: database.admin("SELECT pg_conf_load_time()") != loaded)
        with app.applier(PGSSLMODE="disable") as applier:
            app.write(applier, app.original)
            applier.refuses("access: pg_hba.conf does not admit the applier from this pod without TLS")
    elif not only(database, Redis):
        database.admin(f"ALTER USER `{app.user}`, {app.own_user} REQUIRE SSL")
    else:
        until(lambda: listens(database.tls_port))
        with app.applier(**address(database, HOST, database.tls_port)) as applier:
            app.write(applier, app.original)
            applier.refuses("if it requires TLS")
    yield database.tls_port if only(database, Redis) else database.port


def test_required_tls_with_a_private_ca(app, database):
    ca = database.folder / "ca.pem"
    with tls_required(app, database) as port:
        with app.applier(**address(database, HOST, port), TLS_CA_FILE=ca) as applier:
            app.rotate(applier, app.original, app.first)
        with app.applier(**address(database, "localhost", port), TLS_CA_FILE=ca, TLS_MODE="verify-ca") as applier:
            app.apply(applier, app.second)
        with app.applier(**address(database, "localhost", port), TLS_MODE="require") as applier:
            app.apply(applier, app.third)
    assert app.accepted() == {app.third}
    if only(database, MySQL):
        assert database.admin(f"SELECT ssl_type FROM mysql.user WHERE user = '{app.third[0]}'") == "ANY"


def test_missing_right_is_refused_before_anything_changes_with_the_statement_that_helps(app, database):
    revoke, words = {
        "postgresql": (f"ALTER ROLE {app.own_user} NOCREATEROLE", f'ALTER ROLE "{app.own_user}" CREATEROLE'),
        "mysql": (f"REVOKE CREATE USER ON *.* FROM {app.own_user}", f"GRANT CREATE USER ON *.* TO {app.own_user}")
        if app.keeps_user
        else (
            f"REVOKE GRANT OPTION ON shop.* FROM {app.own_user}",
            f"GRANT ALL PRIVILEGES ON `shop`.* TO {app.own_user} WITH GRANT OPTION",
        ),
        "redis": (f"ACL SETUSER {app.own_user} -acl|setuser", f"ACL SETUSER {app.own_user} +acl|getuser +acl|setuser"),
    }[database.example]
    users = {"postgresql": "TABLE pg_authid", "mysql": "SELECT * FROM mysql.user", "redis": "ACL LIST"}[
        database.example
    ]
    database.admin(revoke)
    before = database.admin(users)
    with app.applier(OWN_PASSWORD) as applier:
        app.write(applier, app.original)
        applier.refuses(words)
        assert database.admin(users) == before
        database.admin(applier.said.rpartition("; ")[2])
        applier.passes()
