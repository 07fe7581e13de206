"""The command lines of `safe move` and `safe get -o secret`. tests/process/integrations/test_move.py moves releases."""

import json

import pytest


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ("preview/db shop/db", "moving.md#rename-a-secret"),
        ("--back -- helm upgrade", "needs the name of a Secret"),
        ("shop/db helm upgrade web ./chart", "put -- before the Helm command"),
        ("shop/db --entrypoint web:1 -- helm upgrade", "IMAGE=COMMAND"),
        ("shop/db --entrypoint web:1=COMMAND -- helm upgrade", "IMAGE=COMMAND"),
        ("shop/db -f absent/raftsafe.yaml -- helm upgrade", "an existing directory"),
        ("shop/db -- helm upgrade web ./chart -n other", "needs a kubeconfig"),
    ],
)
def test_a_wrong_move_says_what_to_do(safe, arguments, error):
    result = safe("move", *arguments.split())
    assert result.code == 2 and error in result.error


@pytest.mark.parametrize(
    ("keys", "kind"),
    [
        (["user", "tls.crt"], None),
        (["tls.crt", "tls.key", "ca.crt"], "kubernetes.io/tls"),
        ([".dockerconfigjson"], "kubernetes.io/dockerconfigjson"),
    ],
)
def test_a_reveal_prints_the_secret_that_was_imported(safe, keys, kind):
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"namespace": "shop", "name": "db"}}
    secret |= {"data": dict.fromkeys(keys, "AP8=")} | ({"type": kind} if kind else {})
    assert safe("apply", "-f", "-", stdin=json.dumps(secret).encode()).code == 0
    assert json.loads(safe("get", "shop/db", "--reveal", "-o", "secret").text) == secret


@pytest.mark.parametrize("more", [(), ("--reveal", "--json")])
def test_the_manifest_needs_a_reveal_and_no_other_format(safe, more):
    safe("put", "shop/db", stdin=b"x")
    result = safe("get", "shop/db", "-o", "secret", *more)
    assert (result.code, result.text) == (2, "")
