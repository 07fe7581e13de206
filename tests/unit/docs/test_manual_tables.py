"""The manual's tables list every variable, annotation, code, Event reason and check in the source."""

import re
from pathlib import Path
from types import ModuleType

import pytest

from raftsafe.cli import group
from raftsafe.cli.doctor import findings
from raftsafe.cli.doctor.moves import checks
from raftsafe.client import connection, discovery
from raftsafe.control.controller import settings as of_control
from raftsafe.control.controller import trouble
from raftsafe.control.controller.safesecrets import secrets
from raftsafe.control.identity import start
from raftsafe.control.injector.annotations import KNOWN
from raftsafe.sidecar.settings import environment as of_sidecar
from raftsafe.sidecar.settings import route
from raftsafe.sidecar.wire import reasons

from ..cli.doctor import healthy

DOCS = Path(__file__).parents[3] / "docs"
VARIABLE = re.compile("SAFE_[A-Z_]*[A-Z]")
CODE_PAGES = ("troubleshooting.md", "internals/codes.md")


def names(page: str, title: str) -> list[str]:
    """What the first column of the section's table has between backticks."""
    section = (DOCS / page).read_text("utf-8").partition(f"\n## {title}\n")[2].partition("\n## ")[0]
    cells = re.findall(r"^\| (.*?) \|", section, re.MULTILINE)
    return [name for cell in cells for name in re.findall("`(.+?)`", cell)]


def settings(title: str) -> list[str]:
    """The settings that users set, and those that the webhook and the manifests set."""
    return [*names("reference/settings.md", title), *names("internals/wiring.md", title)]


def reason_rows() -> list[str]:
    return [name for page in CODE_PAGES for name in names(page, "Reasons")]


def text(module: ModuleType) -> str:
    return Path(module.__file__ or "").read_text("utf-8")


@pytest.mark.parametrize(
    ("title", "sources"),
    [
        ("Sidecar", [of_sidecar, route]),
        ("safe-control", [of_control, start]),
        ("Command line", [connection, discovery, group]),
    ],
)
def test_every_variable_is_a_row(title: str, sources: list[ModuleType]) -> None:
    shown = [name.removeprefix("_") for name in settings(title)]
    assert len(shown) == len(set(shown))
    assert set(shown) == {name for source in sources for name in VARIABLE.findall(text(source))}


def test_every_annotation_is_a_row() -> None:
    assert sorted(settings("Pod annotations")) == sorted(KNOWN)


def codes_in(package: str) -> set[str]:
    sources = (path.read_text("utf-8") for path in (DOCS.parent / package).rglob("*.py"))
    return {code for source in sources for code in re.findall(r'\bcode="(\w+)"', source)}


def test_every_code_is_a_row() -> None:
    codes = {reason.code for reason in reasons.TABLE}
    shown = reason_rows()
    assert codes <= set(shown)
    others = {word for word in shown[: shown.index("safe doctor")] if word.islower()} - codes
    assert others == codes_in("statefulset") - codes, "the command line's own"
    assert codes_in("node") <= codes


def test_the_row_of_a_code_names_its_event() -> None:
    page = "".join((DOCS / each).read_text("utf-8") for each in CODE_PAGES)
    for code, event in reasons.EVENTS.items():
        assert (f"\n| Event `{event}` |" if code == event else f"\n| `{code}`, Event `{event}` |") in page


def test_the_row_of_a_denial_names_its_event() -> None:
    assert {reasons.event(code) for code in reasons.REMEDIES} <= set(reason_rows())


def test_every_reason_of_an_event_is_a_row() -> None:
    found = set(re.findall(r'"([A-Z][a-z]+(?:[A-Z][a-z]+)*)"', text(trouble))) - {"SecretMissing"}
    found |= set(re.findall(r'"(Deletion[A-Za-z]+)"', text(secrets))) | set(reasons.EVENTS.values())
    assert {"NotInjected", "Stale", "DeletionRefused"} <= found <= set(reason_rows())


def doctor_checks(source: str) -> set[str]:
    """The names that a module gives to the functions that take the name of a check."""
    first = r"\b(?:Finding|installation_check)\(\s*(?:check=)?"
    return set(re.findall(rf'(?:{first}|\babout\([^,()]+,\s*|CHECK(?:: Final)? = )"([^"]+)"', source))


def test_every_check_of_the_doctor_is_a_row() -> None:
    sources = [path.read_text("utf-8") for path in Path(findings.__file__).parent.rglob("*.py")]
    found = {name for source in sources for name in doctor_checks(source)}
    # A name that reaches a finding in any other way shows when its check runs.
    found |= {each.check for each in (*findings.examine(healthy.facts()), *checks.skipped("any reason"))}
    rows = {*reason_rows(), *names("internals/codes.md", "Checks")}
    assert {"quorum", "access", "images", "appliers", "egress"} <= found
    assert found - rows == set()


def test_troubleshooting_quotes_messages_that_the_product_prints() -> None:
    section = (DOCS / "troubleshooting.md").read_text("utf-8").partition("\n## Messages\n")[2].partition("\n## ")[0]
    own = section.partition("| **From the webhook** |")[2]  # Kubernetes prints those above
    cells = re.findall(r"^\| (`.*?) \|", own, re.MULTILINE)
    quoted = [text.strip(" …") for cell in cells for _, text in re.findall(r"(`+)(.+?)\1", cell)]
    files = [path for top in ("node", "sidecar", "statefulset") for path in (DOCS.parent / top).rglob("*")]
    source = "".join(path.read_text("utf-8") for path in files if path.suffix in (".py", ".c"))
    assert "no pod uses this secret" in quoted
    assert [text for text in quoted if text not in source] == []
