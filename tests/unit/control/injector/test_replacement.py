"""How the webhook patches a pod with `raftsafe.io/replace-secrets`. tests/e2e/charts compares such pods in a cluster."""

import copy
import json

import pytest

from raftsafe.control.injector.pods import START_LAUNCHER
from raftsafe.model.kube import pods as pod_facts
from raftsafe.sidecar.settings import replacement

from ....e2e.charts.generator import Generator
from ....e2e.charts.manifests import from_key, mount, replacing, secret_volume
from .launcher import secret_references, web
from .webhook import ask, container, denial, env, injected, pod

PASSWORD = from_key("PASSWORD", "db", "password")
WHOLE = {"secretRef": {"name": "db"}}
BY_VARIABLE = mount("data", "/data", subPathExpr="$(A)")


def random_pod(seed):
    case = Generator(seed).case()
    return case, json.loads(json.dumps({"metadata": {"annotations": case.annotations}, "spec": case.spec}))


@pytest.mark.parametrize("seed", range(25))
def test_a_random_pod_needs_only_its_other_secrets_and_a_second_review_changes_nothing(seed):
    case, asked = random_pod(seed)
    created = injected(asked)
    mounted = {each["name"] for owner in created["spec"]["containers"] for each in owner["volumeMounts"]}
    mounted |= {each["name"] for owner in created["spec"]["initContainers"] for each in owner["volumeMounts"]}
    used = {**created["spec"], "volumes": [each for each in created["spec"]["volumes"] if each["name"] in mounted]}
    assert secret_references(used) <= {f"kept-{case.seed}"}
    assert mounted <= {each["name"] for each in created["spec"]["volumes"]}
    assert injected(created) == created


def test_another_webhooks_command_and_container_are_kept_and_rewritten():
    created = injected(pod(replacing("db"), containers=[web(env=[PASSWORD], args=["$(PASSWORD)"])]))
    changed = copy.deepcopy(created)
    changed["spec"]["containers"][0]["command"].insert(0, "/wrapper")
    changed["spec"]["containers"].append(web("added", env=[PASSWORD]))
    again = injected(changed)
    assert container(again, "web")["command"] == [*START_LAUNCHER, "/wrapper", "/web"]
    assert container(again, "web")["args"] == container(created, "web")["args"]
    assert container(again, "added")["command"] == [*START_LAUNCHER, "/web"] and not secret_references(again)
    assert '"added"' in env(container(again, "raftsafe-sidecar"))["SAFE_REPLACE"]


def test_without_the_annotation_references_and_commands_stay():
    original = web(env=[PASSWORD], volumeMounts=[mount("db", "/db")])
    created = injected(pod(containers=[original], volumes=[secret_volume("db", "db")]))
    assert container(created, "web") | {"volumeMounts": original["volumeMounts"]} == original
    assert "replace" not in json.dumps(created).lower()


def test_secrets_and_containers_that_the_pod_does_not_have_are_no_error():
    annotations = replacing("db", "tls", entrypoint="absent=/x", containers="absent, web")
    response = ask(pod(annotations))
    assert response["allowed"] and "warnings" not in response


def test_a_pod_is_not_counted_for_a_secret_to_which_it_has_no_reference():
    created = injected(pod(replacing("db", "tls"), containers=[web(env=[PASSWORD])]))
    created["metadata"]["namespace"] = "shop"
    requests = pod_facts.requests(created, "raftsafe")
    assert [pod_facts.mode_for(requests, f"shop/{name}") for name in ("db", "tls", "other")] == ["run", "", ""]
    assert pod_facts.variables(created, "raftsafe") == {"shop/db"}
    template = pod(replacing("db", "tls"), containers=[web(env=[PASSWORD])])
    wanted = [pod_facts.template_requests(template, "shop", "raftsafe", f"shop/{name}") for name in ("db", "tls")]
    assert wanted == [True, False]


