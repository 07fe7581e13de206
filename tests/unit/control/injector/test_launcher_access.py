"""Who may read a container's replaced variables, and which capabilities its program gets behind the launcher."""

import pytest

from ....e2e.charts.manifests import from_key, replacing
from .webhook import ask, env, injected, pod

HARDENED = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"], "add": ["NET_BIND_SERVICE"]}}


def web(annotations, context, pod_context=None):
    container = {"name": "web", "image": "web:1", "command": ["/web"], "env": [from_key("A", "db", "a")]}
    return pod(annotations, containers=[container | {"securityContext": context}], securityContext=pod_context or {})


@pytest.mark.parametrize(
    ("settings", "context", "pod_context", "applies"),
    [
        ({"file-mode": "0400"}, {"runAsUser": 0}, {}, True),
        ({"file-mode": "0400"}, {"runAsUser": 0, **HARDENED}, {}, False),
        ({"file-mode": "0400"}, {}, {"runAsUser": 1000}, True),
        ({"file-mode": "0400"}, {"runAsUser": 1001}, {"runAsUser": 1000, "fsGroup": 5}, False),
        ({"file-mode": "0400", "user": "33"}, {}, {}, False),
        ({"file-mode": "0400", "user": "33"}, {"runAsUser": 33}, {}, True),
        ({"file-mode": "0440"}, {}, {"fsGroup": 5}, True),
        ({"file-mode": "0440"}, {"runAsGroup": 6}, {"runAsGroup": 5}, False),
        ({"file-mode": "0440", "file-group": "7"}, {}, {"supplementalGroups": [7]}, True),
    ],
)
def test_file_mode_applies_to_variables_only_if_the_container_still_starts(settings, context, pod_context, applies):
    asked = web(replacing("db", **settings), context, pod_context)
    created = injected(asked)
    assert env(created["spec"]["initContainers"][0])["SAFE_REPLACE_RESTRICTED"] == ("web" if applies else "")
    assert ("can read its replaced variables" in str(ask(asked).get("warnings"))) != applies
    assert injected(created) == created


@pytest.mark.parametrize(
    ("context", "pod_context", "is_restricted"),
    [
        ({"runAsUser": 0}, {}, True),
        ({}, {"runAsUser": 1000}, True),
        ({}, {}, False),
        ({"runAsUser": 0, **HARDENED}, {}, False),
        ({"runAsUser": 1001}, {"runAsUser": 1000, "fsGroup": 5}, False),
    ],
)
def test_by_default_variables_are_private_if_the_container_still_starts(context, pod_context, is_restricted):
    asked = web(replacing("db"), context, pod_context)
    created = injected(asked)
    assert env(created["spec"]["initContainers"][0]).get("SAFE_REPLACE_RESTRICTED") == (
        "web" if is_restricted else None
    )
    assert "warnings" not in ask(asked) and injected(created) == created


@pytest.mark.parametrize("settings", [{}, {"file-mode": "0400"}])
def test_a_container_still_starts_if_a_later_webhook_changes_its_user(settings):
    created = injected(web(replacing("db", **settings), {"runAsUser": 0}))
    created["spec"]["containers"][0]["securityContext"]["runAsUser"] = 1000
    assert env(injected(created)["spec"]["initContainers"][0])["SAFE_REPLACE_RESTRICTED"] == ""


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
