"""Template and pid files in pods of several containers. The ordinary cases are in tests/model/pods."""

import dataclasses
import json

import pytest

from . import webhook
from .webhook import ask, container, denial, env, injected, pod

MAP, EMPTY = {"configMap": {"name": "t"}}, {"emptyDir": {}}
RENDER = {"raftsafe.io/render": "x=template:/t/x.j2"}


def app(name, volume, path="/t", **more):
    return {"name": name, "volumeMounts": [{"name": volume, "mountPath": path, **more}]}


def sidecar(what):
    found = container(injected(what), "raftsafe-sidecar")
    return found["volumeMounts"][2:], env(found)


def test_template_mount_is_found_and_an_ambiguous_one_causes_a_warning():
    volumes = [{"name": "empty", **EMPTY}, {"name": "a", **MAP}, {"name": "b", **MAP}]
    what = pod(RENDER, containers=[app("log", "empty"), app("web", "a", mountPropagation="None")], volumes=volumes)
    assert sidecar(what)[0] == [{"name": "a", "mountPath": "/t", "readOnly": True}] and "warnings" not in ask(what)
    what = pod(
        {**RENDER, "raftsafe.io/containers": "web"}, containers=[app("log", "b"), app("web", "a")], volumes=volumes
    )
    assert sidecar(what)[0][0]["name"] == "a" and "the one in web is used" in ask(what)["warnings"][0]


def test_files_share_one_mount_and_mounts_are_not_nested():
    web = {"name": "web", "volumeMounts": [{"name": "a", "mountPath": "/t"}, {"name": "b", "mountPath": "/t/b"}]}
    given = {"raftsafe.io/render": "x=template:/t/x; y=template:/t/y; z=template:/t/b/z"}
    mounts, settings = sidecar(pod(given, containers=[web], volumes=[{"name": "a", **MAP}, {"name": "b", **MAP}]))
    assert [each["mountPath"] for each in mounts] == ["/t", "/run/raftsafe/pod/1/t/b"]
    paths = [each["template_file"] for each in json.loads(settings["SAFE_RENDER"])]
    assert paths == ["/t/x", "/t/y", "/run/raftsafe/pod/1/t/b/z"]


@pytest.mark.parametrize(
    ("volume", "mount", "cause"),
    [
        ({"downwardAPI": {"items": [{"path": "y"}]}}, {}, "not among the files of the volume v"),
        ({"secret": {"items": [{"key": "k", "path": "x.j2", "mode": 0o600}]}}, {}, "user 65532 from reading"),
        ({"ephemeral": {"volumeClaimTemplate": {"spec": {"resources": {}}}}}, {}, "still empty"),
        ({"hostPath": {"path": "/t"}}, {"subPathExpr": "$(FROM_A_MAP)"}, "$(FROM_A_MAP), which is not"),
    ],
)
def test_template_that_cannot_exist_denies_the_pod(volume, mount, cause):
    assert cause in denial(pod(RENDER, containers=[app("web", "v", **mount)], volumes=[{"name": "v", **volume}]))


def test_fs_group_makes_a_private_template_readable():
    volumes = [{"name": "v", "secret": {"defaultMode": 0o400}}]
    assert "warnings" not in ask(
        pod(RENDER, containers=[app("web", "v")], volumes=volumes, securityContext={"fsGroup": 5})
    )


def test_a_sidecar_may_have_the_template_itself_unless_the_pod_declares_it():
    assert "own container" in ask(pod({"raftsafe.io/render": "x=template:/opt/raftsafe/x.j2"}))["warnings"][0]
    declared = pod(RENDER, initContainers=[app("raftsafe-sidecar", "v")], volumes=[{"name": "v", **MAP}])
    assert "raftsafe.io/render is not applied" in denial(declared)


@pytest.mark.parametrize(
    ("mount", "inits"), [(("/p/app.pid", "run/app.pid"), []), (("/p", "run"), [app("prepare", "v", "/all")])]
)
def test_the_sidecar_creates_no_sub_path_that_an_init_container_would(mount, inits):
    spec = {"containers": [app("web", "v", mount[0], subPath=mount[1])], "volumes": [{"name": "v", **EMPTY}]}
    spec["shareProcessNamespace"] = True
    (found,), settings = sidecar(pod({"raftsafe.io/notify": "signal HUP /p/app.pid"}, initContainers=inits, **spec))
    assert "subPath" not in found and settings["SAFE_NOTIFY"] == f"signal HUP {found['mountPath']}/run/app.pid"


def test_path_above_the_service_account_token_causes_a_warning():
    web = app("web", "token", "/var/run/secrets/kubernetes.io/serviceaccount")
    assert "cannot start if" in ask(pod({"raftsafe.io/path": "/run/secrets"}, containers=[web]))["warnings"][0]
    assert "warnings" not in ask(pod(containers=[web]))


def test_a_template_may_be_in_a_custom_sidecar_image(monkeypatch):
    assert "is not in a volume" in denial(pod(RENDER))
    monkeypatch.setattr(webhook, "INJECTOR", dataclasses.replace(webhook.INJECTOR, custom_image=True))
    assert "the sidecar's own container" in ask(pod(RENDER))["warnings"][0]


def test_templates_from_config_maps_are_mounted_in_the_sidecar_alone():
    rules = "a=template:configmap/site:a.j2; b=template:configmap/site:b.j2; c=template:configmap/site:a.j2"
    done = injected(pod({"raftsafe.io/render": f"{rules}; d=template:configmap/more:.d"}))
    assert injected(done) == done
    sources = [each["configMap"] for each in done["spec"]["volumes"][-1]["projected"]["sources"]]
    assert sources == [
        {"name": "site", "items": [{"key": "a.j2", "path": "site/a.j2"}, {"key": "b.j2", "path": "site/b.j2"}]},
        {"name": "more", "items": [{"key": ".d", "path": "more/.d"}]},
    ]
    assert [each["name"] for each in container(done, "web")["volumeMounts"]] == ["raftsafe"]
    assert "configmap/" not in env(container(done, "raftsafe-sidecar"))["SAFE_RENDER"], "the sidecar needs paths"


@pytest.mark.parametrize("source", ["configmap", "configmap/a", "configmap/a/b", "configmap/A:b", "configmap/a:../b", "configmap:a/b", "configmaps/a:b", "configmap/a/b:c"])  # fmt: skip
def test_a_wrong_config_map_reference_is_denied(source):
    assert "is not configmap/NAME:KEY" in denial(pod({"raftsafe.io/render": f"a=template:{source}"}))


def test_volume_name_conflict_denies_the_pod():
    what = pod({"raftsafe.io/render": "a=template:configmap/a:b"}, volumes=[{"name": "raftsafe-templates"}])
    assert "already has a volume raftsafe-templates" in denial(what)
