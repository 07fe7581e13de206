"""Parses the short form of the annotation `raftsafe.io/verify`: `:PORT/PATH [OPTION...]`. Pure.

Only the webhook turns it into a check (control/injector/verify.py).
"""

import re
from dataclasses import dataclass
from typing import Final

from raftsafe.model.kube.pod import Container, Pod
from raftsafe.sidecar.settings import notify_rule

ANNOTATION: Final = "raftsafe.io/verify"
MESH_PROXIES: Final = ("istio-proxy", "linkerd-proxy")
_TARGET: Final = re.compile(r":([a-z0-9-]{1,15})(/[!-~]*)")
"""A port's number or name, and a path."""
_TIMEOUT: Final = f"timeout={notify_rule.HOLD_TIMEOUT_SECONDS:g}"


@dataclass(frozen=True)
class ShortForm:
    port: str
    """Its number or name."""
    path: str
    options: tuple[str, ...]
    """The given ones, and a default `timeout`."""

    def long_form(self, port: int) -> str:
        return " ".join(["http", "GET", f"http://127.0.0.1:{port}{self.path}", *self.options])

    @property
    def number(self) -> int | None:
        """The port, unless it is given by its name."""
        return int(self.port) if self.port.isdigit() else None


def applications(pod: Pod) -> list[Container]:
    """Return the containers that may serve the port."""
    return [each for each in pod.spec.lasting_containers if not each.is_ours and each.name not in MESH_PROXIES]


def parse(text: str) -> ShortForm | None:
    """Return the short form, or None for any other. Raises ValueError."""
    target, *options = text.split() or [""]
    if not target.startswith((":", "/")):
        return None
    match = _TARGET.fullmatch(target)
    if match is None:
        raise ValueError('must be ":PORT/PATH" with the number or name of a container\'s port, as in ":8080/checkout"')
    if not any(option.startswith("timeout=") for option in options):
        options.append(_TIMEOUT)
    form = ShortForm(match[1], match[2], tuple(options))
    notify_rule.parse_verify(form.long_form(form.number or 80))  # a mistake must show even in a pod that gets no check
    return form


def target(pod: Pod) -> str:
    """Return the `:PORT/PATH` that a pod's author has written, or "". The pods of a chart share it."""
    first, *_ = pod.metadata.annotations.get(ANNOTATION, "").split() or [""]
    return first if _TARGET.fullmatch(first) else ""
