"""No source file formats a path or a selector of the Kubernetes API by hand, or puts a name into a command unquoted."""

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
SOURCES = [
    path.relative_to(ROOT).as_posix()
    for package in ("node", "sidecar", "statefulset")
    for path in (ROOT / package).rglob("*.py")
]
PATH = re.compile(r"^(\{\})?/apis?(/|$)|/namespaces/\{\}")
SELECTOR = re.compile(r"(^|,)((metadata|spec|status|involvedObject)\.[\w.]+|reason|type)!?=\{\}")
EXTENDED = re.compile(r"\{\}/")
CLIENT = re.compile(r"(api|session)\.(get|items|rows|create|create_on|replace|patch|delete|text|watch|request|stream)$")
COMMAND = re.compile(r"(?:^|`|: )(?:kubectl|helm|docker|crane) [^`;]*")
QUOTED = re.compile(r"shell\.(names|quoted)\(.*|facts\.namespace|[A-Z_]+")
OWN_OBJECTS = (
    "node/raftsafe/node/keys/",
    "statefulset/raftsafe/dev/chaos/",
    "statefulset/raftsafe/cli/commands/install.py",
    "statefulset/raftsafe/cli/commands/versions.py",
    "statefulset/raftsafe/client/tunnel.py",
    "statefulset/raftsafe/control/controller/replacement/",
    "statefulset/raftsafe/dev/",
    "statefulset/raftsafe/cli/doctor/checks/capacity.py",
    "statefulset/raftsafe/cli/doctor/commands.py",
    "statefulset/raftsafe/cli/doctor/checks/machines.py",
    "statefulset/raftsafe/control/identity/",
    "statefulset/raftsafe/install/release/",
)
"""Their commands name only the installation's own objects, Kubernetes nodes and what the user has typed."""


def shape(node):
    """Return the text of a string expression with {} for each part that varies, or "" for another expression."""
    if isinstance(node, ast.Constant):
        return node.value if isinstance(node.value, str) else ""
    if isinstance(node, ast.JoinedStr):
        return "".join(shape(part) or "{}" for part in node.values)
    if isinstance(node, ast.BinOp) and isinstance(node.op, ast.Add) and (shape(node.left) or shape(node.right)):
        return (shape(node.left) or "{}") + (shape(node.right) or "{}")
    return ""


def is_by_hand(node):
    if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and CLIENT.search(ast.unparse(node.func)):
        return any(EXTENDED.match(shape(argument)) for argument in node.args)
    if isinstance(node, ast.keyword) and node.arg in ("fieldSelector", "labelSelector"):
        return "{}" in shape(node.value)
    return bool(PATH.search(shape(node)) or SELECTOR.search(shape(node)))


def is_unquoted(node):
    if isinstance(node, ast.Attribute):
        return node.attr in ("quote", "join") and getattr(node.value, "id", "") == "shlex"
    if not isinstance(node, ast.JoinedStr) or not COMMAND.search(shape(node)):
        return False
    text = "".join(shape(part) or ("x" if QUOTED.fullmatch(ast.unparse(part.value)) else "\0") for part in node.values)
    return any("\0" in command for command in COMMAND.findall(text))


def lines_where(is_wrong, source):
    return sorted({node.lineno for node in ast.walk(ast.parse(source)) if is_wrong(node)})


def places_where(is_wrong, words, exempt):
    """Search the source files that have one of the `words`. Parsing all would take seconds."""
    sources = {name: text for name in SOURCES if re.search(words, text := (ROOT / name).read_text())}
    assert sources
    checked = (name for name in sources if not name.startswith(exempt))
    return [f"{name}:{line}" for name in checked for line in lines_where(is_wrong, sources[name])]


@pytest.mark.parametrize(
    "source",
    [
        'path = f"/api/v1/namespaces/{namespace}/pods"',
        'path = "/apis/apps/v1/" + plural',
        'path = "{}/namespaces/{}".format(root, namespace)',
        'self._api.get(f"{path}/{name}")',
        'api.request("GET", path + "/" + name)',
        'selector = f"status.phase=Running,spec.nodeName={name}"',
        'api.items(path, labelSelector=f"app={name}")',
    ],
)
def test_formatting_by_hand_is_recognized(source):
    assert lines_where(is_by_hand, source) == [1]


def test_an_unquoted_name_is_recognized():
    assert lines_where(is_unquoted, 'f"see `kubectl -n {namespace} get pods`"') == [1]
    assert lines_where(is_unquoted, 'f"see `kubectl -n {shell.names(namespace)} get pods` for {pod}"') == []


@pytest.mark.extended
def test_paths_and_selectors_come_from_the_builder():
    words = r"/api|/namespaces|Selector|(api|session)\.|=(\{|\" \+)"
    parsing_paths = ("statefulset/raftsafe/dev/reviews.py", "statefulset/raftsafe/kube/status.py")
    found = places_where(is_by_hand, words, ("node/raftsafe/model/kube/kube_paths.py", *parsing_paths))
    assert not found, f"use node/raftsafe/model/kube/kube_paths.py in {found}"


@pytest.mark.extended
def test_names_in_suggested_commands_are_quoted():
    found = places_where(is_unquoted, "kubectl|helm|docker|crane|shlex", ("node/raftsafe/model/shell.py", *OWN_OBJECTS))
    assert not found, f"use node/raftsafe/model/shell.py in {found}"
