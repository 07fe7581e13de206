"""Unambiguous .env syntax is accepted. The rest gets a warning or an error that does not quote it."""

import re
import subprocess

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsafe.cli.input import env_file
from raftsafe.client.errors import ClientError

CANARY = "hunter2canary"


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
        ("A=me", "me"),
        ("  export  A='a b#$' \r", "a b#$"),
        ("A=", ""),
        ("A= # nothing", ""),
        ("A=5432 # the default", "5432"),
        ('A="blue"\t# it\'s "ours"', "blue"),
        ('A="-----BEGIN-----\n# abc\nB=c\n-----END-----"', "-----BEGIN-----\n# abc\nB=c\n-----END-----"),
        ('A=\'{\r\n  "a": "b\\n"\r\n}\' # JSON', '{\n  "a": "b\\n"\n}'),
        ("A=postgres://h:5432/db?x=y", "postgres://h:5432/db?x=y"),
        ("A=pa$%s$", "pa$%s$"),
        ('A="5$ off"', "5$ off"),
        ('A="C:\\Users\\me"', "C:\\Users\\me"),
        ("A='\u00a0ä'", "\u00a0ä"),
        ("A=it’s", "it’s"),
    ],
)
def test_unambiguous_lines_are_parsed(line, value):
    found = env_file.parse(f"# a comment\n\n{line}\nLAST=1".encode())
    assert found == ([("A", value.encode()), ("LAST", b"1")], [])


@pytest.mark.parametrize(
    ("line", "value", "cause"),
    [
        ('A="pa\\$s"', "pa$s", "stored without the backslash"),
        ('A="a\\"b\\\\"', 'a"b\\', "stored without the backslash"),
        ('A="a\\nb"', "a\nb", "a shell keeps the text"),
        ("A=https://h/?a=1&b=2", "https://h/?a=1&b=2", "a shell interprets it"),
        ("A=~/x", "~/x", "a shell interprets it"),
        ("A='a\\\\b'", "a\\\\b", "python-dotenv reads an escape"),
        ("A='${B}'", "${B}", "python-dotenv substitutes"),
        ("A=«x»", "«x»", "a typographic quote"),
        ("A=x\u200b", "x\u200b", "an invisible character"),
        ("GOOD=2", "2", "the last value is used"),
        ("tls.crt=x", "x", "a shell does not"),
    ],
)
def test_ambiguous_lines_are_accepted_with_a_warning(line, value, cause):
    fields, (note,) = env_file.parse(f'GOOD="1\n"\n{line}\n'.encode())
    assert fields[-1][1] == value.encode() and note.startswith("line 3 ") and cause in note


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        (CANARY, "has no ="),
        (f"A B={CANARY}", "a name with characters"),
        (f"={CANARY}", "a name with characters"),
        ("TÖKEN=x", "letters other than A to Z"),
        (f"A={CANARY} x", "a space in it"),
        (f"A={CANARY}#x", "a # in it"),
        (f"A=${CANARY}", "a $ in it"),
        (f"A={CANARY}\\x", "a backslash in it"),
        ("A=`x`", "a ` in it"),
        (f"A='{CANARY}", "a quote that is not closed"),
        (f'A="{CANARY}\nB="x"', "a quote that is not closed"),
        (f"A='{CANARY}'x'", "parsers treat differently"),
        (f'A="{CANARY}"#x', "parsers treat differently"),
        (f'A="${CANARY}"', "parsers treat differently"),
        (f'A="\\a{CANARY}"', "parsers treat differently"),
        (f'A="{CANARY}\\"', "parsers treat differently"),
        (f'A="{CANARY}\n\\n"', "parsers treat differently"),
        ("A=a&b # why", "a comment after a value, which parsers treat differently"),
        ("A=\u00a0x", "a no-break space"),
        ("A\u00a0=x", "a no-break space"),
        ("A = x", "a space next to its ="),
        ("A= 'x'", "a space next to its ="),
    ],
)
def test_refusal_names_the_line_and_the_cause(line, cause):
    message = refused(f"GOOD=1\n{line}\n".encode()).message
    assert message.startswith("line 2 ") and cause in message


