"""Stores the plans and verdicts that a test dictates, because the fake node has no leader that would decide them."""

import time

from raftsafe.model.canaries import Evidence, Step, Way
from raftsafe.node.store import commands
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.plan import Participant, Plan
from raftsafe.node.store.verdict import Passed, Proof

WEB = "payments/StatefulSet/web"


def entry(workload=WEB, way=Way.RESTART, evidence=Evidence.PROBE, **fields):
    """Return a workload of a plan."""
    usual = {"account": "payments/api", "turn": 0, "is_reader": True, "is_required": False, "step": Step.WANTED}
    return Participant(workload=workload, way=way, evidence=evidence, **usual | fields)


def held(workload=WEB, **fields):
    return entry(workload, Way.HOLD, Evidence.CHECK, is_required=True, **fields)


def reloading(workload=WEB, **fields):
    return entry(workload, Way.RELOAD, Evidence.CHECK, **fields)


def passed(evidence_by_workload, gaps=()):
    proofs = (Proof(workload, "payments/any", evidence) for workload, evidence in evidence_by_workload.items())
    return Passed(tuple(proofs), gaps)


class Leader:
    """Acts on the canaries of one secret."""

    def __init__(self, node, name="payments/db"):
        self._node = node
        self._name = name
        self._next_plan = None
        propose = node.raft.propose

        async def propose_and_plan(command, timeout):
            result = await propose(command, timeout)
            record = node.store.get(name)
            if self._next_plan and record and record.trying and not record.trying.plan and not record.deleted:
                self._apply(commands.Advance, index=record.index, plan=self._next_plan)
            return result

        node.raft.propose = propose_and_plan

    def will_plan(self, *participants, **fields):
        """Give this plan to each canary as soon as it begins."""
        self._next_plan = Plan(participants=participants, **fields)

    def wait_for_test(self):
        """Leave new canaries without a plan."""
        self._next_plan = None

    def advance(self, *participants, **fields):
        has_admitted = any(each.pod for each in participants)
        plan = Plan(participants=participants, has_admitted=has_admitted, **fields)
        self._apply(commands.Advance, index=self._node.store.get(self._name).index, plan=plan)

    def settle(self, verdict):
        self._apply(commands.Settle, index=self._node.store.get(self._name).index, verdict=verdict)

    def undo(self, verdict):
        self._apply(commands.Undo, why="the leader's sentence", verdict=verdict)

    def _apply(self, kind, **fields):
        node = self._node
        node.raft.index += 1
        origin = {"rid": node.raft.index.to_bytes(16), "t": time.time_ns() // 1_000_000, "actor": "node safe-0"}
        node.store.apply(node.raft.index, encode(kind(**origin, name=self._name, **fields), node.store.level))
        assert node.store.get(self._name).index == node.raft.index, "the store has refused it"
