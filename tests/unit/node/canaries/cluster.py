"""A store of three nodes in a model of Kubernetes. The drivers, observer, census, store and gate are real."""

import asyncio
import dataclasses
import functools
import itertools
import re
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any
from urllib.parse import parse_qs

import msgspec

from raftsafe.model.canaries import Gap
from raftsafe.node.api import canary_views
from raftsafe.node.audit.audit_log import NodeAudit
from raftsafe.node.canaries.driver import FIRST_REPORT_DELAY_SECONDS, MAX_PAUSE_SECONDS, CanaryDriver
from raftsafe.node.canaries.observer import PodObserver
from raftsafe.node.certificates.trials import TrialChecker
from raftsafe.node.delivery.receipts import Receipt
from raftsafe.node.delivery.rollout import concerns
from raftsafe.node.kube import census
from raftsafe.node.kube.kube_api import ApiUnavailable
from raftsafe.node.raft.staleness import StalenessAnnouncer
from raftsafe.node.store import commands, findings, proposing, verdict_lookup
from raftsafe.node.store.levels import NEWEST
from raftsafe.node.store.plan import Plan
from raftsafe.node.store.records import Record
from raftsafe.node.store.verdict import Verdict
from raftsafe.node.writes.committer import Committer

from . import control
from .apps import App
from .pods import OLD, Pod
from .world import NAME, NODES, Raft, World, content, open_value

OTHER = "shop/mail"
STEP_SECONDS = 2
LONGER_THAN_ANY_LIMIT = 1000
_LIST = re.compile(r"/apis?/(?:apps/)?v1(?:/namespaces/([\w-]+))?/(\w+)\?(.*)")


@functools.lru_cache(maxsize=256)
def _parsed(pod: bytes) -> census.Pod | None:
    """Remember what the census makes of a pod. That is half the work of a look, and most pods have not changed."""
    return census.Census(None, "raftsafe", None)._parse_pod(msgspec.json.decode(pod))


