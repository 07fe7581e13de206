"""Generates random values from a pattern such as `[A-Za-z0-9]{32}`, `bytes:32` or `base64:32`.

Each character is drawn independently and uniformly from its set, with the system's CSPRNG. There are no alternatives or
open-ended repeats, because with them it would be hard to say how likely each value is.

A parsed pattern is a sequence of *parts*: for each position in the value, a string of the characters that it is drawn
from.

A value has at most 4,096 characters, and a secret at most 16 generated fields. Anchors, groups, `|`, `+`, `*` and `?`
are copied into the value.
"""

import math
import re
import secrets
import string
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final

from raftsafe.model.errors import Rejected

MAX_LENGTH: Final = 4096
"""The maximum number of characters in one value, which is more than any protocol accepts as a password."""
MAX_TOTAL: Final = 2 * MAX_LENGTH
"""The maximum number of characters in all generated values of one secret. Generating them takes about 10 ms."""
DEFAULT: Final = "[A-Za-z0-9]{32}"
"""190 bits, and nothing to escape in a URL, a shell or a configuration file."""
WEAK_BITS: Final = 64.0
"""A value with less entropy than this can be guessed offline."""
_BYTES: Final = re.compile(r"bytes:([0-9]{1,12})")
_BASE64: Final = re.compile(r"base64:([0-9]{1,12})")
_BASE64_DIGITS: Final = string.ascii_uppercase + string.ascii_lowercase + string.digits + "+/"
_PRINTABLE: Final = frozenset(map(chr, range(0x20, 0x7F)))
"""The characters that a negated set excludes from. The space is one of them."""
_POSIX_CLASS: Final = ":(alnum|alpha|digit|graph|lower|print|punct|upper|xdigit):"
_ANY_BYTE: Final = bytes(range(256)).decode("latin-1")
# A backslash before a letter is refused: \d would be the letter here and a class of characters elsewhere.
_ITEM: Final = re.compile(r"(?:\[((?:\\[^a-zA-Z0-9]|[^\\\]])+)\]|\\([^a-zA-Z0-9])|([^\\\[\]{}]))(?:\{([0-9]{1,4})\})?")
"""One item of a pattern. Its groups are the inside of a set, an escaped character, a plain character, and the repeat
count.
"""
_MEMBER: Final = re.compile(r"\\?(.)(?:-\\?([^\]]))?", re.S)
_SYNTAX_HINT: Final = (
    "for example, [A-Za-z0-9]{32}: character sets in brackets, literal characters, a repeat count in braces, and a "
    "backslash to escape [ ] { } - and \\; or bytes:32 for random bytes, or base64:32 for the same in base64"
)


def is_binary(pattern: str) -> bool:
    """Return whether the pattern generates raw bytes (`bytes:N`) instead of text."""
    return _BYTES.fullmatch(pattern) is not None


def parse(pattern: str) -> tuple[str, ...]:
    """Return, for each position in the value, the distinct characters that it is drawn from. Raises Rejected."""
    if size := _BYTES.fullmatch(pattern):
        # The cap avoids building a huge list, and still exceeds the limit that is checked below.
        parts = [_ANY_BYTE] * min(int(size[1]), MAX_LENGTH + 1)
    elif size := _BASE64.fullmatch(pattern):
        parts = _base64_characters(min(int(size[1]), MAX_LENGTH))
    else:
        parts = _characters(pattern)
    if len(parts) > MAX_LENGTH:
        raise Rejected(f"the pattern generates more than {MAX_LENGTH} characters", hint="use a smaller repeat count")
    if not parts:
        raise Rejected("the pattern generates an empty value", hint=_SYNTAX_HINT)
    return tuple(parts)


def _base64_characters(size: int) -> list[str]:
    """Return the sets whose values are exactly the padded base64 encodings of `size` bytes."""
    full_digits, spare_bits = divmod(size * 8, 6)
    parts = [_BASE64_DIGITS] * full_digits
    if spare_bits:  # an encoder fills the rest of the last digit with zero bits
        parts.append(_BASE64_DIGITS[:: 1 << (6 - spare_bits)])
    return parts + ["="] * (-len(parts) % 4)


def _items(pattern: str) -> Iterator[re.Match[str]]:
    """Yield each set or character with its repeat count. Raises Rejected."""
    if not pattern.isprintable() or not pattern.isascii():
        raise Rejected("the pattern has a character that is not printable ASCII", hint=_SYNTAX_HINT)
    position = 0
    while position < len(pattern):
        item = _ITEM.match(pattern, position)
        if item is None:
            raise Rejected(f"the pattern is invalid at character {position + 1}", hint=_SYNTAX_HINT)
        position = item.end()
        yield item


def _characters(pattern: str, *, negation: bool = True) -> list[str]:
    """Return the characters that each position of the value is drawn from.

    Without `negation`, ^ is an ordinary member of a set, as it was before 0.4.0. This stops once MAX_LENGTH is
    exceeded, which the caller rejects.
    """
    parts: list[str] = []
    for item in _items(pattern):
        inside, escaped, plain, count = item.groups()
        if inside is None:
            choices = escaped or plain
        else:
            choices = _complement(inside[1:]) if negation and _is_negated(inside) else _members(inside)
        parts += [choices] * (1 if count is None else int(count))
        if len(parts) > MAX_LENGTH:
            break
    return parts


