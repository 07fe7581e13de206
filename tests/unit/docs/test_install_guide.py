"""No command of the manual drops the options with which a store was installed."""

import re
import subprocess
from pathlib import Path

import pytest

from ...fakes.safe_command import IN_SHELL
from .manual import PAGES, ROOT, steps_of

FIRST_INSTALLATIONS = ("README.md", ".github/CONTRIBUTING.md", "docs/internals/testing.md")
APPLIED = re.compile(r"safe install([^|`\n]*)\| kubectl apply")


@pytest.mark.extended
def test_each_step_of_the_installation_guide_keeps_what_the_earlier_ones_added(tmp_path: Path) -> None:
    page = steps_of(ROOT / "docs/install.md").replace("\\\n", "")
    (tmp_path / "kms.yaml").write_text("image: example/plugin:1")
    (chosen,) = re.findall(r"^my_options=\(--strict-reveal\) +# for example: (.*)", page, re.MULTILINE)
    added = ["example/plugin:1", "kind: CronJob", "kind: ServiceMonitor"]
    for step, options in zip(range(1, len(added) + 1), APPLIED.findall(page), strict=True):
        script = f"my_options={chosen}; {IN_SHELL} install {options}"
        done = subprocess.run(["bash", "-c", script], cwd=tmp_path, capture_output=True, text=True, check=True)
        assert [text for text in added if text in done.stdout] == added[:step]


def test_a_command_that_changes_an_installation_has_a_place_for_its_options() -> None:
    texts = {str(page.relative_to(ROOT)): steps_of(page).replace("\\\n", "") for page in PAGES}
    found = [(page, options) for page, text in texts.items() for options in APPLIED.findall(text)]
    later = [(page, options) for page, options in found if page not in FIRST_INSTALLATIONS]
    assert len(later) >= 7
    assert [each for each in later if not each[1].startswith((" OPTIONS ", ' "${my_options[@]}" '))] == []