class Cluster(World):
    """It has the secrets NAME and OTHER, with the value OLD."""

    def __init__(self, level: int = NEWEST, grants: tuple[str, ...] = ("shop/*", "guest/*")) -> None:
        super().__init__(level)
        self.grants = grants
        self.apps: list[App] = []
        self.uids = itertools.count()
        self.is_old_key_revoked = False
        self.api_is_up = self.control_is_up = self.controllers_are_up = self.restarts_allowed = True
        self.requests = 0
        self.extra_failover_seconds = 0.0
        self.admits_before_upgrade: Callable[[Pod], bool] | None = None
        """While this is set, no driver runs, and it says which pods get the version on trial."""
        self.began = self.now
        self._turns = itertools.count()
        self.committers: dict[str, Committer] = {}
        self.drivers = {name: self._driver(name) for name in NODES}
        for name in (NAME, OTHER):
            self.put(OLD, name, canary=False)
        self.now += FIRST_REPORT_DELAY_SECONDS

    def add(self, *arguments: Any, **settings: Any) -> App:
        """Create an App, and let its pods start and run for a while."""
        app = App(self, *arguments, **settings)
        for _ in range(100):
            self.step()
            if app.is_rolled_out:
                break
        self.step(30)
        app.fewest_ready = len(app.ready)
        return app

    @property
    def pods(self) -> list[Pod]:
        return [pod for app in self.apps for pod in app.listed]

    # -- what users do --

    def put(self, value: str | dict[str, str], name: str = NAME, canary: bool = True, **more: Any) -> None:
        fields = content({"value": value} if isinstance(value, str) else value)
        more = {"grants": self.grants, "write_id": self.token(8), **fields, **more}
        answer = self.do(commands.Put, name=name, canary=canary, **more)
        assert answer["ok"], answer
        self.began = self.now

    def promote(self, name: str = NAME) -> None:
        record = self.secret(name)
        verdict = findings.on_promotion(record.trying, by="me")
        assert self.apply(proposing.settlement(record, verdict, self.origin(), self.store.level))["ok"]

    def resume(self, name: str = NAME, **more: Any) -> None:
        assert self.do(commands.Resume, name=name, **more)["ok"]

    def undo(self, name: str = NAME) -> None:
        assert self.do(commands.Undo, name=name)["ok"]

    def confirm_as_applier(self) -> None:
        record = self.record
        noted = {"index": record.index, "version": record.version, "outcome": "confirmed"}
        assert self.do(commands.NoteApplier, name=NAME, **noted)["ok"]

    # -- what users see --

    def plan(self, name: str = NAME) -> Plan:
        canary = self.secret(name).trying
        return (canary and canary.plan) or Plan()

    def verdict(self, name: str = NAME) -> Verdict | None:
        found = verdict_lookup.latest(self.secret(name))
        return None if found is None else found[1]

    def outcome(self, name: str = NAME) -> str:
        """Return passed, untried, undone, blocked or running."""
        if self.secret(name).trying:
            return "blocked" if self.plan(name).is_blocked else "running"
        return type(self.verdict(name)).__name__.lower()

    def why(self, name: str = NAME) -> str:
        return self.secret(name).canary.why

    def gaps(self, name: str = NAME) -> dict[str, Gap]:
        """Return the obstacles of a running canary, or the gaps of an ended one, by the workload's short name."""
        obstacles = [(each.workload, each.obstacle) for each in self.plan(name).participants if each.obstacle]
        return {key.rpartition("/")[2]: gap for key, gap in (*obstacles, *verdict_lookup.gaps(self.secret(name)))}

    def offered(self, name: str = NAME) -> list[str] | None:
        """Return the pods that a pause offers for a user's check, or None while the user has to wait."""
        pause = canary_views.pause(self.secret(name), self.wall_ms)
        return sorted(pause.pods) if pause and pause.complete else None

    @property
    def seconds(self) -> float:
        """The time since the last put."""
        return self.now - self.began

    # -- time --

    def step(self, seconds: float = STEP_SECONDS) -> None:
        self.now += seconds
        is_announced = any(any(parts.values()) for parts in self.announcements.values())
        if (self.store.canaries() or is_announced) and not self.admits_before_upgrade:
            asyncio.run(self._step_drivers())
        if self.api_is_up and self.control_is_up and self.restarts_allowed and not self.admits_before_upgrade:
            control.reconcile(self)
        for app in self.apps:
            app.run_pods()
            if self.api_is_up and self.controllers_are_up:
                app.reconcile()

    def run(self, seconds: float) -> None:
        for _ in range(int(seconds // STEP_SECONDS)):
            self.step()

    def wait_long(self) -> None:
        for _ in range(LONGER_THAN_ANY_LIMIT // 20):
            self.step(20)

    def until(self, condition: Callable[[], Any], seconds: float = 400) -> None:
        deadline = self.now + seconds
        while not condition():
            assert self.now < deadline, f"{self.pods} {self.plan()} {self.verdict()}"
            self.step()

    def finish(self, name: str = NAME) -> str:
        """Run until a canary ends or is blocked, and return its outcome."""
        began = self.now
        while self.outcome(name) == "blocked" and self.now <= began + MAX_PAUSE_SECONDS:
            self.step()
        while self.outcome(name) == "running" and self.now < began + LONGER_THAN_ANY_LIMIT:
            self.step(STEP_SECONDS if self.now < began + 200 else 3 * STEP_SECONDS)
        return self.outcome(name)

    async def _step_drivers(self) -> None:
        for name, driver in self.drivers.items():
            if name not in self.gone | self.stale:
                await driver.step()
        await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()}, return_exceptions=True)
        # A driver only logs its own errors.
        errors = [pace.error for pace in self.drivers[self.leader]._paces.values() if pace.error]
        assert all(error.startswith("the API server does not list") for error in errors), errors

    # -- the store's nodes --

    def store_node(self) -> str:
        serving = [name for name in NODES if name not in self.gone | self.stale]
        return serving[next(self._turns) % len(serving)]

    def change_leader(self) -> None:
        """The new leader knows nothing of the canaries but what is stored."""
        following = NODES[NODES.index(self.leader) + 1 :] + NODES
        self.leader = next(name for name in following if name not in self.gone | self.stale)
        self.now -= FIRST_REPORT_DELAY_SECONDS  # its process is not new
        self.drivers[self.leader] = self._driver(self.leader)
        self.now += FIRST_REPORT_DELAY_SECONDS

    def restart_store(self) -> None:
        self.announcements.clear()
        self.drivers = {name: self._driver(name) for name in NODES}

    def lose(self, node: str) -> None:
        """Its pods go to the others."""
        self.gone.add(node)
        self.announcements.pop(node, None)
        if self.leader == node:
            self.change_leader()
        for pod in self.pods:
            pod.node = self.store_node() if pod.node == node else pod.node

    def hang_disk(self, node: str) -> None:
        """The node stays connected, but its reports do not follow the store."""
        self.stale.add(node)
        StalenessAnnouncer(Raft(self, node)).announce()

    def _driver(self, name: str) -> CanaryDriver:
        raft: Any = Raft(self, name)
        api: Any = SimpleNamespace(request=self._request, may_restart=self._may_restart)
        plaintext: Any = SimpleNamespace(open_value=open_value)
        self.committers[name] = Committer(raft, self.store, NodeAudit(name, self.clock))
        observer = PodObserver(api, "raftsafe", self.clock)
        observer._census._parse_pod = lambda listed: _parsed(msgspec.json.encode(listed))
        return CanaryDriver(
            raft,
            self.store,
            self.committers[name],
            self.clock,
            name,
            receipts=functools.partial(self._receipts, name),
            observer=observer,
            checker=TrialChecker(plaintext),
            extra_failover_seconds=lambda member: self.extra_failover_seconds,
        )

    async def _receipts(self, node: str, record: Record) -> list[Receipt]:
        pods = [pod for pod in self.pods if pod.node == node]
        receipts = (pod.stream.receipt(node) for pod in pods if pod.is_connected)
        exited = (pod.stream.receipt(node) for pod in pods if pod.has_exited_init)
        inits = [dataclasses.replace(each, mode="init", connected=False) for each in exited]
        return [receipt for receipt in receipts if concerns(record, receipt)] + inits

    # -- the API server --

    async def _request(self, method: str, path: str, most: int) -> tuple[int, dict[str, str], bytes]:
        self.requests += 1
        if not self.api_is_up:
            raise ApiUnavailable("it cannot be reached")
        namespace, plural, query = _LIST.fullmatch(path).groups()
        apps = [app for app in self.apps if namespace in (None, app.namespace)]
        if plural == "pods":
            items = [pod.document() for app in apps for pod in app.listed]
        else:
            name = parse_qs(query).get("fieldSelector", [""])[0].removeprefix("metadata.name=")
            items = [app.document() for app in apps if f"{app.kind.lower()}s" == plural and name in ("", app.name)]
        return 200, {}, msgspec.json.encode({"metadata": {}, "items": items})

    async def _may_restart(self, account_namespace: str, account: str, namespace: str) -> bool:
        return self.restarts_allowed and (account_namespace, account) == ("raftsafe", "safe-control")
