"""A store, a database, its applier and applications. `settle` lets them act, and checks the logins after each act."""

import asyncio
import copy
import dataclasses
from typing import NamedTuple

from raftsafe.applier.mysql_slots import two_of
from raftsafe.node.delivery.actions import Send

from ....fakes.plans import plan_of
from ..world import APPLIER
from . import terminal
from .ledger import Ledger, Logins
from .member import Clock, Member
from .pods import JOB, SLOTS, WEB, Fields, Login, Pod, Stream, login_of, logins_in

PASS_SECONDS, QUIET_PASSES, MAX_PASSES = 6, 3, 60
"""The leader needs three passes to track a version, list its pods, and decide."""


class Backup(NamedTuple):
    file: bytes
    snapshot: list[bytes]
    """The disk of a member that has been cut off since then."""
    ledger: Ledger
    served: Fields
    """What a new pod got, or had got before the release of a canary."""
    logins: Logins
    """Those in the newest version, and in the files of connected pods."""
    shape: int


@dataclasses.dataclass
class Outside:
    """Everything except the store."""

    clock: Clock = dataclasses.field(default_factory=Clock)
    ledger: Ledger = dataclasses.field(default_factory=Ledger)
    pods: dict[str, Pod] = dataclasses.field(default_factory=dict)
    accepted: Logins = frozenset()
    """The database."""
    applier_confirms: bool = True
    """Otherwise it changes the database and then reports a failure, as when one of two servers is down."""
    holds_two: bool = False
    """The database has room for two logins, as MySQL has for one user."""
    job: Pod = dataclasses.field(default_factory=lambda: Pod(JOB, 0))
    """A pod that started after the last event."""
    offered: Logins = frozenset()
    """The logins that applications were last seen to get."""
    backup: Backup | None = None

    def copy(self) -> Outside:
        pods = {name: copy.copy(pod) for name, pod in self.pods.items()}
        return dataclasses.replace(self, clock=copy.copy(self.clock), ledger=copy.copy(self.ledger), pods=pods)


Saved = tuple[list[bytes], Outside]


def is_refused(login: Login) -> bool:
    """The database's password policy."""
    return len(login.password) < 16


