"""Which variables `safe run` sets, and which it refuses."""

import shlex

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.cli.running.variables import assign, select
from raftsafe.client.errors import ClientError
from raftsafe.sidecar.render import formats
from raftsafe.sidecar.settings import render_rules

SECRETS = {
    "shop/db": {"url": b"a=b\n", "pass.word": "é $x".encode(), "2nd": b""},
    "shop/api-key": {"value": b"k"},
    "other/mail": {"user": b"u"},
    "shop/common": {"url": b"c", "URL": b"d"},
    "other/common": {"url": b"e", "user": b"f"},
}
CONTROLLING = """
    PATH path LD_PRELOAD ld.preload LD_AUDIT DYLD_INSERT_LIBRARIES GCONV_PATH GLIBC_TUNABLES HOSTALIASES NLSPATH
    BASH_ENV ENV PS4 PROMPT_COMMAND SHELLOPTS IFS ZDOTDIR HOME SHELL XDG_CONFIG_HOME TMPDIR PYTHONSTARTUP PYTHONWARNINGS
    PERL5OPT RUBYOPT NODE_OPTIONS NODE_PATH _JAVA_OPTIONS CLASSPATH DOTNET_STARTUP_HOOKS LUA_INIT PHPRC R_PROFILE_USER
    R_LIBS_USER R_ENVIRON_USER GOFLAGS CC RUSTC_WRAPPER npm_config_script_shell PIP_INDEX_URL GIT_SSH_COMMAND GIT_DIR
    GIT_CONFIG_KEY_0 GIT_EXTERNAL_DIFF SSH_AUTH_SOCK SUDO_ASKPASS PAGER LESSOPEN EDITOR VISUAL BROWSER http_proxy
    ALL_PROXY NO_PROXY SSL_CERT_FILE REQUESTS_CA_BUNDLE NODE_EXTRA_CA_CERTS SSLKEYLOGFILE OPENSSL_CONF PGSSLMODE
    SAFE_SERVER SAFE_TOKEN_FILE KUBECONFIG DOCKER_HOST HELM_PLUGINS VAULT_ADDR AWS_CONFIG_FILE AWS_ENDPOINT_URL_S3
    FLASK_APP DJANGO_SETTINGS_MODULE PYTHONBREAKPOINT PYTHONPATH PYENV_VERSION COMPOSE_FILE MIX_EXS npm_config_trust_proxy
"""
ORDINARY = """
    USER PASSWORD HOST PORT URL DATABASE_URL DB_PATH PGPASSWORD AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY GITHUB_TOKEN
    GH_TOKEN NPM_TOKEN DOCKER_PASSWORD GOOGLE_API_KEY LDAP_PASSWORD TF_VAR_password NODE_ENV SECRET_KEY tls.key ca.crt
    PYTHONUNBUFFERED PYTHONDONTWRITEBYTECODE FLASK_DEBUG COMPOSE_PROJECT_NAME TRUST_PROXY RUST_LOG NODE_VERSION GIT_SHA
    MIX_PUSHER_APP_KEY MIX_PUSHER_APP_CLUSTER PHP_CLI_SERVER_WORKERS VAULT_ENC_KEY GH_CLIENT_ID
    LD_SDK_KEY LD_CLIENT_ID RUBY_YJIT_ENABLE PIP_NO_CACHE_DIR
"""


def variables(text, secrets=SECRETS):
    return assign(select([text], "shop"), secrets)


ITEMS = ["db", "db:*", "db:url", "db:url as X", "api-key", "api-key as KEY", "other/mail:user"]


SHARING = ["db", "db:*", "common:url", "common:*", "common:URL", "other/common:user"]


@given(st.lists(st.sampled_from(ITEMS), min_size=1, unique=True) | st.lists(st.sampled_from(SHARING), min_size=1))
def test_the_variables_are_those_of_a_pod(items):
    text = ", ".join(items)
    [rule] = render_rules.parse_env(text).values()
    needed = {name: SECRETS[name] for name in formats.needed_secrets(rule, "shop", SECRETS)}
    in_pod = formats.render(rule, needed, "shop").split(b"\0")[:-1]
    assert {name.encode() + b"=" + value for name, value in variables(text).items()} == set(in_pod)


