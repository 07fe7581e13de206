"""Tells the launcher which placeholders the webhook wrote. Pure.

The kubelet inserts text from ConfigMaps, fields and other Secrets into variables and arguments. That text may look like
a placeholder, and must not become a secret's value. Each variable or argument that can hold a real placeholder
therefore has a *shadow*: a variable with the same text, except for the first byte of each real delimiter. The kubelet
inserts the same text into both, so the launcher accepts a delimiter only where the two differ.

A ConfigMap or an image can define a variable of any name, so the launcher trusts only the shadows that _LIST names.
Without _LIST, every placeholder is expanded. These variables are named like markers at position 0, which override
nothing, and are removed with the markers.

If another webhook edits such a variable or the arguments after the last review, the shadow may no longer fit. All text
in them that has the form of a placeholder is then expanded.
"""

from collections.abc import Callable, Sequence
from typing import Final

from raftsafe.control.injector import pods
from raftsafe.model.kube.documents import MutableDocument

_PREFIX: Final = "RAFTSAFE_KEEP_0_"
_LIST: Final = f"{_PREFIX}SHADOWS"
"""Has the name of each shadow without the prefix, followed by `=`, which no name contains."""


class Shadows:
    """Builds the shadows of one container, from its entries of `env` in their order, and then from its command."""

    def __init__(self) -> None:
        self._listed: dict[str, None] = {}

    def of_variable(
        self, entry: MutableDocument, position: int, is_secret: Callable[[str], bool]
    ) -> list[MutableDocument]:
        """Return the shadow that must precede an entry that is not replaced, if it needs one."""
        name = f"ENV_{entry['name']}"
        value = entry.get("value") or ""
        text = self._text(value, position, is_secret)
        if text == value and name not in self._listed:
            return []
        self._listed[name] = None
        return [{**entry, "name": _PREFIX + name, **({"value": text} if value else {})}]

    def finish(self, words: Sequence[str], position: int, is_secret: Callable[[str], bool]) -> list[MutableDocument]:
        """Return the last entries of `env`: the shadows of the command and its arguments, and the list.

        Words are counted from the end, because the launcher for raftsafe.io/env may be put before them.
        """
        entries = []
        for index, word in enumerate(reversed(words)):
            if (text := self._text(word, position, is_secret)) != word:
                self._listed[f"ARG_{index}"] = None
                entries.append({"name": f"{_PREFIX}ARG_{index}", "value": text})
        listed = pods.escape("".join(f"{name}=" for name in self._listed))
        return [*entries, {"name": _LIST, "value": listed or "="}]  # the API server would drop an empty value

    def _text(self, text: str, position: int, is_secret: Callable[[str], bool]) -> str:
        def shadow(name: str) -> str:
            reference = f"$({_PREFIX}ENV_{name})" if f"ENV_{name}" in self._listed else f"$({name})"
            return f"[raftsafe:{position}:{pods.escape(name)}={reference};raftsafe>" if is_secret(name) else reference

        return pods.substitute(text, shadow)
