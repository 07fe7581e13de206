import json

import pytest

from raftsafe.control.injector.annotations import PodDenied
from raftsafe.control.injector.vault import must_disable_injector, translate
from raftsafe.sidecar.render import template
from raftsafe.sidecar.settings import render_rules

V = "vault.hashicorp.com/"


def test_a_pod_with_only_vaults_annotations_is_left_to_vault():
    assert translate({V + "agent-inject-secret-db": "secret/db"}, "shop") == ({}, [])


@pytest.mark.parametrize(
    ("path", "name"),
    [
        ("secret/data/payments/db", "payments/db"),
        ("secret/payments/db", "payments/db"),
        ("secret/db", "shop/db"),
        ("secret/data/db", "shop/db"),
        ("kv/data/db", "shop/db"),
        ("payments/db", "payments/db"),
        ("team/data/a/b", "a/b"),
    ],
)
def test_vault_paths_are_translated_to_secret_names(path, name):
    ours, _ = translate({V + "agent-inject": "true", V + "agent-inject-secret-conf": path}, "shop")
    assert ours["raftsafe.io/secrets"] == name
    (rule,) = json.loads(ours["raftsafe.io/render"])
    assert (rule["path"], rule["secrets"]) == ("conf", [name])


def test_invalid_vault_path_is_named_in_the_denial():
    with pytest.raises(PodDenied, match="agent-inject-secret-db"):
        translate({V + "agent-inject": "true", V + "agent-inject-secret-db": "database/creds/a/b/c"}, "shop")


def test_last_of_two_secrets_for_one_file_wins():
    given = {"agent-inject": "true", "agent-inject-secret-a": "secret/shop/first", "agent-inject-file-a": "b"}
    ours, said = translate({V + key: text for key, text in {**given, "agent-inject-secret-b": "db"}.items()}, "shop")
    assert ours["raftsafe.io/secrets"] == "shop/db"
    assert said[0].startswith("Vault's file b contains shop/db, not shop/first; rename one")
    ours, _ = translate({V + key: text for key, text in {**given, "agent-inject-secret-b": "shop/first"}.items()}, "")
    assert ours["raftsafe.io/secrets"] == "shop/first", "the same secret twice is no conflict"


