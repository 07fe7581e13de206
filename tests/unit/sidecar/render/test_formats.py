"""Fixed examples of each format. tests/model/sidecar checks that real parsers read the output correctly."""

import subprocess

import pytest

from raftsafe.sidecar.render import formats as module
from raftsafe.sidecar.render.formats import RenderError, needed_secrets, render
from raftsafe.sidecar.settings.render_rules import RenderRule

ONE = {"shop/db": {"user": b"u", "pass-word": b"it's HOME\nx"}}
MANY = {"shop/db": {"user": b"u"}, "shop/api-key": {"value": b"k v"}, "other/db": {"user": b"o"}}


def made(kind, secrets, names=(), **more):
    return render(RenderRule("f", kind, tuple(names), **more), secrets, "shop").decode()


def test_single_listed_secret_uses_its_field_names_as_keys():
    assert made("env", ONE, ["shop/db"]) == 'PASS_WORD="it\'s HOME\nx"\nUSER=u\n'
    assert made("json", ONE, ["db"]) == '{\n  "pass-word": "it\'s HOME\\nx",\n  "user": "u"\n}\n'
    assert made("yaml", ONE, ["db"]) == '"pass-word": "it\'s HOME\\nx"\n"user": "u"\n'
    assert made("properties", ONE, ["db"]) == "pass-word=it's HOME\\nx\nuser=u\n"


def test_several_secrets_are_nested_under_their_names():
    assert made("env", MANY) == "OTHER_DB_USER=o\nAPI_KEY='k v'\nDB_USER=u\n"
    assert made("docker-env", MANY) == "OTHER_DB_USER=o\nAPI_KEY=k v\nDB_USER=u\n"
    assert made("yaml", MANY) == '"other":\n  "db":\n    "user": "o"\n"api-key": "k v"\n"db":\n  "user": "u"\n'
    assert made("properties", MANY) == "other.db.user=o\napi-key=k v\ndb.user=u\n"
    assert made("env", {"shop/db": {"user": b"u"}}) == "DB_USER=u\n", "the rule decides, not how many there are"


def test_plain_value_uses_the_secret_name_as_its_key():
    assert made("env", {"other/1st": {"value": b"x"}}, ["other/1st"]) == "_1ST=x\n"
    assert made("json", {"shop/db": {"value": b"x"}}, ["db"]) == '{\n  "db": "x"\n}\n'


def test_no_secrets_render_a_valid_empty_file():
    assert [made(kind, {}) for kind in ("env", "docker-env", "json", "yaml", "properties")] == [
        "", "", "{}\n", "{}\n", "",
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("text", "sh"),
    [("", ""), ("a", "a"), ("a b", "'a b'"), ("$x", "'$x'"), ("'", "''\\'''"), ("a\\", "'a\\'"), ("~", "'~'"), ("#", "'#'")],
)  # fmt: skip
def test_shell_values_are_quoted_as_one_word(text, sh):
    assert module.quoted_shell(text) == sh


@pytest.mark.parametrize(
    ("text", "yaml"),
    [
        ("no", '"no"'), ("1e3", '"1e3"'), ("~", '"~"'), ("0x1f", '"0x1f"'), ("12:30:00", '"12:30:00"'), ("", '""'),
        ("a\tb\0", '"a\\tb\\x00"'), ("é", '"\\xe9"'), ("€", '"\\u20ac"'), ("😀", '"\\U0001f600"'), ("\x7f", '"\\x7f"'),
        ('"\\', '"\\"\\\\"'), ("\u2028", '"\\u2028"'),
    ],
)  # fmt: skip
def test_yaml_scalars_are_always_strings(text, yaml):
    assert module.quoted_yaml(text) == yaml


@pytest.mark.parametrize(
    ("text", "properties"),
    [
        (" a b", "\\ a b"), ("a=b:c#d!e", "a\\=b\\:c\\#d\\!e"), ("\\", "\\\\"), ("\n\r\t\f", "\\n\\r\\t\\f"),
        ("é", "\\u00e9"), ("😀", "\\ud83d\\ude00"), ("\0", "\\u0000"), ("  ", "\\  "),
    ],
)  # fmt: skip
def test_properties_are_escaped_as_in_java(text, properties):
    assert module.escaped_property(text) == properties


BINARY = {"shop/key": {"der": b"\xff\0canary", "name": b"x"}}


@pytest.mark.parametrize("kind", ["env", "docker-env", "json", "yaml", "properties"])
def test_binary_value_requires_base64(kind):
    with pytest.raises(RenderError, match="shop/key field der is not UTF-8") as caught:
        made(kind, BINARY)
    assert "canary" not in str(caught.value)
    assert "/wBjYW5hcnk" in made(kind, BINARY, base64=True).replace("\\", "") and "eA" in made(
        kind, BINARY, base64=True
    )


def test_error_for_an_unsupported_value_omits_the_value():
    for kind, data in (("docker-env", b"canary\nx"), ("docker-env", b"canary\r"), ("env", b"canary\0")):
        with pytest.raises(RenderError) as caught:
            made(kind, {"shop/a": {"value": data}})
        assert "canary" not in str(caught.value) and str(caught.value).startswith("f: ")


