"""`safe quota`, and what limits mean for the other commands."""

import json

import pytest

from raftsafe.node.store.records import Limits


def test_limits_are_set_inherited_and_removed(safe):
    assert safe("quota", "set", "--default", "--secrets", "1", "--bytes", "64Ki").text == "default: 1 secret, 64 KiB\n"
    assert safe("quota", "set", "lab", "--secrets", "2").text == "namespace lab: 2 secrets, 64 KiB (default)\n"
    assert [safe("put", name, stdin=b"value").code for name in ("lab/a", "lab/b", "shop/a")] == [0, 0, 0]
    refused = safe("put", "shop/b", stdin=b"value")
    assert refused.code == 1 and "shop has a limit of 1 secret: it holds 1 and would hold 2" in refused.error
    rows = [line.split() for line in safe("quota", "list").text.splitlines()]
    assert [row[:3] + row[4:] for row in rows[1:3]] == [
        ["lab", "2", "2", "64Ki", "100%"],
        ["shop", "1", "1", "64Ki", "100%"],
    ]
    assert "lab already holds 2 secrets" in safe("quota", "unset", "lab").error
    assert (
        safe("quota", "set", "shop", "--secrets", "unlimited").code == 0
        and safe("put", "shop/b", stdin=b"value").code == 0
    )
    (one,) = json.loads(safe("quota", "list", "shop", "--json").text)["namespaces"]
    assert one["secrets"] == {"used": 2, "limit": None, "source": "namespace"}


@pytest.mark.parametrize(
    "words", ["set lab", "set --secrets 1", "set lab --default --bytes 1", "set lab --bytes 1MB", "unset"]
)
def test_invalid_quota_arguments_are_usage_errors(safe, server, words):
    assert safe("quota", *words.split()).code == 2 and not server.node.store.quotas


def test_a_rotation_at_the_limit_says_that_it_removed_older_versions(safe, server):
    safe("put", "lab/db", stdin=b"one")
    safe("quota", "set", "lab", "--bytes", str(server.node.store.usage["lab"].bytes))
    rotated = safe("put", "lab/db", stdin=b"two")
    assert rotated.code == 0 and "lab/db: its older versions were removed" in rotated.error


def test_an_apply_in_batches_rotates_near_the_limit_and_says_what_it_removed(safe, server):
    def declared(value):
        return json.dumps({"secrets": {f"lab/s{number}": {"value": value} for number in range(300)}}).encode()

    safe("apply", "-f", "-", stdin=declared("x"))
    safe("quota", "set", "lab", "--bytes", str(server.node.store.usage["lab"].bytes * 11 // 10))
    rotated = safe("apply", "-f", "-", stdin=declared("y"))
    assert rotated.code == 0 and "were removed, because the namespace is at its quota" in rotated.error
    assert "lab/s255: its older versions were removed" in safe("rollback", "lab/s255").error


def test_apply_checks_all_batches_against_the_limit_first(safe, server):
    safe("quota", "set", "lab", "--secrets", "280")
    declared = json.dumps({"secrets": {f"lab/s{number}": {"value": "x"} for number in range(300)}}).encode()
    refused = safe("apply", "-f", "-", stdin=declared)
    assert refused.code == 1 and "the namespace lab has room for 280 more secrets" in refused.error
    assert len(server.node.store) == 0


@pytest.mark.slow
def test_doctor_suggests_a_default_and_warns_near_a_limit(safe, server):
    def found():
        checks = json.loads(safe("doctor", "--json").text)["checks"]
        return [(one["level"], one["what"], one["remedy"]) for one in checks if one["check"] == "quotas"]

    for name in ("lab/a", "lab/b", "lab/c", "lab/d", "shop/a"):
        safe("put", name, stdin=b"value")
    ((level, _, remedy),) = found()
    assert level == "ok" and "safe quota set --default" in remedy
    safe("quota", "set", "--default", "--secrets", "6")
    assert [(level, remedy) for level, _, remedy in found()] == [("ok", "")]
    safe("quota", "set", "--default", "--secrets", "5")
    assert [one[:2] for one in found()] == [("warn", "the namespace lab holds 4 of 5 secrets (80%)")]
    server.node.store._limits = Limits(secrets=6)
    assert found()[0][:2] == ("warn", "the store holds 5 of 6 secrets (83%); the largest namespaces: lab (4), shop (1)")
