"""Decides what a put keeps of the secret that it replaces. The node and `safe` share these rules. Pure."""

from collections.abc import Collection, Iterable

from msgspec import UNSET
from msgspec.structs import replace

from raftsafe.model import shell
from raftsafe.model.attributes import KEPT, RECIPE, Attributes
from raftsafe.model.errors import Rejected


def rotation_settings(stored: Attributes, change: Attributes, fields: Collection[str]) -> Attributes:
    """Return the put's `change` with the stored rotation settings that it omits. `fields` are those with a value.

    A field that gets a value stays generated, as in a patch. One that the put removes takes its pattern with it, and
    the last one takes the other settings too.
    """
    change = change.over(KEPT)
    patterns = {field: pattern for field, pattern in stored.patterns.items() if field in fields} | dict(change.patterns)
    if change.generate is None or not patterns:
        return change
    omitted = {name: getattr(stored, name) or UNSET for name in RECIPE if getattr(change, name) is UNSET}
    return replace(change, **omitted | {"generate": patterns})


def check_fields(name: str, stored: Iterable[str], attributes: Attributes, written: Collection[str]) -> None:
    """Raise Rejected if a put of the `written` fields would remove one of the `stored` ones, with these attributes."""
    if lost := sorted(set(stored) - attributes.reserved - set(written)):
        secret = shell.names(name)
        raise Rejected(
            f"this put would remove {', '.join(lost)} from {name}",
            hint=f"to change one field, run `safe patch {secret} --field FIELD`; to remove one, run "
            f"`safe patch {secret} --remove FIELD`",
        )
