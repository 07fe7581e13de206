"""Translates the annotation `verify` into what every sidecar and store node understands. Pure.

The result is the long form without `header=`, and a route (sidecar/settings/route.py) if the check needs one. The
short form imitates a probe of the container that serves its port, because the application accepts that request.

A chart gives its annotations to its workers too. So if a pod does not declare the port, and neither a readiness probe
nor a Service uses it, the check is *optional*: the sidecar asks only while the pod listens on that port. The
leader tells such a worker from a server with a mistyped port (node/canaries/look.py).

A `header=` replaces the probe's header of that name. With `hostNetwork`, either form reaches whatever has the port on
the Kubernetes node.
"""

import json
import re
from collections.abc import Iterator, Mapping, Set
from dataclasses import dataclass, field
from typing import Final

from raftsafe.control.injector import mesh, pods, restart
from raftsafe.control.injector.annotations import PREFIX, REPLACE_SECRETS, Options, PodDenied
from raftsafe.model.kube import short_verify
from raftsafe.model.kube.lenient import Part, convert
from raftsafe.model.kube.pod import Container, decode
from raftsafe.model.kube.short_verify import ANNOTATION, ShortForm
from raftsafe.sidecar.settings import route as routes
from raftsafe.sidecar.settings.notify_rule import CONTAINER
from raftsafe.sidecar.settings.route import Header

_PROBES: Final = {"readinessProbe": "readyz", "startupProbe": "startupz", "livenessProbe": "livez"}
"""The probes in the order of preference, with Istio's name for each."""
_MAX_SEARCHED_CONTAINERS: Final = 8
"""The probes of this many containers are searched for an undeclared port. Each search reads the whole pod."""
_UNSERVED_PORT: Final = 9
"""Stands for a port name that the pod lacks. It belongs to the protocol "discard", which no application serves."""
_LOOPBACK_HOSTS: Final = ("127.0.0.1", "::1", "localhost")
_FIRST_SIDECAR_WITH_ROUTE: Final = (0, 11)
_LAST_SIDECAR_WITHOUT_WATCH: Final = (0, 11)
"""It also lacks the form `container`, and optional checks."""
_CHART_ANNOTATIONS: Final = (PREFIX + REPLACE_SECRETS, PREFIX + "entrypoint")
_TAG_VERSION: Final = re.compile(r":v?(\d{1,4})\.(\d{1,4})\.\d+[^/]*$")


@dataclass(frozen=True)
class Translation:
    annotations: Mapping[str, str]
    """The pod's annotations, with the long form of `verify` or without `verify`."""
    environment: Mapping[str, str] = field(default_factory=dict)


class _ProbeHeader(Part, frozen=True):
    name: str = ""
    value: str = ""


class _HttpGet(Part, frozen=True):
    port: int | str = 0
    path: str = ""
    host: str = ""
    scheme: str = ""
    http_headers: tuple[_ProbeHeader, ...] = ()


class _TcpSocket(Part, frozen=True):
    port: int | str = 0


class _Probe(Part, frozen=True):
    http_get: _HttpGet | None = None
    tcp_socket: _TcpSocket | None = None


def translate(pod: pods.Pod, annotations: Mapping[str, str], service_ports: Set[int] = frozenset()) -> Translation:
    """`service_ports` are those to which a Service sends this pod requests. Raises PodDenied."""
    try:
        words, headers = routes.split_headers(annotations.get(ANNOTATION, "").split())
        rule = " ".join(words)
        form = short_verify.parse(rule)
    except ValueError as error:
        raise PodDenied(f"annotation {ANNOTATION}: {error}") from None
    if form is not None:
        return _translate_short_form(pod, annotations, form, headers, service_ports)
    if words[:1] == [CONTAINER] and restart.is_job(pod["metadata"]):
        return Translation(_without_check(annotations))  # a Job tries no value, and may only share the annotation
    if words[:1] != ["http"]:
        return Translation(annotations)  # the sidecar's own parser validates it
    translated = {**annotations, ANNOTATION: _with_hold(pod, rule)}
    route = routes.unparse(headers, calls_pod_address=False, is_https=False)
    return Translation(translated, {routes.VARIABLE: route} if headers else {})


def holds(pod: pods.Pod) -> bool:
    """Return whether the pod gets a hold. Its annotations must include the implied ones."""
    try:
        translation = translate(pod, pod["metadata"].get("annotations") or {})
    except PodDenied:
        return False
    return "hold=yes" in translation.annotations.get(ANNOTATION, "").split()


def image_warnings(options: Options, image: str) -> Iterator[str]:
    """Warn if the sidecar's image may not understand the check."""
    if not options.custom_image:
        return
    tag = _TAG_VERSION.search(image.partition("@")[0])
    version = (int(tag[1]), int(tag[2])) if tag else (0, 0)
    words = options.environment.get("SAFE_VERIFY", "").split()
    if version <= _LAST_SIDECAR_WITHOUT_WATCH:
        if words[:1] == [CONTAINER] or any(word.startswith("watch=") for word in words):
            yield (
                f"{ANNOTATION}: a sidecar up to 0.11.0 does not start with watch= or container; check the version of "
                f"{image}"
            )
        if routes.parse(options.environment.get(routes.VARIABLE, ""), "").is_optional:
            yield (
                f"{ANNOTATION}: a sidecar up to 0.11.0 fails the check of a pod that does not listen on its port; "
                f"check the version of {image}"
            )
    # Without the route, the check could fail, or reach another virtual host.
    if routes.VARIABLE in options.environment and version < _FIRST_SIDECAR_WITH_ROUTE:
        yield (
            f"{ANNOTATION}: a sidecar older than 0.11.0 calls 127.0.0.1 without headers, which can undo a right value "
            f"or pass a wrong one; check the version of {image}"
        )


