"""The comparison finds a break that is put into a copy of the last release. If both sides ran the same code, it would
always pass."""

import tomllib

import pytest

from ...checkout import ROOT
from ...process.behavior import compare
from ...process.behavior.scripts import NAME, Command
from ...process.upgrade import builds

pytestmark = pytest.mark.nightly

ROLLBACK_DOES_NOTHING = """
_working_program = {function}

def {function}():
    import sys
    sys.exit(0) if sys.argv[1] == "rollback" else _working_program()
"""


@pytest.mark.timeout(900)
def test_a_broken_command_is_found(tmp_path):
    try:
        broken = builds.unpacked(builds.LAST_RELEASE, tmp_path / "old")
    except builds.Missing as missing:
        pytest.skip(str(missing))
    function = tomllib.loads((broken / "pyproject.toml").read_text())["project"]["scripts"]["safe"].partition(":")[2]
    (main,) = broken.glob("statefulset/**/cli/__main__.py")
    main.write_text(main.read_text() + ROLLBACK_DOES_NOTHING.format(function=function))
    puts = (Command(f"put {NAME} --for demo/web", value) for value in ("first", "second"))
    script = (*puts, Command(f"rollback {NAME}"))
    result = compare.commands({"old": broken, "new": ROOT}, tmp_path, [script], lambda _: False)
    assert [each.title for each in result.differences] == ["`safe rollback` has another result: files, value, versions"]
