"""The pages of the manual, and the names and links in them."""

import ast
import configparser
import functools
import re
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[3]
PAGES = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md")), *sorted((ROOT / ".github").glob("*.md"))]
FOLDERS = "node|sidecar|statefulset|tests|docs"
FENCE = re.compile(r"^```.*?^```", re.MULTILINE | re.DOTALL)
SOURCE = re.compile(rf"(?<![\w./-])((?:{FOLDERS})/[\w./-]+\.py)(?::([\w.]*\w))?")
PLACE = re.compile(rf"`((?:{FOLDERS})/[\w./-]*)`")
"""A file or folder in backticks, Python or not."""
LINK = re.compile(r"\]\(([^)\s]+)\)")
HEADING = re.compile(r"^#+ +(.+?) *$", re.MULTILINE)


@functools.cache
def definitions(path: Path) -> frozenset[str]:
    """Names at the top of a module, and those in its classes as Class.name."""

    def named(body: list[ast.stmt], prefix: str) -> Iterator[str]:
        for node in body:
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
                yield prefix + node.name
            if isinstance(node, ast.ClassDef):
                yield from named(node.body, f"{prefix}{node.name}.")
            targets = node.targets if isinstance(node, ast.Assign) else [getattr(node, "target", None)]
            yield from (prefix + each.id for each in targets if isinstance(each, ast.Name))

    return frozenset(named(ast.parse(path.read_text("utf-8")).body, ""))


def anchors(text: str) -> set[str]:
    """What links may name behind `#`, as GitHub makes it of the headings."""
    found: list[str] = []
    for heading in HEADING.findall(FENCE.sub("", text)):
        plain = LINK.sub("", heading).replace("[", "").lower()
        slug = re.sub(r"[^\w\- ]", "", plain).replace(" ", "-")
        found.append(f"{slug}-{found.count(slug)}" if slug in found else slug)
    return set(found)


def wrong_names(text: str) -> list[str]:
    """Files, functions, classes and methods that are named and do not exist."""
    out = [place for place in PLACE.findall(text) if not (ROOT / place).exists()]
    for source, name in SOURCE.findall(text):
        path = ROOT / source
        if not path.is_file():
            out.append(source)
        elif name and name not in definitions(path):
            out.append(f"{source}:{name}")
    return out


def wrong_links(page: Path, text: str) -> list[str]:
    """Relative links without a file, or to a heading that is not in it."""
    out = []
    for link in LINK.findall(FENCE.sub("", text)):
        if re.match(r"[a-z]+:", link):
            continue
        target, _, anchor = link.partition("#")
        path = page.parent / target if target else page
        there = text if path == page else path.read_text("utf-8") if anchor and path.is_file() else ""
        if not path.exists() or (anchor and anchor not in anchors(there)):
            out.append(link)
    return out


def steps_of(page: Path) -> str:
    """Return a page without the section on releases, which follows the steps in install.md and installs anew."""
    return page.read_text("utf-8").partition("\n## Install a release\n")[0]


@functools.cache
def environments() -> dict[str, dict[str, str]]:
    """Return the settings of each tox environment. In a section such as `bench-{a,b}`, a line for `a` starts `a: `."""
    tox = configparser.ConfigParser(interpolation=None)
    tox.read(ROOT / "tox.ini", "utf-8")
    found = {}
    for section in tox.sections():
        if shared := re.fullmatch(r"testenv:(.*)\{(.*)\}", section):
            for name in shared[2].split(","):
                lines = {key: re.findall(rf"(?m)^{name}: (.*)", value) for key, value in tox[section].items()}
                found[shared[1] + name] = {key: "\n".join(own) for key, own in lines.items() if own}
        elif section.startswith("testenv:"):
            found[section.removeprefix("testenv:")] = dict(tox[section])
    return found
