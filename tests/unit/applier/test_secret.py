"""The variables, and what follows from them and from the fields of a secret."""

import base64
import json
from urllib.parse import quote, quote_plus
from xml.sax.saxutils import quoteattr

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.applier import secret, service, settings
from raftsafe.applier.errors import NotAppliedError
from raftsafe.applier.kinds import Kind
from raftsafe.applier.secret import Login

POSTGRESQL = {"PGHOST": "database", "PGDATABASE": "shop", "TLS_MODE": "verify-full"}
REDIS = {"REDIS_HOSTS": "a, b:1", "TLS_MODE": "insecure"}
MYSQL = {"MYSQL_HOST": "localhost"}
PASSWORD = "Pass word/1"


def generated(**fields):
    return {name + slot: value.encode() for name, value in fields.items() for slot in ("", ".previous", ".next")}


def interpret(fields, **env):
    return secret.interpret(fields, Login("applier", b"own"), settings.from_environment(env))


@pytest.mark.parametrize(
    "keys", [("user", "password"), ("username", "password"), ("DB_USER", "DB_PASS"), ("login", "user-pw")]
)
def test_keys_need_no_particular_names(keys):
    fields = generated(**dict(zip(keys, ("app", PASSWORD), strict=True)), cookie="other")
    found = interpret(fields, **POSTGRESQL)
    assert found.logins == (Login("app", PASSWORD.encode()),)
    assert PASSWORD not in repr((found, found.logins))


@pytest.mark.parametrize(
    ("user", "env", "names"),
    [
        ("app", {}, ("app", "app_login_")),
        ("app_login_x", {}, ("app", "app_login_")),
        ("shop_login_x", {"OWNER": "shop"}, ("", "shop_login_")),
        ("app", {"OWNER": "shop", "ORIGINAL_USER": "app"}, ("app", "shop_login_")),
        ("x1", {"USER_PREFIX": "x", "ORIGINAL_USER": "app"}, ("app", "x")),
        ("a_login_b", {"ORIGINAL_USER": "a_login_b"}, ("a_login_b", "a_login_b_login_")),
    ],
)
def test_original_user_and_prefix(user, env, names):
    found = interpret(generated(user=user, password=PASSWORD), **POSTGRESQL, **env)
    assert (found.original, found.prefix) == names


@pytest.mark.parametrize(
    ("fixed", "env", "user"),
    [({}, {}, "default"), ({"username": b"app"}, {}, "app"), ({"username": b"app"}, {"REDIS_USER": "other"}, "other")],
)
def test_redis_user(fixed, env, user):
    assert interpret(generated(password=PASSWORD) | fixed, **REDIS, **env).original == user


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({"user": b"app", "password": PASSWORD.encode()}, "as after a rollback to the imported version"),
        (generated(a="app", b=PASSWORD), "PASSWORD_FIELD"),
        (generated(user="app", pass1=PASSWORD, pass2=PASSWORD), "PASSWORD_FIELD"),
        (generated(password=PASSWORD) | {"user": b"app"}, "USER_FIELD"),
        (generated(user="app", password=f"{PASSWORD}\n"), "not one line"),
        (generated(user="app", password=PASSWORD) | {"password": b"\xff"}, "not one line"),
        (generated(user="app", password=""), "empty"),
        (generated(user="app", password=PASSWORD) | {"password.next": b"new"}, "needs a new user name"),
        (generated(user="app", password=PASSWORD) | {"user.next": b"shop_login_x"}, "USER_PREFIX"),
        (generated(user="app_login_", password=PASSWORD), "USER_PREFIX"),
        (generated(user="applier", password=PASSWORD), "own user"),
    ],
)
def test_secret_that_cannot_be_applied_is_refused_without_its_values(fields, words):
    with pytest.raises(NotAppliedError, match=words) as caught:
        interpret(fields, **POSTGRESQL)
    assert PASSWORD not in str(caught.value)


def test_copies_of_a_login_are_found_but_not_a_database_with_its_name():
    copies = {"url": b"postgresql://app:Pass%20word%2F1@db", "dsn": b"Password='Pass word/1';", "username": b"app"}
    others = {"database": b"app", "admin-user": b"root", "admin-url": b"db://root:other@db", "host": b"app"}
    found = interpret(generated(user="app", password=PASSWORD) | copies | others, **POSTGRESQL)
    assert found.copies_of(found.logins[0], user_changes=True) == sorted(copies)
    assert found.copies_of(found.logins[0], user_changes=False) == ["dsn", "url"]


FORMATS = [
    lambda password: f"db://app:{quote(password, safe='')}@database",
    lambda password: f"jdbc:db://database?user=app&password={quote_plus(password)}",
    lambda password: "database:5432:shop:app:" + password.replace("\\", "\\\\").replace(":", "\\:") + "\n",
    lambda password: yaml.safe_dump({"production": {"password": password}}, width=1000, allow_unicode=True),
    lambda password: json.dumps({"password": password}),
    lambda password: '"app" "' + password.replace('"', '""') + '"',
    lambda password: f"DB_PASS={password}\n",
    lambda password: f"<db password={quoteattr(password)}/>",
    lambda password: json.dumps({"auth": base64.b64encode(f"app:{password}".encode()).decode()}),
]