def test_common_vault_annotations_are_translated():
    ours, warnings = translate(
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
    assert warnings == []
    assert ours["raftsafe.io/mode"] == "init" and ours["raftsafe.io/path"] == "/s"
    assert ours["raftsafe.io/containers"] == "web" and ours["raftsafe.io/user"] == "100"
    assert ours["raftsafe.io/resources"] == "limits.memory=64Mi"
    assert json.loads(ours["raftsafe.io/render"]) == [{"path": "db.json", "format": "json", "secrets": ["shop/db"]}]


def test_unsupported_vault_annotations_cause_warnings():
    given = {"role": "web", "agent-inject-template-db": "{{ x }}", "agent-inject-command-db": "kill", "tls-secret": "t"}
    _, warnings = translate({V + "agent-inject": "true", **{V + k: v for k, v in given.items()}}, "shop")
    assert len(warnings) == 4
    for key in given:
        assert any(warning.startswith(V + key) for warning in warnings)


def given(**annotations):
    """With underscores for "-" in the names, and an upper case that stays."""
    out = {V + "agent-inject": "true", V + "agent-inject-secret-db": "secret/shop/db"}
    return out | {V + name.replace("_", "-"): text for name, text in annotations.items()}


def rules(**annotations):
    ours, _ = translate(given(**annotations), "shop", annotations.pop("first_user", None))
    return {rule.path: rule for rule in render_rules.parse(ours["raftsafe.io/render"])}


@pytest.mark.parametrize("word", ["true", "True", "TRUE", "t", "1", "true "])
@pytest.mark.parametrize("name", ["agent_inject", "agent_pre_populate_only"])
def test_only_the_exact_spelling_selects_init_mode(name, word):
    ours, warnings = translate(given(**{"agent_pre_populate_only": "true", name: word}), "shop")
    assert ours.get("raftsafe.io/mode") == ("init" if word == "true" else None)
    assert any("keeps running and rotates" in each for each in warnings) is (word != "true")
    assert "raftsafe.io/mode" not in translate(given(agent_pre_populate_only="False"), "shop")[0]
    assert translate(given(agent_inject="0"), "shop") == ({}, [])


def test_without_a_template_a_file_holds_a_line_for_each_field():
    (rule,) = rules().values()
    fields = {"user": b"me", "Zone": b"1", "password": b"a: 'b' {{ c }}"}
    visible = template.Visible({"shop/db": fields}, ())
    text = template.render_template(template.create_sandbox(), rule.template, visible, "shop")
    assert text == b"Zone: 1\npassword: a: 'b' {{ c }}\nuser: me\n"
    assert "as with Vault" in translate(given(), "shop")[1][0]
    assert translate(given(agent_inject_default_template="map"), "shop")[1] == []


def test_file_is_json_on_request_or_with_a_go_template():
    assert rules(agent_inject_default_template="json")["db"].format == "json"
    assert rules(agent_inject_template_db="{{ with secret }}")["db"].format == "json"


def test_file_is_json_by_extension_or_installation_setting():
    assert rules(agent_inject_file_db="conf/db.json")["conf/db.json"].format == "json"
    assert rules(agent_inject_file_db="db.json", agent_inject_default_template="map")["db.json"].format == "template"
    for more, warned in (({}, False), ({"agent_inject_default_template": "map"}, True)):
        ours, warnings = translate(given(**more), "shop", always_json=True)
        assert [each["format"] for each in json.loads(ours["raftsafe.io/render"])] == ["json"]
        assert bool(warnings) is warned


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
    ours, _ = translate(given(agent_limits_cpu="", agent_run_as_user="", secret_volume_path=""), "shop")
    assert not {"raftsafe.io/resources", "raftsafe.io/user"} & ours.keys()
    assert ours["raftsafe.io/path"] == "/vault/secrets"


def test_file_path_is_relative_to_the_mount():
    assert list(rules(agent_inject_file_db="/conf//./app.txt")) == ["conf/app.txt"]
    with pytest.raises(PodDenied, match=r"agent-inject-file-db: '\.\./app.txt' is not a path inside the mount"):
        rules(agent_inject_file_db="../app.txt")


@pytest.mark.parametrize(("perms", "mode"), [("0640", 0o640), ("755", 0o644), ("0044", 0o444), ("rw", None)])
def test_vault_permissions_are_translated_to_a_file_mode(perms, mode):
    assert rules(agent_inject_perms_db=perms)["db"].mode == mode
    warned = any("agent-inject-perms-db" in each for each in translate(given(agent_inject_perms_db=perms), "shop")[1])
    assert warned is (mode is None)


def test_run_as_same_user_selects_the_application_user():
    assert translate(given(agent_run_as_same_user="true"), "shop", 1000)[0]["raftsafe.io/user"] == "1000"
    assert "raftsafe.io/user" not in translate(given(agent_run_as_same_user="true"), "shop", None)[0]


def test_vault_injector_stays_enabled_if_the_mounts_do_not_conflict():
    assert must_disable_injector(given())
    assert not must_disable_injector({**given(), "raftsafe.io/path": "/run/secrets/raftsafe"})
    assert not must_disable_injector({**given(), "raftsafe.io/containers": "web"})


@pytest.mark.parametrize("template", ["agent-inject-template-mail.ini", "agent-inject-template-file-mail.ini"])
@pytest.mark.parametrize("secret", [None, "", "secret/shop/mail"])
def test_template_warning_says_whether_the_file_is_written(template, secret):
    annotations = given() | {V + template: "{{ with secret }}"}
    if secret is not None:
        annotations[V + "agent-inject-secret-mail.ini"] = secret
    ours, warnings = translate(annotations, "shop")
    (warning,) = [each for each in warnings if each.startswith(V + template)]
    written = "mail.ini" in ours["raftsafe.io/render"]
    assert written is bool(secret)
    assert ("contains JSON" in warning, "is not written" in warning) == (written, not written)
    assert written or warning == warnings[0], "the API server drops the last warnings if there are many"
