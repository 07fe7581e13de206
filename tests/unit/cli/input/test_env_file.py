"""A .env file is stored as python-dotenv reads it, or is refused by the number of a line and never by its text."""

import base64
import io
import random
import textwrap

import pytest
from dotenv import dotenv_values
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsafe.cli.input import env_file
from raftsafe.client.errors import ClientError

CANARY = "hunter2canary"
TOKEN = "q3Jx8mPzR0vLk2Nw7YtBc5HdFs9GaUe1XoIi4KjVb6MnZp0QrTy8WlCu2EhDg7Sf"


def parsed(text: str) -> dict[str, str]:
    return {name: value.decode() for name, value in env_file.parse(text.encode())}


def refused(data: bytes) -> ClientError:
    with pytest.raises(ClientError) as caught:
        env_file.parse(data)
    error = caught.value
    assert error.exit_code == 2 and error.hint and CANARY not in error.message + error.hint
    assert error.__cause__ is None and (error.__context__ is None or error.__suppress_context__)
    return error


@pytest.mark.parametrize(
    ("line", "value"),
    [
        ("  export  A='a b#$' \r", "a b#$"),
        ("A=", ""),
        ("A= # nothing", ""),
        ("A = plain", "plain"),
        ("A=Corner Shop", "Corner Shop"),
        ("A=Server=db;User Id=app;Password=pw", "Server=db;User Id=app;Password=pw"),
        ("A=postgres://app:pw@db/app?a=1&b=2 # production", "postgres://app:pw@db/app?a=1&b=2"),
        ('A="blue"\t# it\'s "ours" \\\\ ${B}', "blue"),
        ('A="-----BEGIN-----\n# abc\nB=c\n-----END-----"', "-----BEGIN-----\n# abc\nB=c\n-----END-----"),
        ('A=\'{\r\n  "a": "b\\n"\r\n}\' # JSON', '{\n  "a": "b\\n"\n}'),
        ('A={"type":"account"}', '{"type":"account"}'),
        ('A="a\\nb"', "a\nb"),
        ("A=a\\nb", "a\\nb"),
        ("A=pa$$w0rd${", "pa$$w0rd${"),
        ('A="$2b$12$ABCDEF.hijklmnopqrstuv"', "$2b$12$ABCDEF.hijklmnopqrstuv"),
        ("A=$argon2id$v=19$m=65536,t=3,p=4$c2FsdA$aGFzaA", "$argon2id$v=19$m=65536,t=3,p=4$c2FsdA$aGFzaA"),
        ("A='$HOME $(id)'", "$HOME $(id)"),
        ('A="C:\\Users\\me"', "C:\\Users\\me"),
        ("A='\u00a0ä'", "\u00a0ä"),
        ("A=it’s", "it’s"),
        ("A=same\nA='same'", "same"),
    ],
)
def test_ordinary_lines_are_read(line, value):
    assert parsed(f"# a comment\n\n{line}\ntls.crt=1") == {"A": value, "tls.crt": "1"}


