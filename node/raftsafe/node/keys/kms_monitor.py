"""Tests this node's KMS plugin, and exchanges the results with the other members.

A *probe* is a random key that one node's plugin has wrapped. The other nodes try to decrypt it, and announce the result
as their *verdict*. kms_plan.py decides what follows from the results.
"""

import asyncio
import contextlib
import hashlib
import logging
import math
from collections.abc import Mapping
from typing import Final

import msgspec
from msgspec.structs import replace

from raftsafe.model.errors import Rejected
from raftsafe.node.base.clock import Clock
from raftsafe.node.crypto.encrypted_identity import EncryptedIdentity, Label
from raftsafe.node.keys import kms, kms_plan
from raftsafe.node.keys.key_status import has_reached
from raftsafe.node.keys.kms import KmsError, Plugin, quoted
from raftsafe.node.keys.kms_plan import MemberReports, Objection, PluginReport, Probe
from raftsafe.node.raft.node import RaftNode

log = logging.getLogger("node.kms")

CHECK_INTERVAL_SECONDS: Final = 30.0
"""The interval between checks of a healthy plugin. A cloud KMS charges for each call."""


class KmsMonitor:
    """Makes this node's calls to the KMS plugin, and keeps the report about it up to date."""

    def __init__(self, plugin: Plugin, raft: RaftNode, clock: Clock, name: str) -> None:
        self._plugin = plugin
        self._raft = raft
        self._clock = clock
        self._name = name
        self.report = PluginReport()
        """What this node announces about its plugin."""
        self._next_check_at = -math.inf
        """When the next check is due, in monotonic seconds."""
        self._started = False
        """Whether `check` has run. Nothing is announced before that, because a node that fails to start also decrypts
        the identity, but has no peers.
        """

    async def check(self, stored: EncryptedIdentity | None) -> None:
        """Test the plugin if that is due or it was failing, test the other members' probes, and announce the results.

        `stored` is the identity that a starting pod would have to decrypt. It is decrypted too, because a plugin may
        report that it is healthy although the KMS key for it is gone.
        """
        self._started = True
        if self._clock.now() >= self._next_check_at or self.report.failure:
            self._next_check_at = self._clock.now() + CHECK_INTERVAL_SECONDS
            await self.test_plugin(new_probe=False)
            if stored is not None and not self.report.failure:
                with contextlib.suppress(KmsError):
                    await self.decrypt(stored)
        probes = self._member_probes()
        verdicts = await asyncio.gather(*map(self._verdict, probes))
        self._update_report(verdicts={probe.digest: verdict for probe, verdict in zip(probes, verdicts, strict=True)})
        self._announce()  # Repeat it for members that have connected since.

    async def test_plugin(self, *, new_probe: bool) -> None:
        """Check that the plugin is healthy and can decrypt what it encrypts, and record the result in the report.

        The probe is replaced if it is outdated, or if `new_probe` is set. That makes the other members test their
        plugins too.
        """
        try:
            key_id = await self._plugin.status()
            probe = self.report.probe
            # `_test_probe` returns the cause of a failure, so a probe that no longer decrypts is replaced too.
            if new_probe or probe is None or probe.key.key_id != key_id or await self._test_probe(probe):
                key, wrapped = await kms.new_key(self._plugin)
                if wrapped.key_id != key_id:
                    key_id = await self._plugin.status()  # Google's plugin reports the key of its previous call
                if wrapped.key_id != key_id:
                    used = quoted(wrapped.key_id)
                    raise KmsError(f"the KMS plugin reports key {quoted(key_id)}, but encrypts with {used}")
                self._update_report(probe=Probe(wrapped, _digest(key)), verdicts={})
            self._update_report(failure="")
        except KmsError as error:
            self._update_report(failure=error.message)

    async def decrypt(self, stored: EncryptedIdentity) -> dict[str, bytes]:
        """Decrypt the identity, and record in the report whether that worked. Raises KmsError."""
        try:
            files = await kms.decrypt(self._plugin, stored)
        except KmsError as error:
            self._next_check_at = -math.inf
            self._update_report(unreadable=error.message)
            raise
        self.mark_readable()
        return files

    async def encrypt(self, files: Mapping[str, bytes], label: Label) -> EncryptedIdentity:
        """Encrypt the identity. Raises KmsError, and then makes the next check due at once.

        It is also an error if the plugin used another KMS key than for the probe, because the other members have only
        shown that they can decrypt with that one.
        """
        probe = self.report.probe
        try:
            encrypted = await kms.encrypt(self._plugin, files, label)
            if probe is None or encrypted.key.key_id != probe.key.key_id:
                raise KmsError("the KMS plugin has a new key, which the nodes have not tested yet")
        except KmsError:
            self._next_check_at = -math.inf
            raise
        return encrypted

    def mark_readable(self) -> None:
        """Record that a starting pod could read the Secret."""
        self._update_report(unreadable="")

    # The other members.
    def member_reports(self) -> MemberReports:
        """Return the reports of the other connected members, by name."""
        connected = set(self._raft.status().connected) - {self._name}
        return {
            name: _decode_report(announced.get("kms"))
            for name, announced in self._raft.announcements().items()
            if name in connected
        }

    def objections(self) -> list[Objection]:
        return kms_plan.objections(self._name, self.report, self.member_reports())

    def require_working(self) -> None:
        """Raise Rejected if the identity cannot be encrypted, and waiting for the members' tests would not help."""
        if causes := [objection.reason for objection in self.objections() if not objection.pending]:
            message = f"the keys are unchanged, because the KMS is failing: {'; '.join(causes)}"
            raise Rejected(message, code="conflict", hint="try again when `safe doctor` shows that the KMS works")

    def may_repair(self) -> bool:
        return kms_plan.may_repair(self.report, self.member_reports())

    def should_rewrap(self, stored: EncryptedIdentity) -> bool:
        """Return whether to re-encrypt the stored identity, because all plugins have moved to another KMS key."""
        return kms_plan.should_rewrap(stored.key.key_id, self.report, self.member_reports(), self._raft.has_quorum)

    def member_has(self, revision: int) -> bool:
        """Return whether any member uses this revision of the identity, or a later one."""
        return any(has_reached(announced.get("keys"), revision) for announced in self._raft.announcements().values())

    def has_untested_probe(self) -> bool:
        """Return whether a member is waiting for this node to test its probe."""
        return any(probe.digest not in self.report.verdicts for probe in self._member_probes())

    def _member_probes(self) -> list[Probe]:
        """Return the probes of the other members whose plugins work."""
        return [
            report.probe for report in self.member_reports().values() if report and report.probe and not report.failure
        ]

    async def _verdict(self, probe: Probe) -> str:
        """Return why this node cannot decrypt a member's probe, or "" if it can. A success is not tested again."""
        if self.report.failure or self.report.verdicts.get(probe.digest) == "":
            return self.report.failure
        return await self._test_probe(probe)

    async def _test_probe(self, probe: Probe) -> str:
        """Have the plugin decrypt a probe, and return the cause of the failure as the report holds it ("" for none)."""
        try:
            same = _digest(await self._plugin.decrypt(probe.key)) == probe.digest
        except KmsError as error:
            return error.message
        return "" if same else "the KMS plugin returned different bytes"

    def _update_report(self, **changes: object) -> None:
        """Change fields of the report. If that makes a difference, log a failure or recovery, and announce the
        report.
        """
        before = self.report
        self.report = replace(self.report, **changes)
        if self.report == before:
            return
        if self.report.failure and self.report.failure != before.failure:
            log.error("%s", self.report.failure)
        elif before.failure and not self.report.failure:
            log.warning("the KMS plugin is working again")
        self._announce()

    def _announce(self) -> None:
        if self._started:
            self._raft.announce(kms=msgspec.msgpack.encode(self.report))


def _decode_report(announced: object) -> PluginReport | None:
    """Decode a member's announced report. Return None if it is missing or malformed."""
    try:
        return msgspec.msgpack.decode(announced, type=PluginReport) if isinstance(announced, bytes) else None
    except msgspec.DecodeError:
        return None


def _digest(key: bytes) -> str:
    return hashlib.sha256(key).hexdigest()
