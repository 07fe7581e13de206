"""Stores the decisions about a canary that the leader would make. The admin API of these tests has no leader."""

import os
import time

from raftsafe.model.canaries import Cause, Evidence, Step, Way
from raftsafe.node.store import commands
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.plan import Participant, Plan
from raftsafe.node.store.verdict import Passed, Proof, Undone

WEB = "shop/Deployment/web"
PROOFS = (Proof(WEB, "shop/web-1", Evidence.CHECK),)


def entry(workload=WEB, **fields):
    """An entry of a plan: by default, a workload with `verify` whose turn has come."""
    usual = {"way": Way.HOLD, "turn": 0, "evidence": Evidence.CHECK, "step": Step.WANTED}
    usual |= {"is_reader": True, "is_required": True}
    account = f"{workload.partition('/')[0]}/web"
    return Participant(workload=workload, account=account, **usual | fields)


def started(pod="shop/web-1", workload=WEB, **fields):
    """An entry whose first pod has the version."""
    return entry(workload, pod=pod, uid="first", step=Step.STARTING, **fields)


class Leader:
    def __init__(self, server):
        self._server = server

    def plan(self, *entries, name="shop/db", **fields):
        has_admitted = any(each.pod for each in entries) or "released_ms" in fields
        plan = Plan(participants=entries, has_admitted=has_admitted, **fields)
        self._commit(commands.Advance, name, index=self._index(name), plan=plan)

    def release(self, *entries):
        self.plan(*entries, released_ms=int(time.time() * 1000))

    def settle(self, verdict=None, name="shop/db"):
        self._commit(commands.Settle, name, index=self._index(name), verdict=verdict or Passed(PROOFS))

    def undo(self, pod, detail, cause=Cause.CHECK_FAILED):
        verdict = Undone(cause, pod, detail)
        version = self._server.node.store.get("shop/db").version
        self._commit(commands.Undo, "shop/db", if_version=version, why=f"{pod}: {detail}", verdict=verdict)

    def note_verified(self):
        self._propose(commands.NoteVerified, names=("shop/db",), verified=True)

    def _index(self, name):
        return self._server.node.store.get(name).index

    def _commit(self, kind, name, **fields):
        self._propose(kind, name=name, **fields)

    def _propose(self, kind, **fields):
        node = self._server.node
        command = kind(rid=os.urandom(16), t=int(time.time() * 1000), actor="node safe-0", **fields)
        self._server.call(node.raft.propose(encode(command, node.store.level), 1.0))
