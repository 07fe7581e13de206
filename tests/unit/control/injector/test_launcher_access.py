"""Who may read a container's replaced variables, and which capabilities its program gets behind the launcher."""

import pytest

from raftsafe.control.injector import pods

from ....e2e.charts.manifests import from_key, replacing
from .webhook import ask, denial, env, injected, patched, pod

HARDENED = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"], "add": ["NET_BIND_SERVICE"]}}


def web(annotations, context, pod_context=None):
    container = {"name": "web", "image": "web:1", "command": ["/web"], "env": [from_key("A", "db", "a")]}
    return pod(annotations, containers=[container | {"securityContext": context}], securityContext=pod_context or {})


def hidden_names(created):
    entries = (entry for each in pods.containers(created) for entry in each.get("env", ()))
    return [entry["value"] for entry in entries if entry["name"].endswith("_HIDDEN_NAME")]


@pytest.mark.parametrize("mode", ["native", "classic", "init"])
def test_each_pod_gets_its_own_hidden_name_and_keeps_it(mode):
    asked = web(replacing("db", mode=mode), {})
    first, second = (patched(asked, ask(asked, uid=uid)) for uid in ("first", "second"))
    assert len(set(hidden_names(first))) == 1 and len(hidden_names(first)) == 2 + (mode == "classic")
    assert hidden_names(first) != hidden_names(second)
    assert patched(first, ask(first, uid="again")) == first
    assert hidden_names(patched(first, ask(first, "restored", uid="again"))) == hidden_names(first)


def test_a_container_that_another_webhook_adds_gets_the_pods_hidden_name():
    created = injected(pod(replacing("db", secrets="other")))
    (name,) = hidden_names(created)
    created["spec"]["containers"] += [web({}, {})["spec"]["containers"][0] | {"name": "added"}]
    assert hidden_names(patched(created, ask(created, uid="again"))) == [name, name]


def test_a_pod_from_an_older_webhook_keeps_its_settings():
    created = injected(web(replacing("db", **{"file-mode": "0400"}), {"runAsUser": 0}))
    for each in pods.containers(created):
        if "env" in each:
            each["env"] = [entry for entry in each["env"] if not entry["name"].endswith("_HIDDEN_NAME")]
    created["spec"]["initContainers"][0]["env"].append({"name": "SAFE_REPLACE_RESTRICTED", "value": "web"})
    assert injected(created) == created


def test_a_hidden_name_that_is_a_path_is_denied():
    created = injected(web(replacing("db"), {}))
    for entry in created["spec"]["initContainers"][0]["env"]:
        if entry["name"] == "SAFE_REPLACE_HIDDEN_NAME":
            entry["value"] = "../other"
    assert "SAFE_REPLACE_HIDDEN_NAME" in denial(created)


@pytest.mark.parametrize(
    ("settings", "pod_context", "applies"),
    [
        ({}, {"fsGroup": 5}, False),
        ({"file-mode": "0400"}, {"fsGroup": 5}, False),
        ({"file-mode": "0440"}, {"runAsGroup": 5}, False),
        ({"file-mode": "0440"}, {"fsGroup": 5}, True),
        ({"file-mode": "0440", "file-group": "5"}, {"fsGroup": 5}, True),
        ({"file-mode": "0440", "file-group": "7"}, {"fsGroup": 5, "supplementalGroups": [7]}, False),
    ],
)
def test_file_mode_applies_to_variables_only_with_the_fs_group(settings, pod_context, applies):
    created = injected(web(replacing("db", **settings), {}, pod_context))
    assert env(created["spec"]["initContainers"][0]).get("SAFE_REPLACE_RESTRICTED") == ("web" if applies else None)
    assert injected(created) == created


@pytest.mark.parametrize(
    ("annotations", "context", "warns"),
    [
        (replacing("db"), HARDENED, True),
        ({"raftsafe.io/env": "db:*"}, HARDENED, True),
        (replacing("other"), HARDENED, False),
        (replacing("db"), HARDENED | {"runAsUser": 0}, False),
        (replacing("db"), HARDENED | {"allowPrivilegeEscalation": True}, False),
        (replacing("db"), HARDENED | {"capabilities": {"drop": ["ALL"]}}, False),
    ],
)
def test_a_warning_names_the_file_capabilities_that_the_launcher_loses(annotations, context, warns):
    assert ("NET_BIND_SERVICE" in str(ask(web(annotations, context)).get("warnings"))) == warns
