import json

import pytest

from raftsafe.control.injector.annotations import PodDenied
from raftsafe.control.injector.vault import must_disable_injector, translate
from raftsafe.sidecar.render import template
from raftsafe.sidecar.settings import render_rules

V = "vault.hashicorp.com/"


def test_a_pod_with_only_vaults_annotations_is_left_to_vault():
    assert translate({V + "agent-inject-secret-db": "secret/db"}, "shop") == {}


@pytest.mark.parametrize(
    ("path", "name"),
    [
        ("secret/data/payments/db", "payments/db"),
        ("secret/payments/db", "payments/db"),
        ("secret/db", "shop/db"),
        ("secret/data/db", "shop/db"),
        ("kv/data/db", "shop/db"),
        ("payments/db", "payments/db"),
    ],
)
def test_vault_paths_are_translated_to_secret_names(path, name):
    ours = translate({V + "agent-inject": "true", V + "agent-inject-secret-conf": path}, "shop")
    assert ours["raftsafe.io/secrets"] == name
    (rule,) = json.loads(ours["raftsafe.io/render"])
    assert (rule["path"], rule["secrets"]) == ("conf", [name])


def test_invalid_vault_path_is_named_in_the_denial():
    with pytest.raises(PodDenied, match="agent-inject-secret-db"):
        translate({V + "agent-inject": "true", V + "agent-inject-secret-db": "database/creds/a/b/c"}, "shop")


@pytest.mark.parametrize(
    ("theirs", "words"),
    [
        ({"agent_inject_secret_db": "orders/data/login"}, "would lose its mount"),
        ({"agent_inject_secret_db": "secret/team/data/login"}, "would lose its mount"),
        ({"agent_inject_secret_more": "kv/data/shop/db"}, "as another of the pod's paths"),
        ({"agent_inject_secret_more": "secret/db"}, "as another of the pod's paths"),
        ({"agent_inject_secret_more": "secret/mail", "agent_inject_file_more": "db"}, "also the file of another"),
        ({"agent_inject_template_db": "{{ with secret }}"}, "does not run Go templates"),
        ({"agent_inject_template_mail": "{{ with secret }}"}, "write the file mail with"),
        ({"agent_inject_template_file_mail": "/templates/mail"}, "write the file mail with"),
        ({"agent_inject_command_db": "kill -HUP 1"}, "set raftsafe.io/notify"),
        ({"agent_inject_default_template": "yaml"}, "must be json or map"),
        *(({"agent_inject_perms_db": perms}, "must be a mode") for perms in ("755", "0044", "rw")),
        *(({name: "true"}, "has no equivalent") for name in ("agent_inject_token", "agent_cache_enable")),
        *(({name: "x"}, "has no equivalent") for name in ("agent_configmap", "secret_volume_path_db", "unknown")),
    ],
)
def test_what_cannot_be_translated_exactly_is_denied(theirs, words):
    with pytest.raises(PodDenied, match=f"^annotation {V}.*{words}"):
        translate(given(**theirs), "shop")


def test_one_secret_may_have_two_files():
    assert list(rules(agent_inject_secret_copy="/secret/data/shop/db")) == ["copy", "db"]


def test_common_vault_annotations_are_translated():
    ours = translate(
        {
            V + "agent-inject": "true",
            V + "agent-pre-populate-only": "true",
            V + "secret-volume-path": "/s",
            V + "agent-inject-containers": "web",
            V + "agent-run-as-user": "100",
            V + "agent-limits-mem": "64Mi",
            V + "agent-inject-secret-db": "secret/db",
            V + "agent-inject-file-db": "db.json",
            V + "agent-inject-default-template": "JSON",
        },
        "shop",
    )
    assert ours["raftsafe.io/mode"] == "init" and ours["raftsafe.io/path"] == "/s"
    assert ours["raftsafe.io/containers"] == "web" and ours["raftsafe.io/user"] == "100"
    assert ours["raftsafe.io/resources"] == "limits.memory=64Mi"
    assert json.loads(ours["raftsafe.io/render"]) == [{"path": "db.json", "format": "json", "secrets": ["shop/db"]}]


def test_settings_of_vaults_own_agent_change_nothing():
    theirs = given(role="web", auth_path="auth/k8s", tls_secret="t", agent_image="v:1", agent_cache_enable="false")
    assert translate(theirs, "shop") == translate(given(), "shop")
    replaced = given(agent_inject_command_db="kill -HUP 1") | {"raftsafe.io/notify": "restart"}
    assert translate(replaced, "shop") == translate(given(), "shop")


def given(**annotations):
    """With underscores for "-" in the names, and an upper case that stays."""
    out = {V + "agent-inject": "true", V + "agent-inject-secret-db": "secret/shop/db"}
    return out | {V + name.replace("_", "-"): text for name, text in annotations.items()}


