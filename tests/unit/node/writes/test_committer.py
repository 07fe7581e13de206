"""Every applied command has an audit line: from its proposer, or from the leader that inherits it."""

import json
import logging
from types import SimpleNamespace

import pytest

from raftsafe.model.errors import LEVEL_TOO_LOW, Retry
from raftsafe.model.levels import LOWEST_WRITABLE
from raftsafe.node.audit.audit_log import NodeAudit
from raftsafe.node.audit.results import changed_secrets
from raftsafe.node.base.clock import SystemClock
from raftsafe.node.duties.change_audit import ChangeAudit
from raftsafe.node.duties.leader_duties import LeaderDuties
from raftsafe.node.raft.interfaces import NOOP, REGULAR
from raftsafe.node.raft.node import RaftNode
from raftsafe.node.store import commands
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.levels import NEWEST, RELEASES
from raftsafe.node.store.records import Limits
from raftsafe.node.store.store import Store
from raftsafe.node.writes.committer import AuditEvent, Committer

NAME = "shop/db"
CLOCK = SystemClock()
EVENT = AuditEvent("test.step", {"step": "first"})
CONTENT = {"fields": (("value", 1),), "generation": 1, "write_id": b"w", "sealed": b"s"}


def origin():
    return commands.node_origin(CLOCK, "safe-0")


def put():
    return commands.Put(**origin(), name=NAME, **CONTENT)


class Member:
    """A store, behind a stand-in for Raft whose log the test controls."""

    leading, members, erased = True, None, 0
    inherited = RaftNode.inherited

    def __init__(self):
        self.store, self.audit = Store(Limits(sessions=10)), NodeAudit("safe-0", CLOCK)
        self.committer = Committer(self, self.store, self.audit)
        self.times_out = False
        self.entries = []
        log = SimpleNamespace(
            base_index=0,
            term_at=lambda index: self.entries[index - 1][2],
            slice=lambda first, count: self.entries[first - 1 : first - 1 + count],
        )
        self.core = SimpleNamespace(log=log, state=SimpleNamespace(term=1))
        self.apply(commands.RaiseLevel(**origin(), level=NEWEST, release=RELEASES[NEWEST]))
        self.apply(commands.AddKey(**origin(), generation=1, wrapped=bytes(60)))

    def apply(self, command):
        return self._apply(encode(command, self.store.level))

    def _apply(self, data):
        self.entries.append((REGULAR + data, len(self.entries) + 1, self.core.state.term))
        result = self.store.apply(len(self.entries), data)
        self.committer.resolve()
        return result

    def begin_term(self):
        self.core.state.term += 1
        self.entries.append((NOOP, len(self.entries) + 1, self.core.state.term))

    async def propose(self, data, timeout):
        if self.times_out:
            raise Retry("the leader has changed").unsure()
        return self._apply(data)

    def status(self):
        return SimpleNamespace(commit_index=len(self.entries))

    def next_level(self, *, unwritten):
        return None


@pytest.fixture
def member():
    return Member()


@pytest.fixture
def audited(caplog):
    """Returns a function that lists these fields of each audit line."""
    caplog.set_level(logging.INFO, logger="audit")

    def lines(*keys):
        parsed = [json.loads(record.message) for record in caplog.records if record.name == "audit"]
        return [tuple(line.get(key) for key in keys) for line in parsed]

    return lines


async def time_out(member, command):
    member.times_out = True
    with pytest.raises(Retry):
        await member.committer.commit(command, EVENT)


async def test_answered_command_has_exactly_one_line(member, audited):
    changes = ChangeAudit(member, member.store, member.audit)
    result = await member.committer.commit(put(), EVENT)
    member.committer.resolve()
    changes.applied(result.index)
    assert audited("event", "secret", "version", "index", "step", "late") == [("test.step", NAME, 1, 3, "first", None)]


async def test_rejected_command_has_no_line(member, audited):
    result = await member.committer.commit(commands.Delete(**origin(), name=NAME), EVENT)
    assert (result.ok, result.code, audited()) == (False, "not_found", [])


async def test_command_applied_twice_after_a_timeout_has_one_late_line(member, audited):
    command = put()
    await time_out(member, command)
    member.apply(put())
    assert audited() == []
    member.apply(command)
    member.apply(command)
    assert audited("event", "version", "index", "late") == [("test.step", 2, 4, True)]


async def test_command_that_arrives_in_a_snapshot_has_a_late_line(member, audited):
    command, leader = put(), Member()
    await time_out(member, command)
    leader.apply(command)
    member.store.adopt(Store.load(leader.store.capture()))
    member.committer.resolve()
    assert audited("event", "version", "late") == [("test.step", 1, True)]


async def test_change_of_the_installed_quota_is_audited(member, audited):
    duties = LeaderDuties(member, member.store, member.committer, None, CLOCK, "safe-0", {"secrets": 5})
    await duties.reconcile()
    await duties.reconcile()
    assert audited("event", "limits") == [("cluster.quota", {"secrets": 5, "bytes": None})]


@pytest.mark.parametrize("leading", [True, False])
def test_only_a_new_leader_audits_the_changes_of_an_earlier_term(member, audited, leading):
    changes, repeated = ChangeAudit(member, member.store, member.audit), put()
    for command in (repeated, repeated, commands.Delete(**origin(), name="shop/missing")):
        member.apply(command)
    member.begin_term()
    member.apply(put())
    member.leading = leading
    changes.applied(len(member.entries))
    expected = [("change.inherited", NAME, 1, 3, "put", "node safe-0")] if leading else []
    assert audited("event", "secret", "version", "index", "command", "actor") == expected


def test_recovery_audits_the_uncommitted_changes_that_it_applies(member, audited):
    changes, command = ChangeAudit(member, member.store, member.audit), put()
    member.apply(command)
    changes.recovered([encode(command, NEWEST)], range(3, 4))
    assert audited("event", "secret", "version") == [("change.inherited", NAME, 1)]


def test_leader_that_steps_down_before_applying_a_new_key_audits_it(member, audited):
    changes = ChangeAudit(member, member.store, member.audit)
    changes.applied(len(member.entries))
    member.leading = False
    member.apply(commands.AddKey(**origin(), generation=2, wrapped=bytes(60)))
    changes.applied(len(member.entries))
    assert audited("event", "key_id") == [("keys.added", "2")]


def test_audit_fields_copy_what_became_of_a_change_in_progress():
    outcome = {"canary": "cancelled"}
    single = {"name": NAME, "version": 2, "in_progress": outcome}
    batch = {"name": "", "changed": [[NAME, 2, "updated"], ["shop/new", 1, "created"]], "in_progress": {NAME: outcome}}
    first = {"secret": NAME, "version": 2, "in_progress": outcome}
    assert [change.audit_fields() for change in changed_secrets(single)] == [first]
    assert [change.audit_fields() for change in changed_secrets(batch)] == [first, {"secret": "shop/new", "version": 1}]


async def test_only_the_rise_is_committed_below_the_lowest_writable_level(member):
    member.store._state.level = LOWEST_WRITABLE - 1
    with pytest.raises(Retry) as refused:
        await member.committer.commit(put(), EVENT)
    assert (refused.value.subcode, member.store.get(NAME)) == (LEVEL_TOO_LOW, None)
    rise = commands.RaiseLevel(**origin(), level=LOWEST_WRITABLE, release=RELEASES[LOWEST_WRITABLE])
    assert (await member.committer.commit(rise, None)).ok
    assert (await member.committer.commit(put(), EVENT)).ok
