"""Defines how the author of a version is stored, from storage level AUTHORS. Pure.

An author is one string, KIND:NAME, so that all versions of one author can share it in memory. It is empty if the author
is unknown. NAME is the user name that Kubernetes has authenticated, or empty if no user made the request.

The store derives the author from the actor that every command has, so no request can choose it. It has no weight, so
no limit or quota refuses a write because of it.
"""

import functools
from typing import Annotated, Final

from msgspec import Meta

from raftsafe.model.basic import LINE

MAX_AUTHOR_BYTES: Final = 352
"""Enough for a kind and the longest name of a service account, which has 339."""
Author = Annotated[str, Meta(max_length=MAX_AUTHOR_BYTES, pattern=LINE)]

SAFESECRET: Final = "safesecret:"
"""It needs no name, because a SafeSecret has the name of its secret."""
SCHEDULE: Final = "schedule:"
ROTATION: Final = "rotation:"
"""A later step of a rotation, which a user or a schedule has begun."""
AUTOMATIC_UNDO: Final = "undo:"
NODE_PREFIX: Final = "node "
"""Begins the actor of a command that a store node proposes on its own."""
_IMPORT: Final = " (import)"
"""Follows the user who imported a Kubernetes Secret. A suffix needs no storage level, unlike a new kind or column."""
_ELLIPSIS: Final = "..."


@functools.lru_cache(maxsize=1024)
def of_write(actor: str) -> str:
    """Return the author of a put or a rollback. The cache makes the versions of one actor share the string."""
    if actor.startswith(NODE_PREFIX):
        return SCHEDULE
    return _shortened(f"user:{actor}")


def of_import(actor: str) -> str:
    """Return the author of a version that is a copy of a Kubernetes Secret."""
    return _shortened(of_write(actor) + _IMPORT)


def is_import(author: str) -> bool:
    return author.endswith(_IMPORT)


def kind_and_name(author: str) -> tuple[str, str]:
    kind, _, name = author.removesuffix(_IMPORT).partition(":")
    return kind, name


def is_user(author: str) -> bool:
    """Return whether a caller wrote the version, and neither a SafeSecret nor the store."""
    return author.startswith("user:")


def of_undo(actor: str) -> str:
    """Return the author of the version that undoes a canary."""
    if actor.startswith(NODE_PREFIX):
        return AUTOMATIC_UNDO
    return _shortened(f"undo:{actor}")


def actor_of(user_name: str) -> str:
    """Return the actor for a user's commands. A user who can choose their name must not pass for a store node."""
    if user_name.startswith(NODE_PREFIX):
        return _shortened(f"user {user_name}")
    return user_name


def _shortened(text: str) -> str:
    encoded = text.encode()
    if len(encoded) <= MAX_AUTHOR_BYTES:
        return text
    beginning = encoded[: MAX_AUTHOR_BYTES - len(_ELLIPSIS)]
    return beginning.decode(errors="ignore") + _ELLIPSIS  # the cut can fall inside a character
