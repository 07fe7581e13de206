"""The generated pages of the manual are current and complete."""

import re

import pytest

from raftsafe.install.chart.schema import SCHEMA

from .generated_pages import COMMAND, DOCS, PAGES, READINGS, WORKLOADS, commented_keys, exported_name, families


@pytest.mark.parametrize("page", PAGES)
def test_a_generated_page_is_current(page: str) -> None:
    assert (DOCS / page).read_text("utf-8") == PAGES[page](), f"docs/{page} is stale; run: {COMMAND}"


def test_the_alerts_page_has_no_template_expression() -> None:
    assert re.findall(r"\{\{.*", (DOCS / "reference/alerts.md").read_text("utf-8")) == []


def test_the_metrics_for_operators_are_exported() -> None:
    assert {f"raftsafe_{name}" for names in READINGS for name in names} <= set(map(exported_name, families()))


def test_every_value_that_the_chart_accepts_is_on_its_page() -> None:
    shown = set(re.findall(r"`([\w.]+)[:`]", (DOCS / "reference/helm-values.md").read_text("utf-8")))
    shown |= {f"{workload}.{key}" for workload in WORKLOADS for key in shown}
    accepted = {
        f"{key}.{child}".rstrip(".")
        for key, schema in SCHEMA["properties"].items()
        # Kubernetes documents the keys of an affinity, and kms.md those of a plugin.
        for child in (key not in ("affinity", "kms") and schema.get("properties")) or [""]
    }
    assert "backup.nodeSelector" in accepted
    assert accepted - shown == set()


def test_a_comment_describes_the_keys_up_to_the_next_one() -> None:
    text = "# One\n# two.\na: 1\nb:\n  c: 2\n  # Three.\n  d: 3\n\n# Four.\ne: {}\n"
    assert list(commented_keys(text)) == [("One two.", ["a", "b", "b.c"]), ("Three.", ["b.d"]), ("Four.", ["e"])]
