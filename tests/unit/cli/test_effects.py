"""What `safe` prints about a canary or rotation in progress, against a real admin API."""

import json

import pytest
from msgspec.structs import replace

from raftsafe.client import appliers
from raftsafe.node.api import views
from raftsafe.node.store.applier import Applying

pytestmark = pytest.mark.slow

NAME = "payments/db"
ROTATING = ("--generate", "key=bytes:16", "--rotate-every", "30d", "--overlap", "1h")


@pytest.fixture
def notes(safe, server):
    """Runs a command on the secret, and returns its standard error."""

    def run(command, *options, stdin=b""):
        result = safe(*command.split(), NAME, *options, stdin=stdin)
        assert result.code == 0, result.error
        return json.loads(result.out) if "--json" in options else result.error

    run("put", *ROTATING)
    return run


def test_only_a_command_that_cancels_a_canary_mentions_it(notes):
    notes("put", *ROTATING, "--canary")
    assert notes("rotate", "--now") == ""
    assert "is cancelled, and version 4 is discarded" in notes("put", "--field", "key", stdin=b"for all")


def test_commands_during_a_rotation_print_no_note(notes):
    assert notes("rotate") == notes("grant", "payments/api") == ""


def test_apply_says_that_it_cancels_a_canary(notes, safe):
    notes("put", "--field", "key", "--canary", stdin=b"on trial")
    result = safe("apply", "-f", "-", stdin=b"secrets: {payments/db: {fields: {value: declared}}}")
    assert "the canary of payments/db is cancelled, and version 2 is discarded" in result.error


def test_rollback_warns_that_it_brings_back_a_replaced_key(notes):
    notes("rotate", "--now")
    assert "warning: this brings back a retired or replaced value in key, " in notes("rollback")
    notes("patch", "--field", "password", stdin=b"new")
    assert "brings back" not in notes("rollback")


def test_rollback_says_that_it_ends_the_rotation(notes):
    notes("put", "--from-env-file", "-", stdin=b"value=mistake")
    assert "no longer generates" not in notes("rollback")
    assert "no longer generates or rotates" in notes("rollback")


def test_shorter_period_says_that_a_rotation_is_due(notes, server, monkeypatch):
    in_two_days = server.node.clock.wall_ms() + 2 * 86_400_000
    monkeypatch.setattr(server.node.clock, "wall_ms", lambda: in_two_days)
    assert "is due" not in notes("patch", "--rotate-every", "7d")
    assert "a rotation of payments/db is due" in notes("patch", "--rotate-every", "1d")


def test_undone_canary_names_who_undid_it_once(notes, safe):
    notes("put", *ROTATING, "--canary")
    notes("rollout undo")
    assert "the canary of version 2 was undone by " in safe("get", NAME).text


def test_advice_for_an_applier_without_overlap_keeps_the_written_password(notes, safe, server):
    notes("patch", "--applier", "payments/applier", "--overlap", "never", "--allow-suspicious")
    notes("put", "--field", "key", stdin=b"chosen")
    stalled = replace(server.node.store.get(NAME), grants=("payments/*",), applying=Applying(1, 1, 1, "unhealthy"))
    assert "may need the fields of an overlap" in appliers.describe_wait(views.secret(stalled, None))
    notes("patch", *ROTATING)
    assert server.node.value(NAME)["key"] == b"chosen"
    stalled = replace(stalled, attributes=server.node.store.get(NAME).attributes)
    assert "may need the fields" not in appliers.describe_wait(views.secret(stalled, None))


def test_forced_overlap_does_not_claim_that_all_pods_have_moved(notes, safe):
    for options in ((), ("--force",), ("--force",)):
        notes("rotate", *options)
    shown = safe("get", NAME).text
    assert "the replaced value is dropped at" in shown and "all pods" not in shown.partition("step:")[2]
