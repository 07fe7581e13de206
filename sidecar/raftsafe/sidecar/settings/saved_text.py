"""Decodes text files as editors, shells and spreadsheets save them, and detects characters that they add.

A byte-order mark determines the encoding. A file without one must be UTF-8, because the same bytes are different
characters in each code page, and a wrong guess would change a password. Errors name the cause and the fix, but never
quote the text.
"""

from typing import Final

_BYTE_ORDER_MARKS: Final = (
    (b"\xef\xbb\xbf", "utf-8"),
    (b"\xff\xfe\0\0", "utf-32-le"),  # before UTF-16, whose mark is a prefix of this one
    (b"\0\0\xfe\xff", "utf-32-be"),
    (b"\xff\xfe", "utf-16-le"),
    (b"\xfe\xff", "utf-16-be"),
)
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
SAVE_HINT: Final = "save it as UTF-8"


class EncodingError(ValueError):
    """A file cannot be decoded. The message continues a sentence that starts with its name, and `hint` is the fix."""

    def __init__(self, cause: str, hint: str) -> None:
        super().__init__(cause)
        self.hint = hint


def decode(data: bytes) -> str:
    """Decode a text file, remove its byte-order mark and normalize its line endings. Raises EncodingError."""
    for mark, encoding in _BYTE_ORDER_MARKS:
        if data.startswith(mark):
            return lines(_decode_as_marked(data.removeprefix(mark), encoding))
    return lines(_decode_unmarked(data))


def _decode_as_marked(data: bytes, encoding: str) -> str:
    """Decode the bytes after a byte-order mark, in the encoding that it names. Raises EncodingError."""
    try:
        return data.decode(encoding)
    except UnicodeDecodeError:
        name = encoding.removesuffix("-le").removesuffix("-be").upper()
    # Raised outside the handler, because the UnicodeDecodeError holds the content of the file.
    raise EncodingError(
        f"is not {name}, although its byte-order mark says so",
        f"{SAVE_HINT}, or with a byte-order mark that identifies its encoding",
    )


def _decode_unmarked(data: bytes) -> str:
    """Decode a file without a byte-order mark as UTF-8. Raises EncodingError, also for a NUL byte."""
    if b"\0" in data:
        raise EncodingError(
            "is not text, or is UTF-16 without a byte-order mark",
            f"{SAVE_HINT}, or convert it: iconv -f UTF-16LE -t UTF-8 FILE",
        )
    try:
        return data.decode("utf-8")
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
    # Raised outside the handler, because the UnicodeDecodeError holds the content of the file.
    raise EncodingError(
        f"is not UTF-8 (line {line}): it was saved in another code page",
        f"{SAVE_HINT}; if it is Windows-1252, as in Western Europe: iconv -f WINDOWS-1252 -t UTF-8 FILE",
    )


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
