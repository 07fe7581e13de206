"""The check that a pod gets for the short form of `verify`, and for `header=`, as its sidecar reads it."""

import dataclasses
import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.control.injector.admission import inject, review_workload
from raftsafe.control.injector.annotations import PodDenied, read_options
from raftsafe.control.injector.patch import InjectorSettings
from raftsafe.control.injector.verify import image_warnings
from raftsafe.model.kube import pods as specs
from raftsafe.sidecar.settings.environment import load
from raftsafe.sidecar.settings.route import Route

from .webhook import INJECTOR, ask, container, denial, env, injected, pod, review_of

ADDRESS = "10.1.2.3"
HOST = {"name": "Host", "value": "shop.example"}


def web(name="web", number=8080, **probes):
    return {"name": name, "image": "web:1", "ports": [{"name": "http", "containerPort": number}], **probes}


def probe(port=8080, *headers, **request):
    return {"httpGet": {"path": "/ok", "port": port, "httpHeaders": list(headers), **request}}


def with_check(text, *containers, **spec):
    annotations = {"raftsafe.io/verify": text, "raftsafe.io/notify": "restart"}
    made = pod(annotations, containers=list(containers), **spec)
    made["metadata"]["ownerReferences"] = [{"kind": "StatefulSet", "name": "web", "controller": True}]
    return made


def settings_of(asked):
    """Start the sidecar's settings as the kubelet would."""
    sidecar = container(injected(asked), "raftsafe-sidecar")
    fields = {"status.podIP": ADDRESS, "metadata.name": "web-1"}
    variables = {name: value.replace("$$", "$") for name, value in env(sidecar).items()}
    for each in sidecar["env"]:
        if "valueFrom" in each:
            variables[each["name"]] = fields[each["valueFrom"]["fieldRef"]["fieldPath"]]
    return load(variables)


@pytest.mark.parametrize("port", ["8080", "http"])
def test_it_calls_the_pods_address_like_the_probe_and_holds(port):
    agent = {"name": "User-Agent", "value": "kube-probe/1"}
    asked = with_check(f":{port}/pay?a=b", web(readinessProbe=probe("http", HOST, agent, scheme="HTTPS")))
    settings = settings_of(asked)
    assert settings.holds
    assert settings.verify.target == "http://127.0.0.1:8080/pay?a=b"
    assert (settings.verify.within, settings.verify.timeout) == (30, 15)
    assert settings.verify_route == Route(ADDRESS, True, (("Host", "shop.example"),))
    assert "warnings" not in ask(asked)
    assert "warnings" not in ask(injected(asked))
    assert injected(injected(asked)) == injected(asked)


def test_options_replace_the_defaults_and_the_probes_header():
    asked = with_check(
        ":8080/pay timeout=2 header=host:a:1 hold=no header=X-A:$(B)", web(livenessProbe=probe(8080, HOST))
    )
    settings = settings_of(asked)
    assert not settings.holds
    assert settings.verify.timeout == 2
    assert settings.verify_route.headers == (("host", "a:1"), ("X-A", "$(B)"))


def test_long_form_keeps_its_address_and_an_older_sidecar_sees_no_header():
    asked = with_check("http GET http://127.0.0.1:81/ header=X-A:hold=no hold=yes", web(readinessProbe=probe(81, HOST)))
    assert env(container(injected(asked), "raftsafe-sidecar"))["SAFE_VERIFY"] == "http GET http://127.0.0.1:81/"
    assert settings_of(asked).verify_route == Route(headers=(("X-A", "hold=no"),))


@pytest.mark.parametrize(("options", "timeout"), [("", 15), ("hold=yes timeout=5", 5), ("hold=no", 5)])
def test_long_form_waits_longer_only_in_a_pod_that_holds(options, timeout):
    assert settings_of(with_check(f"http GET http://127.0.0.1/ {options}", web())).verify.timeout == timeout


