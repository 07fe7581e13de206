"""The generator of the newest level's vectors works on this checkout."""

import json

import pytest

from raftsafe.node.store.levels import NEWEST

from ...vectors import generate
from .stored import vector


@pytest.mark.nightly
def test_generator_reproduces_the_committed_answers_and_store_format(tmp_path):
    generate.main(["test", str(tmp_path)])
    answers, expected = f"answers_v{NEWEST}.json", f"store_v{NEWEST}/expected.json"
    assert json.loads((tmp_path / answers).read_bytes())["stories"] == vector(answers)["stories"]
    generated = json.loads((tmp_path / expected).read_bytes())["stores"]
    for name, committed in vector(expected)["stores"].items():
        assert generated[name].keys() == committed.keys()
        assert generated[name]["secrets"][0].keys() >= committed["secrets"][0].keys()


def test_generator_does_not_overwrite_vectors(tmp_path, capsys):
    answers = tmp_path / f"answers_v{NEWEST}.json"
    answers.write_text("frozen")
    with pytest.raises(SystemExit):
        generate.main(["test", str(tmp_path)])
    assert "has vectors" in capsys.readouterr().err
    assert list(tmp_path.iterdir()) == [answers] and answers.read_text() == "frozen"
