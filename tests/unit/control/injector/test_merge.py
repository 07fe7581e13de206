"""Our annotations together with Vault's, in the cases that tests/model/pods does not generate."""

import json

import pytest

from .webhook import ask, container, denial, env, injected, pod

V = "vault.hashicorp.com/"


def both(ours=None, inject="true", spec=None, **theirs):
    given = {"agent_inject": inject, "agent_inject_secret_db.json": "secret/db", **theirs}
    annotations = {V + name.replace("_", "-"): text for name, text in given.items()}
    return pod(annotations | {f"raftsafe.io/{name}": text for name, text in (ours or {}).items()}, **spec or {})


def files(what):
    rules = json.loads(env(container(injected(what), "raftsafe-sidecar"))["SAFE_RENDER"])
    return {each["path"]: each.get("mode") for each in rules}


def places(what, name="web"):
    mounts = container(injected(what), name)["volumeMounts"]
    return sorted(each["mountPath"] for each in mounts if each["name"] == "raftsafe")


def warned(what, words):
    return any(words in each for each in ask(what).get("warnings", ()))


def test_resources_are_merged_unless_that_makes_the_pod_invalid():
    what = both(
        {"resources": "requests.memory=1Gi"}, agent_limits_cpu="1", agent_limits_mem="64Mi", agent_requests_cpu="x"
    )
    limits = container(injected(what), "raftsafe-sidecar")["resources"]["limits"]
    assert limits == {"cpu": "1", "memory": str(1 << 30)}
    assert warned(what, "limits.memory=64Mi is ignored") and warned(what, "requests.cpu=x is ignored")


def test_overridden_vault_annotation_causes_a_warning():
    assert warned(both({"path": "/a"}, secret_volume_path="/b"), "secret-volume-path is ignored")
    assert not warned(both({"path": "/a"}, secret_volume_path="/a"), "ignored")


@pytest.mark.parametrize(
    "ours",
    [
        {"render": ";".join(f"f{n}=json" for n in range(32))},
        {"render": "db.json=json:mail"},
        {"render": "db.json/a=json"},
        {"render": "a=json", "secrets": "mail"},
    ],
)
def test_a_vault_file_that_cannot_be_written_denies_the_pod(ours):
    assert "file db.json cannot be written" in denial(both(ours))


@pytest.mark.parametrize("user", [7, 65532, 0, None])
def test_a_mode_that_no_container_can_read_denies_the_pod(user):
    apps = [{"name": "web", "securityContext": {} if user is None else {"runAsUser": user}}]
    what = both(spec={"containers": apps}, **{"agent_inject_perms_db.json": "0400"})
    assert "no container could read" in denial(what) if user == 7 else files(what) == {"db.json": "0400"}


@pytest.mark.parametrize("template", ["agent_inject_template_db.json", "agent_inject_template_file_db.json"])
def test_a_go_template_is_denied_until_render_has_its_file(template):
    theirs = {template: "{{ with secret }}"}
    assert "write the file db.json with raftsafe.io/render" in denial(both({"render": "other=json"}, **theirs))
    rewritten = both({"render": "db.json=template:configmap/a:b"}, **theirs)
    sidecar = env(container(injected(rewritten), "raftsafe-sidecar"))
    assert [each["format"] for each in json.loads(sidecar["SAFE_RENDER"])] == ["template"]
    assert sidecar["SAFE_SECRETS"] == "shop/db" and "warnings" not in ask(rewritten)


@pytest.mark.parametrize("spelling", ["True", "1", "true "])
def test_each_spelling_of_true_gives_the_same_pod(spelling):
    assert injected(both(inject=spelling))["spec"] == injected(both())["spec"]
    assert places(both(inject=spelling)) == ["/vault/secrets"]
    assert "warnings" not in ask(both(inject=spelling))