@given(st.text("aZ9 :@/%+&<>'\"\\$é", min_size=8, max_size=12) | st.sampled_from(["app", "x1", "postgres"]))
def test_a_copy_of_the_password_is_found_in_any_format(password):
    copies = {str(number): write(password).encode() for number, write in enumerate(FORMATS)}
    found = interpret(generated(user="app", password=password) | copies, **POSTGRESQL)
    assert found.copies_of(found.logins[0], user_changes=True) == sorted(copies)


@pytest.mark.parametrize("name", ["app", "postgres"])
def test_a_password_that_is_also_a_name_is_no_copy_there(name):
    others = {"database": name, "url": f"postgresql://{name}:5432/{name}", "yaml": f"user: {name}\nhost: {name}\n"}
    fields = generated(user=name, password=name) | {key: text.encode() for key, text in others.items()}
    found = interpret(fields, **POSTGRESQL)
    assert found.copies_of(found.logins[0], user_changes=True) == []


@pytest.mark.parametrize(
    ("fixed", "env"),
    [
        ({"DB_USERNAME": b"app"}, {}),
        ({"user": b"app", "admin-user": b"root"}, {}),
        ({"account": b"app"}, {"USER_FIELD": "account"}),
        ({}, {"ORIGINAL_USER": "app"}),
    ],
)
def test_mysql_keeps_a_user_that_is_not_generated(fixed, env):
    found = interpret(generated(password=PASSWORD) | {"password.next": b"new"} | fixed, **MYSQL, **env)
    assert found.keeps_user and [login.user for login in found.logins] == ["app", "app"]
    assert not interpret(generated(user="app", password=PASSWORD), **MYSQL).keeps_user


@pytest.mark.parametrize(
    ("fixed", "env", "words"),
    [
        ({}, {}, "cannot tell the user"),
        ({"db-user": b"app", "admin-user": b"root"}, {}, "cannot tell the user"),
        ({"user": b"root"}, {"ORIGINAL_USER": "app"}, "is not ORIGINAL_USER"),
        ({"user": b"app"}, {"KEEP_ORIGINAL": "true"}, "generates no other user"),
        ({"user": b"applier"}, {}, "own user"),
    ],
)
def test_mysql_user_that_cannot_stay_is_refused(fixed, env, words):
    with pytest.raises(NotAppliedError, match=words):
        interpret(generated(password=PASSWORD) | fixed, **MYSQL, **env)


def test_each_kind_of_server_has_a_session_of_its_own():
    variables = ({kind.value.host_variable: "localhost", "PGDATABASE": "shop"} for kind in Kind)
    assert len({service._session_for(settings.from_environment(each)) for each in variables}) == len(Kind)


@pytest.mark.parametrize(
    ("env", "words"),
    [
        ({}, "exactly one"),
        ({"REDIS_HOSTS": ","}, "exactly one"),
        (POSTGRESQL | REDIS, "exactly one"),
        ({"PGHOST": "database"}, "PGDATABASE"),
        (POSTGRESQL | {"USER_PREFIX": "x"}, "ORIGINAL_USER"),
        (POSTGRESQL | {"KEEP_ORIGINAL": "yes"}, "KEEP_ORIGINAL"),
        (REDIS | {"KEEP_ORIGINAL": "true"}, "does not apply"),
        (REDIS | {"TLS_MODE": "on"}, "TLS_MODE"),
        (REDIS | {"TLS_MODE": "verify-ca"}, "TLS_CA_FILE"),
        (REDIS | {"TLS_CA_FILE": "/missing"}, "no readable file"),
        ({"MYSQL_HOST": "database", "MYSQL_TCP_PORT": "tcp://x"}, "not a port"),
    ],
)
def test_variable_that_is_not_valid(env, words):
    with pytest.raises(NotAppliedError, match=words):
        settings.from_environment(env)


@pytest.mark.parametrize("variable", ["PGHOST", "MYSQL_HOST", "REDIS_HOSTS"])
@pytest.mark.parametrize(
    "hosts", ["database", "10.0.0.1", "localhost,database", "127.0.0.1.example", "localhost.example"]
)
def test_remote_server_needs_a_choice_about_tls(variable, hosts):
    env = {variable: hosts, "PGDATABASE": "shop"}
    with pytest.raises(NotAppliedError, match="TLS_CA_FILE"):
        settings.from_environment(env)
    assert settings.from_environment(env | {"TLS_MODE": "verify-full"}).tls_mode == "verify-full"
    assert not settings.from_environment(env | {"TLS_MODE": "insecure"}).tls_mode


@pytest.mark.parametrize(
    "env",
    [
        {"REDIS_HOSTS": "127.0.0.1:6379, [::1]:6380, localhost"},
        {"MYSQL_HOST": "::1"},
        {"PGHOST": "/run/postgresql"},
        {"PGHOST": "database", "PGSSLMODE": "verify-full"},
    ],
)
def test_local_server_and_a_choice_for_libpq_need_no_tls_mode(env):
    assert not settings.from_environment(env | {"PGDATABASE": "shop"}).tls_mode


def test_missing_files_are_named(tmp_path):
    configured = settings.from_environment({**REDIS, "SECRETS_DIR": str(tmp_path)})
    with pytest.raises(NotAppliedError, match="the applier's password"):
        secret.read(configured)
    (tmp_path / "applier").write_text("own")
    with pytest.raises(NotAppliedError, match=r"/db .*raftsafe\.io/secrets"):
        secret.read(configured)
    (tmp_path / "db").write_text("single value")
    with pytest.raises(NotAppliedError, match="--overlap"):
        secret.read(configured)
