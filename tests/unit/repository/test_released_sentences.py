"""The words by which programs recognize each other's messages are those of the releases, and stand in one file."""

import ast
import functools
import re
import subprocess

import pytest

from raftsafe.sidecar.wire import sentences as s

from ...process.upgrade import builds

pytestmark = pytest.mark.extended

ENTRIES = {name: value for name, value in (vars(s) | vars(s.NotifyWords)).items() if name.isupper()}
LAST_RELEASE = {
    "node/raftsafe/model/errors.py": [s.NO_ANSWER, s.PAST_DEADLINE],
    "node/raftsafe/node/api/problems.py": [s.WITH_SAFE],
    "node/raftsafe/node/canaries/progress.py": [f" {s.NOT_REPORTED} healthy within "],
    "node/raftsafe/model/api/answers.py": [s.BLAMED_POD_PATTERN, s.NOTIFY_DETAIL],
    "node/raftsafe/model/basic.py": [s.WHY_NOT_KEPT],
    "node/raftsafe/model/api/requests.py": [s.NUMBERED],
    "node/raftsafe/node/raft/proposals.py": [s.NO_ROOM_PREFIX],
    "sidecar/raftsafe/sidecar/settings/notify_rule.py": [s.RESTART_DUE],
    "sidecar/raftsafe/sidecar/settings/render_rules.py": [s.NOT_IN_PLACE],
    "sidecar/raftsafe/sidecar/wire/reasons.py": [
        words for name, words in vars(s.NotifyWords).items() if name.isupper()
    ],
    "statefulset/raftsafe/client/attributes.py": [s.LOCAL_READ],
    "statefulset/raftsafe/client/canaries.py": [s.UNDONE_BY],
    "statefulset/client/crashes.py": [s.CRASH_PATTERN],
    "statefulset/raftsafe/client/errors.py": [
        *(s.NO_ROUTE, s.UNKNOWN_QUERY, f"the body {s.UNKNOWN_KEY}", s.UNKNOWN_NESTED_KEY, s.DECIDE_ANEW),
        *(s.OLD_UNKNOWN_NESTED_KEY, *s.OLD_LEVEL_TOO_LOW, *s.OLD_VAGUE_LEVEL),
    ],
    "statefulset/raftsafe/control/controller/api_access.py": [s.TOKEN_REJECTED, s.SERVER_UNTRUSTED],
    "statefulset/raftsafe/control/controller/replacement/decide.py": [s.CORDONED],
    "statefulset/controller/secrets.py": [s.WARNING],
    "statefulset/raftsafe/dev/check/plaintext.py": [s.NOT_IN_MEMORY],
    "statefulset/doctor/dns.py": [s.UNRESOLVED],
    "statefulset/doctor/installation.py": [s.CANNOT_CHECK + s.RETURNED_401],
    "statefulset/raftsafe/cli/doctor/moves/verdicts.py": [s.DENIAL, s.MORE_WARNINGS],
    "statefulset/doctor/workloads.py": [s.TIMED_OUT],
    "statefulset/raftsafe/kube/pod_status.py": [s.NODE_ERROR, s.HINT, s.LAST_AUDIT_LINES],
}
"""Whole string literals of 0.7.0, by file."""


def git(*arguments: str) -> str:
    return subprocess.run(["git", "-C", str(builds.ROOT), *arguments], capture_output=True, text=True).stdout


@functools.cache
def commit(release: str) -> str:
    try:
        return builds.full_id(release)
    except builds.Missing as error:
        pytest.skip(str(error))


def literals(source: str) -> set[str]:
    return {node.value for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Constant)}


@pytest.mark.parametrize("path", LAST_RELEASE)
def test_the_words_are_those_of_the_release(path: str) -> None:
    assert set(LAST_RELEASE[path]) <= literals(git("show", f"{commit('ad9cab23')}:{path}"))


def test_every_entry_is_compared() -> None:
    compared = [words for each in LAST_RELEASE.values() for words in each]
    texts = {name: value if isinstance(value, tuple) else (value,) for name, value in ENTRIES.items()}
    missing = [name for name, each in texts.items() if not all(any(w in text for text in compared) for w in each)]
    assert missing == ["CRASH"]  # see the next test


@pytest.mark.parametrize(("before", "working"), [("version 3", "3"), ("an older one", "")])
def test_the_released_pattern_reads_a_crash(before: str, working: str) -> None:
    message = s.CRASH.format(version=4, secret="shop/db", before=before)
    assert re.findall(s.CRASH_PATTERN, message) == [("4", "shop/db", working)]


@pytest.mark.parametrize("words", sorted({s.OLD_UNKNOWN_NESTED_KEY, *s.OLD_LEVEL_TOO_LOW, *s.OLD_VAGUE_LEVEL}))
def test_an_old_node_has_sent_the_words(words: str) -> None:
    releases = map(commit, (builds.FIRST, builds.FIRST_CHART, "4404b8ab"))
    assert git("grep", "-lF", "-e", words.removeprefix(": "), *releases, "--", "node")


def test_no_other_file_spells_a_sentence() -> None:
    """Shorter entries, such as "timed out", also occur in messages that no program reads."""
    sentences = {words for words in ENTRIES.values() if isinstance(words, str) and len(words.split()) > 4}
    copies = set()
    for file in (file for top in ("node", "sidecar", "statefulset") for file in (builds.ROOT / top).rglob("*.py")):
        path, source = str(file.relative_to(builds.ROOT)), file.read_text("utf-8")
        if not any(words in source for words in sentences):
            continue
        tree = ast.parse(source)
        docstrings = {node.value for node in ast.walk(tree) if isinstance(node, ast.Expr)}
        texts = [str(n.value) for n in ast.walk(tree) if isinstance(n, ast.Constant) and n not in docstrings]
        copies |= {(path, words) for words in sentences for text in texts if words in text}
    assert sentences == {words for path, words in copies if path == "sidecar/raftsafe/sidecar/wire/sentences.py"}
    assert {each for each in copies if each[0] != "sidecar/raftsafe/sidecar/wire/sentences.py"} == set()
