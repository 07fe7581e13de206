"""Doctor names a SafeSecret that is a hook, and fails for one that the API server will deny."""

import pytest

from ..documents import document, examine

EVERY_EVENT = "pre-install,pre-upgrade,pre-rollback"


@pytest.mark.parametrize(
    ("events", "policy", "levels"),
    [
        ("", "", []),
        ("pre-install", "hook-succeeded", []),
        (EVERY_EVENT, "before-hook-creation", ["warn"]),
        (EVERY_EVENT, "hook-succeeded", ["FAIL"]),
        ("pre-install,pre-upgrade", "", ["FAIL"]),
    ],
)
def test_hook_is_named_unless_it_is_the_copy_for_a_first_installation(events, policy, levels):
    annotations = {"helm.sh/hook": events, "helm.sh/hook-delete-policy": policy} if events else {}
    text = document("SafeSecret", "db", {"sealed": {"key": "safe1.AAAA"}}, namespace="shop", annotations=annotations)
    assert [each.level for each in examine(text) if each.check == "secrets" and each.level != "ok"] == levels