@pytest.mark.parametrize("text", ["a\\\\b", "a\\", "${y}", "${y:-z}", "a\r\nb", "it's $HOME", 'it\'s "x"', "it's\\n"])
def test_env_refuses_a_value_that_its_readers_would_read_differently(text):
    with pytest.raises(RenderError, match=r"^f: A has .* use the format json") as caught:
        made("env", {"shop/a": {"value": f"canary{text}".encode()}})
    assert "canary" not in str(caught.value)


@pytest.mark.parametrize("text", ["$2b$12$abc", "pa$$ ${", '{"key": "a\\nb"}', "C:\\temp", "a\nb\n", "`id` #"])
def test_env_keeps_single_quotes_for_what_all_readers_take_as_text(text):
    assert made("env", {"shop/a": {"value": text.encode()}}) == f"A='{text}'\n"


def warned(kind, secrets, names=()):
    return list(module.warnings(RenderRule("f", kind, tuple(names)), secrets, "shop"))


@pytest.mark.parametrize("kind", ["env", "docker-env"])
def test_a_variable_larger_than_a_program_can_have_is_written_with_a_warning(kind):
    for data in (b"x" * (131072 - 4), "\u00fc".encode() * (65536 - 2)):
        line = made(kind, {"shop/ca": {"value": data}}).encode()
        assert subprocess.run(["env", "-i", line.strip().replace(b"'", b""), "true"], check=True).returncode == 0
        assert warned(kind, {"shop/ca": {"value": data}}) == []
        larger = {"shop/ca": {"value": data + b"y"}}
        assert made(kind, larger, ["ca"]).replace("'", "") == f"CA={data.decode()}y\n"
        (warning,) = warned(kind, larger, ["ca"])
        assert warning.startswith("f: CA exceeds 131072 bytes, and Linux cannot start a program")


def test_a_large_value_among_all_secrets_keeps_no_program_from_starting(tmp_path):
    secrets = {"shop/ca": {"value": b"x" * 200_000}, "shop/db": {"value": b"p"}}
    (tmp_path / "f").write_text(made("env", secrets))

    def shell(script):
        return subprocess.run(["sh", "-ec", script], cwd=tmp_path, capture_output=True, check=True).stdout

    assert shell("set -a; . ./f; exec printenv DB") == b"p\n"
    assert shell(". ./f; echo ${#CA}") == b"200000\n"
    assert "`set -a` leaves it unset" in warned("env", secrets)[0]


@pytest.mark.parametrize("field", ["uid", "pwd", "path", "Home", "groups", "IFS", "_", "seconds", "bash-env"])
def test_a_field_that_shells_use_themselves_is_written_with_a_warning(field):
    secrets, key = {"shop/ldap": {field: b"canary", "user": b"u"}}, field.upper().replace("-", "_")
    assert f"{key}=canary" in made("env", secrets, ["ldap"]).splitlines()
    (warning,) = warned("env", secrets, ["ldap"])
    assert warning.startswith(f"f: {key} is a shell variable") and "canary" not in warning
    assert warned("env", secrets) == warned("docker-env", secrets, ["ldap"]) == warned("json", secrets, ["ldap"]) == []


def test_usable_home_and_path_values_are_accepted():
    fields = {"home": b"/data", "path": b"/opt/app/bin:/usr/bin", "env": b"production"}
    assert made("env", {"shop/a": fields}, ["a"]) == "ENV=production\nHOME=/data\nPATH=/opt/app/bin:/usr/bin\n"


def test_two_values_for_one_key_are_an_error():
    for kind, secrets in (
        ("env", {"shop/a-b": {"value": b"1"}, "shop/a.b": {"value": b"2"}}),
        ("properties", {"shop/a": {"b.c": b"1", "x": b""}, "shop/a.b": {"c": b"2", "x": b""}}),
        ("json", {"shop/other": {"db": b"1"}, "other/db": {"value": b"2"}}),
        ("yaml", {"shop/other": {"value": b"1"}, "other/db": {"value": b"2"}}),
    ):
        with pytest.raises(RenderError, match=r"would (be|have)"):
            made(kind, secrets)


def test_oversized_file_is_an_error(monkeypatch):
    monkeypatch.setattr(module, "MAX_RENDERED_BYTES", 100)
    with pytest.raises(RenderError, match="the limit is 100"):
        made("json", {"shop/a": {"value": b"x" * 100}})


def test_needed_secrets_follow_from_the_rule():
    assert needed_secrets(RenderRule("f", "env"), "shop", ["shop/b", "shop/a"]) == ["shop/a", "shop/b"]
    assert needed_secrets(RenderRule("f", "env", ("b", "shop/b")), "shop", ["shop/b"]) == ["shop/b"]
    with pytest.raises(RenderError, match="f: shop/x is not in place"):
        needed_secrets(RenderRule("f", "env", ("x",)), "shop", ["shop/b"])
