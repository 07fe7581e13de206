"""Each invalid setting gets a one-line error that names the variable."""

import pytest

from raftsafe.sidecar.settings.environment import ALLOW_DISK, Node, SettingsError, load

from .environment import GOOD


def test_valid_environment_is_loaded():
    settings = load({**GOOD, "SAFE_SECRETS": "shop/db, shop/api,shop/db"})
    assert settings.nodes == (Node("safe-0.safe", 8400), Node("::1", 8401))
    assert settings.secrets == ("shop/db", "shop/api")
    assert (settings.mode, settings.deadline, settings.file_mode) == ("run", 60.0, 0o444)
    assert not settings.allow_disk and settings.max_staleness == 0
    assert [str(node) for node in settings.nodes] == ["safe-0.safe:8400", "[::1]:8401"]


def test_mode_argument_overrides_the_environment():
    assert load({**GOOD, "SAFE_MODE": "init"}).mode == "init"
    assert load({**GOOD, "SAFE_MODE": "init"}, "run").mode == "run"


def test_check_mode_requires_only_the_target():
    assert load({"SAFE_TARGET": "/x"}, "check").target == "/x"


def test_pod_name_defaults_to_the_host_name():
    assert load({key: value for key, value in GOOD.items() if key != "SAFE_POD"}).pod


@pytest.mark.parametrize("missing", ["SAFE_NODES", "SAFE_CA_FILE", "SAFE_TOKEN_FILE", "SAFE_TARGET"])
def test_error_names_a_missing_variable(missing):
    with pytest.raises(SettingsError, match=missing):
        load({key: value for key, value in GOOD.items() if key != missing})


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("SAFE_NODES", "safe"), ("SAFE_NODES", "safe:"), ("SAFE_NODES", ":8400"), ("SAFE_NODES", "safe:0"),
        ("SAFE_NODES", "safe:65536"), ("SAFE_NODES", "safe:x"), ("SAFE_NODES", "safe:٣"), ("SAFE_NODES", ","),
        ("SAFE_NODES", "säfe:1"), ("SAFE_NODES", ",".join(f"n{n}:1" for n in range(65))),
        ("SAFE_SECRETS", "db"), ("SAFE_SECRETS", "shop/../x"), ("SAFE_SECRETS", ",".join(f"a/b{n}" for n in range(2049))),
        ("SAFE_DEADLINE", "soon"), ("SAFE_DEADLINE", "0"), ("SAFE_DEADLINE", "nan"), ("SAFE_DEADLINE", "inf"),
        ("SAFE_MAX_STALENESS", "-1"), ("SAFE_FILE_MODE", "0555"), ("SAFE_FILE_MODE", "rw"), ("SAFE_FILE_MODE", "0044"),
        ("SAFE_FILE_MODE", "4444"), ("SAFE_ALLOW_DISK", "yes"), ("SAFE_ALLOW_DISK", "true"), ("SAFE_TARGET", "secrets"),
        ("SAFE_TARGET", "/a\0b"), ("SAFE_POD", "a\nb"), ("SAFE_POD", "x" * 254), ("SAFE_POD", "\udcff"),
        ("SAFE_MODE", "daemon"), ("SAFE_FILE_GROUP", "staff"), ("SAFE_FILE_GROUP", "-1"), ("SAFE_FILE_GROUP", "2147483648"),
        ("SAFE_RENDER", "x=toml"), ("SAFE_NOTIFY", "nginx"), ("SAFE_VERIFY", "http GET /healthz"),
    ],
)  # fmt: skip
def test_invalid_value_is_a_one_line_error(key, value):
    with pytest.raises(SettingsError) as caught:
        load({**GOOD, key: value})
    line = str(caught.value)
    assert "\n" not in line
    assert key in line or key == "SAFE_MODE"


def test_allow_disk_requires_its_exact_value():
    assert load({**GOOD, "SAFE_ALLOW_DISK": ALLOW_DISK}).allow_disk


def test_render_and_notify_rules_are_loaded():
    rules = {"SAFE_NOTIFY": "signal HUP app", "SAFE_VERIFY": "http GET http://localhost/healthz"}
    settings = load({**GOOD, **rules, "SAFE_RENDER": "app.env=env", "SAFE_FILE_GROUP": "2000"})
    assert [rule.path for rule in settings.render] == ["app.env"] and settings.notify.target == "app"
    assert settings.file_group == 2000 and settings.verify.target == "http://localhost/healthz"
    plain = load(GOOD)
    assert (plain.render, plain.notify, plain.verify, plain.file_group) == ((), None, None, None)


def test_stricter_file_mode_is_accepted():
    assert load({**GOOD, "SAFE_FILE_MODE": "0440"}).file_mode == 0o440


def test_pod_that_expects_the_plain_view_does_not_start_without_it():
    with pytest.raises(SettingsError, match=r"SAFE_PLAIN_VIEW .*agent-inject.*recreate the pod"):
        load(GOOD | {"SAFE_PLAIN_VIEW": "true", "SAFE_OPTIONAL_FILES": "db"})


def test_file_that_the_webhook_of_0_11_0_calls_optional_is_rendered_like_any_other():
    given = GOOD | {"SAFE_RENDER": "db.json=json:db"}
    assert load(given | {"SAFE_OPTIONAL_FILES": "db.json"}) == load(given)
