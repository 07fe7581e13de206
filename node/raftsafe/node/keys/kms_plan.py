"""Decides whether a node rewrites the identity Secret, and whether it may use its KMS plugin for that. Pure.

Each node has its own plugin, and any of them may be misconfigured. So every node announces a *probe*, a random key that
its plugin has wrapped, and the other nodes report whether their plugins can decrypt it.
"""

import dataclasses
import enum
from collections.abc import Mapping
from typing import NamedTuple

from msgspec import Struct

from raftsafe.node.crypto.encrypted_identity import WrappedKey


class Probe(Struct, frozen=True):
    """A random key that encrypts nothing, wrapped by one node's plugin for the other nodes to test theirs."""

    key: WrappedKey
    digest: str
    """The SHA-256 of the plaintext key."""


class PluginReport(Struct, frozen=True):
    """What a node announces about its plugin."""

    probe: Probe | None = None
    failure: str = ""
    """Why the plugin does not work, or "" if it works."""
    unreadable: str = ""
    """Why the plugin cannot decrypt the stored identity, or "" if it can."""
    verdicts: dict[str, str] = {}
    """For the digest of each other member's probe, why the plugin cannot decrypt it, or "" if it can."""


class Objection(NamedTuple):
    """A reason not to encrypt the identity with this node's plugin."""

    reason: str
    pending: bool = False
    """Whether the objection may go away once the member has tested this node's probe."""


MemberReports = Mapping[str, PluginReport | None]
"""The reports of the other connected members, by name. None stands for a member that has announced no plugin."""


def objections(name: str, own: PluginReport, others: MemberReports) -> list[Objection]:
    """Return the reasons why some node might be unable to decrypt what this node's plugin encrypts.

    `name` and `own` are this node's name and report.
    """
    if own.failure or own.probe is None:
        return [Objection(f"{name}: {own.failure or 'the KMS plugin has not been checked yet'}", not own.failure)]
    reasons = []
    for other, report in sorted(others.items()):
        if report is None:
            reasons.append(Objection(f"{other} has not reported a KMS plugin", pending=True))
        elif report.failure:
            # The failure is final only once the member has seen this node's probe.
            reasons.append(Objection(f"{other}: {report.failure}", pending=own.probe.digest not in report.verdicts))
        elif (verdict := report.verdicts.get(own.probe.digest)) is None:
            reasons.append(Objection(f"{other} has not tested the plugin of {name} yet", pending=True))
        elif verdict:
            reasons.append(Objection(f"{other} cannot decrypt what the plugin of {name} encrypts: {verdict}"))
    return reasons


def may_repair(own: PluginReport, others: MemberReports) -> bool:
    """Return whether this node may replace an unusable Secret with one that its plugin encrypts.

    Members whose plugins fail, or cannot decrypt the present Secret either, are ignored: they have nothing to lose.
    """
    working = {
        name: report for name, report in others.items() if report is None or not (report.failure or report.unreadable)
    }
    return not objections("", own, working)


def should_rewrap(key_id: str, own: PluginReport, others: MemberReports, quorum: bool) -> bool:
    """Return whether to re-encrypt a working Secret, which is encrypted with the KMS key `key_id`.

    No plugin may still use that key. Otherwise the nodes would keep overwriting each other while a change of the
    plugin's configuration rolls out.
    """
    keys_in_use = {report.probe.key.key_id for report in (own, *others.values()) if report and report.probe}
    return quorum and key_id not in keys_in_use and not objections("", own, others)


class SecretContent(enum.Enum):
    """The content of the Secret, compared with the identity that this node uses."""

    SAME = enum.auto()
    UNREADABLE = enum.auto()
    """The same revision, but encrypted in a way that the KMS does not decrypt."""
    NEWER = enum.auto()
    """A later, encrypted revision that this node could not load."""
    OTHER = enum.auto()
    """Any other content, or no Secret at all."""


class SecretAction(enum.Enum):
    """What a node does about the Secret."""

    NOTHING = enum.auto()
    """The Secret is correct."""
    WAIT = enum.auto()
    """The Secret differs, but this node must not replace it now."""
    RESTORE = enum.auto()
    """Write the identity as it was last stored, which does not need the KMS."""
    ENCRYPT = enum.auto()
    """Encrypt the identity with a new key, and write the result."""


@dataclasses.dataclass(frozen=True)
class Observation:
    """The facts that `decide` needs."""

    content: SecretContent
    restorable: bool
    """Whether this node has the stored form of its identity. That is always true without a KMS."""
    behind: bool = False
    """Whether a later revision exists, possibly one that turned the KMS on."""
    may_repair: bool = False
    """The result of the function `may_repair`."""
    should_rewrap: bool = False
    """The result of the function `should_rewrap`."""


def decide(observation: Observation) -> SecretAction:
    """Return what to do about the Secret. A node that is behind never writes it."""
    if observation.content is SecretContent.SAME:
        return SecretAction.ENCRYPT if observation.should_rewrap and not observation.behind else SecretAction.NOTHING
    if observation.content is SecretContent.NEWER or observation.behind:
        return SecretAction.WAIT
    if observation.content is SecretContent.OTHER and observation.restorable:
        return SecretAction.RESTORE
    return SecretAction.ENCRYPT if observation.may_repair else SecretAction.WAIT
