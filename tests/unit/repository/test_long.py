"""The command that runs the long suites, with real tox and Git, and suites that take no time."""

import subprocess

import pytest

from ...long import results
from ...long.__main__ import main
from ...long.suites import Suite

pytestmark = [pytest.mark.slow, pytest.mark.nightly]

TOX = """
[testenv]
skip_install = true
allowlist_externals = sh
commands = sh -c 'echo "SKIPPED [2] reason"; echo {env_name} {posargs} >> ../ran; exit $(cat ../{env_name})'
[testenv:first]
[testenv:search]
"""
SUITES = (Suite("first"), Suite("search", "{seeds}", seeds=30))


def test_it_continues_with_what_has_not_passed_on_this_commit(tmp_path, capsys):
    pytest.importorskip("tox")
    root, file = tmp_path / "checkout", tmp_path / "results" / "results.jsonl"

    def commit(text):
        (root / "tox.ini").write_text(TOX + text)
        script = "git init -q && git add . && git -c user.name=test -c user.email=test@example.com commit -qm test"
        subprocess.run(script, shell=True, cwd=root, check=True)

    def run(*words, **codes):
        for name in ("first", "search"):
            (tmp_path / name).write_text(str(codes.get(name, 0)))
        (tmp_path / "ran").write_text("")
        code = main(["--results", str(file.parent), *words], SUITES, root)
        return code, (tmp_path / "ran").read_text().splitlines()

    root.mkdir()
    commit("")
    assert run("--tenth", first=1) == (1, ["first", "search 3"])
    with file.open("a") as torn:
        torn.write('\n{"suite": "fir')
    assert run("--tenth", first=3) == (3, ["first"])
    assert run("--tenth") == (0, ["first"])
    assert run() == (0, ["search 30"])
    assert run() == (0, []) and "skipped tests: 2" in capsys.readouterr().out

    commit("# a fix")
    assert run("--since", "HEAD~") == (0, [])
    assert run("first") == (0, ["first"])
    assert len({result.commit for result in results.latest(file).values()}) == 2
    assert run() == (0, ["search 30"])

    (root / "tox.ini").write_text(TOX)
    with pytest.raises(SystemExit, match="commit or remove"):
        run("first")