def _is_negated(inside: str | None) -> bool:
    """Return whether the text between two brackets is a negated set. `[^]` is the character ^."""
    return inside is not None and inside.startswith("^") and inside != "^"


def _complement(excluded: str) -> str:
    """Return the printable characters that are not in the set `excluded`. Raises Rejected if none is left."""
    left = _PRINTABLE.difference(_members(excluded))
    if not left:
        raise Rejected("a set in the pattern excludes every printable character", hint=_SYNTAX_HINT)
    return "".join(sorted(left))


def _members(text: str) -> str:
    """Return the sorted characters of a set, given the text between its brackets.

    Raises Rejected for a reversed range.
    """
    characters: set[str] = set()
    position = 0
    while position < len(text):
        member = _MEMBER.match(text, position)
        assert member is not None
        position = member.end()
        first = member.group(1)
        last = member.group(2) or member.group(1)
        if last < first:
            raise Rejected("a range in the pattern is reversed", hint=_SYNTAX_HINT)
        characters |= {chr(code) for code in range(ord(first), ord(last) + 1)}
    return "".join(sorted(characters))


def bits(parts: Sequence[str]) -> float:
    """Return the entropy of a parsed pattern: log2 of the number of its equally likely values."""
    return sum(math.log2(len(choices)) for choices in parts)


def draw(parts: Sequence[str], choice: Callable[[str], str] = secrets.choice) -> bytes:
    """Generate a value from a parsed pattern, by choosing one character for each position."""
    return "".join(map(choice, parts)).encode("latin-1")


def make(pattern: str) -> bytes:
    """Generate a value from a pattern. Raises Rejected if the pattern is invalid or has only one value."""
    return draw(_parse_random(pattern))


def _parse_random(pattern: str) -> tuple[str, ...]:
    """Parse a pattern. Raises Rejected if it is invalid or can generate only one value."""
    parts = parse(pattern)
    if bits(parts) == 0:
        raise Rejected("the pattern can generate only one value", hint=_SYNTAX_HINT)
    return parts


def parse_all(patterns: Mapping[str, str]) -> dict[str, tuple[str, ...]]:
    """Parse the patterns of one secret, by field. Raises Rejected if one is invalid or they are too long in total."""
    parsed = {}
    for field, pattern in patterns.items():
        try:
            parsed[field] = _parse_random(pattern)
        except Rejected as error:
            raise Rejected(f"generate.{field}: {error.message}", hint=error.hint) from None
    if sum(map(len, parsed.values())) > MAX_TOTAL:
        raise Rejected(f"the generated fields exceed {MAX_TOTAL} bytes in total", hint="use several secrets")
    return parsed


def make_all(patterns: Mapping[str, str]) -> dict[str, bytes]:
    """Generate a value for each field's pattern. Raises Rejected."""
    return {field: draw(parts) for field, parts in parse_all(patterns).items()}


def weak(patterns: Mapping[str, str]) -> list[str]:
    """Return a warning for each field whose pattern has too little entropy. Raises Rejected."""
    fields = [field for field, pattern in patterns.items() if bits(parse(pattern)) < WEAK_BITS]
    return [f"the pattern of {field} has less than {WEAK_BITS:.0f} bits of randomness" for field in fields]


def literal_syntax(patterns: Mapping[str, str]) -> list[str]:
    """Return a warning for each field whose pattern has regular expression syntax that is taken literally here.

    Raises Rejected."""
    messages = []
    for field, pattern in patterns.items():
        if symbols := dict.fromkeys(filter(None, map(_regex_symbol, _items(pattern)))):
            messages.append(
                f"the pattern of {field} is not a regular expression, so it uses {' '.join(symbols)} literally; "
                "remove that, or escape it with a backslash if it belongs in the value"
            )
    return messages


def _regex_symbol(item: re.Match[str]) -> str | None:
    """Return the item's text if a regular expression would give it a meaning that the user probably intends."""
    # An item is a set in brackets (`inside`) or a single character (`plain`), with an optional `count`.
    inside, _, plain, count = item.groups()
    if inside is not None:
        return f"[{inside}]" if re.fullmatch(_POSIX_CLASS, inside) else None
    before = item.string[: item.start()]
    after = item.string[item.end() :]
    is_anchor = (plain == "^" and not before) or (plain == "$" and not after)
    is_quantifier = plain in ("*", "+", "?") and before.endswith(("]", ")", "."))
    is_wildcard = plain == "." and count is not None
    return plain if plain in ("(", ")", "|") or is_anchor or is_quantifier or is_wildcard else None


def warnings(patterns: Mapping[str, str]) -> list[str]:
    """Return every warning about these patterns. Raises Rejected."""
    return weak(patterns) + literal_syntax(patterns)


def has_negated_set(pattern: str) -> bool:
    """Return whether the pattern has `[^...]`. It need not be valid."""
    return any(_is_negated(item[1]) for item in _ITEM.finditer(pattern))


def is_misgenerated(pattern: str, value: bytes) -> bool:
    """Return whether the value fits the pattern only if `[^...]` is read as a list of the allowed characters."""
    return _fits(pattern, value, negation=False) and not _fits(pattern, value, negation=True)


def _fits(pattern: str, value: bytes, *, negation: bool) -> bool:
    """Return whether the pattern can generate the value, with `[^...]` read as a negation or not."""
    try:
        parts = _characters(pattern, negation=negation)
    except Rejected:
        return False
    return len(parts) == len(value) and all(chr(byte) in choices for byte, choices in zip(value, parts, strict=True))
