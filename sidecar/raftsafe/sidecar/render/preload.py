"""Imports all that a template can need, before its process limits its memory.

An import that runs out of memory does not always raise MemoryError, and another attempt may not repair it. For
example, `encodings` remembers a codec that it could not load as unknown. A valid template would then fail.

Jinja2 is optional, and a lazy import could run under the limit. So the functions that need it import it themselves, and
find it already loaded.
"""

import contextlib
import encodings
import importlib
import re
from typing import Final
lazy import pkgutil

_MODULES: Final = (
    "encodings.ascii",  # for the files in /proc
    "encodings.unicode_escape",  # for string literals
    "encodings.utf_16_be",  # for escapes in formats.py
    "unicodedata",  # for \N{...}, and for names that are not ASCII
    "html",  # for the filter striptags
    "textwrap",  # for the filter wordwrap
    "jinja2.constants",  # for lipsum()
    "jinja2.debug",  # for the line number of an error
    "jinja2.sandbox",
)
_CODEC_METHOD: Final = re.compile(rb"code(?<=\b(?:en|de)code)\b")
"""The word "encode" or "decode". A pattern that starts with plain text searches a large request much faster."""


def import_for(request: bytes) -> None:
    """Import the modules for the templates in this request, which is still packed because unpacking takes memory."""
    with contextlib.suppress(ModuleNotFoundError):  # each template reports that Jinja2 is not installed
        for name in _MODULES:
            importlib.import_module(name)
    if _CODEC_METHOD.search(request):
        _import_codecs()


def _import_codecs() -> None:
    """Import every codec, because a template can compute the name of one. They take 3 MiB, and few templates ask."""
    for module in pkgutil.iter_modules(encodings.__path__):
        with contextlib.suppress(ImportError):  # some exist only on Windows
            importlib.import_module(f"encodings.{module.name}")
