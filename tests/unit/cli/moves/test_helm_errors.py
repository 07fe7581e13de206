"""Helm's errors keep their cause, and lose their values."""

import base64
import tarfile

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.cli.moves import local_chart
from raftsafe.cli.moves.helm_errors import without_values

TEMPLATE = '{{ fail (printf "the key %q is too short" (.Values.key | default "open sesame")) }}'
FAILED = "Error: UPGRADE FAILED: execution error at (web/templates/a.yaml:1:3): "
CAUSES = {
    FAILED + 'the key "{}" is too short': "a.yaml:1:3): the key [...] is too short",
    FAILED + "\nPASSWORDS ERROR: {}": "PASSWORDS ERROR",
    'Error: failed parsing --set data: key "{}" has no value': "failed parsing --set data",
    "Error: failed parsing --set-file data: open {}: no such file or directory": "no such file",
    "- at '/db/key': '{}' does not match pattern '^a'": "at '/db/key': [...] does not match pattern",
    "Error: YAML parse error on web/templates/a.yaml: yaml: line 4: {}": "web/templates/a.yaml: yaml: line 4",
}


@given(st.sampled_from(list(CAUSES)), st.binary(min_size=6, max_size=30))
def test_the_cause_stays_and_nothing_depends_on_the_value(error, value):
    shown = without_values(error.format(base64.b64encode(value).decode()), [TEMPLATE])
    assert CAUSES[error] in shown
    assert shown == without_values(error.format("open sesame"), [TEMPLATE])


@pytest.mark.parametrize("chart", [".", "charts/db.tgz"])
def test_templates_are_read_from_a_packed_chart(tmp_path, chart):
    (tmp_path / "Chart.yaml").touch()
    (tmp_path / "charts").mkdir()
    (tmp_path / "source").write_text(TEMPLATE)
    with tarfile.open(tmp_path / "charts/db.tgz", "w:gz") as archive:
        archive.add(tmp_path / "source", "db/templates/a.yaml")
        archive.add(tmp_path / "source", "db/values.yaml")
    assert local_chart.templates(["absent.tgz", "x" * 5000, str(tmp_path / chart)]) == [TEMPLATE]
