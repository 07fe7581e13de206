import copy
import stat
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.control.injector.annotations import parse_bytes
from raftsafe.sidecar.files import volume
from raftsafe.sidecar.files.generations import Generations
from raftsafe.sidecar.files.inventory import FilesUpdate
from raftsafe.sidecar.settings.environment import load
from raftsafe.sidecar.wire.messages import Secret

from . import webhook
from .webhook import container, denial, env, injected, pod


def mounts(of):
    return {mount["name"]: mount for mount in of.get("volumeMounts", [])}


def test_native_sidecar_is_the_first_init_container():
    done = injected(pod(initContainers=[{"name": "migrate", "image": "m"}, {"name": "warm", "image": "w"}]))
    assert [each["name"] for each in done["spec"]["initContainers"]] == [
        "raftsafe-sidecar",
        "raftsafe-init",
        "migrate",
        "warm",
    ]
    ours = container(done, "raftsafe-sidecar")
    assert ours["restartPolicy"] == "Always"
    assert ours["command"] == ["safe-sidecar"] and ours["args"] == ["run"]
    assert done["metadata"]["annotations"]["raftsafe.io/status"] == "injected"
    assert done["metadata"]["labels"] == {"raftsafe.io/injected": "true"}


def test_secrets_volume_is_in_memory_limited_and_read_only():
    done = injected(pod({"raftsafe.io/size": "1Mi"}, initContainers=[{"name": "migrate", "image": "m"}]))
    volumes = {volume["name"]: volume for volume in done["spec"]["volumes"]}
    assert volumes["raftsafe"]["emptyDir"] == {"medium": "Memory", "sizeLimit": "1Mi"}
    for name in ("web", "migrate"):
        assert mounts(container(done, name))["raftsafe"] == {
            "name": "raftsafe",
            "mountPath": "/run/secrets/raftsafe",
            "subPath": "files",
            "readOnly": True,
        }
    assert "readOnly" not in mounts(container(done, "raftsafe-sidecar"))["raftsafe"]


@pytest.mark.parametrize(("asked", "made"), [("250Ki", 256 << 10), ("1000000", 1 << 20), ("65Ki", 128 << 10)])
def test_a_volume_holds_no_more_than_its_limit(asked, made):
    """The kernel gives memory by whole pages, rounded up, and the kubelet evicts a pod whose volume holds more than its
    limit: a full one would end the pod that it should only have kept the old files."""
    done = injected(pod({"raftsafe.io/size": asked}))
    (volume,) = (each["emptyDir"] for each in done["spec"]["volumes"] if each["name"] == "raftsafe")
    assert parse_bytes(volume["sizeLimit"]) == made


def test_an_application_of_another_user_can_follow_the_links(memory):
    """With fs.protected_symlinks, which most distributions set, Linux follows a link in a sticky folder that everybody
    may write to only for the link's owner, and the kubelet mounts a volume in memory with just that mode."""
    memory.chmod(0o1777)
    done = injected(pod())
    ours = container(done, "raftsafe-sidecar")
    target = env(ours)["SAFE_TARGET"].replace(mounts(ours)["raftsafe"]["mountPath"], str(memory))
    volume.prepare(target, allow_disk=False)
    files = Generations(target)
    files.recover()
    files.apply(FilesUpdate({"shop/db": Secret("shop/db", 1, 1, {"value": b"x"})}, 1, True, {}), "shop")
    seen = memory / mounts(container(done, "web"))["raftsafe"].get("subPath", "")
    assert (seen / "db").read_bytes() == b"x" and (seen / "db").is_symlink()
    for folder in {link.parent for link in memory.rglob("*") if link.is_symlink()}:
        assert folder.stat().st_mode & (stat.S_ISVTX | stat.S_IWOTH) != stat.S_ISVTX | stat.S_IWOTH


def test_an_init_container_that_another_webhook_put_first_has_no_mount():
    """For it the kubelet would make the folder of the files, before the sidecar can."""
    once = injected(pod(initContainers=[{"name": "migrate", "image": "m"}]))
    once["spec"]["initContainers"].insert(0, {"name": "network", "image": "n"})
    done = injected(once)
    assert "raftsafe" not in mounts(container(done, "network"))
    assert "raftsafe" in mounts(container(done, "migrate"))


def test_only_the_sidecar_sees_the_token():
    done = injected(pod(automountServiceAccountToken=False))
    sources = next(v for v in done["spec"]["volumes"] if v["name"] == "raftsafe-identity")["projected"]["sources"]
    assert sources[0]["serviceAccountToken"] == {"audience": "raftsafe", "expirationSeconds": 3600, "path": "token"}
    assert sources[1]["configMap"]["name"] == "raftsafe-ca"
    assert "raftsafe-identity" in mounts(container(done, "raftsafe-sidecar"))
    assert "raftsafe-identity" not in mounts(container(done, "web"))


def test_second_review_changes_nothing():
    once = injected(pod(initContainers=[{"name": "migrate", "image": "m"}], volumes=[{"name": "v", "emptyDir": {}}]))
    assert injected(copy.deepcopy(once)) == once