@pytest.mark.parametrize("value", ["two words", "it's", 'it\'s $5 or "6"', "back\\slash", "a#b", "`x`", "`it's`"])
@pytest.mark.parametrize("quote", ["", '"'])
def test_value_quoted_as_the_hint_advises_is_accepted(value, quote):
    written = f"{quote}{value}{quote}"
    try:
        env_file.parse(f"A={written}".encode())
    except ClientError as error:
        if "--from-file" in error.hint:
            assert value == "`it's`"
            return
        written = f"'{value}'" if "single quotes" in error.hint else '"' + re.sub(r'[\\"$]', r"\\\g<0>", value) + '"'
    assert env_file.parse(f"A={written}".encode())[0] == [("A", value.encode())]


@pytest.mark.parametrize(
    ("written", "step"),
    [
        ('"postgres://app:${PASSWORD}@db"', "replace any variable or command with its result"),
        ("$(cat key)", "replace any variable or command with its result"),
        ("one\\ntwo", "replace any escape"),
        ("two\\ words", "replace any escape"),
        ("'it'\"s\"", "remove any quotes"),
    ],
)
def test_hint_does_not_advise_quoting_what_another_program_would_interpret(written, step):
    first, _, then = refused(f"A={written}".encode()).hint.partition("; then ")
    assert step in first and "quotes" in then


@pytest.mark.parametrize(
    ("data", "cause"),
    [
        (b"", "no line"),
        (b"# nothing\n", "no line"),
        (b"A=\xff", "not UTF-8"),
        (b"A=\0", "not text"),
        (b'{"A": "x"}', "is JSON"),
        (b"A=ENC[AES256_GCM,data:x]\nsops_age=-----BEGIN AGE\nsops_mac=ENC[AES256_GCM,data:y]\n", "SOPS"),
        (b"A=1\n" * 10_001, "more than 10000 assignments"),
    ],
    ids=lambda value: value[:20],
)
def test_other_formats_are_refused(data, cause):
    assert cause in refused(data).message


PARTS = st.lists(st.sampled_from([*"an'\"\\$#{}~=:%* \t\nä", " # "]), max_size=6).map("".join)


@settings(max_examples=300, deadline=None)
@given(st.sampled_from(["", "'", '"']), PARTS, st.sampled_from(["", " # c"]))
def test_values_without_a_warning_match_what_a_shell_reads(quote, text, comment):
    line = f"A={quote}{text}{quote}{comment}\n"
    try:
        fields, notes = env_file.parse(line.encode())
    except ClientError as error:
        assert error.hint
        return
    if not notes:
        shell = subprocess.run(["/bin/sh", "-c", f'{line}printf %s "$A"'], capture_output=True, check=True, env={})
        assert shell.stdout == dict(fields)["A"]


def test_one_hint_has_the_remedy_for_every_refused_line():
    text = f'A=1\nB="${{A}}"\nC="two\nlines"\n# note\nD={CANARY} x\nE="${{A}}"\nF="open\n{CANARY}\n'
    error = refused(text.encode())
    assert error.message.startswith("line 2 ")
    assert error.message.endswith("3 later lines are refused too")
    assert re.findall(r"line ([\d, ]+):", error.hint) == ["2, 7", "6", "8"]


@pytest.mark.parametrize("line", ["B=it's fine", "B=two words # don't", 'B=a 5" disk', 'B="it\'s" fine'])
def test_a_quote_that_opens_no_value_does_not_hide_later_lines(line):
    error = refused(f"{line}\nC=$B\n".encode())
    assert re.findall(r"line ([\d, ]+):", error.hint) == ["1", "2"]


@pytest.mark.parametrize(
    ("line", "remedy"), [("B = x", "remove the spaces around the ="), ("B\u200b=x", "remove the invisible character")]
)
def test_a_remedy_after_a_line_number_says_what_to_remove(line, remedy):
    assert f"line 2: {remedy}" in refused(f"A=two words\n{line}\n".encode()).hint


@pytest.mark.parametrize(
    ("value", "remedy"),
    [
        (f"{CANARY} x", "put the value in single quotes"),
        ("http://$HOST", "replace any variable"),
        ('"${HOST}"', "replace any variable"),
        ("x", ""),
        ("# fill this in", ""),
        ('"two\nlines"', ""),
    ],
)
def test_the_hint_for_spaces_around_the_equals_sign_also_corrects_the_value(value, remedy):
    first, _, then = refused(f"A = {value}\n".encode()).hint.partition("; then ")
    assert first.startswith("remove the spaces")
    assert remedy in then and bool(then) == bool(remedy)