def test_a_reference_takes_the_value_of_an_earlier_line():
    text = "APP_NAME=Shop\nHOST=\nRAW='$HOME'\nFROM=\"${APP_NAME}\"\nURL=//${HOST}/${FROM}/${RAW}\n"
    assert parsed(text).items() >= {("FROM", "Shop"), ("URL", "///Shop/$HOME")}


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        (CANARY, "has no ="),
        (f"A B={CANARY}", "not a valid assignment"),
        (f"={CANARY}", "not a valid assignment"),
        (f"A='{CANARY}", "not a valid assignment"),
        (f'A="{CANARY}\nB="x"', "not a valid assignment"),
        (f"A='{CANARY}'x'", "not a valid assignment"),
        (f"{CANARY}/Ö=x", "in its name"),
        ("A\u200b=x", "an invisible character"),
        (f"A={CANARY}\u200b", "an invisible character"),
        (f"A=“{CANARY}”", "a typographic quote"),
        (f"A={CANARY}#x", "a # without quotes"),
        (f"A=#{CANARY}", "a # without quotes"),
        (f"A=`{CANARY}`", "a backtick"),
        (f"A={CANARY}\\$s", "a backslash before $"),
        (f'A="{CANARY}\\$s"', "an escape"),
        (f'A="{CANARY}\\"s"', "an escape"),
        ('A="C:\\temp"', "an escape"),
        (f"A='{CANARY}\\\\b'", "a backslash before"),
        (f"A='{CANARY}\\'s'", "a backslash before"),
        (f"GOOD={CANARY}", "an earlier line"),
        (f'A="db://app:${{{CANARY}}}@db"', "not filled in"),
        ("A=${PATH}", "not filled in"),
        ("A=${LATER}", "not filled in"),
        ("A=${UNSET:-changeme}", "not filled in"),
        ("A=${UNSET:?}", "not filled in"),
        ("A='${GOOD}'", "in single quotes"),
        ("A=x$GOOD", "$NAME"),
        ('A="db://app:$DB_PASSWORD@db"', "$NAME"),
        (f"A=$(cat {CANARY})", "$(COMMAND)"),
    ],
)
def test_refusal_names_the_line_and_the_cause(line, cause):
    message = refused(f"GOOD='1\n'\n\n{line}\nLATER=1\n".encode()).message
    assert message.startswith("line 4 ") and cause in message


def test_the_hint_names_the_other_refused_lines():
    error = refused(b"A=a#b\nB=${A}\n\nC\nD=${E}\n")
    assert error.message.startswith("line 1 ") and error.hint.endswith("line 4, 5")


@pytest.mark.parametrize("width", [64, 76])
@pytest.mark.parametrize("encode", [base64.b64encode, base64.urlsafe_b64encode])
def test_a_wrapped_key_is_refused_without_any_part_of_it(width, encode):
    for size in range(58, 160):
        lines = textwrap.wrap(encode(random.Random(size).randbytes(size)).decode(), width, break_on_hyphens=False)
        error = refused(("SECRET_KEY=" + "\n".join(lines)).encode())
        assert error.message.startswith("line 2 ")
        assert not any(line[:6] in error.message + error.hint for line in lines)


@pytest.mark.parametrize("name", ["DEBUG", "URL", "API_KEY", "DB_PASSWORD", "db_password", "apiSecret"])
def test_an_empty_value_after_a_long_one_is_no_wrapped_key(name):
    for token in (TOKEN, TOKEN[:40], TOKEN[:43] + "=", "0123456789abcdef" * 4):
        assert parsed(f"A={token}\n{name}=\n") == {"A": token, name: ""}


@pytest.mark.parametrize(
    ("data", "cause"),
    [
        (b"", "no line"),
        (b"# nothing\n", "no line"),
        (b"A=\xff", "not UTF-8"),
        ("A=1".encode("utf-16"), "not UTF-8"),
        (b'{"A": "x"}', "is JSON"),
        (b"A=ENC[AES256_GCM,data:x]\nsops_age=-----BEGIN AGE\nsops_mac=ENC[AES256_GCM,data:y]\n", "SOPS"),
        (b"#\n" * 10_001, "more than 10000 lines"),
    ],
    ids=lambda value: value[:20],
)
def test_other_formats_are_refused(data, cause):
    assert cause in refused(data).message


def test_references_cannot_multiply_a_value_beyond_the_limit():
    text = "A0=xxxxxxxx\n" + "".join(f"A{step + 1}={f'${{A{step}}}' * 1000}\n" for step in range(9))
    with pytest.raises(ClientError) as caught:
        parsed(text)
    assert caught.value.code == "too_large"


PARTS = st.lists(st.sampled_from([*"an'\"\\$#{}~=:` \t\n\rä", " # ", "${FIRST}", "${"]), max_size=6).map("".join)


@settings(max_examples=500, deadline=None)
@given(st.sampled_from(["", "'", '"']), PARTS, st.sampled_from(["", " # c"]))
def test_what_is_stored_is_what_python_dotenv_reads(quote, value, comment):
    text = f"FIRST=one\nA={quote}{value}{quote}{comment}\nLAST=2\n"
    try:
        stored = parsed(text)
    except ClientError as error:
        assert error.message.startswith("line ")
    else:
        assert stored == dotenv_values(stream=io.StringIO(text, newline=None))
