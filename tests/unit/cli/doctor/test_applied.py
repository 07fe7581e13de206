"""Which differences count as manual edits."""

import json
from typing import Any

import pytest

from raftsafe.cli.doctor import applied
from raftsafe.install.installation import APPLIED


def changed(was: Any, now: Any) -> bool:
    """Of an object that was applied with a value and has another one."""
    annotations = {APPLIED: json.dumps({"kind": "StatefulSet", "spec": {"size": was}})}
    return applied.changed_objects({"it": {"metadata": {"annotations": annotations}, "spec": {"size": now}}}) == ["it"]


@pytest.mark.parametrize(
    ("was", "now"), [("1024Mi", "1Gi"), ("1000m", "1"), ("2000M", "2G"), ("100m", "100m"), ("", None), ("web", "web")]
)
def test_equivalent_spelling_is_not_a_manual_change(was: Any, now: Any) -> None:
    assert not changed(was, now)


@pytest.mark.parametrize(
    ("was", "now"), [("4Gi", "4G"), ("1", "1m"), ("1Gi", "2Gi"), ("web", "api"), ("x", None), ("0", "1"), (1, "1")]
)
def test_different_value_is_a_manual_change(was: Any, now: Any) -> None:
    assert changed(was, now)
