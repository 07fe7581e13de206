"""Translates the annotation `verify` into what every sidecar and store node understands. Pure.

The result is the long form without `header=`, and a route (sidecar/settings/route.py) if the check needs one. The
short form imitates a probe of the container that declares its port, because the application accepts that request.

A `header=` replaces the probe's header of that name. With `hostNetwork`, either form reaches whatever has the port on
the Kubernetes node.
"""

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final

from raftsafe.control.injector import mesh, pods
from raftsafe.control.injector.annotations import Options, PodDenied
from raftsafe.model.kube import short_verify
from raftsafe.model.kube.lenient import Part, convert
from raftsafe.model.kube.pod import Container, decode
from raftsafe.model.kube.short_verify import ANNOTATION, ShortForm
from raftsafe.sidecar.settings import route as routes
from raftsafe.sidecar.settings.route import Header

_PROBES: Final = {"readinessProbe": "readyz", "startupProbe": "startupz", "livenessProbe": "livez"}
"""The probes in the order of preference, with Istio's name for each."""
_LOOPBACK_HOSTS: Final = ("127.0.0.1", "::1", "localhost")
_FIRST_SIDECAR_WITH_ROUTE: Final = (0, 11)
_LAST_SIDECAR_WITHOUT_WATCH: Final = (0, 11)
_TAG_VERSION: Final = re.compile(r":v?(\d{1,4})\.(\d{1,4})\.\d+[^/]*$")


@dataclass(frozen=True)
class Translation:
    annotations: Mapping[str, str]
    """The pod's annotations, with the long form of `verify` or without `verify`."""
    environment: Mapping[str, str] = field(default_factory=dict)
    warnings: tuple[str, ...] = ()


class _ProbeHeader(Part, frozen=True):
    name: str = ""
    value: str = ""


class _HttpGet(Part, frozen=True):
    port: int | str = 0
    path: str = ""
    host: str = ""
    scheme: str = ""
    http_headers: tuple[_ProbeHeader, ...] = ()


class _Probe(Part, frozen=True):
    http_get: _HttpGet | None = None


def translate(pod: pods.Pod, annotations: Mapping[str, str]) -> Translation:
    """Raises PodDenied."""
    try:
        words, headers = routes.split_headers(annotations.get(ANNOTATION, "").split())
        rule = " ".join(words)
        form = short_verify.parse(rule)
    except ValueError as error:
        raise PodDenied(f"annotation {ANNOTATION}: {error}") from None
    if form is not None:
        return _translate_short_form(pod, annotations, form, headers)
    if not headers or words[:1] != ["http"]:
        return Translation(annotations)  # the sidecar's own parser validates it
    route = routes.unparse(headers, calls_pod_address=False, is_https=False)
    return Translation({**annotations, ANNOTATION: rule}, {routes.VARIABLE: route})


def image_warnings(options: Options, image: str) -> Iterator[str]:
    """Warn if the sidecar's image may not understand the check."""
    if not options.custom_image:
        return
    tag = _TAG_VERSION.search(image.partition("@")[0])
    version = (int(tag[1]), int(tag[2])) if tag else (0, 0)
    has_watch = any(word.startswith("watch=") for word in options.environment.get("SAFE_VERIFY", "").split())
    if has_watch and version <= _LAST_SIDECAR_WITHOUT_WATCH:
        yield f"{ANNOTATION}: a sidecar up to 0.11.0 does not start with watch=; check the version of {image}"
    # Without the route, the check could fail, or reach another virtual host.
    if routes.VARIABLE in options.environment and version < _FIRST_SIDECAR_WITH_ROUTE:
        yield (
            f"{ANNOTATION}: a sidecar older than 0.11.0 calls 127.0.0.1 without headers, which can undo a right value "
            f"or pass a wrong one; check the version of {image}"
        )


def _translate_short_form(
    pod: pods.Pod, annotations: Mapping[str, str], form: ShortForm, given: tuple[Header, ...]
) -> Translation:
    server = form.server(decode(pod))
    if server is None:
        others = {key: text for key, text in annotations.items() if key != ANNOTATION}
        warning = (
            f"{ANNOTATION}: this pod is neither checked nor held, because no container declares the port {form.port}. "
            "That is right for a worker; otherwise add the port to the container's `ports`"
        )
        return Translation(others, warnings=(warning,))
    container, port = server
    requests = _probe_requests(pod, container)
    same_port = [each for each in requests if container.port_number(str(each.port)) == port]
    # A probe of another port says nothing about this port's scheme, but the application accepts its Host.
    model = next(iter(same_port or requests), _HttpGet())
    is_https = bool(same_port) and model.scheme == "HTTPS"
    route = routes.unparse(_copied_headers(model, given) + given, calls_pod_address=True, is_https=is_https)
    return Translation({**annotations, ANNOTATION: form.long_form(port)}, {routes.VARIABLE: route})


def _copied_headers(request: _HttpGet, given: tuple[Header, ...]) -> tuple[Header, ...]:
    # Some servers answer any path with 200 for the kubelet's User-Agent, which would pass a wrong value.
    omitted = {"user-agent", *(name.lower() for name, _ in given)}
    kept = (each for each in request.http_headers if each.name.lower() not in omitted)
    return tuple((each.name, each.value) for each in kept if routes.is_header(each.name, each.value))


def _probe_requests(pod: pods.Pod, container: Container) -> list[_HttpGet]:
    """Return the requests of the container's HTTP probes, best first. A probe of another host is no model."""
    spec = next(each for each in pods.containers(pod) if each["name"] == container.name)
    requests = []
    for kind, istio_name in _PROBES.items():
        request = convert(spec.get(kind), _Probe).http_get
        if request is not None and request.path == f"/app-health/{container.name}/{istio_name}":
            request = _before_istio(pod, request.path)
        if request is not None and request.host in ("", *_LOOPBACK_HOSTS):
            requests.append(request)
    return requests


def _before_istio(pod: pods.Pod, path: str) -> _HttpGet | None:
    """Return a probe as its author wrote it. Istio's webhook points each to its agent, and keeps the original."""
    proxies = (each for each in decode(pod).spec.all_containers if each.name == mesh.ISTIO.proxy)
    texts = (each.value for proxy in proxies for each in proxy.env if each.name == "ISTIO_KUBE_APP_PROBERS")
    try:
        original = json.loads(next(texts, ""))[path]
    except ValueError, LookupError, TypeError, RecursionError:
        return None
    return convert(original, _Probe).http_get