@pytest.mark.parametrize("field", CONTROLLING.split())
def test_a_writer_cannot_choose_a_variable_that_controls_programs(field):
    secrets = {"shop/db": {field: b"x"}}
    for whole in ("db", "db:*"):
        with pytest.raises(ClientError, match=f"shop/db:{field} would set"):
            variables(whole, secrets)
        assert variables(f"{whole}, db:{field}", secrets) == {field: b"x"}
        assert variables(f"{whole}, db:{field} as OTHER", secrets) == {"OTHER": b"x"}


def test_the_name_of_a_secret_cannot_complete_such_a_variable():
    with pytest.raises(ClientError, match="would set GIT_SSH"):
        variables("db, git", SECRETS | {"shop/git": {"ssh": b"x"}})


def test_ordinary_fields_need_no_naming():
    fields = dict.fromkeys(ORDINARY.split(), b"x")
    assert variables("db:*", {"shop/db": fields}) == fields


@pytest.mark.parametrize("text", ["a", "a:x-y, b:x-y"])
def test_a_collision_is_refused(text):
    with pytest.raises(ClientError, match=r"shop/a:x.y and shop/.:x.y would both set"):
        variables(text, {"shop/a": {"x-y": b"1", "x_y": b"2"}, "shop/b": {"x-y": b"3"}})


def test_a_renamed_field_leaves_its_name_to_an_earlier_wildcard():
    secrets = {"shop/a": {"X": b"1"}, "shop/b": {"X": b"2"}}
    assert variables("a:*, b:*", secrets) == {"X": b"2"}
    assert variables("a:*, b:*, b:X as Y", secrets) == {"X": b"1", "Y": b"2"}


FIELDS = ["KEY", "key", "Key", "FLASK_APP", "flask.app", "http_proxy", "HTTP_PROXY", "http-proxy", "2nd", "_2ND", "ENV"]
FILES = st.lists(st.sampled_from(FIELDS), min_size=1, unique=True)


@given(FILES, FILES, st.lists(st.sampled_from(["a", "b", "a:*", "b:*"]), min_size=1, unique=True))
def test_following_one_hint_is_enough(first, second, words):
    secrets = {"shop/a": dict.fromkeys(first, b"a"), "shop/b": dict.fromkeys(second, b"b")}
    try:
        found = assign(select(words, "shop"), secrets)
    except ClientError as error:
        added = shlex.split(error.hint.split("`")[1])
        found = assign(select([*words, *added], "shop"), secrets)
    if len(words) == 1:
        assert len(found) >= len(secrets[f"shop/{words[0][0]}"])


def test_renaming_one_field_ends_a_collision():
    assert variables("a, a:x-y as Z", {"shop/a": {"x-y": b"1", "x_y": b"2"}}) == {"Z": b"1", "X_Y": b"2"}


@pytest.mark.parametrize("value", [b"hunter2\0", b"hunter2\xff", b"hunter2" * 20_000], ids=["NUL", "binary", "large"])
def test_a_value_that_no_variable_can_hold_is_refused_by_name(value):
    with pytest.raises(ClientError, match="shop/db:key cannot be the variable KEY") as raised:
        variables("db", {"shop/db": {"key": value}})
    assert "hunter2" not in str(raised.value.as_json())


@pytest.mark.parametrize("word", ["", ",", ";", "hunter2", "A=hunter2", "web=a/hunter2", "a/b:hunter2!", "a/b/hunter2"])
def test_a_wrong_argument_is_not_repeated(word):
    with pytest.raises(ClientError) as raised:
        select([word], None)
    assert raised.value.exit_code == 2
    assert "hunter2" not in str(raised.value.as_json())