def test_copied_pod_gets_its_injected_label_back():
    """Else it is said of it that it was made without the sidecar."""
    once = injected(pod())
    copied = copy.deepcopy(once)
    del copied["metadata"]["labels"]
    assert injected(copied) == once


def test_a_container_that_another_webhook_added_later_gets_its_mount():
    once = injected(pod())
    once["spec"]["containers"].append({"name": "late", "image": "l"})
    assert "raftsafe" in mounts(container(injected(once), "late"))


@given(
    inits=st.integers(0, 3),
    apps=st.integers(1, 3),
    volumes=st.booleans(),
    mode=st.sampled_from(["native", "init", "classic"]),
)
def test_injection_preserves_the_fields_of_any_pod(inits, apps, volumes, mode):
    own = {"volumeMounts": [{"name": "mine", "mountPath": "/mine"}]} if volumes else {}
    before = pod(
        {"raftsafe.io/mode": mode},
        initContainers=[{"name": f"i{n}", "image": "i", **own} for n in range(inits)],
        containers=[{"name": f"c{n}", "image": "c"} for n in range(apps)],
        **({"volumes": [{"name": "mine", "emptyDir": {}}]} if volumes else {}),
    )
    after = injected(before)
    assert injected(after) == after
    for kind in ("initContainers", "containers"):
        kept = [each for each in after["spec"].get(kind, []) if not each["name"].startswith("raftsafe-")]
        assert [each["name"] for each in kept] == [each["name"] for each in before["spec"][kind]]
        for old, new in zip(before["spec"][kind], kept, strict=True):
            assert new["volumeMounts"][: len(old.get("volumeMounts", []))] == old.get("volumeMounts", [])
            assert {k: v for k, v in new.items() if k != "volumeMounts"} == {
                k: v for k, v in old.items() if k != "volumeMounts"
            }
    assert [v for v in after["spec"]["volumes"] if v["name"] == "mine"] == (before["spec"].get("volumes") or [])


def test_init_mode_fetches_once():
    done = injected(pod({"raftsafe.io/mode": "init", "raftsafe.io/deadline": "20"}))
    ours = container(done, "raftsafe-init")
    assert ours["args"] == ["init"] and "restartPolicy" not in ours and "startupProbe" not in ours
    assert env(ours)["SAFE_DEADLINE"] == "20"
    assert [each["name"] for each in done["spec"]["containers"]] == ["web"]


@pytest.mark.parametrize("mode", ["init", "classic"])
@pytest.mark.parametrize(("annotations", "seconds"), [({}, 365 * 86400), ({"raftsafe.io/deadline": "1m"}, 60)])
def test_an_init_container_gives_up_early_only_if_the_pod_asks_for_it(mode, annotations, seconds):
    done = injected(pod({"raftsafe.io/mode": mode, **annotations}))
    assert load(env(container(done, "raftsafe-init")), "init").deadline == seconds


@pytest.mark.parametrize("mode", ["native", "init", "classic"])
@pytest.mark.parametrize(("name", "ignored_in"), [("deadline", "native"), ("max-staleness", "init")])
def test_a_time_limit_that_the_mode_ignores_denies_the_pod(mode, name, ignored_in):
    answer = webhook.ask(pod({"raftsafe.io/mode": mode, f"raftsafe.io/{name}": "10"}))
    assert answer["allowed"] == (mode != ignored_in)
    assert answer["allowed"] or f"{name}: it has no effect" in answer["status"]["message"]


def test_classic_mode_adds_an_init_container_and_a_sidecar():
    done = injected(pod({"raftsafe.io/mode": "classic"}))
    assert done["spec"]["initContainers"][0]["args"] == ["init"]
    assert [each["name"] for each in done["spec"]["containers"]] == ["web", "raftsafe-sidecar"]


def test_a_classic_sidecar_in_a_job_is_refused():
    assert "prevents a Job from completing" in denial(pod({"raftsafe.io/mode": "classic"}, restartPolicy="Never"))
    assert injected(pod(restartPolicy="Never"))  # a native one is what Jobs need


def test_sidecar_meets_the_restricted_pod_security_standard():
    security = container(injected(pod()), "raftsafe-sidecar")["securityContext"]
    assert security == {
        "allowPrivilegeEscalation": False,
        "capabilities": {"drop": ["ALL"]},
        "readOnlyRootFilesystem": True,
        "runAsNonRoot": True,
        "seccompProfile": {"type": "RuntimeDefault"},
    }


SCC = {"openshift.io/scc": "restricted-v2"}


