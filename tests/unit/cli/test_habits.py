"""Commands and options that kubectl users type out of habit."""

import json

import pytest

from ...fakes.installation import installation

pytestmark = pytest.mark.slow


@pytest.fixture
def two(safe):
    safe("put", "a/b", "--for", "a/x", stdin=b"1")
    safe("put", "c/d", stdin=b"2")
    return safe


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("list -n a", "list --namespace a"),
        ("get b -n a", "get a/b"),
        ("get -n a secret/b", "get a/b"),
        ("get a/b -o json", "get a/b --json"),
        ("list -ojson", "list --json"),
        ("list --output=json", "list --json"),
        ("history -n a b --output json", "history a/b --json"),
    ],
)
def test_harmless_kubectl_forms_are_accepted(two, typed, meant):
    done = two(*typed.split())
    assert (done.code, done.text) == (0, two(*meant.split()).text) and done.text


@pytest.mark.parametrize(
    ("typed", "pointer"),
    [
        ("rm a/b", "`safe --help`"),
        ("get secret b -n a", "usage: safe get"),
        ("get a/b -o yaml", "--json"),
        ("get b", "NAMESPACE/NAME"),
        ("list a", "-n NAMESPACE"),
        ("get c/d -n a", "its namespace differs from -n"),
        ("put a/b --from-literal=x=hunter2", "the second word after the command"),
        ("get a/b --hunter2", "the second word after the command"),
        ("--hunter2 get a/b", "the first word after `safe`"),
    ],
)
def test_other_kubectl_forms_get_a_hint(two, server, typed, pointer):
    done = two(*typed.split())
    assert done.code == 2 and pointer in done.error and "hunter2" not in done.error, done.error
    assert server.node.store.get("a/b").version == 1


def test_namespace_before_the_command_gets_a_hint(make_safe, tls, tmp_path):
    with installation(tmp_path, {"safe-0": 1}, tls.ca.cert_pem.bytes().decode()) as api:
        api.tokens["good-token"] = "ops/admin"
        safe = make_safe()
        kubeconfig = api.kubeconfig("k", {"token": "good-token"})
        safe.env = {"PATH": safe.env["PATH"], "KUBECONFIG": str(kubeconfig), **safe.alone}
        error = safe("--store-namespace", "shop", "list").error
    assert "there is no store in namespace shop" in error and "put -n after the command" in error


def test_second_delete_is_not_reported_as_success(two):
    assert two("delete", "a/b").code == 0
    again = two("delete", "a/b")
    assert again.code == 1 and "was already deleted, so nothing was done" in again.error
    command = again.error.partition("hint: `safe ")[2].partition("`")[0]
    assert command == "undelete a/b" and two(*command.split()).code == 0


def test_the_hints_of_explain_lead_to_the_secret(two):
    two("revoke", "a/b", "a/x")
    two("delete", "a/b")
    for _ in range(2):
        hint = two("explain", "a/x", "a/b").error.partition("hint: safe ")[2].partition(",")[0]
        assert two(*hint.split()).code == 0, hint
    assert "yes" in two("explain", "a/x", "a/b").text


def test_list_for_a_wildcard_shows_secrets_of_any_matching_workload(two):
    assert "a/b" in two("list", "--for", "a/*").text and "c/d" not in two("list", "--for", "a/*").text


def test_revealed_json_says_that_it_is_base64(two):
    assert json.loads(two("get", "a/b", "--reveal", "--json").text)["encoding"] == "base64"


def test_a_dash_is_standard_input_everywhere(two, server):
    assert two("put", "a/b", "--file", "-", stdin=b"x").code == 0 and server.node.value("a/b") == {"value": b"x"}
    assert two("put", "a/y", "--from-file", "y=-", stdin=b"z").code == 0 and server.node.value("a/y") == {"y": b"z"}
    assert two("put", "a/y", "--from-file", "y=-", "--field", "z", stdin=b"z").code == 2


@pytest.mark.parametrize("form", [["--json"], ["-o", "json"], ["-ojson"], ["--output=json"]])
def test_error_is_json_if_json_was_requested(two, form):
    assert json.loads(two("get", "a/none", *form).error)["error"]["code"] == "not_found"
