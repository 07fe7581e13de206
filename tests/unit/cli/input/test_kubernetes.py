"""Importing Secrets from kubectl keeps every value, ignores annotations, and reports skipped system Secrets."""

import base64
import json
import shutil
import subprocess

import pytest
import yaml

from raftsafe.cli.input import declaration, files
from raftsafe.client.errors import ClientError

CANARY = "hunter2canary"


def secret(name: str, kind: str = "Opaque", **more) -> dict:
    applied = {"kubectl.kubernetes.io/last-applied-configuration": json.dumps({"stringData": {"password": CANARY}})}
    metadata = {"name": name, "namespace": "shop", "annotations": applied, "creationTimestamp": None, "uid": "0-1"}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": kind, **more}


def data(**fields: bytes) -> dict:
    return {"data": {name: base64.b64encode(value).decode() for name, value in fields.items()}}


def read(text: str | bytes, namespace: str = ""):
    given = text if isinstance(text, bytes) else text.encode()
    left: list[str] = []
    secrets = list(
        declaration.parse_secrets(files.decode_text(given, "the file"), lambda *_: b"", left.append, namespace)
    )
    found = {one.name: one.fields for one in secrets}
    assert not any(one.grants is not None or one.given() for one in secrets), "what the store has stays"
    return found, left


NAMESPACE = [
    secret("db", **data(user=b"app", password=b"\0\xff\n", empty=b"")),
    secret("registry", "kubernetes.io/dockerconfigjson", data={".dockerconfigjson": "e30="}),
    secret("tls", "kubernetes.io/tls", immutable=True, data={"tls.crt": "Yw==", "tls.key": "aw=="}),
    secret("api-token-x7", "kubernetes.io/service-account-token", **data(token=CANARY.encode())),
    secret("sh.helm.release.v1.shop.v3", "helm.sh/release.v1", **data(release=CANARY.encode())),
    secret("nothing"),
]
WANTED = {
    "shop/db": {"user": b"app", "password": b"\0\xff\n", "empty": b""},
    "shop/registry": {".dockerconfigjson": b"{}"},
    "shop/tls": {"tls.crt": b"c", "tls.key": b"k"},
}


@pytest.mark.parametrize("kind", ["List", "SecretList"])
@pytest.mark.parametrize("write", [yaml.safe_dump, json.dumps])
def test_secrets_of_a_namespace_are_converted(write, kind):
    items = [dict(each) for each in NAMESPACE]
    if kind == "SecretList":  # as the API has it: what the items are is said once
        for each in items:
            del each["kind"], each["apiVersion"]
    found, left = read(write({"apiVersion": "v1", "kind": kind, "metadata": {"resourceVersion": ""}, "items": items}))
    assert found == WANTED
    assert [line.split()[0] for line in left] == [
        "shop/api-token-x7",
        "shop/sh.helm.release.v1.shop.v3",
        "shop/nothing",
    ]
    assert CANARY not in str(left)


def test_multiple_documents_are_all_read():
    assert read("---\n# Source\n" + yaml.safe_dump_all(NAMESPACE) + "---\n")[0] == WANTED
    assert read("secrets: {shop/a: {value: x}}\n---\n" + yaml.safe_dump(NAMESPACE[0]))[0].keys() == {
        "shop/a",
        "shop/db",
    }


def test_string_data_overrides_data():
    one = secret("db", data={"a": "eA==", "b": "eQ=="}, stringData={"a": "new", "c": "007"})
    assert read(yaml.safe_dump(one))[0] == {"shop/db": {"a": b"new", "b": b"y", "c": b"007"}}


def test_secret_without_a_namespace_needs_the_option():
    one = secret("db", **data(a=b"x"))
    del one["metadata"]["namespace"]
    assert read(yaml.safe_dump(one), "mail")[0] == {"mail/db": {"a": b"x"}}


