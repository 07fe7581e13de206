"""How long `safe rollout status --wait` waits for an undo to arrive. The clock is simulated."""

import pytest
from click.testing import CliRunner

from raftsafe.cli.commands import rollout
from raftsafe.client.merge import Rollout
from raftsafe.client.rollouts import rollouts
from raftsafe.model.api.answers import Canary, Standing
from raftsafe.sidecar.wire import reasons

from ....fakes.answers import made
from .polls import simulate_clock

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(("arrives_after", "seconds", "shown"), [(1, 1, "1 of 1 pod has"), (99, 5, "0 of 1 pod has")])
def test_wait_gives_an_undo_a_moment_to_arrive(safe, monkeypatch, arrives_after, seconds, shown):
    assert safe("put", "shop/db", stdin=b"one").code == 0
    slept = []

    def ask(client, name):
        version, reason = (3, "") if sum(slept) >= arrives_after else (2, reasons.POD_BEHIND)
        pod = made(Standing, connected=True, counts=True, version=version, reason=reason)
        return Rollout(name, 3, [pod], [], canary=made(Canary, state="undone"))

    monkeypatch.setattr(rollouts, "ask", ask)
    simulate_clock(monkeypatch, slept)
    done = CliRunner().invoke(rollout.status, ["shop/db", "--wait"], env=safe.env, catch_exceptions=False)
    assert (done.exit_code, sum(slept)) == (1, seconds) and shown in done.stdout, done.output
