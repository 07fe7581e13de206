"""Finds the secrets that a template can read, so that its process is not sent the others. Pure.

The sidecar does not load Jinja2, so this recognizes only the plain ways to name a secret. A template with anything else
can read them all.
"""

import re
from typing import Final

from raftsafe.sidecar.render import formats

_LARGE_BYTES: Final = 1 << 20
_STRING: Final = r"""(?:"(?>[^"\\]|\\.)*+"|'(?>[^'\\]|\\.)*+')"""
_CODE: Final = r"""(?>"(?>[^"\\]|\\.)*+"|'(?>[^'\\]|\\.)*+'|[^{}"'])*+"""
"""Strings, and any other text without braces."""
_TAG_START: Final = re.compile(r"\{[{%#]")
_TAG: Final = re.compile(r"\{#.*?#\}|\{\{" + _CODE + r"\}\}|\{%(?![-+\s]*raw)" + _CODE + r"(?<=%)\}", re.DOTALL)
"""A comment, an expression or a statement. Inner braces and `raw` change where tags end, so they do not match."""
_TOKEN: Final = re.compile(
    rf"""
      secret \s* \( \s* (?P<called> "[\w./-]+" | '[\w./-]+' ) \s* [,)]
    # Without a slash, Jinja2 could take the key for a method, as in secrets["items"].
    | secrets \s* \[ \s* (?P<indexed> "[\w.-]+/[\w./-]+" | '[\w.-]+/[\w./-]+' ) \s* \]
    | (?:if|elif) \s+ (?P<tested> "[\w./-]+" | '[\w./-]+' ) \s+ in \s+ secrets \s* -?%\}}
    | {_STRING}
    | [A-Za-z_]\w*
    """,
    re.DOTALL | re.VERBOSE,
)


def readable(template: str, visible: list[str], own_namespace: str) -> list[str]:
    """Return those of the `visible` secrets on which the template's result can depend."""
    named = set()
    position = 0
    while start := _TAG_START.search(template, position):
        tag = _TAG.match(template, start.start())
        if tag is None:
            return visible
        position = tag.end()
        if start[0] == "{#":
            continue
        for token in _TOKEN.finditer(tag[0]):
            if token[0] in ("secret", "secrets"):
                return visible
            if token.lastgroup:
                named.add(formats.qualified(token[token.lastgroup][1:-1], own_namespace))
    return [name for name in visible if name in named]


def are_large(secrets: formats.Secrets) -> bool:
    """Return whether a process could save much memory by getting only some of these secrets."""
    size = sum(len(value) for fields in secrets.values() for value in fields.values())
    return len(secrets) > 1 and size > _LARGE_BYTES


def advice(secrets: formats.Secrets) -> str:
    """Return the remedy to append to the error of a template that ran out of memory with these secrets, or ""."""
    if not are_large(secrets):
        return ""
    return f'; it is given {len(secrets)} secrets, so list only those that it needs in its rule, as "secrets": [...]'
