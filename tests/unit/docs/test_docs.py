"""The files, functions, links and tox environments that the docs name exist. So do the files that comments name."""

import re
from pathlib import Path

import pytest

from raftsafe.node.store.levels import RELEASES
from raftsafe.version import VERSION

from .manual import (
    FENCE,
    LINK,
    PAGES,
    ROOT,
    environments,
    steps_of,
    wrong_links,
    wrong_names,
)

TOPS = ("node", "sidecar", "statefulset")
PATH_IN_COMMENT = re.compile(r"(?<![\w./-])\w+/[\w/]+\.py\b")
TOX = re.compile(r"tox run -e ([\w,-]+)")
HISTORY = re.compile(
    r"\bG(?:10|[1-9])\b|DESIGN\.md|(?i:\b(?:since then|not any ?more|formerly|previously)\b)"
    r"|(?<!\bis )(?<!\bare )(?<!\bbe )\bused to\b"
)
"""Pages say what is; what was is in the commits."""
OLD_RELEASES = "|".join(map(re.escape, sorted(set(RELEASES.values()) - {VERSION})))
VERSION_NOTE = re.compile(
    rf"(?<![\w.])v?(?:{OLD_RELEASES})(?!\.?\d)"
    rf"|\b(?:before|than|since|from) {re.escape(VERSION)}|{re.escape(VERSION)} or (?:later|newer)"
    r"|\blevels? \d+|\b(?:old|older|too old a) sidecars?\b",
    re.IGNORECASE,
)
"""A note that applies only to some releases or storage levels."""
PAGES_WITH_RELEASES = ("upgrading.md", "measurements.md")
"""The pages that may name an earlier release. measurements.md does so as a benchmark's baseline."""


def version_notes(text: str) -> list[str]:
    """Return the mentions of earlier releases and of storage levels, also across links and line breaks."""
    return VERSION_NOTE.findall(" ".join(LINK.sub("", text).split()))


def wrong_environments(text: str) -> list[str]:
    """Names after `tox run -e` that tox.ini does not have."""
    return sorted({name for names in TOX.findall(text) for name in names.split(",")} - set(environments()))


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_a_page_names_what_exists_and_tells_no_history(page: Path) -> None:
    text = page.read_text("utf-8")
    assert wrong_names(text) == []
    assert wrong_links(page, text) == []
    assert wrong_environments(text) == []
    assert HISTORY.findall(text) == []


def test_notes_about_old_releases_are_only_in_the_upgrading_page() -> None:
    manual = [page for page in PAGES if page.parent.name != ".github" and page.name not in PAGES_WITH_RELEASES]
    assert [(page.name, note) for page in manual for note in version_notes(page.read_text("utf-8"))] == []


def test_version_notes_are_found_but_other_versions_are_not() -> None:
    notes = f"A 0.2.0 node, an older\nsidecar, [level](upgrading.md#levels) 9, {VERSION} or later, and 0.1.0."
    assert version_notes(notes) == ["0.2.0", "older sidecar", "level 9", f"{VERSION} or later", "0.1.0"]
    assert version_notes(f"node:{VERSION}, pysyncobj 0.3.17, 10.1.0.2, and the [level](upgrading.md#levels)") == []


def test_comments_name_files_that_exist() -> None:
    """A comment gives the end of a path, such as `store/rules.py`."""
    files = [path for top in (*TOPS, "tests") for path in (ROOT / top).rglob("*") if path.suffix in (".py", ".yaml")]
    ends = {"/".join(path.parts[start:]) for path in files for start in range(len(path.parts))}
    sources = [path for path in files if not path.is_relative_to(ROOT / "tests")]
    named = {(str(path), end) for path in sources for end in PATH_IN_COMMENT.findall(path.read_text("utf-8"))}
    assert named
    assert [(path, end) for path, end in sorted(named) if end not in ends] == []


def test_every_large_folder_has_a_map_of_files_that_exist() -> None:
    folders = [path.parent for top in TOPS for path in (ROOT / top).glob("*/**/__init__.py")]
    large = [folder for folder in folders if len(list(folder.glob("*.py"))) >= 20]
    assert ROOT / "node/raftsafe/node/raft" in large
    for folder in large:
        rows = re.findall(r"^ *\w+(?:\.py|/)  .*", (folder / "__init__.py").read_text("utf-8"), re.MULTILINE)
        named = re.findall(r"(?<![\w/])\w+\.py", "\n".join(rows))
        assert rows, folder
        assert [name for name in named if not (folder / name).is_file()] == [], folder


def test_the_readme_has_the_command_that_ci_runs() -> None:
    (command,) = re.findall(r"^readme\(\) \{\n(.*)\n\}", (ROOT / ".ci" / "run").read_text("utf-8"), re.M)
    assert f"\n{command}\n" in (ROOT / "README.md").read_text("utf-8")


def test_every_command_that_saves_the_root_key_makes_a_private_file() -> None:
    sources = [path for path in (ROOT / "statefulset").rglob("*") if path.suffix in (".py", ".txt", ".yaml")]
    lines = [line.strip() for path in (*PAGES, *sources) for line in path.read_text("utf-8").splitlines()]
    saving = [line for line in lines if re.search(r"(get secret raftsafe-identity|audit-key) .*> ", line)]
    assert len(saving) >= 6
    assert [line for line in saving if not line.startswith("(umask 077; ")] == []


def test_the_index_links_to_every_page() -> None:
    index = ROOT / "docs/README.md"
    linked = {index.parent / link for link in LINK.findall(index.read_text("utf-8"))}
    assert set(index.parent.rglob("*.md")) - linked == {index}


def test_the_readme_installs_with_the_steps_that_tests_run() -> None:
    def code(text: str) -> list[str]:
        return [re.sub(" +# .*", "", line) for block in FENCE.findall(text) for line in block.splitlines()[1:-1]]

    shown = code((ROOT / "README.md").read_text("utf-8").split("\n## Install in a cluster\n")[1].partition("\n## ")[0])
    assert shown
    assert set(shown) <= set(code(steps_of(ROOT / "docs/install.md")))


def test_what_does_not_exist_is_found() -> None:
    here = "tests/unit/docs/manual.py"
    good = f"`{here}:wrong_names`, {here}:ROOT, `tests/unit/`, [a](#one-two), [b](#one-two-1), `tox run -e lint,types`"
    page = ROOT / "README.md"
    text = f"# One, two\n## One two\n{good}\n```\n# no heading\n[no](link)\n```\n"
    assert (wrong_names(text), wrong_links(page, text), wrong_environments(text)) == ([], [], [])

    assert wrong_names(f"`node/none.py`, {here}:none, `tests/none`") == [
        "node/none.py",
        "tests/none",
        "node/none.py",
        f"{here}:none",
    ]
    assert wrong_links(page, "# One\n[a](none.md) [b](#two) [c](docs/reference/promises.md#none)") == [
        "none.md", "#two", "docs/reference/promises.md#none",
    ]  # fmt: skip
    assert wrong_environments("tox run -e lint,none") == ["none"]
    assert HISTORY.findall("It used to be G3. Since then it is used to sign, and G11 stays.") == [
        "used to",
        "G3",
        "Since then",
    ]
