"""Asks the store what a restart needs to know about the versions of secrets. Every method may raise ClientError.

While `secret.applying` is set, only the applier gets the newest version, and applications get the version
`applying.released`.
"""

import contextlib
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from raftsafe.client.errors import ClientError
from raftsafe.control.controller.restarting.pauses import MAX_PAUSE_SECONDS
from raftsafe.control.controller.store import Store
from raftsafe.model.api import routes
from raftsafe.model.api.answers import Canary, Secret, Sidecar, Version

NEVER_PASSED: Final = ("undone", "superseded")
"""The marks of a version whose canary ended without passing."""


class Versions:
    """Caches the store's responses for one reconciliation. Call `refresh` at the start of each."""

    def __init__(self, store: Store) -> None:
        self._store = store
        # By name: each secret that has been read (None if it does not exist), and its history.
        self._secrets: dict[str, Secret | None] = {}
        self._histories: dict[str, Sequence[Version]] = {}
        self._ended: dict[str, set[int]] = {}  # secret -> the versions in use whose login has ended
        self._ending: dict[str, int] = {}  # secret -> the version with which its canary or rotation ends
        self.running: dict[str, Canary] = {}
        """The running canaries by secret. There are none if listing them is forbidden."""

    @property
    def waiting(self) -> set[str]:
        """The secrets whose canary waits for a user. Meanwhile, a new pod starts with the previous version."""
        return {name for name, canary in self.running.items() if canary.is_paused or canary.is_blocked}

    def refresh(self) -> None:
        """Forget the store's responses, and read the canaries."""
        self._secrets = {}
        self._histories = {}
        self._ended = {}
        try:
            self.note_canaries(self._store.canaries())
        except ClientError as error:
            if error.code != "forbidden":
                raise
            self.note_canaries({})

    def note_canaries(self, canaries: Mapping[str, Canary]) -> None:
        """Take note of all canaries. A short one can begin and end between two reconciliations."""
        self.running = {name: canary for name, canary in canaries.items() if canary.state == "running"}
        self._ending |= {name: canary.version for name, canary in self.running.items()}

    def is_settled(self, name: str, version: int, account: str) -> bool:
        """Return whether a new pod of a service account would get `version`, and keep it.

        Only then do the receipts of pods with that version show that a new pod starts."""
        secret = self._secret(name)
        if secret is None:
            return True
        if secret.deleted:
            return False
        if secret.applying and secret.applier == account:
            # The applier gets the newest version. Outside a canary, it keeps the previous one if that is not released
            # yet.
            return secret.version <= version or _before_trial(secret) == version > secret.applying.released
        if secret.applying and secret.applying.released < secret.version:
            # Applications get the released version until the applier is done.
            return secret.applying.released <= version
        return _before_trial(secret) is None and secret.version <= version

    def is_paced(self, name: str, version: int, account: str) -> bool:
        """Return whether a version is one step of a change that continues only when the pods have it.

        Such a change is a canary, a rotation, or a change that waits for `account` as its applier. A restart for it may
        skip the usual pause between restarts.
        """
        secret = self._secret(name)
        if secret is None:
            return False
        step = secret.rotation.step if secret.rotation else "idle"
        # In this step the old value is still kept. The next version drops it, and so ends the rotation.
        if step == "previous":
            self._ending[name] = version + 1
        is_applying = bool(secret.applying) and secret.applier == account
        return step != "idle" or is_applying or self._ending.get(name) == version

    def paced_in(self, receipt: Sidecar) -> set[tuple[str, int]]:
        """Return the paced versions that a pod has in its files, and that its application has not started with."""
        account = f"{receipt.namespace}/{receipt.serviceaccount}"
        changed = ((name, receipt.placed.get(name, 0)) for name, _ in _started(receipt))
        return {(name, version) for name, version in changed if self.is_paced(name, version, account)}

    def rotated_in(self, receipt: Sidecar) -> set[tuple[str, int]]:
        """Return the secrets that were rotated in one step since a pod's application started, with the versions in the
        pod's files. The old value may have leaked, and other pods reject it, so a restart may skip the pause.
        """
        started = _started(receipt)
        return {(name, receipt.placed.get(name, 0)) for name, version in started if version < self._rotated_at(name)}

    def rolled_back_in(self, receipts: Iterable[Sidecar]) -> set[tuple[str, int]]:
        """Return the rollbacks that pods have in their files, and that their applications have not started with."""
        return {
            (name, entry.version)
            for receipt in receipts
            for name, started in _started(receipt)
            for entry in self._history(name)
            if entry.restores and started < entry.version <= receipt.placed.get(name, 0)
        }

    def written_without_canary_in(self, receipts: Iterable[Sidecar]) -> set[tuple[str, int]]:
        """Return the writes with `--no-canary` that pods have in their files, and have not started with."""
        return {
            (name, secret.version)
            for receipt in receipts
            for name, started in _started(receipt)
            if (secret := self._secret(name)) is not None and secret.no_canary
            if started < secret.version <= receipt.placed.get(name, 0)
        }

    def rejected_in(self, receipt: Sidecar) -> set[tuple[str, int]]:
        """Return the secrets and versions that a pod's application started with, and that never passed their canary."""
        started = (receipt.started or {}).items()
        return {(name, version) for name, version in started if version and version in self._rejected_versions(name)}

    def ended_in(self, receipt: Sidecar) -> set[tuple[str, int]]:
        """Return the secrets whose login has ended for a pod's application, with the versions in the pod's files."""
        account = f"{receipt.namespace}/{receipt.serviceaccount}"
        return {
            (name, receipt.placed[name])
            for name, version in _started(receipt)
            if name in receipt.placed and version in self._ended_versions(name, account)
        }

    def is_deleted(self, name: str) -> bool:
        secret = self._secret(name)
        return secret is not None and secret.deleted

    def stranded(self, receipts: Iterable[Sidecar]) -> list[Sidecar]:
        """Return the receipts of classic pods whose init container wrote a version that never passed, with `started`.

        An init container of the application may be failing with it. The sidecar then never starts to replace it.
        """
        exited = (each for each in receipts if each.mode == "init" and each.tries_at_startup and not each.connected)
        return list(filter(self.rejected_in, (replace(each, started=each.placed) for each in exited)))

    def _secret(self, name: str) -> Secret | None:
        """Return the secret's metadata, or None if it does not exist."""
        if name not in self._secrets:
            try:
                self._secrets[name] = self._store.get(routes.GET_SECRET, name)
            except ClientError as error:
                if error.code != "not_found":
                    raise
                self._secrets[name] = None
        return self._secrets[name]

    def _ended_versions(self, name: str, account: str) -> set[int]:
        """Return the versions whose login has ended for the applications of a service account."""
        secret = self._secret(name)
        if secret is None or secret.deleted or secret.applier == account or not (secret.applier or secret.overlap):
            return set()
        if name not in self._ended:
            self._ended[name] = set()
            with contextlib.suppress(ClientError):  # restarts for other causes must not depend on this request
                pods = self._store.rollout(name).pods
                self._ended[name] = {pod.in_use for pod in pods if pod.login_ended and pod.in_use}
        return self._ended[name]

    def _rejected_versions(self, name: str) -> set[int]:
        """Return the secret's versions whose canary ended without passing."""
        return {entry.version for entry in self._history(name) if entry.mark in NEVER_PASSED}

    def _rotated_at(self, name: str) -> int:
        """Return the version that last rotated a secret without applier or overlap, or 0.

        A schedule that is faster than the longest pause does not count, because the pause exists to limit it.
        """
        secret = self._secret(name)
        if secret is None or not secret.rotation or secret.applier or secret.overlap:
            return 0
        if 0 < secret.period_ms < MAX_PAUSE_SECONDS * 1000:
            return 0
        rotated_ms = secret.rotation.rotated_ms
        return min((entry.version for entry in self._history(name) if entry.created_ms == rotated_ms), default=0)

    def _history(self, name: str) -> Sequence[Version]:
        if name not in self._histories:
            self._histories[name] = () if self._secret(name) is None else self._store.get(routes.HISTORY, name).versions
        return self._histories[name]


def _started(receipt: Sidecar) -> list[tuple[str, int]]:
    """Return the secrets that have changed since the application started, with the versions in use."""
    return list((receipt.started or {}).items())


def _before_trial(secret: Secret) -> int | None:
    """Return the version that pods outside the running canary get, or None if no canary is running."""
    return secret.canary.before if secret.canary is not None and secret.canary.state == "running" else None
