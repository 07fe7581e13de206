"""Chooses which foreign secrets go into a rendered file that contains all of a pod's secrets.

Anyone can grant such a secret to the pod, so it must never make a file fail: the file includes those that it can hold,
and omits the rest.
"""

import contextlib
import re
from collections.abc import Iterable, Iterator
from typing import Final

from raftsafe.sidecar.render import formats
from raftsafe.sidecar.render.formats import MAX_RENDERED_BYTES, RenderError, Secrets
from raftsafe.sidecar.settings.render_rules import RenderRule
from raftsafe.sidecar.wire import names

_QUOTED: Final = re.compile(r"""(?=["']([a-z0-9./-]{1,317})["'])""")
"""Matches quoted text that is short enough for a secret's name. The lookahead lets matches overlap."""


def secret_literals(template: str) -> Iterator[str]:
    """Return the string literals in a template that could be a secret's name, with or without a namespace.

    A secret that a template quotes counts as named, and so is not foreign. `own/` is only a placeholder namespace for
    the validation.
    """
    return (text for text in _QUOTED.findall(template) if names.is_secret(text if "/" in text else f"own/{text}"))


def add_fitting(rule: RenderRule, own: Secrets, foreign: Secrets, own_namespace: str) -> Secrets:
    """Return `own` together with the foreign secrets that a file in a built-in format can also hold.

    A foreign secret is added if the format can represent it, its keys are unused, and it fits within the size limit.
    Raises RenderError only if `own` cannot be rendered.
    """
    # Usually all of them fit, so try that first.
    if sum(map(_size, foreign.values())) <= MAX_RENDERED_BYTES:
        with contextlib.suppress(RenderError):
            formats.render(rule, combined := {**own, **foreign}, own_namespace)
            return combined
    chosen = dict(own)
    free_bytes = MAX_RENDERED_BYTES - len(formats.render(rule, own, own_namespace))
    # A key is a path such as (namespace, secret, field), and its prefixes are groups. No path can be both a key and a
    # group.
    used_keys = set(formats.keys(rule, own, own_namespace))
    used_groups = {group for key in used_keys for group in _parent_keys(key)}
    exhausted: set[str] = set()  # namespaces to skip, because their remaining secrets are even larger
    for name in fair_order(foreign):
        namespace = name.partition("/")[0]
        single = {name: foreign[name]}
        if namespace in exhausted or _size(foreign[name]) > free_bytes:
            continue
        try:
            keys = formats.keys(rule, single, own_namespace)
            size = len(formats.render_unlimited(rule, single, own_namespace))
        except RenderError:
            continue
        if size > free_bytes:
            exhausted.add(namespace)
        # Add the secret unless one of its keys is in use as a key or as a group, or lies below an existing key.
        elif not any(
            key in used_keys or key in used_groups or not used_keys.isdisjoint(_parent_keys(key)) for key in keys
        ):
            chosen[name] = foreign[name]
            free_bytes -= size
            used_keys.update(keys)
            used_groups.update(group for key in keys for group in _parent_keys(key))
    return chosen


def retry_subsets(foreign: Secrets) -> list[list[str]]:
    """Return the subsets of foreign secrets with which to retry a failed template, in order.

    The first has text secrets that together fill at most an eighth of a file, and is skipped if that is all or none of
    them. The last is empty.
    """
    small = []
    free_bytes = MAX_RENDERED_BYTES // 8
    for name in fair_order(foreign):
        if (size := _size(foreign[name])) <= free_bytes and all(map(_is_text, foreign[name].values())):
            small.append(name)
            free_bytes -= size
    return [small, []] if 0 < len(small) < len(foreign) else [[]]


def fair_order(foreign: Secrets) -> list[str]:
    """Order the secrets so that namespaces get equal shares of a file, each starting with its smallest secret."""
    bytes_by_namespace: dict[str, int] = {}
    ranked = []
    # Rank each secret by the bytes that its namespace has used once it is added. The secret's name may be repeated in
    # the key of each field, so it counts once for each.
    for size, name in sorted((_size(fields) + len(name) * len(fields), name) for name, fields in foreign.items()):
        namespace = name.partition("/")[0]
        bytes_by_namespace[namespace] = bytes_by_namespace.get(namespace, 0) + size
        ranked.append((bytes_by_namespace[namespace], name))
    return [name for _, name in sorted(ranked)]


def _size(fields: formats.Fields) -> int:
    return sum(len(key) + len(value) for key, value in fields.items())


def _parent_keys(key: tuple[str, ...]) -> Iterable[tuple[str, ...]]:
    """Return the groups that contain a nested key: (a,) and (a, b) for (a, b, c)."""
    return (key[:end] for end in range(1, len(key)))


def _is_text(value: bytes) -> bool:
    try:
        return "\0" not in value.decode("utf-8")
    except UnicodeDecodeError:
        return False
