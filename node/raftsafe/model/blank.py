"""Blank fields: those that a file names without a value, which is what an unset variable leaves in a template."""

import base64
from collections.abc import Iterable, Mapping
from typing import Final

from raftsafe.model.errors import Rejected

NULL_WORDS: Final = ("null", "Null", "NULL")
SPELLINGS: Final = frozenset(("", "~", *NULL_WORDS))
"""The unquoted words that mean "no value" in YAML."""
VALUES: Final = frozenset((*map(str.encode, SPELLINGS), *map(base64.b64decode, NULL_WORDS)))
"""What a blank field can be read as. No other value is compared, so the check cannot be used to guess a secret."""


def validate(blank_fields: Iterable[str], fields: Mapping[str, bytes | None]) -> None:
    """Raise Rejected unless each blank field is one of `fields` and has one of VALUES."""
    if any(fields.get(field) not in VALUES for field in blank_fields):
        raise Rejected(
            "blank_fields names a field that is missing from fields, or that has a real value",
            hint="list only fields that are empty, ~ or null",
        )


def refusal(name: str, field: str, value: bytes) -> Rejected:
    """Build the error for a blank field whose `value` would replace a stored one."""
    if value:
        remedy = "quote a word such as null"
    else:
        remedy = (
            'for an empty value, use --allow-empty, or with `safe apply` write "" and use --allow-suspicious; quote a '
            "string that starts with #"
        )
    return Rejected(
        f"the field {field} of {name} is blank or null, and would replace a stored value",
        hint=f"nothing was changed; check for a variable that is not set; {remedy}",
    )
