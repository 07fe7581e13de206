"""Which values are never meant, and which only look so."""

import itertools
import time

import pytest

from raftsafe.cli.sealing import seal
from raftsafe.model.suspicious import find_mistake

MISTAKES = {
    "white space": ["\n", "\r\n", " "],
    "placeholder": [
        *("${DB_PASSWORD}", "${DB_PASSWORD}\n", '"${db.password}"', "${PW:-changeme}", "$DB_PASSWORD", "$(VAR)"),
        *("$(cat password)", "{{ .Values.x }}", "{{- .Values.x | quote }}", "{{ pw }}", "${{ secrets.PW }}", "#{Pw}#"),
        *("<path:secret/data/db#password>", "user: <path:a/b#user>\n", "<no value>", "postgres://app:${PW}@db/shop"),
    ],
    "encrypted": [
        "ENC[AES256_GCM,data:YWJj,iv:ZGVm,tag:Z2hp,type:str]",
        "password: ENC[AES256_GCM,data:YWJj,iv:ZGVm,tag:Z2hp,type:str]\nsops: {}\n",
        "$ANSIBLE_VAULT;1.1;AES256\n6231\n",
        "!vault |\n  $ANSIBLE_VAULT;1.2;AES256;prod\n  6231\n",
        seal(bytes(range(32)), "a/b", {"value": b""})["value"],
        "\0GITCRYPT\0abc",
        "-----BEGIN AGE ENCRYPTED FILE-----\nYWdl\n",
    ],
    "byte-order mark": ["\ufeffhunter2", "\ufeffhunter2\r\n".encode("utf-16-le")],
    "whole secret": [
        *("apiVersion: v1\nkind: Secret\n", '{"kind": "Secret"}', '{"fields": {}, "encoding": "base64"}'),
        *("apiVersion: raftsafe.io/v1alpha1\nkind: SafeSecret\n", '{"kind": "SafeSecret"}'),
        *("items:\n- apiVersion: v1\n  kind: Secret\nkind: List\n", '{"kind": "List", "items": [{"kind": "Secret"}]}'),
    ],
}
ORDINARY = [
    *("", "hunter2", "hunter2\n", "pa$$word", "$ECRET", "$2b$12$abcdefghijklmnopqrstuv", "a${B}", "${A}${B}", "null"),
    *("password=${DB_PASSWORD}\nuser=app\n", "Hello {{ .Name }}", '{"a": {"b": 1}}', "<path>", "safe1.example.com"),
    *("ENC(jasypt)", "vault:v1:YWJj", '\ufeff{"a": 1}', "\ufeffa\nb\n", b"\xff\xfe" + bytes(range(128, 158))),
    *('{"ref": {"kind": "Secret"}}', "ref:\n  kind: Secret\n", "kind: Role\n---\nkind: Secret\n"),
]


def found(value, field="value"):
    return find_mistake(field, value if isinstance(value, bytes) else value.encode())


@pytest.mark.parametrize(
    ("cause", "value"), [(cause, value) for cause in MISTAKES for value in MISTAKES[cause]], ids=itertools.count()
)
def test_mistake_is_named(cause, value):
    assert cause in found(value).cause


@pytest.mark.parametrize("value", ORDINARY)
def test_value_that_may_be_meant_is_accepted(value):
    assert found(value) is None


def test_named_field_may_hold_a_manifest():
    assert found("apiVersion: v1\nkind: Secret\n", "addon.yaml") is None


@pytest.mark.parametrize("piece", ["<path:", "<path:a#", "${", " ", "[", "Secret\n", '{"fields":'])
def test_largest_value_is_judged_quickly(piece):
    started = time.process_time()
    found(piece * ((1 << 20) // len(piece)) + "x")
    assert time.process_time() - started < 0.5
