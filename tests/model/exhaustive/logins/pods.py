"""Pods: the sidecar's real inventory on a stream from the hub, and an application that logs in with what it loaded."""

import dataclasses
from collections.abc import Mapping
from typing import NamedTuple

from raftsafe.dev import reviews
from raftsafe.model.canaries import Step, Way
from raftsafe.node.delivery.subscription import Subscription
from raftsafe.node.store.plan import Participant
from raftsafe.sidecar.files import in_use
from raftsafe.sidecar.files.inventory import Inventory, SavedState
from raftsafe.sidecar.files.manifest import Manifest, SecretEntry
from raftsafe.sidecar.settings.environment import Settings
from raftsafe.sidecar.settings.render_rules import parse_env
from raftsafe.sidecar.wire import frames
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire.protocol import VERSIONS
from raftsafe.terminal import output

from ....fakes.plans import first_pod
from ..world import APPLICATION, APPLIER, NAME
from .member import Member

WEB, WORKER, JOB = "web", "worker", "job"
"""An application that reloads and is first in a canary, one that has variables, and one that starts and ends."""
WORKER_ENV = f"{NAME}:user, {NAME}:password"
WORKER_SETTINGS = Settings("run", "/files", secrets=(NAME,), render=tuple(parse_env(WORKER_ENV).values()))
RELOADS = {"SAFE_NOTIFY": "http POST /", "SAFE_VERIFY": "http GET /"}
SLOTS = ("", ".previous", ".next")
Fields = Mapping[str, bytes]


class Login(NamedTuple):
    user: bytes
    password: bytes


def login_of(fields: Fields, slot: str = "") -> Login | None:
    if "password" + slot not in fields:
        return None
    return Login(fields.get("user" + slot, fields["user"]), fields["password" + slot])


def logins_in(*versions: Fields) -> frozenset[Login]:
    return frozenset(login for fields in versions for slot in SLOTS if (login := login_of(fields, slot)))


def _manifest_of(volume: SavedState) -> Manifest:
    secrets = {name: SecretEntry(version, "", ()) for name, version in volume.held.items()}
    return Manifest(secrets=secrets, store=volume.store, former=volume.former)


def _worker_needs_restart(old: Fields, new: Fields) -> bool:
    changed_files = [] if login_of(old) == login_of(new) else [rule.path for rule in WORKER_SETTINGS.render]
    return in_use.needs_restart(WORKER_SETTINGS, NAME, old, new, "shop", changed_files)


@dataclasses.dataclass
class Pod:
    name: str
    created_ms: int
    volume: SavedState = dataclasses.field(default_factory=SavedState)
    files: Fields = dataclasses.field(default_factory=dict)
    loaded: Login | None = None
    started: Mapping[str, int] | None = dataclasses.field(default_factory=dict)
    """As in a receipt: the version at startup once the worker needs a restart, or None if that is unknown."""
    is_online: bool = True

    @property
    def account(self) -> str:
        return APPLIER if self.name == APPLIER else APPLICATION

    @property
    def uid(self) -> str:
        return f"{self.name}-{self.created_ms}"

    @property
    def version(self) -> int:
        """The version in its files, or 0 if it has none or has kept them from a lost store."""
        return 0 if self.volume.former else self.volume.held.get(NAME, 0)

    def as_first_pod(self) -> Participant:
        way = Way.RESTART if self.name == WORKER else Way.RELOAD
        return first_pod(f"shop/{self.name}", uid=self.uid, account=f"shop/{self.account}", way=way, step=Step.WATCHED)

    def manifest(self) -> dict:
        uses = {"SAFE_ENV": WORKER_ENV} if self.name == WORKER else RELOADS
        pod = reviews.pod("shop", self.account, self.name, "", {"SAFE_TARGET": "/files", "SAFE_SECRETS": NAME, **uses})
        pod["metadata"]["creationTimestamp"] = output.when(self.created_ms)
        return pod

    def write(self, files: Fields, volume: SavedState) -> None:
        if self.name == WORKER and self.loaded:
            before = dataclasses.replace(_manifest_of(self.volume), complete=True, started=self.started)
            changed = [NAME] if files != self.files and _worker_needs_restart(self.files, files) else []
            self.started = in_use.next_started_versions(before, _manifest_of(volume), changed)
        self.files, self.volume = files, volume

    def load(self) -> None:
        if self.name != WORKER or self.loaded is None:
            self.loaded = login_of(self.files) or self.loaded


class Stream:
    def __init__(self, member: Member, pod: Pod) -> None:
        self.pod, self._member, self.store = pod, member, member.keyring.store
        self._inventory = inventory = Inventory((NAME,), pod.volume)
        have, former, check = inventory.start_stream_with_hello(), tuple(inventory.former), member.hello_check
        hello = m.Hello(
            VERSIONS, "token", pod.name, "1", "", inventory.index, have, store=inventory.store, former=former
        )
        welcome, is_foreign = check.welcome(hello, VERSIONS[-1], member.hub.stale), check.is_from_other_store(hello)
        inventory.record_welcome(welcome.store, welcome.heir)
        subscription = Subscription(
            "shop",
            pod.account,
            pod.name,
            hello.instance,
            have={} if is_foreign else have,
            want=frozenset({NAME}),
            pinned=frozenset({NAME} if pod.name == WORKER else ()),
            resumed=not is_foreign and hello.index > 0,
            former=tuple(have) if is_foreign else (),
            kept=check.kept_secrets(hello),
            inherited=check.inherited_secrets(hello),
            removed={} if is_foreign else inventory.removed_versions(have),
            pod_uid=pod.uid,
            tries_at_startup=pod.name == WORKER,
            is_new=not hello.index,
            notify_kind="restart" if pod.name == WORKER else "http",
            verifies=pod.name != WORKER,
        )
        self.id, _ = member.hub.subscribe(subscription, member.clock.wall_ms())

    def receive(self, frame: bytes) -> bool:
        """Handle one frame, and return whether the files were written."""
        kind, body = frames.decode(frame[frames.HEADER :])
        message, inventory = m.FROM_NODE[kind].from_body(body), self._inventory
        match message:
            case m.Secret():
                inventory.stage_secret(message)
            case m.Gone():
                inventory.stage_removal(message)
            case m.Denied():
                inventory.record_denial(message)
            case m.Sync():
                inventory.commit(message)
                self._write()
        return isinstance(message, m.Sync)

    def _write(self) -> None:
        update, files = self._inventory.update(), self.pod.files
        self._inventory.record_written(update)
        if NAME in update.changes:
            files = update.changes[NAME].fields if update.changes[NAME] else {}
        held = dict(self._inventory.held)
        self.pod.write(
            files, SavedState(held, update.floors, update.index, update.complete, update.store, update.former)
        )

    def send_receipt(self, status: int = 204) -> None:
        index, now_ms = self._inventory.written_index, self._member.clock.wall_ms()
        started = self.pod.started if self.pod.name == WORKER else None
        report = m.Report(
            told=index, unwell="" if status == 204 else f"POST /: the answer was {status}", started=started
        )
        receipt = m.Receipt(index, self._inventory.current_store_versions(), "", now_ms, report)
        self._member.hub.record_receipt(self.id, receipt, now_ms)

    def close(self, *, left: bool = False) -> None:
        self._member.hub.unsubscribe(self.id, self._member.clock.wall_ms(), left)
