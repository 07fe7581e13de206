"""The comparison fails exactly if a program for the old module fails with the new one."""

from __future__ import annotations

import subprocess
import sys

import pytest

from .compare import breaks

IMPORTS = "import dataclasses, msgspec\nfrom typing import NamedTuple\nfrom . import other\n"
PAIR = "class Pair(NamedTuple):\n a: int\n b: int = 0"
TRIPLE = PAIR + "\n c: int = 0"
OTHER = (
    "from typing import NamedTuple\ndef f(a): pass\ndef g(a, b): pass\nclass Base:\n def m(self): pass\n"
    f"{PAIR}\n{TRIPLE.replace('Pair', 'Triple')}"
)
UNPACK = "a, b = m.Pair(1, 2)"
F = "def f(a): pass"
HEADERS = {
    "dataclass": "@dataclasses.dataclass\nclass C:",
    "struct": "class C(msgspec.Struct):",
    "derived struct": "class B(msgspec.Struct): pass\nclass C(B, frozen=False):",
}


@pytest.fixture
def compare(tmp_path):
    def run(old: str, new: str, program: str) -> list[str]:
        works = []
        for name, source in (("old", old), ("new", new)):
            package = tmp_path / name / "shop"
            package.mkdir(parents=True)
            for module, text in (("__init__", ""), ("other", OTHER), ("m", IMPORTS + source)):
                (package / f"{module}.py").write_text(text, "utf-8")
            command = [sys.executable, "-c", f"from shop import m; {program}"]
            works.append(subprocess.run(command, cwd=package.parent, capture_output=True).returncode == 0)
        found = breaks(tmp_path / "old", tmp_path / "new", ["shop"])
        assert works == [True, not found]
        return found

    return run


@pytest.mark.parametrize(
    ("old", "new", "program"),
    [
        (F, "", "m.f"),
        ("X = 1", "", "m.X"),
        (F, "def f(b): pass", "m.f(a=1)"),
        (F, "def f(a, *, b): pass", "m.f(1)"),
        (F, "f = other.g", "m.f(1)"),
        (F, "from .other import g as f", "m.f(1)"),
        ("from .other import f as f", "", "m.f"),
        ("f = other.f", "", "m.f"),
        (f"X = 1\n__all__ = ['X']\n{F}", "X = 1\n__all__ = ['X']", "m.f"),
        ("class C:\n def __init__(self): self.a = 1", "class C:\n def __init__(self): pass", "m.C().a"),
    ],
)
def test_break_is_reported(compare, old, new, program):
    assert compare(old, new, program)


@pytest.mark.parametrize(
    ("old", "new", "program"),
    [
        ("X = 1", "X = 2", "m.X"),
        ("def f(a=1): pass", "X = 1\ndef f(a=X, b=2): pass", "m.f(1)"),
        (F, "from .other import f as f", "m.f(1)"),
        (F, "f = other.f", "m.f(1)"),
        ("class C:\n def m(self): pass", "class C(other.Base): pass", "m.C().m()"),
        ("import os\ndef _f(): pass", "", "m"),
    ],
)
def test_compatible_change_passes(compare, old, new, program):
    assert compare(old, new, program) == []


def with_fields(header: str, names: str) -> str:
    return header + "".join(f"\n {name}: int = 0" for name in names)


@pytest.mark.parametrize("header", HEADERS.values(), ids=HEADERS)
@pytest.mark.parametrize(
    ("names", "expected"), [("abc", []), ("acb", ["shop.m.C.__init__(b): Positional parameter was moved"])]
)
def test_new_field_must_come_last(compare, header, names, expected):
    assert compare(with_fields(header, "ab"), with_fields(header, names), "assert m.C(1, 2).b == 2") == expected


def test_keyword_only_fields_have_no_order(compare):
    header = "class C(msgspec.Struct, kw_only=True):"
    assert compare(with_fields(header, "ab"), with_fields(header, "acb"), "assert m.C(a=1, b=2).b == 2") == []


@pytest.mark.parametrize(
    ("old", "new", "result"),
    [
        (PAIR, TRIPLE, "unpacks as (a, b, c)"),
        (PAIR, "from .other import Triple as Pair", "unpacks as (a, b, c)"),
        ("Pair = other.Pair", "Pair = other.Triple", "unpacks as (a, b, c)"),
        (PAIR, "class Pair(other.Triple): pass", "unpacks as (a, b, c)"),
        (PAIR, PAIR.replace("NamedTuple", "msgspec.Struct"), "is no named tuple"),
    ],
)
def test_named_tuple_that_unpacks_differently_is_reported(compare, old, new, result):
    assert f"shop.m.Pair: Unpacked as (a, b), and now {result}" in compare(old, new, UNPACK)


@pytest.mark.parametrize(
    ("old", "new", "program"),
    [
        (PAIR, PAIR + "\n @property\n def c(self) -> int: return 0\n def d(self): pass\n E = 1", UNPACK),
        (PAIR, "from .other import Pair as Pair", UNPACK),
        (PAIR.replace("Pair", "_Pair"), TRIPLE.replace("Pair", "_Pair"), "m"),
    ],
)
def test_named_tuple_with_the_same_items_or_a_private_name_passes(compare, old, new, program):
    assert compare(old, new, program) == []


def test_named_tuple_with_a_moved_field_is_reported_for_calls_too(compare):
    header = "class C(NamedTuple):"
    assert compare(with_fields(header, "ab"), with_fields(header, "acb"), "assert m.C(1, 2).b == 2") == [
        "shop.m.C.__init__(b): Positional parameter was moved",
        "shop.m.C: Unpacked as (a, b), and now unpacks as (a, c, b)",
    ]


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (F, F, []),
        ("class A: pass\nclass B(A): pass", "class A: pass\nclass B(A): pass", []),
        (
            "class A: pass\nclass B(A): pass",
            "class A: pass\nclass B: pass",
            ["shop.room.moved.B: Base class was removed"],
        ),
        (F, "", ["shop.m.f: Public object was removed"]),
        (F, "def f(a, b): pass", ["shop.room.moved.f(b): Parameter was added as required"]),
        (PAIR, TRIPLE, ["shop.m.Pair: Unpacked as (a, b), and now unpacks as (a, b, c)"]),
    ],
)
def test_moved_module_is_compared_with_its_released_self(tmp_path, old, new, expected):
    files = {
        "old/shop/__init__.py": "",
        "old/shop/m.py": old,
        "new/shop/__init__.py": "",
        "new/shop/room/__init__.py": "",
        "new/shop/room/moved.py": new,
    }
    for name, source in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"from typing import NamedTuple\n{source}", "utf-8")
    assert breaks(tmp_path / "old", tmp_path / "new", ["shop"], {"shop.m": "shop.room.moved"}) == expected
    assert breaks(tmp_path / "old", tmp_path / "new", ["shop"]) == ["shop.m: Public object was removed"]
