"""Decodes the text files that users save, and names the invisible characters that editors add.

A file must be UTF-8, because a wrong guess of another encoding would change a password. Errors never quote the text.
"""

from typing import Final

_HIDDEN: Final = {
    **dict.fromkeys(map(chr, (*range(0x2000, 0x200B), 0x1680, 0x202F, 0x205F, 0x3000)), "a special space character"),
    **dict.fromkeys(map(chr, (*range(0x200B, 0x2010), 0x2060)), "an invisible character"),
    "\u00a0": "a no-break space",
    "\u0085": "a next-line character, which is an ellipsis in Windows-1252",
    "\u2028": "a line separator",
    "\u2029": "a paragraph separator",
    "\ufeff": "a byte-order mark",
}
_QUOTES: Final = dict.fromkeys("\u2018\u2019\u201a\u201c\u201d\u201e\u00ab\u00bb", "a typographic quote")
SAVE_HINT: Final = (
    "save it as UTF-8, or convert it with `iconv -f ENCODING -t UTF-8`; Windows programs often write UTF-16 or "
    "WINDOWS-1252"
)


class EncodingError(ValueError):
    """A file cannot be decoded. The message continues a sentence that starts with its name, and `hint` is the fix."""

    hint: Final = SAVE_HINT


def decode(data: bytes) -> str:
    """Decode a text file, remove its byte-order mark and normalize its line endings. Raises EncodingError."""
    try:
        text = data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
    else:
        if "\0" not in text:  # ASCII characters in UTF-16 are valid UTF-8, with a NUL beside each
            return lines(text)
        line = text.count("\n", 0, text.index("\0")) + 1
    # Raised outside the handler, because the UnicodeDecodeError holds the content of the file.
    raise EncodingError(f"is not UTF-8 text (line {line})")


def lines(text: str) -> str:
    """Convert CRLF line endings to LF. A lone CR is converted only if the text has no LF, and is otherwise data."""
    text = text.replace("\r\n", "\n")
    return text if "\n" in text else text.replace("\r", "\n")


def unfenced(text: str) -> str:
    """Remove a Markdown code fence around the whole text, as left by copying from a web page or a chat."""
    inside = text.strip().split("\n")
    if len(inside) < 3 or not inside[0].startswith("```") or inside[-1].strip() != "```":
        return text
    return "\n".join(inside[1:-1]) + "\n"


def odd(char: str) -> str:
    """Name an invisible character or a typographic quote, with its code point. Return "" for other characters."""
    name = _HIDDEN.get(char) or _QUOTES.get(char)
    return f"{name} (U+{ord(char):04X})" if name else ""


def hidden(text: str) -> str:
    """Name the first character in the text that is invisible or looks like a space, or return "" if there is none."""
    return next((odd(char) for char in text if char in _HIDDEN), "")


def doubtful(text: str) -> str:
    """Name the character that suggests that an unquoted value was pasted by mistake, or return "" if there is none.

    That is an invisible character at either end, or typographic quotes at both ends.
    """
    first = text[:1]
    last = text[-1:]
    return hidden(first + last) or (odd(first) if first in _QUOTES and last in _QUOTES and len(text) > 1 else "")
