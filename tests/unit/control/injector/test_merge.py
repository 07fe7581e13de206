"""Our annotations together with Vault's, in the cases that tests/model/pods does not generate."""

import json

import pytest

from .webhook import ask, container, env, injected, pod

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


def test_conflicting_vault_files_cause_warnings_and_no_denial():
    assert warned(both({"render": ";".join(f"f{n}=json" for n in range(32))}), "file db.json is not written")
    what = both({"render": "a=json"}, agent_inject_secret_x="secret/x", agent_inject_file_x="../x")
    assert list(files(what)) == ["a", "db.json"] and warned(what, "'../x' is not a path")
    assert env(container(injected(what), "raftsafe-sidecar"))["SAFE_SECRETS"] == "shop/db,shop/x"


@pytest.mark.parametrize(("users", "mode"), [([7], None), ([7, 65532], "0400"), ([0], "0400"), ([None], "0400")])
def test_a_mode_that_no_container_can_read_is_not_applied(users, mode):
    apps = [
        {"name": f"c{each}".lower(), "securityContext": {} if each is None else {"runAsUser": each}} for each in users
    ]
    what = both(spec={"containers": apps}, **{"agent_inject_perms_db.json": "0400"})
    assert files(what) == {"db.json": mode} and warned(what, "no container could read") is (mode is None)


@pytest.mark.parametrize("spelling", ["True", "1", "true "])
def test_each_spelling_of_true_gives_the_same_pod_and_a_warning(spelling):
    assert injected(both(inject=spelling))["spec"] == injected(both())["spec"]
    assert places(both(inject=spelling)) == ["/vault/secrets"]
    assert warned(both(inject=spelling), "agent-inject counts as") and not warned(both(), "agent-inject counts as")


def test_vault_file_that_replaces_a_secrets_files_causes_a_warning():
    assert warned(both(agent_inject_secret_DB="db"), "file db is also written in lowercase")
    assert warned(pod({"raftsafe.io/secrets": "db", "raftsafe.io/render": "db=json:mail"}), "shop/db has no file")
