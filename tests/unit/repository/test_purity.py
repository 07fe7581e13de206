"""A module whose docstring says "Pure" imports no sockets, clock or randomness. A package says so for all its modules."""

import re
from collections.abc import Iterator
from pathlib import Path

from ...checkout import ROOT

DOCSTRING = re.compile(r'r?"""(.*?)"""', re.DOTALL)
IMPURE_IMPORT = re.compile(r"^ *(?:lazy )?(?:import|from) (asyncio|socket|time|random|secrets|uvloop)\b", re.MULTILINE)
ALLOWED = {"sidecar/raftsafe/sidecar/wire/codec.py": ["socket"]}
"""It only formats addresses."""


def pure_modules(root: Path) -> Iterator[Path]:
    for package in ("node", "sidecar", "statefulset"):
        for path in (root / package).rglob("*.py"):
            docstring = DOCSTRING.match(path.read_text("utf-8"))
            if docstring and re.search(r"\bPure\b", docstring[1]):
                yield from path.parent.rglob("*.py") if path.name == "__init__.py" else [path]


def impure_imports(root: Path) -> dict[str, list[str]]:
    found = {str(path.relative_to(root)): IMPURE_IMPORT.findall(path.read_text("utf-8")) for path in pure_modules(root)}
    return {path: names for path, names in found.items() if names}


def test_a_pure_module_imports_no_sockets_clock_or_randomness() -> None:
    assert impure_imports(ROOT) == ALLOWED


def test_such_an_import_is_found_in_a_pure_module_and_in_a_pure_package(tmp_path: Path) -> None:
    (tmp_path / "node/store").mkdir(parents=True)
    (tmp_path / "node/app.py").write_text('"""Acts."""\nimport asyncio\n')
    (tmp_path / "node/plan.py").write_text('"""Decides. Pure."""\nlazy from time import time\n')
    (tmp_path / "node/store/__init__.py").write_text('"""Decides.\n\nPure.\n"""\n')
    (tmp_path / "node/store/map.py").write_text("import random\nimport timeit\n")
    assert impure_imports(tmp_path) == {"node/plan.py": ["time"], "node/store/map.py": ["random"]}