@pytest.mark.parametrize(
    ("spec", "words"),
    [
        (
            {"containers": [{"name": "web", "image": "web:1", "env": [PASSWORD]}]},
            ["container web", "raftsafe.io/entrypoint", "docker inspect web:1"],
        ),
        (
            {
                "containers": [web(volumeMounts=[mount("both", "/both")])],
                "volumes": [
                    {"name": "both", "projected": {"sources": [{"secret": {"name": "db"}}, {"configMap": {}}]}}
                ],
            },
            ["volume both", "Secret db", "a volume of its own"],
        ),
        (
            {"containers": [web(env=[PASSWORD], volumeMounts=[mount("data", "/data", subPathExpr="$(PASSWORD)")])]},
            ["/data", "$(PASSWORD)", "ConfigMap"],
        ),
        ({"containers": [web(envFrom=[WHOLE], volumeMounts=[BY_VARIABLE])]}, ["/data", "$(A)", "ConfigMap"]),
        (
            {"containers": [{"name": name, "image": name, "envFrom": [WHOLE]} for name in ("web", "worker")]},
            ["web=OUTPUT", "; worker=OUTPUT"],
        ),
    ],
)
def test_what_cannot_work_is_denied_with_its_reference_and_remedy(spec, words):
    message = denial(pod(replacing("db"), **spec))
    assert [word for word in words if word not in message] == []


@pytest.mark.parametrize(
    ("spec", "place"),
    [
        ({"imagePullSecrets": [{"name": "db"}]}, "imagePullSecrets"),
        ({"volumes": [{"name": "disk", "csi": {"nodePublishSecretRef": {"name": "db"}}}]}, "the volume disk"),
        ({"volumes": [{"name": "disk", "azureFile": {"secretName": "db"}}]}, "the volume disk"),
    ],
)
def test_a_reference_that_the_kubelet_needs_stays_with_a_warning(spec, place):
    (warning,) = ask(pod(replacing("db"), **spec))["warnings"]
    assert place in warning and "do not delete that Secret" in warning
    assert '"db"' in json.dumps(injected(pod(replacing("db"), **spec))["spec"][next(iter(spec))])


@pytest.mark.parametrize("sub_path", ["files/db", "files/mail/user"])
def test_a_sub_path_of_the_ordinary_files_is_denied(sub_path):
    message = denial(pod(containers=[web(volumeMounts=[mount("raftsafe", "/db", subPath=sub_path)])]))
    assert f"subPath: {sub_path}" in message
    assert "warnings" not in ask(pod(containers=[web(volumeMounts=[mount("raftsafe", "/db", subPath="files")])]))


@pytest.mark.parametrize(
    ("mode", "context", "group"), [(0o440, {}, 0), (0o644, {}, None), (0o440, {"fsGroup": 7}, None)]
)
def test_files_belong_to_group_0_where_that_decides_who_may_read_them(mode, context, group):
    spec = {
        "containers": [web(volumeMounts=[mount("db", "/db")])],
        "volumes": [secret_volume("db", "db", defaultMode=mode)],
        "securityContext": {"runAsUser": 1000, "runAsGroup": 3000, **context},
    }
    sidecar = container(injected(pod(replacing("db"), **spec)), "raftsafe-sidecar")
    assert sidecar["securityContext"].get("runAsGroup") == group


@pytest.mark.parametrize(
    ("mode", "context", "is_root"), [(0o640, {}, True), (0o644, {}, False), (0o640, {"runAsNonRoot": True}, False)]
)
def test_private_files_belong_to_root_unless_the_pod_forbids_it(mode, context, is_root):
    spec = {
        "containers": [web(volumeMounts=[mount("db", "/db")])],
        "volumes": [secret_volume("db", "db", defaultMode=mode)],
        "securityContext": {"runAsUser": 999, "fsGroup": 999, **context},
    }
    sidecar = container(injected(pod(replacing("db"), **spec)), "raftsafe-sidecar")
    assert (sidecar["securityContext"]["runAsUser"] == 0) == is_root


@pytest.mark.parametrize("path", ["/run/secrets", "/var/run/secrets"])
def test_a_volume_around_the_ordinary_files_has_their_mount_point(path):
    spec = {"containers": [web(volumeMounts=[mount("db", path)])], "volumes": [secret_volume("db", "db")]}
    sidecar = container(injected(pod(replacing("db"), **spec)), "raftsafe-sidecar")
    assert replacement.parse(env(sidecar)["SAFE_REPLACE"]).volumes["db"].mount_points == ("raftsafe",)


