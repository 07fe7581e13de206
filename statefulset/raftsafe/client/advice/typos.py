"""Puts the name that was probably meant before a remedy that would make a typo permanent. Pure."""

from collections.abc import Collection

from raftsafe.client.advice.near_misses import near_miss

_MAX_COMPARED = 3
"""A pod can lack thousands of keys, and each is compared with all known ones."""


def typo_first(typed: Collection[str], known: Collection[str], remedy: str) -> str:
    meant = {_meant(name, known) for name in sorted(typed)[:_MAX_COMPARED]} - {""}
    return _ask(", ".join(sorted(meant)), remedy)


def secret_first(name: str, known: Collection[str], remedy: str) -> str:
    """Like `typo_first`, for full names. Their parts are compared apart, or a long namespace would make all alike."""
    namespace, _, short_name = name.partition("/")
    neighbors = [other.partition("/")[2] for other in known if other.startswith(f"{namespace}/")]
    neighbor = _meant(short_name, neighbors)
    if neighbor:
        return _ask(f"{namespace}/{neighbor}", remedy)
    namespaces = [other.partition("/")[0] for other in known if other.endswith(f"/{short_name}")]
    other_namespace = _meant(namespace, namespaces)
    if other_namespace:
        return _ask(f"{other_namespace}/{short_name}", remedy)
    return remedy


def _meant(typed: str, known: Collection[str]) -> str:
    """The name is known to be missing, so a weaker likeness than that of `near_miss` counts too: `uri` for `url`."""
    similar = near_miss(typed, known)
    if similar:
        return similar
    return next((name for name in sorted(known) if _is_one_slip(typed, name)), "")


def _is_one_slip(typed: str, name: str) -> bool:
    """Return whether one letter is wrong, or two are swapped."""
    if len(typed) != len(name):
        return False
    wrong = [letter for letter, right in zip(typed, name, strict=True) if letter != right]
    if len(wrong) == 1:
        return len(name) > 2 and wrong[0].isalpha()
    return len(wrong) == 2 and sorted(typed) == sorted(name)


def _ask(meant: str, remedy: str) -> str:
    return f"did you mean {meant}? If not: {remedy}" if meant else remedy
