"""`safe apply` of more than one request holds: how it is split, and what is reported when a batch fails."""

import itertools
import json
import os
import signal

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.cli import batches
from raftsafe.client.decoding import encode
from raftsafe.client.errors import ClientError
from raftsafe.model.api import requests
from raftsafe.model.api.answers_changes import Applied, AppliedSecret
from raftsafe.model.api.requests import Apply, Declared
from raftsafe.node.api import decoding
from raftsafe.node.store.records import Limits
from raftsafe.terminal import signals


def declared(count: int, **last: object) -> bytes:
    secrets = {f"a/n{number}": {"value": "v"} for number in range(count)}
    secrets[f"a/n{count - 1}"] |= last
    return json.dumps({"secrets": secrets}).encode()


@given(st.lists(st.integers(0, 60), max_size=12))
def test_each_batch_fits_and_has_no_room_for_the_next_secret(sizes):
    def fits(batch):
        return len(batch) <= 3 and len(encode(Apply(secrets=batch))) <= 100

    secrets = [Declared(name="x" * size) for size in sizes]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(batches, "MAX_BATCH", 3)
        patch.setattr(batches, "MAX_BODY_BYTES", 100)
        found = batches.split(secrets)
    assert [one for batch in found for one in batch] == secrets and all(map(fits, found))
    assert not any(fits([*batch, after[0]]) for batch, after in itertools.pairwise(found))


def test_a_secret_that_fits_no_request_is_named():
    with pytest.raises(ClientError, match="a/b with its grants"):
        batches.split([Declared(name="a/b", grants=("x" * batches.MAX_BODY_BYTES,))])


def test_many_and_large_secrets_are_applied(safe, server, tmp_path):
    (tmp_path / "big").write_bytes(b"x" * (1 << 20))
    (tmp_path / "f").write_text("secrets: {b/one: {value: {file: big}}, b/two: {value: {file: big}}}")
    result = safe("apply", "-f", "-", "-f", str(tmp_path / "f"), "--json", stdin=declared(600))
    assert len(json.loads(result.text)["secrets"]) == len(server.node.store) == 602


def test_a_batch_that_costs_more_than_the_rate_limit_holds_is_applied(make_server, make_safe):
    server = make_server(admin_rate=100)
    result = make_safe(server.url)("apply", "-f", "-", stdin=declared(250))
    assert result.code == 0 and len(server.node.store) == 250, result.error


@pytest.mark.parametrize("cause", ["270 more secrets", "more bytes", "would end", "forbidden"])
def test_store_checks_run_before_the_first_write(safe, server, cause, monkeypatch):
    """Each batch alone has room, and the first one is allowed."""
    safe("put", "a/n299", "--not-before", "2090-01-01T00:00:00Z", stdin=b"v")
    store = server.node.store
    limits = {"270 more secrets": Limits(secrets=271), "more bytes": Limits(stored_bytes=store.stored_bytes * 271)}
    monkeypatch.setattr(store, "_limits", limits.get(cause, Limits()))
    if cause == "forbidden":
        rights = server.node.authorizer.rights
        rights.update({user: {(verb, "safesecrets", "*", "*") for verb in ("create", "update")} for user in rights})
    last = {"would end": {"expires": "2080-01-01T00:00:00Z"}, "forbidden": {"for": ["a/x"]}}.get(cause, {})
    dry, real = (safe("apply", "-f", "-", *more, stdin=declared(300, **last)) for more in (["--dry-run"], []))
    assert dry.code == real.code == 1 and cause in dry.error and cause in real.error, real.error
    assert "nothing was applied" in real.error and len(server.node.store) == 1


def test_a_node_without_a_dry_run_is_refused_with_the_step(safe, server, monkeypatch):
    query = decoding.query
    monkeypatch.setattr(decoding, "query", lambda kind, request: query(requests.Nothing, request) and kind())
    dry = safe("apply", "-f", "-", "--dry-run", stdin=declared(2))
    assert dry.code == 1 and "upgrade the store" in dry.error and len(server.node.store) == 0


def test_after_a_failure_each_secret_is_accounted_for(safe, server):
    server.node.raft.quorum_until = server.node.raft.index + 1
    result = safe("apply", "-f", "-", stdin=declared(300))
    assert result.code == 3 and "256 secrets were applied, 44 were not" in result.error
    rows = dict(line.split(None, 1) for line in result.text.splitlines()[1:])
    assert len(rows) == 300
    assert all(row.endswith("created" if server.node.store.get(name) else "not applied") for name, row in rows.items())


def test_signal_reports_the_batch_in_flight_as_unknown():
    first = AppliedSecret(name="first", version=1, result="created")

    class Client:
        def send(self, route, body):
            if body.secrets[0].name == "second":
                os.kill(os.getpid(), signal.SIGINT)
            return Applied(index=1, secrets=(first,))

    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    done = batches.send(Client(), [[Declared(name=name)] for name in ("first", "second", "third")])
    signal.signal(signal.SIGINT, before)
    assert (done.applied, done.unknown, done.not_applied) == ([first], ["second"], ["third"])
    assert signals.exit_code(done.error.exit_code) == 130