def test_a_sub_path_expression_that_the_secret_may_override_gets_a_warning():
    sources = [{"configMapRef": {"name": "settings"}}, WHOLE]
    (warning,) = ask(pod(replacing("db"), containers=[web(envFrom=sources, volumeMounts=[BY_VARIABLE])]))["warnings"]
    assert "$(A) only from sources that are not replaced" in warning
    defined = web(envFrom=sources, env=[{"name": "A", "value": "a"}], volumeMounts=[BY_VARIABLE])
    assert "warnings" not in ask(pod(replacing("db"), containers=[defined]))


def with_added(build, *volumes):
    """Return an injected pod to which another webhook has added a container."""
    url = {"name": "URL", "value": "db://$(PASSWORD)"}
    bare = {"name": "web", "image": "web:1", "env": [PASSWORD, url]}
    created = injected(pod(replacing("db", entrypoint="/web"), containers=[bare]))
    created["spec"]["containers"].append(build(created["spec"]["containers"][0]))
    created["spec"]["volumes"] += volumes
    return created


def test_an_added_container_never_starts_with_a_copied_placeholder():
    without_its_source = with_added(lambda first: web("added", env=first["env"][1:]))
    assert "container added was added with a copy" in denial(without_its_source)


def test_an_added_container_gets_the_unnamed_entrypoint_only_for_the_same_image():
    assert "added=OUTPUT" in denial(with_added(lambda _: {"name": "added", "image": "other", "env": [PASSWORD]}))
    same = injected(with_added(lambda _: {"name": "added", "image": "web:1", "env": [PASSWORD]}))
    assert container(same, "added")["command"] == [*START_LAUNCHER, "/web"]


def test_an_added_volume_that_only_root_could_read_gets_a_warning():
    added = web("added", volumeMounts=[mount("db", "/db")], securityContext={"capabilities": {"drop": ["ALL"]}})
    (warning,) = ask(with_added(lambda _: added, secret_volume("db", "db", defaultMode=0o400)))["warnings"]
    assert "container added may be unable to read the volume db" in warning


SERVER = {"image": "registry.example/library/postgres:17"}
NOT_ROOT = {"runAsNonRoot": True, "runAsUser": 999, "fsGroup": 999}


def key_warnings(fields, context=NOT_ROOT, annotations=(), **volume):
    spec = {
        "containers": [web(volumeMounts=[mount("tls", "/tls")], **fields)],
        "volumes": [secret_volume("tls", "tls", **{"defaultMode": 0o640, **volume})],
        "securityContext": context,
    }
    warnings = ask(pod(replacing("tls") | dict(annotations), **spec)).get("warnings", [])
    return [warning for warning in warnings if "PostgreSQL" in warning]


@pytest.mark.parametrize(
    "fields",
    [
        SERVER,
        {"image": "ghcr.io/cloudnative-pg/postgis@sha256:" + "0" * 64},
        {"env": [{"name": "PGDATA", "value": "/data"}]},
        {"args": ["-c", "ssl_key_file=/tls/tls.key"]},
        {"env": [{"name": "PGSSLKEY", "value": "/tls/tls.key"}]},
        {"env": [{"name": "URL", "value": "postgresql://db/shop?sslkey=/tls/tls.key"}]},
    ],
)
@pytest.mark.parametrize("mode", [0o400, 0o600, 0o640])
def test_a_key_that_postgresql_accepts_only_from_root_gets_a_warning(fields, mode):
    (warning,) = key_warnings(fields, defaultMode=mode)
    assert "volume tls" in warning and 'raftsafe.io/user: "0"' in warning and len(warning) <= 256


def test_the_key_warning_also_follows_a_chosen_user_and_ends_with_its_remedy():
    assert key_warnings(SERVER, {"fsGroup": 999}, {"raftsafe.io/user": "999"})
    assert key_warnings(SERVER, items=[{"key": "tls.key", "path": "server.key"}])
    assert not key_warnings(SERVER, annotations={"raftsafe.io/user": "0"})


def test_there_is_no_key_warning_where_the_move_changes_nothing_for_postgresql():
    assert not key_warnings({"image": "postgres.example/shop/web:1"})
    assert not key_warnings(SERVER, {"fsGroup": 999}), "the sidecar is root"
    assert not key_warnings(SERVER, defaultMode=0o644), "PostgreSQL refuses the Secret's file too"
    assert not key_warnings(SERVER, items=[{"key": "password", "path": "password"}])
