"""Any input of `safe doctor -f` ends in findings or in an error with its place, and never shows a Secret's value."""

import copy
import json

import pytest
import yaml
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsafe.cli.input.manifest_files import parse, read_objects
from raftsafe.client.errors import ClientError

from ..documents import ALLOW, DECLARED, NIGHTLY, SUB_PATH, WEB, examine, manifest

pytestmark = pytest.mark.slow

VALUE = "hunter2hunter2"
SECRET = manifest("Secret", f"db, annotations: {{applied: {VALUE}}}", f"stringData: {{password: {VALUE}}}")
TEXT = WEB + SUB_PATH + NIGHTLY + ALLOW + DECLARED + SECRET
DOCUMENTS = list(yaml.safe_load_all(TEXT))
QUICK = settings(max_examples=150, deadline=None)


def contents(text):
    return [(each.key, each.body) for each in parse(text, "in.yaml", "shop")]


HEADER = 'Release "web" has been upgraded.\nNAME: web\nNAMESPACE: shop\nSTATUS: pending-upgrade\nREVISION: 2\n'
DRY_RUN = f"{HEADER}HOOKS:\n---\n{WEB}{SUB_PATH}MANIFEST:\n{TEXT.removeprefix(WEB + SUB_PATH)}\nNOTES:\nsee: [{VALUE}\n"
RELEASE = {
    "name": "web",
    "namespace": "shop",
    "info": {"status": "pending-upgrade"},
    "hooks": [{"path": "web/templates/web.yaml", "manifest": WEB + SUB_PATH}],
    "manifest": TEXT.removeprefix(WEB + SUB_PATH),
}
FORMS = {
    "helm": DRY_RUN,
    "helm on windows": DRY_RUN.replace("\n", "\r\n"),
    "helm --debug": DRY_RUN.replace("HOOKS:", "USER-SUPPLIED VALUES:\na: b\n\nCOMPUTED VALUES:\na: c\n\nHOOKS:"),
    "helm -o json": f"Pulled: example.com/web:1\nDigest: sha256:00\n{json.dumps(RELEASE)}",
    "helm -o yaml": yaml.safe_dump(RELEASE),
    "repeated anchor": TEXT.replace("{name: web}", "&a {name: web}").replace("{app: web}", "&a {app: web}"),
    "unknown tag": TEXT.replace("[/serve]", "!list [!path /serve]"),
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


def test_whole_numbers_are_integers_as_helm_prints_them():
    text = WEB + "      securityContext: {runAsUser: 1.00065e+09, fsGroup: 1e+06}\n"
    [(_, body)] = contents(text)
    assert (
        json.dumps(body["spec"]["template"]["spec"]["securityContext"])
        == '{"runAsUser": 1000650000, "fsGroup": 1000000}'
    )


def test_release_names_its_namespace_and_keeps_its_line_numbers():
    web = parse(DRY_RUN, "in.yaml", "default")[0]
    assert web.at("kind") == "Deployment shop/web (in.yaml, document 1, line 9)"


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
        (HEADER + "NOTES:\n", "without the manifests"),
        (HEADER + "HOOKS:\nMANIFEST:\n\n", "has no manifests"),
        (DRY_RUN.replace("pending-upgrade", "failed"), "has failed"),
        (json.dumps(RELEASE | {"info": {"status": "failed"}}), "has failed"),
        (json.dumps(RELEASE | {"hooks": None, "manifest": ""}), "has no manifests"),
        (f"{DRY_RUN}Error: UPGRADE FAILED: {VALUE}\n", "Helm has failed"),
        (DRY_RUN.replace("NOTES", "# HIDDEN: The Secret output has been suppressed\nNOTES"), "left the Secrets out"),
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