@pytest.mark.parametrize(
    ("annotation", "of_pod", "of_containers", "user"),
    [
        ({}, None, {"web": None}, None),
        ({"raftsafe.io/file-mode": "0440"}, None, {"web": None}, 65532),
        ({"raftsafe.io/file-group": "0"}, None, {"web": None}, 65532),
        ({}, 1000, {"web": None}, 1000),
        ({}, 1000, {"web": 2000}, 1000),
        ({"raftsafe.io/user": "7"}, 1000, {"web": None}, 7),
        ({"raftsafe.io/user": "65532"}, None, {"web": None}, 65532),
        ({}, 0, {"web": None}, 65532),
        ({}, None, {"web": 0}, 65532),
        ({}, None, {"web": 1000, "log": 2000}, 65532),
        ({}, None, {"web": 1000, "log": None}, 65532),
        ({}, None, {"web": 1000}, 65532),
        ({}, None, {"istio-proxy": 1337, "web": 100000, "log": 100001}, 100000),
        (SCC, None, {"web": 5000}, 5000),
        (SCC, None, {"istio-proxy": 1000689999, "web": 1000680000, "log": 1000680001}, 1000680000),
        (SCC, None, {"web": None}, None),
    ],
)
def test_sidecar_user_follows_the_annotation_and_the_pod(annotation, of_pod, of_containers, user):
    def context(user):
        return {} if user is None else {"securityContext": {"runAsUser": user}}

    containers = [{"name": name, **context(each)} for name, each in of_containers.items()]
    done = injected(pod(annotation, containers=containers, **context(of_pod)))
    security = container(done, "raftsafe-sidecar")["securityContext"]
    assert security.get("runAsUser") == user and security["runAsNonRoot"]
    assert ("seccompProfile" in security) == (annotation != SCC)


def test_custom_image_gets_an_explicit_user(monkeypatch):
    monkeypatch.setattr(webhook, "INJECTOR", replace(webhook.INJECTOR, custom_image=True))
    assert container(injected(pod()), "raftsafe-sidecar")["securityContext"]["runAsUser"] == 65532


@pytest.mark.parametrize(
    ("own", "expected"), [([], ["mirror"]), (["app"], ["app", "mirror"]), (["mirror"], ["mirror"])]
)
def test_pull_secrets_are_added_to_those_of_the_pod(monkeypatch, own, expected):
    monkeypatch.setattr(webhook, "INJECTOR", replace(webhook.INJECTOR, pull_secrets=("mirror",)))
    done = injected(injected(pod(imagePullSecrets=[{"name": name} for name in own])))
    assert [each["name"] for each in done["spec"]["imagePullSecrets"]] == expected


def test_unqualified_secret_names_get_the_pod_namespace():
    done = injected(pod({"raftsafe.io/secrets": "db, other/api"}))
    assert env(container(done, "raftsafe-sidecar"))["SAFE_SECRETS"] == "shop/db,other/api"


def test_only_the_containers_named_get_the_mount():
    more = [{"name": "web", "image": "w"}, {"name": "log", "image": "l"}]
    done = injected(pod({"raftsafe.io/containers": "web"}, containers=more))
    assert "raftsafe" in mounts(container(done, "web")) and "raftsafe" not in mounts(container(done, "log"))


def test_conflicting_volume_or_mount_denies_the_pod():
    mount = {"name": "web", "image": "w", "volumeMounts": [{"name": "x", "mountPath": "/run/secrets/raftsafe/"}]}
    assert "raftsafe.io/path: container web has another volume" in denial(pod(containers=[mount]))
    assert "already has a volume raftsafe" in denial(pod(volumes=[{"name": "raftsafe", "emptyDir": {}}]))
    assert "no container nobody" in denial(pod({"raftsafe.io/containers": "nobody"}))
    assert "only Linux" in denial(pod(os={"name": "windows"}))


@pytest.mark.parametrize(
    ("volume", "at", "refused"),
    [
        ({"configMap": {"name": "app"}}, "/etc/app", True),
        ({"secret": {"secretName": "app"}}, "/etc/app/", True),
        ({"projected": {"sources": []}}, "/etc", True),
        ({"emptyDir": {}}, "/etc/app", False),
        ({"configMap": {"name": "app"}}, "/etc/application", False),
        ({"configMap": {"name": "app"}}, "/etc/app/secrets.yaml", False),
    ],
)
def test_path_inside_a_read_only_volume_is_denied(volume, at, refused):
    """The kubelet mounts these read-only, always: the runtime cannot make the place, and the container never starts."""
    web = {"name": "web", "image": "w", "volumeMounts": [{"name": "own", "mountPath": at}]}
    what = pod({"raftsafe.io/path": "/etc/app/secrets"}, containers=[web], volumes=[{"name": "own", **volume}])
    if refused:
        assert "raftsafe.io/path: container web has a read-only volume at /etc" in denial(what)
    else:
        assert "raftsafe" in mounts(container(injected(what), "web"))


@pytest.mark.parametrize(
    ("volume", "automount", "is_mounted"),
    [("kube-api-access-x2k9q", None, True), ("kube-api-access-x2k9q", False, False), ("own-token", None, False)],
)
def test_the_sidecar_has_the_token_mount_only_if_the_api_server_would_add_it(volume, automount, is_mounted):
    """Adding it later would cost a second review of every pod."""
    mount = {"name": volume, "mountPath": "/var/run/secrets/kubernetes.io/serviceaccount", "readOnly": True}
    given = pod(volumes=[{"name": volume, "projected": {"sources": []}}], automountServiceAccountToken=automount)
    given["spec"]["containers"][0]["volumeMounts"] = [mount]
    assert (mount in container(injected(given), "raftsafe-sidecar")["volumeMounts"]) == is_mounted