@pytest.mark.parametrize(
    ("probes", "route"),
    [
        ({}, Route(ADDRESS)),
        ({"readinessProbe": {"exec": {"command": ["true"]}}}, Route(ADDRESS)),
        ({"readinessProbe": probe(8080, HOST, host="other.example", scheme="HTTPS")}, Route(ADDRESS)),
        ({"readinessProbe": probe(9000, HOST, scheme="HTTPS")}, Route(ADDRESS, False, (("Host", "shop.example"),))),
        ({"readinessProbe": probe(9000, HOST), "startupProbe": probe(scheme="HTTPS")}, Route(ADDRESS, True)),
        ({"readinessProbe": probe(8080, {"name": "A", "value": "é b"})}, Route(ADDRESS, False, (("A", "é b"),))),
        ({"readinessProbe": probe(8080, {"name": "A", "value": "b\r\nC: d"})}, Route(ADDRESS)),
    ],
    ids=["none", "exec", "other host", "other port", "same port first", "not ASCII", "not sendable"],
)
def test_which_probe_is_imitated(probes, route):
    assert settings_of(with_check(":8080/pay", web(**probes))).verify_route == route


def test_the_container_with_the_port_is_the_model():
    proxy = web("proxy", 80, readinessProbe=probe(80, HOST), restartPolicy="Always")
    asked = with_check(":80/pay", web(readinessProbe=probe(scheme="HTTPS")), initContainers=[proxy])
    assert settings_of(asked).verify_route == Route(ADDRESS, False, (("Host", "shop.example"),))


@pytest.mark.parametrize(
    ("readiness", "route"),
    [(probe(8080, scheme="HTTPS"), Route(ADDRESS, True)), ({"tcpSocket": {"port": 8080}}, Route(ADDRESS))],
)
def test_readiness_probe_stands_for_the_declaration_of_its_port(readiness, route):
    asked = with_check(":8080/pay", {"name": "log"}, {"name": "web", "readinessProbe": readiness})
    assert settings_of(asked).verify_route == route
    assert specs.verifies(injected(asked), "") and specs.holds(injected(asked), "")
    assert "warnings" not in ask(asked)


@pytest.mark.parametrize(
    "containers",
    [
        [{"name": "worker"}],
        [{"name": "worker", "livenessProbe": probe()}],
        [{"name": "worker", "readinessProbe": probe(9000)}],
        [{"name": "worker", "ports": [{"containerPort": 8080, "protocol": "UDP"}]}],
        [{"name": "worker"}, web("linkerd-proxy")],
    ],
    ids=["no port", "a liveness probe", "another port", "UDP", "a mesh's proxy"],
)
def test_any_other_number_gives_an_optional_check_that_proves_nothing(containers):
    asked = with_check(":8080/pay", *containers)
    settings = settings_of(asked)
    assert settings.verify.target == "http://127.0.0.1:8080/pay"
    assert settings.verify_route.is_optional and settings.holds
    assert not specs.verifies(injected(asked), "") and not specs.holds(injected(asked), "")
    assert "warnings" not in ask(asked)


def test_worker_of_a_chart_is_not_held():
    asked = with_check(":8080/pay", {"name": "worker"})
    asked["metadata"]["annotations"] |= {"raftsafe.io/replace-secrets": "db", "raftsafe.io/secrets": "api"}
    assert "readinessProbe" not in container(injected(asked), "raftsafe-sidecar")
    assert settings_of(asked).verify_route.is_optional


def test_job_without_the_port_gets_no_check():
    asked = with_check(":8080/pay", {"name": "migration"})
    asked["metadata"]["ownerReferences"][0]["kind"] = "Job"
    assert settings_of(asked).verify is None
    assert "warnings" not in ask(asked)


def test_pod_without_a_port_of_that_name_gets_an_optional_check_too():
    asked = with_check(":http/pay", {"name": "worker"})
    assert settings_of(asked).verify and settings_of(asked).verify_route.is_optional
    assert "warnings" not in ask(asked)


