"""Warnings about what surrounds a pod with replaced Secrets: other tools, its runtime, and how it is applied."""

import pytest

from raftsafe.control.injector.admission import MAX_WARNING_CHARS, review_workload

from ....e2e.charts.manifests import from_key, mount, replacing, secret_volume
from .webhook import INJECTOR, ask, denial, pod, review_of

DB = {"name": "db", "image": "db:1", "command": ["/db"], "env": [from_key("PGPASSWORD", "db", "password")]}
FILES = {"name": "files", "image": "files:1", "volumeMounts": [mount("tls", "/tls")]}
RESTART = {"raftsafe.io/notify": "restart"}
AUTO = {"reloader.stakater.com/auto": "true"}
WAVE = {"wave.pusher.com/update-on-config-change": "true"}


def moved(annotations=None, **spec):
    spec = {"containers": [DB, FILES], "volumes": [secret_volume("tls", "tls")]} | spec
    return pod(replacing("db", "tls", "unused") | (annotations or {}), **spec)


def warnings(template, own=None, kind="Deployment"):
    body = review_of(kind, template)
    body["request"]["object"]["metadata"]["annotations"] = own
    found = review_workload(body, INJECTOR, "raftsafe")["response"].get("warnings", [])
    assert all(len(text) < MAX_WARNING_CHARS for text in found), "a warning was cut"
    return found


@pytest.mark.parametrize(
    ("annotations", "secrets"),
    [
        (AUTO, "db, tls"),
        ({"secret.reloader.stakater.com/auto": "true"}, "db, tls"),
        ({"reloader.stakater.com/search": "true"}, "db, tls"),
        (AUTO | {"secrets.exclude.reloader.stakater.com/reload": "db"}, "tls"),
        ({"secret.reloader.stakater.com/reload": "other, d.*"}, "db"),
        ({"secret.reloader.stakater.com/reload": "tls"}, "tls"),
        ({"secret.reloader.stakater.com/reload": "other"}, ""),
        ({"reloader.stakater.com/auto": "false", "configmap.reloader.stakater.com/auto": "true"}, ""),
    ],
)
def test_reloader_is_reported_until_the_store_notifies_instead(annotations, secrets):
    for found in (warnings(moved(), annotations), warnings(moved(annotations))):
        assert [f"changes of {secrets} in" in text for text in found] == [True] * bool(secrets)
    assert warnings(moved(RESTART), annotations) == warnings(moved(), annotations, "CronJob") == []


def test_wave_is_reported_even_with_restarts_because_it_needs_the_secret():
    (warning,) = warnings(moved(RESTART), WAVE)
    assert "Wave" in warning and "db, tls" in warning
    assert warnings(pod(replacing("db")), WAVE | AUTO) == []
    assert warnings(moved({"raftsafe.io/inject": "false"}), WAVE | AUTO) == []


@pytest.mark.parametrize(
    ("key", "text", "is_reported"),
    [
        ("ad.datadoghq.com/db.checks", '{"password": "ENC[k8s_secret@shop/db/password]"}', True),
        ("ad.datadoghq.com/db.instances", "ENC[k8s_secret@%%kube_namespace%%/db/password]", True),
        ("ad.datadoghq.com/db.checks", "ENC[k8s_secret@other/db/password] ENC[k8s_secret@shop/db2/password]", False),
        ("ad.datadoghq.com/db.checks", "%%env_PGPASSWORD%%", False),  # a variable of the agent's own pod
        ("co.elastic.metrics/password", "${kubernetes.shop.db.password}", True),
        ("co.elastic.hints/password", "${kubernetes_secrets.shop.db.password}", True),
        ("checksum/secret", "db", False),
    ],
)
def test_an_agent_that_reads_the_secret_from_the_api_is_reported(key, text, is_reported):
    assert [key in each and "Secret db" in each for each in warnings(moved({key: text}))] == [True] * is_reported


@pytest.mark.parametrize(("runtime", "count"), [("gvisor", 1), ("runsc", 1), ("kata-qemu", 1), ("nvidia", 0)])
def test_a_sandboxed_runtime_is_reported_for_every_injected_pod(runtime, count):
    for template in (moved(runtimeClassName=runtime), pod(runtimeClassName=runtime)):
        assert [runtime in text for text in warnings(template)] == [True] * count


def test_only_a_rewritten_pod_that_somebody_may_apply_again_is_reported():
    def found(document, **metadata):
        document["metadata"] = {"name": "db", "annotations": document["metadata"]["annotations"], **metadata}
        return ask(document).get("warnings", [])

    (warning,) = found(moved())
    assert "kubectl replace --force" in warning
    assert found(moved(), ownerReferences=[{"kind": "StatefulSet", "name": "db"}]) == []
    assert found(moved({"helm.sh/hook": "test"})) == found(pod(replacing("db"))) == []


@pytest.mark.parametrize(("others", "is_offered"), [([], True), ([{"configMap": {"name": "settings"}}], False)])
def test_a_projection_of_secrets_is_denied_with_those_to_list(others, is_offered):
    sources = [{"secret": {"name": name}} for name in ("db", "mail", "queue")]
    message = denial(moved(volumes=[{"name": "tls", "projected": {"sources": sources + others}}]))
    assert ("import mail, queue" in message) == is_offered
