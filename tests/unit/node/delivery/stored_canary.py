"""A real store with a canary of shop/db, for the real hub and gate."""

from typing import Any

import msgpack

from raftsafe.model.canaries import Step, Way
from raftsafe.node.store import commands as c
from raftsafe.node.store.plan import Participant
from raftsafe.node.store.records import Record

from ....fakes import plans
from ..store.log import Log

NAME = "shop/db"
WEB = "shop/Deployment/web"


def restarted(pod: str = "", **more: Any) -> Participant:
    """Return the workload shop/web, which is restarted. It has the first pod shop/`pod`, or wants one."""
    first = {"pod": f"shop/{pod}", "uid": f"uid-{pod}", "step": Step.STARTING} if pod else {"step": Step.WANTED}
    return plans.participant(WEB, **{"way": Way.RESTART} | first | more)


class StoredCanary:
    """All pods have version 1, and version 2 is on trial, without a plan yet. Commands have the time `now_ms`."""

    def __init__(self, level: int, name: str = NAME, now_ms: int = 1000, **put: Any) -> None:
        self.log = Log(level)
        self.name = name
        self.now_ms = now_ms
        self.put(b"one", grants=("shop/*",))
        self.put(b"two", canary=True, **put)

    @property
    def record(self) -> Record:
        return self.log.store.get(self.name)

    def _put(self, value: bytes, **more: Any) -> c.Put:
        return self.log.put(self.name, self.now_ms, write_id=value, sealed=msgpack.packb({"value": value}), **more)

    def put(self, value: bytes, **more: Any) -> None:
        self.log.version(self._put(value, **more))

    def do(self, kind: type, **more: Any) -> None:
        self.log.version(self.log.make(kind, self.name, self.now_ms, **more))

    def plan(self, *participants: Participant | str, **more: Any) -> None:
        self.log.version(self.log.advancement(plans.plan_of(*participants, **more), self.name, self.now_ms))

    def release(self) -> None:
        self.log.version(self.log.advancement(plans.released(self.record.trying.plan), self.name, self.now_ms))

    def settle(self) -> None:
        self.log.version(self.log.settlement(name=self.name, t=self.now_ms))

    def continue_with(self, value: bytes) -> None:
        """Edit the version on trial where the settled one needs no edit, as `rotate --now` can."""
        put = self._put(value, canary=True, purpose="continue")
        expect = ((self.name, self.record.index),)
        assert self.log.do(c.Batch(rid=put.rid, t=put.t, actor=put.actor, expect=expect, changes=(put,)))["ok"]
