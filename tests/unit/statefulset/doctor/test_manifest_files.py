"""Any input of `safe doctor -f` ends in findings or in an error with its place, and never shows a Secret's value."""

from __future__ import annotations

import copy
import json

import pytest
import yaml
from hypothesis import given, settings
from hypothesis import strategies as st

from statefulset.cli.input.manifest_files import parse, read_objects
from statefulset.client.errors import ClientError
from tests.unit.statefulset.doctor.test_moves import ALLOW, DECLARED, NIGHTLY, SUB_PATH, WEB, examine, manifest

VALUE = "hunter2hunter2"
SECRET = manifest("Secret", f"db, annotations: {{applied: {VALUE}}}", f"stringData: {{password: {VALUE}}}")
TEXT = WEB + SUB_PATH + NIGHTLY + ALLOW + DECLARED + SECRET
DOCUMENTS = list(yaml.safe_load_all(TEXT))
QUICK = settings(max_examples=150, deadline=None)


def contents(text):
    return [(each.key, each.body) for each in parse(text, "in.yaml", "shop")]


FORMS = {
    "list": yaml.safe_dump({"apiVersion": "v1", "kind": "List", "items": DOCUMENTS}),
    "json list": json.dumps({"kind": "List", "items": DOCUMENTS}, indent="\t"),
    "json stream": "\n".join(map(json.dumps, DOCUMENTS)),
    "registry": f"Pulled: example.com/web:1\nDigest: sha256:00\n---\n# empty\n---\n{TEXT}",
    "windows": TEXT.replace("\n", "\r\n"),
}


@pytest.mark.parametrize("text", FORMS.values(), ids=FORMS)
def test_forms_give_the_same_objects(text):
    assert contents(text) == contents(TEXT)
    assert VALUE not in repr(contents(text))


def test_scalars_are_read_as_kubernetes_reads_them():
    [(_, body)] = contents(manifest("Thing", "a", "spec: [2026-01-02, =, 12:30, 0440, 0o440]"))
    assert body["spec"] == ["2026-01-02", "=", "12:30", 0o440, 0o440]


def test_place_names_the_charts_template():
    [web] = parse(f"---\n# Source: web/templates/web.yaml\n{WEB}", "in.yaml", "shop")
    assert web.at("spec", "absent") == "Deployment shop/web (in.yaml, document 1, line 6, from web/templates/web.yaml)"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "has no manifests"),
        ("---\n# nothing\n", "has no manifests"),
        ("Error: chart not found\n", "document 1, line 1: the document must have `apiVersion`"),
        (WEB.replace('"true"', "true"), "line 9: each value of `annotations` must be a quoted string"),
        (WEB + "---\na: [", "in.yaml, document 2: line"),
        ("&a {a: *a}", "document 1"),
        (f"a: !!int {VALUE}", "document 1"),
    ],
)
def test_bad_input_is_an_error(tmp_path, text, message):
    (tmp_path / "in.yaml").write_text(text, "utf-8")
    with pytest.raises(ClientError) as raised:
        read_objects([tmp_path], "shop")
    assert message in raised.value.message
    assert VALUE not in raised.value.message


def assert_handled(text):
    try:
        said = repr(examine(text))
    except ClientError as error:
        said = error.message + error.hint
        assert said.startswith("in.yaml, document ")
    assert VALUE not in said


@QUICK
@given(st.integers(0, len(TEXT)), st.integers(0, 5), st.text("\n\t :-[]{},&*!|\"'#%?\0a1", max_size=3))
def test_damaged_text(position, removed, inserted):
    assert_handled(TEXT[:position] + inserted + TEXT[position + removed :])


def fields(value):
    for key in value if isinstance(value, dict) else range(len(value)) if isinstance(value, list) else ():
        yield value, key
        yield from fields(value[key])


@QUICK
@given(st.randoms(), st.sampled_from([None, True, 1, "", "a/b/c", [], [None], ["a"], {}, {"a": 1}, [{}]]))
def test_any_value_in_any_field(random, value):
    documents = copy.deepcopy(DOCUMENTS)
    parent, key = random.choice(list(fields(documents)))
    parent[key] = value
    assert_handled("\n---\n".join(map(json.dumps, documents)))
