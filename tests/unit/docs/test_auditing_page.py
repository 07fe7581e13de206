"""auditing.md and guarantees.md are complete. test_docs.py checks that each full path and name in them exists."""

import re
import tomllib
from pathlib import Path

from .reading_order import listed_files

ROOT = Path(__file__).parents[3]
PAGE = (ROOT / "docs/internals/auditing.md").read_text("utf-8")
GUARANTEES = (ROOT / "docs/internals/guarantees.md").read_text("utf-8")


def section(title: str) -> str:
    return PAGE.split(f"\n## {title}\n")[1].split("\n## ")[0]


def test_every_invariant_names_a_function_and_a_test():
    rows = [line.strip("| ").split(" | ") for line in section("Invariants").splitlines() if line.startswith("| ")]
    invariants = [row for row in rows if row[0] != "Invariant"]
    assert invariants
    for invariant, enforced_by, tested_by in invariants:
        assert re.match(r"`(node|sidecar)/[\w/]+\.py:[\w.]+`", enforced_by), invariant
        assert re.match(r"`tests/[\w/]+\.py:\w+`", tested_by), invariant


def guarantees(text: str) -> list[str]:
    return re.findall(r"^- \*\*(.+?)\.\*\*", text, re.M)


def test_every_guarantee_names_its_tests():
    listed = guarantees(GUARANTEES)
    assert "Durability" in listed
    assert re.findall(r"^- \*\*(.+?)\.\*\*.*\n(?:  .*\n)*?  \(`tests/", GUARANTEES, re.M) == listed


def test_every_guarantee_on_the_users_page_is_in_the_full_list():
    promises = (ROOT / "docs/reference/promises.md").read_text("utf-8").partition("\n## Stable interface\n")[0]
    assert {"Durability"} <= set(guarantees(promises)) <= set(guarantees(GUARANTEES))


def test_page_explains_every_module_that_may_decrypt():
    contracts = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["tool"]["importlinter"]["contracts"]
    [allowed] = [contract["allowed_importers"] for contract in contracts if contract.get("id") == "decryption"]
    explained = re.findall(r"`node/(raftsafe/[\w/]+)\.py`", section("Which modules can decrypt"))
    assert {path.replace("/", ".") for path in explained} == set(allowed)


def test_reading_order_has_every_module_of_the_applier():
    modules = {str(path.relative_to(ROOT)) for path in (ROOT / "statefulset/raftsafe/applier").glob("*.py")}
    assert modules - listed_files() == {"statefulset/raftsafe/applier/__init__.py"}


def test_every_file_in_the_reading_order_exists():
    listed = listed_files()
    assert {"node/raftsafe/node/crypto/keyring.py", "statefulset/raftsafe/install/images/safe-env.c"} <= listed
    assert [path for path in sorted(listed) if not (ROOT / path).is_file()] == []


def test_architecture_names_every_source_of_randomness_in_a_store_node():
    paragraphs = (ROOT / "docs/internals/architecture.md").read_text("utf-8").split("\n\n")
    [claim] = [each for each in paragraphs if "randomness enter" in each]
    draws = re.compile(
        r"\burandom\b|^\s*(lazy )?(import|from) (random|secrets|uuid)\b|PrivateKey\.generate|generate_\w*key\(", re.M
    )
    drawing = [
        path.relative_to(ROOT) for path in (ROOT / "node").rglob("*.py") if draws.search(path.read_text("utf-8"))
    ]
    assert Path("node/raftsafe/model/patterns.py") in drawing
    assert [path for path in drawing if f"`{path}`" not in claim and f"`{path.parent}`" not in claim] == []
