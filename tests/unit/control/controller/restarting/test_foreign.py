"""A secret from another namespace skips a workload's back-off only if its pods name it. The clock stands still."""

import pytest

from raftsafe.control.controller.restarting.foreign import ForeignUndos
from raftsafe.sidecar.settings.notify_rule import RESTART_DUE
from raftsafe.sidecar.wire import names
from raftsafe.sidecar.wire.messages import Report

from .canary_restarts import SECRET, Workload, server, start_control

__all__ = ["server", "start_control"]  # fixtures

pytestmark = pytest.mark.slow


class Bank(Workload):
    """A workload in another namespace than SECRET."""

    def __init__(self, api, server, want):
        self.want = want
        super().__init__(api, server, namespace="bank")

    def report(self, number, version, started=None):
        report = Report(notify=RESTART_DUE, started={SECRET: started}) if started else Report(started={})
        pod, pinned = f"web-{number}", frozenset(names.ALL_PINNED)
        self.sidecars.all[:] = [each for each in self.sidecars.all if each.pod != pod]
        facts = {"namespace": "bank", "serviceaccount": "web", "want": self.want, "pinned": pinned}
        self.sidecars.add(pod, {SECRET: version}, report=report, tries_at_startup=True, **facts)


class Teams:
    def __init__(self, api, server, store, control, is_named):
        self.store, self.node, self.control, self.is_named = store, server.node, control, is_named
        self.web = Bank(api, server, frozenset({SECRET} if is_named else ()))

    @property
    def version(self):
        return self.node.store.get(SECRET).version

    def write(self, method, path="", **body):
        self.store.change(method, f"/v1/secrets/{SECRET}{path}", body)

    def put(self, **more):
        self.write("PUT", grants=["bank/web"], generate={"password": "bytes:16"}, **more)

    def restarts(self, started=None):
        """Return whether the workload is restarted. With `started`, its pods first get the newest version."""
        before = self.web.restarted
        for number in range(2 if started else 0):
            self.web.report(number, self.version, started)
        self.control.follow_plans(self.store.canaries())
        self.control.reconcile()
        return self.web.restarted != before

    def change(self, method, path="", **body):
        """Change the secret under a rolled out workload, and return whether that restarts it."""
        self.web.roll_out(started := self.version)
        self.write(method, path, **body)
        return self.restarts(started)

    def try_version(self):
        self.web.roll_out(self.version)
        self.write("PATCH", fields={f"note-{self.version}": "dHdv"}, canary=True)


@pytest.fixture(params=[True, False], ids=["named", "foreign"])
def teams(api, server, store, start_control, request):
    return Teams(api, server, store, start_control(), request.param)


@pytest.mark.parametrize(
    ("settings", "path", "body"),
    [({}, "/rotate", {"now": True}), ({"overlap": "1h"}, "/rotate", {"now": True}), ({}, "/rollback", {"to": 1})],
)
def test_rotations_and_rollbacks_skip_the_pause_only_for_a_named_secret(teams, settings, path, body):
    teams.put(**settings)
    assert teams.change("PATCH", fields={"host": "ZGI="})
    assert teams.change("POST", path, **body) == teams.is_named


def test_canary_restarts_during_the_pause_only_for_a_named_secret(teams, leader, api):
    teams.put()
    assert teams.change("PATCH", fields={"host": "ZGI="})
    teams.try_version()
    leader.plan(teams.web.order())
    assert teams.restarts() == teams.is_named
    assert any("back-off" in event["message"] for event in api.cluster.list("", "events", "bank")) != teams.is_named


def test_only_the_first_of_repeated_foreign_canaries_restarts_and_is_undone_at_once(teams, leader):
    teams.put()
    restarted, removed = [], []
    for _ in range(2):
        teams.try_version()
        leader.plan(teams.web.order())
        restarted.append(teams.restarts())
        teams.web.create_pod(1, tried := teams.version)
        teams.write("POST", "/undo", why="again")
        teams.web.report(0, teams.version)
        teams.web.report(1, teams.version, started=tried)
        removed.append(teams.restarts())
    assert restarted == removed == [True, teams.is_named]


def test_undos_back_off_and_may_be_attempted_again():
    undos = ForeignUndos()
    admitted = [now for now in range(0, 500, 10) if undos.admit("web", f"version {now}", now)]
    assert admitted == [0, 60, 180, 420]
    assert undos.admit("web", "version 420", 500) and undos.admit("other", "version 500", 500)