def _without_check(annotations: Mapping[str, str]) -> dict[str, str]:
    return {key: text for key, text in annotations.items() if key != ANNOTATION}


def _with_hold(pod: pods.Pod, rule: str) -> str:
    """Add `hold=yes` to the long form in a pod that is restarted, unless it has that option."""
    metadata = pod["metadata"]
    is_restarted = restart.wants_restart(metadata.get("annotations")) and not restart.is_job(metadata)
    is_given = any(word.startswith("hold=") for word in rule.split())
    return f"{rule} hold=yes" if is_restarted and not is_given else rule


def _translate_short_form(
    pod: pods.Pod, annotations: Mapping[str, str], form: ShortForm, given: tuple[Header, ...], service_ports: Set[int]
) -> Translation:
    applications = short_verify.applications(decode(pod))
    declaring = next((each for each in applications if each.port_number(form.port)), None)
    if declaring is None and restart.is_job(pod["metadata"]):
        return Translation(_without_check(annotations))
    port = (declaring.port_number(form.port) if declaring else form.number) or _UNSERVED_PORT
    searched = applications[:_MAX_SEARCHED_CONTAINERS]
    servers = [declaring] if declaring else [each for each in searched if _is_ready_by(pod, each, port)]
    is_server = bool(servers) or port in service_ports
    route = _route(pod, servers or searched, port, given, is_optional=not is_server)
    rule = form.long_form(port)
    # A hold makes each new pod of a worker wait for the port, and in a chart this pod is most likely one.
    if is_server or not any(annotations.get(key, "").strip() for key in _CHART_ANNOTATIONS):
        rule = _with_hold(pod, rule)
    return Translation({**annotations, ANNOTATION: rule}, {routes.VARIABLE: route})


def _is_ready_by(pod: pods.Pod, container: Container, port: int) -> bool:
    """Return whether the container has a readiness probe on this port. A worker may have other probes there."""
    probe = _probes(pod, container).get("readinessProbe", _Probe())
    target = probe.http_get or probe.tcp_socket
    return target is not None and target.port == port


def _route(
    pod: pods.Pod, containers: list[Container], port: int, given: tuple[Header, ...], *, is_optional: bool
) -> str:
    """Return the route that imitates the best HTTP probe of these containers."""
    probes = ((container, probe) for container in containers for probe in _probes(pod, container).values())
    requests = [(container, probe.http_get) for container, probe in probes if probe.http_get]
    same_port = [each for container, each in requests if port in (each.port, container.port_number(str(each.port)))]
    # A probe of another port says nothing about this port's scheme, but the application accepts its Host.
    model = next(iter(same_port or [each for _, each in requests]), _HttpGet())
    is_https = bool(same_port) and model.scheme == "HTTPS"
    headers = _copied_headers(model, given) + given
    return routes.unparse(headers, calls_pod_address=True, is_https=is_https, is_optional=is_optional)


def _copied_headers(request: _HttpGet, given: tuple[Header, ...]) -> tuple[Header, ...]:
    # Some servers answer any path with 200 for the kubelet's User-Agent, which would pass a wrong value.
    omitted = {"user-agent", *(name.lower() for name, _ in given)}
    kept = (each for each in request.http_headers if each.name.lower() not in omitted)
    return tuple((each.name, each.value) for each in kept if routes.is_header(each.name, each.value))


def _probes(pod: pods.Pod, container: Container) -> dict[str, _Probe]:
    """Return the container's probes by kind, best first. A request to another host says nothing about the pod."""
    spec = next(each for each in pods.containers(pod) if each["name"] == container.name)
    probes = {}
    for kind, istio_name in _PROBES.items():
        probe = convert(spec.get(kind), _Probe)
        if probe.http_get is not None and probe.http_get.path == f"/app-health/{container.name}/{istio_name}":
            probe = _before_istio(pod, probe.http_get.path)
        if probe.http_get is None or probe.http_get.host in ("", *_LOOPBACK_HOSTS):
            probes[kind] = probe
    return probes


def _before_istio(pod: pods.Pod, path: str) -> _Probe:
    """Return a probe as its author wrote it. Istio's webhook points each to its agent, and keeps the original."""
    proxies = (each for each in decode(pod).spec.all_containers if each.name == mesh.ISTIO.proxy)
    texts = (each.value for proxy in proxies for each in proxy.env if each.name == "ISTIO_KUBE_APP_PROBERS")
    try:
        original = json.loads(next(texts, ""))[path]
    except ValueError, LookupError, TypeError, RecursionError:
        return _Probe()
    return convert(original, _Probe)
