"""What `safe doctor` says about the KMS."""

import pytest

from raftsafe.cli.doctor.facts import Unknown
from raftsafe.cli.doctor.findings import examine

from ..healthy import facts, installed, node

ON = {"enabled": True, "key_id": "one", "plugin_key_id": "one", "trouble": "", "waits_for": [], "exposed": []}
OFF = {"enabled": False, "key_id": ""}


def findings(*states, **more):
    nodes = [node(f"safe-{i}", kms=ON | each) for i, each in enumerate(states)]
    return examine(facts(nodes=nodes, installed=installed(**more)))


@pytest.mark.parametrize(
    ("states", "level", "words"),
    [
        ([{}] * 3, "ok", "encrypted with KMS key one"),
        ([{}, {"trouble": "denied"}, {"trouble": "denied"}], "FAIL", "cannot start: safe-1, safe-2: denied"),
        ([OFF] * 3, "warn", "is not encrypted `safe keys kms on`"),
        ([OFF, OFF, OFF | {"trouble": "denied"}], "warn", "cannot be turned on: safe-2: denied"),
        ([{}, {}, {"plugin_key_id": "two"}], "warn", "the plugin of safe-2 has a new key"),
        ([{"exposed": ["root", "data"]}] * 3, "warn", "still in use: root, data"),
    ],
)
def test_each_state_has_one_finding(states, level, words):
    everything = findings(*states)
    (found,) = (each for each in everything if each.check == "kms")
    assert found.level == level and words in f"{found.what} {found.remedy}"
    assert level == "ok" or found is everything[0]


def test_a_node_without_a_plugin_is_named():
    nodes = [node("safe-0", kms=ON | OFF), node("safe-1"), node("safe-2", kms=ON | OFF)]
    (found,) = (each for each in examine(facts(nodes=nodes)) if each.check == "kms")
    assert "cannot be turned on: no KMS plugin on safe-1" in found.what and "rollout status" in found.remedy


def test_plaintext_copies_are_named():
    names = {
        "raftsafe-identity": {},
        "raftsafe-identity-0a": {},
        "raftsafe-identity-0b": {"raftsafe.io/encrypted": "true"},
    }
    secrets = [{"metadata": {"name": name, "labels": labels}} for name, labels in names.items()]
    first = findings({}, {}, {}, secrets=secrets)[0]
    assert first.level == "warn" and first.remedy.endswith("`kubectl -n raftsafe delete secret raftsafe-identity-0a`")
    unseen = findings({}, {}, {}, secrets=Unknown("you may not list Secrets"))
    assert [each.level for each in unseen if each.check == "kms"] == ["skipped", "ok"]
