"""Parses the short form of the annotation `raftsafe.io/verify`: `:PORT/PATH [OPTION...]`. Pure.

Only the webhook turns it into a check (control/injector/verify.py). Others read it in the templates of workloads.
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
_DEFAULTS: Final = {"timeout": f"{notify_rule.HOLD_TIMEOUT_SECONDS:g}", "hold": "yes"}


@dataclass(frozen=True)
class ShortForm:
    port: str
    """Its number or name."""
    path: str
    options: tuple[str, ...]
    """The given ones, and the defaults that differ from the long form's."""

    def long_form(self, port: int) -> str:
        return " ".join(["http", "GET", f"http://127.0.0.1:{port}{self.path}", *self.options])

    def server(self, pod: Pod) -> tuple[Container, int] | None:
        """Return the container that declares the port, and the port's number. None if the pod gets no check.

        A probe of that port is not enough: a worker may answer any path there with 200, and would pass a wrong value.
        """
        for container in pod.spec.lasting_containers:
            if container.is_ours or container.name in MESH_PROXIES:
                continue
            number = container.port_number(self.port)
            if number is not None:
                return container, number
        return None


def parse(text: str) -> ShortForm | None:
    """Return the short form, or None for any other. Raises ValueError."""
    target, *options = text.split() or [""]
    if not target.startswith((":", "/")):
        return None
    match = _TARGET.fullmatch(target)
    if match is None:
        raise ValueError('must be ":PORT/PATH" with the number or name of a container\'s port, as in ":8080/checkout"')
    given = {option.partition("=")[0] for option in options}
    options += [f"{key}={value}" for key, value in _DEFAULTS.items() if key not in given]
    form = ShortForm(match[1], match[2], tuple(options))
    notify_rule.parse_verify(form.long_form(port=80))  # a mistake must show even in a pod that gets no check
    return form


def lacks_port(pod: Pod) -> bool:
    """Return whether the pod has the short form, and gets no check because no container declares its port."""
    try:
        form = parse(pod.metadata.annotations.get(ANNOTATION, ""))
    except ValueError:
        return False
    return form is not None and form.server(pod) is None


def asks_for_hold(pod: Pod) -> bool:
    """Return whether the annotation, in either form, is valid and gives this pod or template a hold."""
    text = pod.metadata.annotations.get(ANNOTATION, "")
    try:
        form = parse(text)
        if form is None:
            return notify_rule.asks_for_hold(text)
    except ValueError:
        return False
    return "hold=yes" in form.options and form.server(pod) is not None
