"""The meaning of patterns, the invalid ones, and the uniform distribution of generated values."""

import base64
import collections
import re
import string

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.model import patterns
from raftsafe.model.errors import Rejected


@pytest.mark.parametrize(
    ("pattern", "parts"),
    [
        ("[ab]{3}", ("ab", "ab", "ab")),
        ("[a-c]x[0-1]{2}", ("abc", "x", "01", "01")),
        ("[aab-b]", ("ab",)),
        ("[a-]", ("-a",)),
        (r"[\]\\\-]", (r"-\]",)),
        (r"\[\{", ("[", "{")),
        ("[x]{2}{", None),
        ("[ -~]", ("".join(map(chr, range(32, 127))),)),
        ("a b", ("a", " ", "b")),
        ("[A-Za-z0-9]", ("".join(sorted(string.ascii_letters + string.digits)),)),
        ("bytes:2", ("".join(map(chr, range(256))),) * 2),
        ("[^ -|]{2}", ("}~", "}~")),
        ("[^ -~]", None),
        ("[^]", ("^",)),
        (r"[\^a]", ("^a",)),
        ("[a^]", ("^a",)),
        ("^(a|)$", tuple("^(a|)$")),
        ("base64:0", None),
        ("base64:3073", None),
        ("bytes:0", None),
        ("bytes:4097", None),
        ("", None),
        ("[a]{0}", None),
        ("[]", None),
        ("[", None),
        ("]", None),
        ("{3}", None),
        ("[a]{3", None),
        ("[a]{3,5}", None),
        ("[c-a]", None),
        (r"\d{8}", None),
        (r"[\w]{8}", None),
        ("ä", None),
        ("[ä]", None),
        ("[a-€]", None),
        ("a\nb", None),
        ("[a]{4097}", None),
        ("[a]{9999}[b]{9999}", None),
    ],
)
def test_pattern_is_parsed_or_rejected(pattern, parts):
    if parts is not None:
        assert patterns.parse(pattern) == parts
        return
    with pytest.raises(Rejected) as caught:
        patterns.parse(pattern)
    assert caught.value.hint


def test_each_character_is_drawn_independently_from_its_set():
    asked = []
    value = patterns.draw(patterns.parse("[a-c]{2}-[xy]"), lambda choices: asked.append(choices) or choices[-1])
    assert (value, asked) == (b"cc-y", ["abc", "abc", "-", "xy"])


def test_the_system_draws_uniformly():
    """Chi-square over 61 degrees of freedom: above 140 once in some ten million runs."""
    drawn = collections.Counter(b"".join(patterns.make("[A-Za-z0-9]{4096}") for _ in range(16)))
    expected = 16 * 4096 / 62
    assert len(drawn) == 62 and sum((count - expected) ** 2 / expected for count in drawn.values()) < 140


def test_pattern_with_only_one_value_is_rejected():
    with pytest.raises(Rejected):
        patterns.make("secret")
    assert patterns.bits(patterns.parse("[ab]{10}")) == 10
    assert patterns.make("[ab]{64}") != patterns.make("[ab]{64}")


@given(st.text(string.printable[:95], min_size=1, max_size=20))
def test_negated_set_has_the_printable_characters_that_a_regular_expression_matches(excluded):
    pattern = "[^" + "".join(each if each.isalnum() else f"\\{each}" for each in excluded) + "]"
    assert patterns.parse(pattern) == ("".join(re.findall(pattern, "".join(map(chr, range(32, 127))))),)


@pytest.mark.parametrize("size", [1, 2, 3, 16, 32, 3072])
def test_base64_pattern_gives_canonical_encodings_with_full_randomness(size):
    assert patterns.bits(patterns.parse(f"base64:{size}")) == 8 * size
    for _ in range(20):
        value = patterns.make(f"base64:{size}")
        decoded = base64.b64decode(value, validate=True)
        assert len(decoded) == size and base64.b64encode(decoded) == value


@pytest.mark.parametrize(
    ("pattern", "symbols"),
    [
        ("^[a-z]{32}$", "^ $"),
        ("([a-z]{6}-){3}", "( )"),
        ("[a-z]{24}|[0-9]{24}", "|"),
        ("[a-z]{24}[0-9]+", "+"),
        ("[a-z]{24}.{8}", "."),
        ("[:alnum:]{32}", "[:alnum:]"),
    ],
)
def test_regular_expression_syntax_gets_a_warning(pattern, symbols):
    (warning,) = patterns.literal_syntax({"key": pattern})
    assert f"uses {symbols} literally" in warning


@pytest.mark.parametrize("pattern", [r"\^[a-z]{9}\$", "[$^()|*]{9}", "$2a$[a-z]{9}.[a-z]{9}", "[^a]{9}", "base64:9"])
def test_escaped_or_ordinary_characters_get_no_warning(pattern):
    assert patterns.literal_syntax({"key": pattern}) == []


@pytest.mark.parametrize(
    ("pattern", "value", "expected"),
    [
        ("k-[^/@]{3}", b"k-/^@", True),
        ("k-[^/@]{3}", b"k-a^b", False),
        ("k-[^/@]{3}", b"k-^^^", False),
        ("k-[^/@]{3}", b"typed/by@hand", False),
        ("[^ -~]{3}", b"abc", True),
        ("[a^]{3}", b"a^a", False),
    ],
)
def test_value_is_misgenerated_only_if_it_fits_the_old_reading_alone(pattern, value, expected):
    assert patterns.is_misgenerated(pattern, value) is expected