@pytest.mark.parametrize(
    ("originals", "route"),
    [
        (
            json.dumps({"/app-health/web/readyz": probe(8080, HOST, scheme="HTTPS")}),
            (True, (("Host", "shop.example"),)),
        ),
        (json.dumps({"/app-health/web/readyz": {"tcpSocket": {"port": 8080}}}), ()),
        *((text, ()) for text in ("", "{", "[]", "3", '{"/app-health/web/readyz": {"httpGet": 1}}')),
    ],
)
def test_probe_that_istio_has_rewritten(originals, route):
    proxy = {"name": "istio-proxy", "env": [{"name": "ISTIO_KUBE_APP_PROBERS", "value": originals}]}
    rewritten = web(readinessProbe=probe(15020, path="/app-health/web/readyz"))
    assert settings_of(with_check(":8080/pay", rewritten, proxy)).verify_route == Route(ADDRESS, *route)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        *((text, '":8080/checkout"') for text in ("/pay", ":/pay", ":8080", "://other.example/", ":80@other/")),
        (":65536/pay", "is not a URL"),
        ("8080/pay", ":PORT/PATH"),
        ("other.example:8080/pay", ":PORT/PATH"),
        (":8080/pay within=0", "within must be"),
        (":8080/pay hold=maybe", "yes or no"),
        (":8080/pay header=Host", "NAME:VALUE"),
        (":8080/pay header=Host: shop.example", "without spaces"),
        ("header=A:b", ":PORT/PATH"),
        ("none header=A:b", ":PORT/PATH"),
    ],
)
def test_mistake_denies_even_a_worker(text, words):
    message = denial(with_check(text, {"name": "worker"}))
    assert "annotation raftsafe.io/verify: " in message and words in message


@pytest.mark.parametrize("text", [":8080/pay", "http GET http://127.0.0.1:8080/ header=A:b"])
def test_only_replica_that_is_stopped_first_is_warned(text):
    review = review_of("StatefulSet", with_check(text, web()), replicas=1)
    assert "leaves no pod to serve" in review_workload(review, INJECTOR, "raftsafe")["response"]["warnings"][0]


@pytest.mark.parametrize(
    ("image", "is_warned"),
    [("a/sidecar:0.10.0", True), ("a:1.2.3/mine", True), ("a/mine:v0.11.2-ca@sha256:00", False), ("a/b:1.0.0", False)],
)
def test_sidecar_image_that_may_ignore_the_route_is_named(image, is_warned):
    injector = InjectorSettings(image, INJECTOR.nodes, custom_image=True)
    warnings = inject(with_check(":8080/pay", web()), "shop", injector, None).warnings
    assert any(image in each and "pass a wrong one" in each for each in warnings) == is_warned
    assert not inject(with_check("http GET http://127.0.0.1/", web()), "shop", injector, None).warnings


@given(st.lists(st.sampled_from([":8080", ":http", "/", "@", " ", "header=", "A:", "hold="]) | st.text(max_size=3)))
def test_any_text_is_denied_or_stays_in_the_pod(parts):
    asked = with_check(":8080" + "".join(parts), web())
    try:
        inject(asked, "shop", INJECTOR, None)
    except PodDenied:
        return
    settings = settings_of(asked)
    if settings.verify is not None:
        assert settings.verify.target.startswith("http://127.0.0.1:8080/")
        assert settings.verify_route.address == ADDRESS


@pytest.mark.parametrize("check", [":8080/pay", "http GET http://127.0.0.1:8080/pay header=Host:shop hold=yes"])
def test_watch_reaches_the_sidecar_in_both_forms(check):
    assert settings_of(with_check(f"{check} watch=0", web())).verify.watch == 0
    assert "watch" in denial(with_check(f"{check} watch=soon", web()))


@pytest.mark.parametrize(("tag", "is_warned"), [("0.11.0", True), ("latest", True), ("0.12.0", False)])
def test_watch_gets_a_warning_if_the_image_may_refuse_it(tag, is_warned):
    options = read_options({"raftsafe.io/verify": "http GET http://127.0.0.1:8080/pay watch=0"}, "shop")
    warnings = image_warnings(dataclasses.replace(options, custom_image=True), f"example/sidecar:{tag}")
    assert any("watch=" in warning for warning in warnings) == is_warned
