"""`safe move` edits its values file in place."""

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.cli.moves.values_file import ValuesFile
from raftsafe.client.errors import ClientError

ADDITIONS = {"web": {"annotations": {"a/inject": "true", "a/command": 'x=["/a"] null'}}}
TEXTS = st.text(st.characters(codec="utf-8"), max_size=12)
BLOCKS = st.dictionaries(st.sampled_from(["a/b", "c", "on"]), TEXTS, min_size=1)
VALUES = st.dictionaries(st.sampled_from("xy"), st.dictionaries(st.sampled_from("pq"), BLOCKS, min_size=1))


def file_with(folder, text):
    (folder / "raftsafe.yaml").write_bytes(text.encode())
    return ValuesFile(folder / "raftsafe.yaml")


@pytest.mark.parametrize(
    "text",
    [
        "# mine",
        "# mine\n---\n",
        "{}  # mine\n",
        "other: 010  # mine",
        "web:  # mine\n",
        "web:\n  annotations: {}  # mine\n",
        "web:\n    # mine\n    annotations:\nlast: 1\n",
        "web: {annotations: {b: c}}  # mine\n",
        "web:\r\n  annotations:\r\n    a/inject: true  # mine\r\n",
        "web:\n  annotations:\n    a/command: |\n      /old\n    b: ü  # mine\n",
        "web:\n  annotations: &a  # mine\n    b: c\n",
    ],
)
def test_comments_stay_and_a_second_write_changes_nothing(tmp_path, text):
    file = file_with(tmp_path, text)
    assert file.write(ADDITIONS)
    written = file.path.read_text()
    assert (
        "# mine" in written
        and ADDITIONS["web"]["annotations"].items() <= yaml.safe_load(written)["web"]["annotations"].items()
    )
    assert not ValuesFile(file.path).write(ADDITIONS) and list(tmp_path.iterdir()) == [file.path]


@given(VALUES, VALUES, st.sampled_from([True, False, None]))
def test_any_additions_are_merged(tmp_path_factory, old, new, flow_style):
    file = file_with(tmp_path_factory.getbasetemp(), yaml.safe_dump(old, default_flow_style=flow_style))

    def flat(values):
        return {(a, b, c): text for a in values for b in values[a] for c, text in values[a][b].items()}

    file.write(new)
    assert flat(yaml.safe_load(file.path.read_bytes())) == flat(old) | flat(new)


def test_blocks_that_share_an_anchor_are_probed_separately_and_updated_together(tmp_path):
    file = file_with(tmp_path, "web: &all\n  a: old\nworker: *all\n")
    assert yaml.safe_load(file.text_with({"web": {"b": "x"}})) == {
        "web": {"a": "old", "b": "x"},
        "worker": {"a": "old"},
    }
    file.write({"web": {"a": "new"}, "worker": {"a": "new"}})
    assert file.path.read_text() == 'web: &all\n  a: "new"\nworker: *all\n'


def test_a_private_file_stays_private_and_a_link_stays_a_link(tmp_path):
    file_with(tmp_path, "a: b\n").path.chmod(0o600)
    (link := tmp_path / "link.yaml").symlink_to("raftsafe.yaml")
    assert ValuesFile(link).write(ADDITIONS)
    assert link.is_symlink() and link.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize(
    "text", ["password: [hunter2", "- hunter2", "a: b\n---\nc: hunter2", "a: &a {b: hunter2}\nweb: {annotations: *a}"]
)
def test_a_file_that_cannot_be_edited_is_neither_changed_nor_quoted(tmp_path, text):
    with pytest.raises(ClientError) as raised:
        file_with(tmp_path, text).write(ADDITIONS)
    assert "hunter2" not in raised.value.message and (tmp_path / "raftsafe.yaml").read_text() == text


def test_aliases_that_stand_for_billions_of_values_are_refused_at_once(tmp_path):
    levels = [f"a{level + 1}: &a{level + 1} [{', '.join([f'*a{level}'] * 10)}]" for level in range(10)]
    with pytest.raises(ClientError, match="counting what aliases repeat"):
        file_with(tmp_path, "\n".join(["a0: &a0 [x]", *levels]))


@pytest.mark.parametrize(
    "mistake", ["\tc: hunter2", " c: hunter2", '  c: "hunter2', "  c: d: hunter2", "  c: *hunter2", "  b: hunter2"]
)
def test_a_mistake_is_reported_by_its_line(tmp_path, mistake):
    with pytest.raises(ClientError, match="line 3") as raised:
        file_with(tmp_path, f"a:\n  b: 1\n{mistake}\n")
    assert "hunter2" not in raised.value.message
