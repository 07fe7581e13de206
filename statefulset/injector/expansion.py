"""The kubelet's expansion of a container's variables, command, arguments and subPathExpr. Pure.

`$(NAME)` becomes the value of a variable that the container declares, and `$$` becomes `$`.
https://kubernetes.io/docs/reference/kubernetes-api/workload-resources/pod-v1/#environment-variables
"""

from __future__ import annotations

import re
from collections.abc import Container
from typing import Final

_TOKEN: Final = re.compile(r"\$\$|\$\(([^$()]+)\)")


def literal(text: str) -> str:
    """What the kubelet expands to exactly `text`."""
    return text.replace("$", "$$")


def references(text: str) -> list[str]:
    """The names that the kubelet looks up for it."""
    return [name for name in _TOKEN.findall(text) if name]


def prefixed(text: str, prefix: str, names: Container[str]) -> str:
    """With `prefix` before each of `names` that it refers to."""
    return _TOKEN.sub(lambda found: f"$({prefix}{found[1]})" if found[1] in names else found[0], text)
