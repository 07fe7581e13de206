"""What `safe` reports after revoking grants."""

import json
import pstats
import subprocess
import sys

from raftsafe.cli.commands.grants import classify_revocation

from ....fakes.growth import assert_linear
from ....fakes.safe_command import shell


def test_revocation_is_classified_by_the_remaining_grants():
    def came(workloads, before, after):
        found = classify_revocation(workloads, before, after)
        return found.gone, found.narrowed, found.absent, found.still

    assert came(["a/x"], ["a/x", "b/*"], ["b/*"]) == (("a/x",), (), (), ())
    assert came(["a/*"], ["a/*", "a/x"], ["a/x"]) == (("a/*",), (), (), ())
    assert came(["a/x"], [], []) == ((), (), ("a/x",), ())
    for wider in ("a/*", "*/x", "*/*"):
        assert came(["a/x"], ["a/x", wider], [wider]) == ((), ("a/x",), (), (("a/x", wider),))
        assert came(["a/x"], [wider], [wider]) == ((), (), ("a/x",), (("a/x", wider),))
    assert came(["a/*"], ["a/*", "*/*"], ["*/*"]) == ((), ("a/*",), (), (("a/*", "*/*"),))


def test_revocation_of_many_grants_takes_linear_work():
    def revoke(count):
        revoked = [f"team-{number}/web" for number in range(count)]
        kept = [f"team-{number}/api" for number in range(count)]
        assert classify_revocation(revoked, revoked + kept, kept).gone == tuple(revoked)

    assert_linear(int, revoke)


def test_put_with_many_grants_takes_linear_work(safe, tmp_path):
    def calls_to_repeat(count):
        put = ("put", f"a/key-{count}", *(f"--for=team-{number}/web" for number in range(count)))
        assert safe(*put, stdin=b"first").code == 0
        profiled = [sys.executable, "-m", "profiling.tracing", "-o", tmp_path / "calls", "-m", "raftsafe.cli", *put]
        subprocess.run(profiled, input=b"second", env=safe.env, capture_output=True, check=True)
        return pstats.Stats(str(tmp_path / "calls")).total_calls

    small, medium, large = map(calls_to_repeat, (400, 800, 1600))
    assert 0 < large - medium < 3 * (medium - small)  # comparing each pair gives four times as many


def test_grant_and_revoke_change_the_grants(safe, server):
    safe("put", "a/b", stdin=b"1")
    assert safe("grant", "a/b", "a/x", "a/*").code == 0
    assert server.node.store.get("a/b").grants == ("a/*", "a/x")
    assert safe("revoke", "a/b", "a/*").code == 0
    assert server.node.store.get("a/b").grants == ("a/x",)
    assert safe("grant", "a/b", "nonsense").code == 2
    assert safe("grant", "a/none", "a/x").code == 1


def test_revoke_names_workloads_that_a_wildcard_still_matches(safe, server):
    safe("put", "a/b", "--for", "a/*", "--for", "a/x", stdin=b"1")
    both = safe("revoke", "a/b", "a/x")
    assert (both.code, both.text) == (0, "a/b: the grant to a/x is revoked\n"), "it did what was asked"
    assert both.error == ("warning: a/x still gets a/b, through a/*; to revoke that too: safe revoke a/b 'a/*'\n"), (
        both.error
    )
    assert server.node.store.get("a/b").grants == ("a/*",)
    wildcard = safe("revoke", "a/b", "a/x")
    assert wildcard.code == 1 and "a/x still gets" in wildcard.error and "(not_granted)" in wildcard.error
    unknown = safe("revoke", "a/b", "no/one")
    assert (
        unknown.code == 1
        and "a/b was not granted to no/one by that name" in unknown.error
        and "no longer" not in unknown.text
    )
    assert safe("revoke", "a/b", "a/*").code == 0
    assert server.node.store.get("a/b").grants == ()


def test_revoke_never_says_that_a_workload_lost_what_it_still_gets(safe, server):
    safe("put", "a/b", "--for", "a/*", "--for", "a/x", "--for", "b/y", stdin=b"1")
    result = safe("revoke", "a/b", "a/x", "b/y", "c/z")
    assert (result.code, result.text) == (1, "a/b is no longer granted to b/y\na/b: the grant to a/x is revoked\n")
    assert "was not granted to c/z" in result.error and "a/x still gets a/b, through a/*" in result.error
    result = safe("revoke", "a/b", "a/none", "--json")
    assert (result.code, result.text) == (1, "")
    error = json.loads(result.error)["error"]
    assert error["code"] == "not_granted" and "a/none still gets a/b, through a/*" in error["message"]


def test_revoke_json_lists_the_grants_that_still_match(safe):
    safe("put", "a/b", "--for", "a/*", "--for", "a/x", "--for", "b/y", stdin=b"1")
    result = safe("revoke", "a/b", "a/x", "b/y", "--json")
    assert result.code == 0 and json.loads(result.text)["still"] == [{"workload": "a/x", "grant": "a/*"}]
    assert json.loads(safe("revoke", "a/b", "a/*", "--json").text)["still"] == []


def test_failed_revoke_still_fails_if_its_output_is_lost(safe, server):
    safe("put", "a/b", "--for", "a/x", stdin=b"1")
    done = shell(safe, "safe revoke a/b a/x a/none >/dev/full")
    assert done.returncode == 1 and b"was not granted to a/none" in done.stderr
    assert server.node.store.get("a/b").grants == ()


def test_revoke_without_a_quorum_does_not_suggest_local(safe, server):
    safe("put", "a/b", "--for", "a/x", stdin=b"1")
    server.node.raft.quorum = False
    result = safe("revoke", "a/b", "a/x")
    assert result.code == 3 and "(no_quorum)" in result.error and "--local" not in result.error