class World:
    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop, self.outside = loop, Outside()
        self.violations: set[str] = set()
        self.transcript: list[str] = []
        self.start_member(None)

    @property
    def ledger(self) -> Ledger:
        return self.outside.ledger

    @property
    def pods(self) -> dict[str, Pod]:
        return self.outside.pods

    @property
    def applications(self) -> list[Pod]:
        return [pod for pod in self.pods.values() if pod.name != APPLIER]

    @property
    def connected(self) -> list[Pod]:
        return [*(pod for pod in self.applications if pod.is_online), self.outside.job]

    def require(self, condition: object, violation: str) -> None:
        if not condition:
            self.violations.add(violation)

    def describe(self) -> str:
        """Show the start of each password in the database and in the pods."""

        def short(logins) -> str:
            return " ".join(login.password[:4].decode() for login in logins if login) or "-"

        lines = [f"  the database accepts {short(sorted(self.outside.accepted))}"]
        for pod in (*self.pods.values(), self.outside.job):
            files = short(login_of(pod.files, slot) for slot in SLOTS)
            lines.append(f"  {pod.name} has version {pod.version} ({files}), and uses {short([pod.loaded])}")
        return "\n".join([*lines, *(f"  VIOLATION: {violation}" for violation in sorted(self.violations))])

    def save(self) -> Saved:
        return list(self.member.store.capture()), self.outside.copy()

    def load(self, saved: Saved) -> None:
        """Go back to a saved state. The leader is new, so nothing can depend on what only its memory had."""
        snapshot, outside = saved
        self.outside = outside.copy()
        self.transcript.clear()
        self.start_member(snapshot)

    def start_member(self, snapshot: list[bytes] | None, *, stale: bool = False) -> None:
        self.member = Member(self.outside.clock, lambda: [pod.manifest() for pod in self.pods.values()], snapshot)
        self.member.hub.set_stale(stale)
        self._streams: dict[str, Stream] = {}

    def safe(self, line: str, stdin: bytes = b"") -> terminal.Printed:
        printed = terminal.safe(self.loop, self.member, line, stdin)
        self.transcript.append(f"$ safe {line}\n{printed.text}(exit code {printed.code})")
        return printed

    def start_pod(self, name: str) -> None:
        self.end_pod(name)
        self.pods[name] = Pod(name, self.outside.clock.wall_ms())

    def end_pod(self, name: str) -> None:
        self.pods.pop(name, None)
        self.disconnect(name, left=True)

    def disconnect(self, name: str, *, left: bool = False) -> None:
        if stream := self._streams.pop(name, None):
            stream.close(left=left)

    def settle(self) -> None:
        """Run until nothing more happens without an event, and then find out what a new pod gets."""
        self.loop.run_until_complete(self._run_leader())
        outside, ledger = self.outside, self.ledger
        self.start_pod(JOB)
        self.deliver()
        outside.job = self.pods[JOB]
        self.end_pod(JOB)
        outside.offered = logins_in(*(pod.files for pod in self.connected)) or outside.offered
        ledger.known |= logins_in(*self.member.versions().values())
        ledger.retired |= ledger.used - outside.accepted - outside.offered
        if ledger.is_withdrawn:
            ledger.withdraw()
        if not ledger.is_granted:
            ledger.give_up(ledger.known)

    async def _run_leader(self) -> None:
        member, quiet = self.member, 0
        for _ in range(MAX_PASSES):
            if not quiet:
                self.deliver()
            index, record = member.store.index, member.record
            self.outside.clock.seconds += PASS_SECONDS
            if record and record.trying and record.trying.plan is None and WEB in self._streams:
                await member.canaries.commit(plan_of(self.pods[WEB].as_first_pod()))
            await member.lead()
            quiet = quiet + 1 if member.store.index == index and not member.hub.busy else 0
            if quiet == QUIET_PASSES or (quiet and not member.is_tracking):
                return
        self.violations.add("the store never stops writing")

    def deliver(self, only: str = "") -> None:
        """Write the pods' files. Logins are checked as if the applier acted first, and as if it acted last."""
        for name, pod in self.pods.items():
            if name in self._streams and self._streams[name].store != self.member.keyring.store:
                self.disconnect(name)
            if pod.is_online and name not in self._streams and only in ("", name):
                self._streams[name] = Stream(self.member, pod)
        while written := self._write_files():
            if not self.ledger.has_applier:
                self._apply_by_hand()
            self._check_logins()
            if applier := written.pop(APPLIER, None):
                applier.send_receipt(self._apply(applier.pod))
                self._check_logins()
            for stream in written.values():
                stream.pod.load()
                self.ledger.used |= {stream.pod.loaded} & self.outside.accepted
                stream.send_receipt()

    def _write_files(self) -> dict[str, Stream]:
        hub, now_ms, written = self.member.hub, self.outside.clock.wall_ms(), {}
        streams = {stream.id: stream for stream in self._streams.values()}
        hub.collect_changes()
        hub.tick(now_ms)
        while hub.busy:
            for send in (action for action in hub.work(now_ms) if isinstance(action, Send)):
                stream = streams[send.subscriber]
                before = stream.pod.files
                if stream.receive(send.frame):
                    written[stream.pod.name] = stream
                    if stream.pod.name != APPLIER and stream.pod.files is not before:
                        self._check_delivery(before, stream.pod.files)
        return written

    def _apply(self, applier: Pod) -> int:
        """Do what `safe-applier` does, and return the status of its response."""
        ledger, logins, accepted = self.ledger, logins_in(applier.files), self.outside.accepted
        if not ledger.has_applier or not logins:
            return 204
        has_room = not self.outside.holds_two or len(logins) <= 2
        if not has_room:
            slots = [login_of(applier.files, slot) for slot in (".previous", "", ".next")]
            logins = frozenset(two_of(slots, accepted, ()))
        if any(map(is_refused, logins - accepted)):
            return 503
        dead = ledger.retired | ledger.leaked | ledger.withdrawn
        self.require(not (logins - accepted) & dead, "the database accepts a retired, leaked or expired login again")
        self.outside.accepted = logins
        ledger.forced &= not (applier.version and has_room)
        return 503 if not self.outside.applier_confirms else 204 if has_room else 425

    def _apply_by_hand(self) -> None:
        """Without an applier, the user keeps the database in step with what the store delivers."""
        delivered = logins_in(*(pod.files for pod in self.applications if pod.is_online))
        record, versions = self.member.record, self.member.versions()
        if record and record.trying:
            delivered |= logins_in(versions[record.version], versions.get(record.trying.before, {}))
        released = delivered | logins_in(versions[record.version] if record else {})  # it may be for a later date
        if self.outside.holds_two and len(released) > 2:
            self.ledger.forced = True  # the user has released more logins than the database can hold
            # As after --force, an applier's return ends the spare login, to make room for the current one.
            self.ledger.give_up(frozenset({login_of(versions[record.version], ".next")} if record else ()))
        elif delivered:
            self.outside.accepted = delivered
        self.ledger.give_up(self.ledger.known - self.outside.accepted)

    def _check_logins(self) -> None:
        """A container can restart at any time, so the login in a pod's files must work as well as the loaded one."""
        needed = {login for pod in self.applications for login in (pod.loaded, login_of(pod.files)) if login}
        rejected = needed - self.outside.accepted if self.ledger.has_applier else set()
        self.require(self.ledger.forced or rejected <= self.ledger.given_up, "an application is locked out")
        self.require(not rejected & self.ledger.untold, "safe does not warn that logins will fail")

    def _check_delivery(self, before: Fields, files: Fields) -> None:
        ledger, logins = self.ledger, logins_in(files)
        may_lose = ledger.may_be_withdrawn or not ledger.is_granted or login_of(before) in ledger.withdrawn
        self.require(files or may_lose, "a running pod loses its file")
        self.require(not logins & ledger.withdrawn, "an expired or deleted login is delivered again")
        returned = (logins - self.outside.offered) & (ledger.retired | ledger.leaked)
        self.require(not returned, "a retired or leaked login is delivered again")
