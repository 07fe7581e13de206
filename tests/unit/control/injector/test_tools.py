"""What surrounds a pod with replaced Secrets: other tools, its runtime, and how it is applied."""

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


def refusal(template, own=None, kind="Deployment", old=None, **spec):
    """Return the message that denies the workload, or "". `old` is its pod template before an update."""
    body = review_of(kind, template, **spec)
    metadata = {"name": "web", "annotations": own}
    body["request"]["object"]["metadata"] = metadata
    body["request"]["oldObject"] = old and review_of(kind, old)["request"]["object"] | {"metadata": metadata}
    return review_workload(body, INJECTOR, "raftsafe")["response"].get("status", {}).get("message", "")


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
def test_a_workload_that_relies_on_reloader_is_denied_until_it_says_how_it_is_notified(annotations, secrets):
    for message in (refusal(moved(), annotations), refusal(moved(annotations))):
        assert f"Reloader does not see changes of {secrets} in" in message if secrets else not message
    assert refusal(moved(), annotations, "CronJob") == ""
    for setting in (RESTART, {"raftsafe.io/notify": "none"}):
        assert (refusal(moved(setting), annotations), warnings(moved(setting), annotations)) == ("", [])


def test_a_workload_that_relies_on_wave_is_denied_too():
    assert "Wave does not see changes of db, tls in the store; add `raftsafe.io/notify:" in refusal(moved(), WAVE)
    for template in (moved(RESTART), pod(replacing("db")), moved({"raftsafe.io/inject": "false"})):
        assert (refusal(template, WAVE | AUTO), warnings(template, WAVE | AUTO)) == ("", [])


@pytest.mark.parametrize("tool", [AUTO, WAVE])
def test_a_stored_workload_is_scaled_and_restarted_but_gets_no_release_without_notify(tool):
    reloaded = DB | {"env": [*DB["env"], {"name": "STAKATER_SETTINGS_CONFIGMAP", "value": "1"}]}
    marks = ("control.raftsafe.io/restarted-at", "kubectl.kubernetes.io/restartedAt", "wave.pusher.com/config-hash")
    for template in (moved(), moved(containers=[reloaded, FILES]), *(moved({mark: "1"}) for mark in marks)):
        assert refusal(template, tool, old=moved(), replicas=7) == ""
    assert ask(moved(tool))["allowed"]
    assert "notify: restart" in refusal(moved(containers=[DB | {"image": "db:2"}, FILES]), tool, old=moved())
    assert refusal(moved(RESTART), tool, old=moved()) == ""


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