def rules(**annotations):
    ours = translate(given(**annotations), "shop", annotations.pop("first_user", None))
    return {rule.path: rule for rule in render_rules.parse(ours["raftsafe.io/render"])}


@pytest.mark.parametrize("word", ["True", "TRUE", "t", "1", "true "])
@pytest.mark.parametrize("name", ["agent_inject", "agent_pre_populate_only"])
def test_a_spelling_that_kept_the_sidecar_running_needs_a_mode(name, word):
    theirs = given(**{"agent_pre_populate_only": "true", name: word})
    with pytest.raises(PodDenied, match=r"set raftsafe\.io/mode"):
        translate(theirs, "shop")
    assert "raftsafe.io/mode" not in translate(theirs | {"raftsafe.io/mode": "native"}, "shop")
    assert "raftsafe.io/mode" not in translate(given(agent_pre_populate_only="False"), "shop")
    assert translate(given(agent_inject="0"), "shop") == {}


def test_without_a_template_a_file_holds_a_line_for_each_field():
    (rule,) = rules().values()
    fields = {"user": b"me", "Zone": b"1", "password": b"a: 'b' {{ c }}"}
    visible = template.Visible({"shop/db": fields}, ())
    text = template.render_template(template.create_sandbox(), rule.template, visible, "shop")
    assert text == b"Zone: 1\npassword: a: 'b' {{ c }}\nuser: me\n"


def test_file_is_json_on_request():
    assert rules(agent_inject_default_template="json")["db"].format == "json"


def test_file_is_json_by_extension_or_installation_setting():
    assert rules(agent_inject_file_db="conf/db.json")["conf/db.json"].format == "json"
    assert rules(agent_inject_file_db="db.json", agent_inject_default_template="map")["db.json"].format == "template"
    ours = translate(given(), "shop", always_json=True)
    assert [each["format"] for each in json.loads(ours["raftsafe.io/render"])] == ["json"]
    with pytest.raises(PodDenied, match="writes only JSON"):
        translate(given(agent_inject_default_template="map"), "shop", always_json=True)


def test_lowercase_copy_is_omitted_if_it_conflicts_with_a_directory():
    assert list(rules(agent_inject_secret_CONF="secret/api", agent_inject_file_db="conf/db")) == ["CONF", "conf/db"]


def test_file_is_written_in_lowercase_and_in_its_original_spelling():
    upper = {"agent_inject_secret_API": "secret/shop/api"}
    assert list(rules(**upper)) == ["API", "db", "api"]
    assert list(rules(**upper, preserve_secret_case="true")) == ["API", "db"]
    assert list(rules(**upper, agent_inject_file_API="Api.txt")) == ["Api.txt", "db"]
    found = rules(**upper, agent_inject_secret_api="secret/shop/other")
    assert {path: rule.secrets for path, rule in found.items()} == {
        "API": ("shop/api",), "api": ("shop/other",), "db": ("shop/db",)
    }  # fmt: skip


def test_empty_vault_annotations_count_as_absent():
    assert list(rules(agent_inject_secret_old="", agent_inject_file_db=" ", agent_limits_cpu="")) == ["db"]
    ours = translate(given(agent_limits_cpu="", agent_run_as_user="", secret_volume_path=""), "shop")
    assert not {"raftsafe.io/resources", "raftsafe.io/user"} & ours.keys()
    assert ours["raftsafe.io/path"] == "/vault/secrets"


def test_file_path_is_relative_to_the_mount():
    assert list(rules(agent_inject_file_db="/conf//./app.txt")) == ["conf/app.txt"]
    with pytest.raises(PodDenied, match=r"agent-inject-file-db: '\.\./app.txt' is not a path inside the mount"):
        rules(agent_inject_file_db="../app.txt")


@pytest.mark.parametrize(("perms", "mode"), [("0640", 0o640), ("444", 0o444)])
def test_vault_permissions_are_translated_to_a_file_mode(perms, mode):
    assert rules(agent_inject_perms_db=perms)["db"].mode == mode


def test_run_as_same_user_selects_the_application_user():
    assert translate(given(agent_run_as_same_user="true"), "shop", 1000)["raftsafe.io/user"] == "1000"
    assert "raftsafe.io/user" not in translate(given(agent_run_as_same_user="true"), "shop", None)


def test_vault_injector_stays_enabled_if_the_mounts_do_not_conflict():
    assert must_disable_injector(given())
    assert not must_disable_injector({**given(), "raftsafe.io/path": "/run/secrets/raftsafe"})
    assert not must_disable_injector({**given(), "raftsafe.io/containers": "web"})
