"""Every page and heading of the manual that the product names exists, also for the messages of released versions."""

import re

from .manual import ROOT, anchors

REFERENCE = re.compile(r"(?:\{DOCS\}|%s|(?<![\w./-])docs)/([\w/-]+\.md(?:#[\w-]+)?)")
RELEASED = (
    "access.md",
    "backup.md#restore",
    "clusters.md#autoscalers-and-spot-machines",
    "install.md",
    "keys.md",
    "kms.md#old-copies",
    "new-cluster.md",
    "operating.md",
    "recovery.md#all",
    "recovery.md#the-kms-key",
    "recovery.md#the-majority",
    "recovery.md#the-root-key",
    "reference/api.md",
    "reference/appliers.md",
    "reference/settings.md",
    "upgrading.md",
    "using.md#network-policies",
    "using.md#notify-the-application",
)
"""What the messages, help texts, chart and manifests of released versions name. Nodes that still run print these."""


def exists(reference: str) -> bool:
    page, _, anchor = reference.partition("#")
    path = ROOT / "docs" / page
    return path.is_file() and (not anchor or anchor in anchors(path.read_text("utf-8")))


def test_the_product_names_pages_and_headings_that_exist() -> None:
    files = [path for top in ("node", "sidecar", "statefulset") for path in (ROOT / top).rglob("*")]
    texts = [path.read_text("utf-8") for path in files if path.suffix in (".py", ".yaml", ".txt", ".json", ".tpl")]
    named = {reference for text in texts for reference in REFERENCE.findall(text)}
    assert {"reference/settings.md", "recovery.md#the-kms-key", "internals/raft.md"} <= named
    assert [reference for reference in sorted(named) if not exists(reference)] == []


def test_what_released_versions_name_can_still_be_found() -> None:
    assert [reference for reference in RELEASED if not exists(reference)] == []


def test_a_missing_page_or_heading_is_noticed() -> None:
    named = REFERENCE.findall('f"see {DOCS}/none.md" # docs/backup.md#none, https://example.org/docs/other.md')
    assert named == ["none.md", "backup.md#none"]
    assert not any(map(exists, named))
