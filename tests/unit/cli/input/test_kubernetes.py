"""Importing Secrets from kubectl keeps every value, ignores annotations, and reports skipped system Secrets."""

import base64
import json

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
        (secret("db", stringData={"a": None}), "", "no value for the field a of shop/db"),
        (secret("db", data=[CANARY]), "", "is not a mapping"),
        ({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "db"}, "data": {"a": CANARY}}, "", "is not a Kubernetes Secret"),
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
