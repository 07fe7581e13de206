"""What `safe` and its doctor say about SafeSecrets and pods, with a real admin API behind an in-memory API server."""

import json

import pytest

from raftsafe.cli.commands.seal import manifest
from raftsafe.cli.sealing import seal
from raftsafe.client.advice import unrequested
from raftsafe.model.api.answers import Secret
from raftsafe.model.attributes import KEPT

from ....fakes.answers import made
from ....fakes.installation import placed
from ..doctor.healthy import facts, installed, levels, said
from ..in_cluster import api, moved, safe
from ..leader import Leader

__all__ = ["api", "safe"]  # fixtures


def add_account(api, name):
    placed(api.cluster, {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"namespace": "shop", "name": name}})


def test_granting_names_the_workload_that_never_asked(safe, api):
    add_account(api, "default")
    placed(api.cluster, moved("careful", "(referenced)"))
    assert safe("put", "shop/second", "--for", "shop/default", stdin=b"1").error == ""
    assert "no pod of shop/default requests shop/second" in safe("explain", "shop/default").error
    placed(api.cluster, moved("frontend"))
    assert safe("put", "shop/first", "--for", "shop/default", stdin=b"1").error == ""
    for done in (
        safe("grant", "shop/second", "*/default"),
        safe("put", "shop/third", "--for", "shop/*", stdin=b"1"),
        safe("apply", "-f", "-", stdin=b"secrets: {shop/fourth: {value: a, for: [shop/default]}}"),
    ):
        assert done.code == 0 and "Deployment shop/frontend " in done.error and "careful" not in done.error


@pytest.mark.parametrize(
    ("name", "grant", "level"),
    [("shop/second", "shop/*", "warn"), ("shop/first", "shop/*", "ok"), ("shop/second", "shop/other", "ok")],
)
def test_doctor_names_the_workload_that_never_asked(name, grant, level):
    readers = unrequested.readers([moved("frontend"), moved("careful", "(referenced)")], "raftsafe")
    secret = made(Secret, name=name, grants=[grant], deleted=False)
    found = facts(secrets=[secret], installed=installed(readers=readers))
    assert levels(found, "readers") == [level]
    assert ("Deployment shop/frontend " in said(found, "readers")) == (level == "warn")


def test_a_command_says_what_a_safesecret_will_revert(safe, api, server):
    add_account(api, "web")
    safe("put", "shop/db", "--for", "shop/web", stdin=b"1")
    sealed = seal(server.node.sealing.public, "shop/db", {"value": b"1"})
    api.cluster.put("raftsafe.io", "safesecrets", manifest("shop/db", sealed, ("shop/web",), KEPT, "Delete"))
    assert "SafeSecret shop/db will revert the revocation from shop/web" in safe("revoke", "shop/db", "shop/web").error
    assert safe("grant", "shop/db", "shop/web").error == ""
    assert "will revert fields" in safe("put", "shop/db", stdin=b"2").error
    assert "will revert fields" in safe("rollback", "shop/db").error
    assert "will revert the grant to shop/x" in safe("grant", "shop/db", "shop/x").error
    assert "will revert the deletion" in safe("purge", "shop/db", "--yes").error


@pytest.mark.parametrize(
    ("command", "turns_it_off"),
    [
        (("put", "shop/db", "--generate", "--rotate-every", "30d"), True),
        (("apply", "-f", "-"), True),
        (("patch", "shop/db", "--generate", "--rotate-every", "20d"), False),
        (("put", "shop/db", "--generate", "--rotate-every", "30d", "--canary"), False),
    ],
)
def test_a_write_says_that_it_turns_off_the_canary_of_rotations(safe, command, turns_it_off):
    assert safe("put", "shop/db", "--generate", "--rotate-every", "30d", "--canary").code == 0
    done = safe(*command, stdin=b"secrets: {shop/db: {value: {generate: 'bytes:32'}, rotate-every: 30d}}")
    assert done.code == 0, done.error
    assert ("turns off the canary for the rotations of shop/db" in done.error) == turns_it_off
    assert ("through a canary" in safe("get", "shop/db").text) != turns_it_off


def test_a_patch_turns_on_the_canary_of_rotations(safe, server):
    assert safe("put", "shop/db", stdin=b"one").code == 0
    done = safe("patch", "shop/db", "--generate", "--rotate-every", "30d", "--canary")
    assert done.code == 0, done.error
    assert json.loads(safe("get", "shop/db", "--json").text)["version"] == 1
    Leader(server.node, "shop/db").will_plan(is_blocked=True)
    assert safe("rotate", "shop/db").code == 3
    assert json.loads(safe("get", "shop/db", "--json").text)["canary"]["state"] == "running"