@pytest.mark.parametrize(
    ("document", "namespace", "cause"),
    [
        ({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"}, "data": {"a": "eA=="}}, "", "has no namespace"),
        (secret("db", **data(a=b"x")), "mail", "differs from -n"),
        (secret("db", data={"a": CANARY + "!"}), "", "the field a of shop/db is not base64"),
        (secret("db", stringData={"a": None}), "", r"line \d+ in the stringData of shop/db has no value"),
        (secret("db", data=[CANARY]), "", "is not a mapping"),
        ({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "db"}, "data": {"a": CANARY}}, "", "no secret"),
        (secret("db", **data(a=b"x")) | {"kind": "secret"}, "", "is not a Kubernetes Secret"),
        ({"apiVersion": "v1", "kind": "List", "items": []}, "", "no secret"),
        ({"apiVersion": "v1", "kind": "List", "items": [CANARY]}, "", "is not a Kubernetes Secret"),
        (secret("db", stringData={"a": "ENC[AES256_GCM,data:x]"}, sops={"mac": "x"}), "", "SOPS"),
    ],
)  # fmt: skip
def test_invalid_objects_are_refused(document, namespace, cause):
    with pytest.raises(ClientError, match=cause) as caught:
        read(yaml.safe_dump(document), namespace)
    assert caught.value.hint and CANARY not in f"{caught.value.message}{caught.value.hint}"


@pytest.mark.parametrize(
    ("key", "writer"),
    [("cert-manager.io/certificate-name", "cert-manager"), ("meta.helm.sh/release-name", "the Helm release web")],
)
def test_import_names_whoever_keeps_writing_a_secret(key, writer):
    written = secret("db", **data(a=b"x"))
    written["metadata"]["annotations"][key] = "web"
    found, (note,) = read(yaml.safe_dump(written))
    assert found == {"shop/db": {"a": b"x"}}
    assert note.startswith(f"{writer} writes the Secret shop/db, and the store's copy will not follow")
    assert CANARY not in note


def test_one_error_says_how_to_import_without_the_secrets_that_cannot_move():
    sizes = {"large": 65, "full": 64, "larger": 66}
    items = [secret(name, stringData={f"k{n}": CANARY for n in range(size)}) for name, size in sizes.items()]
    with pytest.raises(ClientError, match=r"more than 64 fields.*shop/large, shop/larger") as caught:
        read(yaml.safe_dump_all(items))
    assert caught.value.code == "too_large"
    assert "--field-selector 'metadata.name!=large,metadata.name!=larger'" in caught.value.hint


HEAD = "apiVersion: v1\nkind: Secret\nmetadata: {name: db, namespace: shop}\n"
DEPLOYMENT = "apiVersion: apps/v1\nkind: Deployment\nmetadata:\n  name: web\n  labels: {a: b, a: c} #x\n"
AS_JSON = json.dumps(secret("db", stringData={"a": "x"}))
LIKE_KUBECTL = {
    "alias": (HEAD + "stringData: {a: &pw x, b: *pw}\n", {"a": "x", "b": "x"}),
    "redefined anchor": (HEAD + "stringData: {a: &pw x, b: &pw z, c: *pw}\n", {"a": "x", "b": "z", "c": "z"}),
    "merge": (
        HEAD + "x-one: &one {a: one, b: one}\nx-two: &two {a: two, c: two}\nstringData: {<<: [*one, *two], b: own}\n",
        {"a": "one", "b": "own", "c": "two"},
    ),
    "strings": (
        HEAD + "stringData: {a: 12:30, b: 2027-01-31, c: =, d: 12e45678, e: 1.2.3, f: <<}\n",
        {"a": "12:30", "b": "2027-01-31", "c": "=", "d": "12e45678", "e": "1.2.3", "f": "<<"},
    ),
    "tags": (HEAD + "stringData: {a: !!str 007, b: !!binary aGk=, c: !!str null}\n", {"a": "007", "b": "hi", "c": "null"}),
    "keys": (HEAD + "stringData: {12: a, 1.5: b, true: c, 'on': d}\n", {"12": "a", "1.5": "b", "true": "c", "on": "d"}),
    "empty block": (HEAD + "stringData:\n  a: |\n  b: x\n", {"a": "", "b": "x"}),
    "no final line break": (HEAD + "stringData:\n  a: |\n    x", {"a": "x\n"}),
    "wrapped base64": (HEAD + "data:\n  a: |\n    aHVu\n    dGVy\n", {"a": "hunter"}),
    "other kinds": (f"{DEPLOYMENT}---\n{HEAD}stringData: {{a: x}}\n", {"a": "x"}),
    "another group": (f"{HEAD.replace('v1', 'example.com/v1')}spec: {{}}\n---\n{AS_JSON}", {"a": "x"}),
    "JSON in a row": ('{"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}}\n' + AS_JSON, {"a": "x"}),
    "list of another kind": (
        f"apiVersion: v1\nkind: ConfigMapList\nitems: [{{metadata: {{name: db}}, data: {{a: b}}}}]\n---\n{AS_JSON}",
        {"a": "x"},
    ),
}  # fmt: skip


@pytest.mark.parametrize(("text", "values"), LIKE_KUBECTL.values(), ids=LIKE_KUBECTL)
def test_a_manifest_is_stored_as_kubectl_reads_it(text, values):
    assert read(text)[0] == {"shop/db": {field: value.encode() for field, value in values.items()}}


@pytest.mark.extended
@pytest.mark.skipif(shutil.which("kubectl") is None, reason="kubectl is not installed")
@pytest.mark.parametrize(("text", "values"), LIKE_KUBECTL.values(), ids=LIKE_KUBECTL)
def test_kubectl_reads_these_manifests_so(text, values):
    """With --local it asks no server."""
    command = ["kubectl", "label", "--local", "-f", "-", "x=y", "-o", "jsonpath={@}{'\\n'}"]
    printed = subprocess.run(command, input=text, capture_output=True, text=True, check=True).stdout
    objects = map(json.loads, printed.splitlines())
    (theirs,) = (each for each in objects if (each["apiVersion"], each["kind"]) == ("v1", "Secret"))
    decoded = {field: base64.b64decode(value).decode() for field, value in theirs.get("data", {}).items()}
    assert decoded | theirs.get("stringData", {}) == values


@pytest.mark.parametrize(
    ("rest", "cause"),
    [
        (f"stringData:\n  a: {CANARY}\n  a: b\n", "line 6 repeats the key of line 5"),
        (f"stringData: {{a: {CANARY}}}\n{DEPLOYMENT}", "line 5 repeats the key of line 1"),
        (f"stringData:\n  a: {CANARY}\n  <<: {{a: b}}\n", "line 6 merges another value for the key of line 5"),
        (f"stringData:\n  <<: {{a: {CANARY}, a: b}}\n", "line 5 repeats the key"),
        (f"stringData:\n  n: {CANARY}\n", "line 5 has a key that kubectl renames"),
        (f"stringData:\n  007: {CANARY}\n", "line 5 has a key that kubectl renames"),
        (f"stringData:\n  a: !{CANARY}\n", "line 5 has an unknown tag"),
        (f"stringData:\n  a: *{CANARY}\n", "line 5 has an alias without an anchor"),
        (f"stringData: &a {{a: b}}\n---\n{HEAD}stringData: *a\n", "line 9 has an alias without an anchor"),
        (f"stringData:\n  a: #{CANARY}\n", "line 5 in the stringData of shop/db has no value"),
        ("stringData:\n  a: {file: /etc/hostname}\n", "line 5 in the stringData of shop/db is a list or a mapping"),
        (f"data: {{a: eA==}}\n---\n{HEAD.replace('db', CANARY.upper())}", "the metadata in line 8 of Secret number 2"),
        ("data:\n  pin: 1234\n", "line 5 in the data of shop/db is a number"),
        (f"data: {{a: eA==}}\nstringdata: {{b: {CANARY}}}\n", "line 5 (`stringdata`; did you mean `stringData`?)"),
        (f"data: {{a: eA==}}\n{CANARY}: x\n", "unknown key in line 5"),
        (f"data: {{a: eA==}}\n---\nkind: List\nitem: [{CANARY}]\n", "the list has an unknown key in line 7"),
    ],
)
def test_what_would_not_be_stored_as_it_is_written_is_refused_by_its_line(rest, cause):
    with pytest.raises(ClientError) as caught:
        read(HEAD + rest)
    assert cause in caught.value.message
    assert caught.value.hint and CANARY not in caught.value.message + caught.value.hint


def test_a_number_under_string_data_is_stored_as_it_is_written():
    assert read(HEAD + "stringData: {a: 007, b: 1.10, c: no}\n") == (
        {"shop/db": {"a": b"007", "b": b"1.10", "c": b"no"}},
        [],
    )


def test_other_kinds_are_named_in_one_line():
    _, (note,) = read(f"{DEPLOYMENT}---\nkind: Kustomization\n---\n{AS_JSON}")
    assert note.endswith("Deployment web, Kustomization")


def test_a_directory_may_have_files_without_a_secret(safe, server, tmp_path):
    (folder := tmp_path / "manifests").mkdir()
    (folder / "web.yaml").write_text(DEPLOYMENT)
    assert safe("apply", "-f", str(folder)).code == 2
    (folder / "worker.yaml").write_text(DEPLOYMENT)
    assert safe("apply", "-f", str(folder)).code == 2
    (folder / "db.json").write_text(AS_JSON)
    assert safe("apply", "-f", str(folder)).code == 0
    assert server.node.value("shop/db") == {"a": b"x"}
