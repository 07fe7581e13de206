"""Defines how a canary has ended. The verdict is stored with its version, as an array that begins with its kind."""

from typing import Annotated, Final, NamedTuple

from msgspec import Meta, Struct
from msgspec.structs import replace

from raftsafe.model.basic import Why
from raftsafe.model.canaries import Cause, Evidence, Gap, Waiver
from raftsafe.node.store.plan import PodName, WorkloadName

MAX_PROOFS: Final = 8
MAX_GAPS: Final = 56
"""With the proofs, these fit into `Record.skipped` (interim.py)."""

_User = Annotated[str, Meta(max_length=512)]
"""The actor of a command."""


class Proof(NamedTuple):
    """A first pod that has stayed healthy with the version."""

    workload: WorkloadName
    pod: PodName
    evidence: Evidence


Gaps = Annotated[tuple[tuple[WorkloadName, Gap], ...], Meta(max_length=MAX_GAPS)]
"""The workloads that have not fully tried the version, and the fields that none has read."""


class _Verdict(Struct, frozen=True, array_like=True, gc=False):
    """A verdict has no weight, because a canary must be able to end in a full store."""


class Passed(_Verdict, frozen=True, tag="passed"):
    proofs: Annotated[tuple[Proof, ...], Meta(max_length=MAX_PROOFS)]
    """The strongest first."""
    gaps: Gaps = ()

    def __post_init__(self) -> None:
        if not self.proofs or any(proof.evidence is Evidence.NONE for proof in self.proofs):
            raise ValueError("a pass needs proof")


class Untried(_Verdict, frozen=True, tag="untried"):
    """All pods get the version without proof."""

    waiver: Waiver
    by: _User = ""
    """The user who has promoted it, or ""."""
    gaps: Gaps = ()


class Undone(_Verdict, frozen=True, tag="undone"):
    cause: Cause
    pod: PodName = ""
    """The pod that has failed, if one has."""
    detail: Why = ""
    was_held: bool = False
    by: _User = ""
    """The user who has undone or replaced it, or ""."""
    partner: Annotated[str, Meta(max_length=320)] = ""
    """A secret that was written together with it, and may have caused the pod's failure instead."""


Verdict = Passed | Untried | Undone


def abridged(verdict: Verdict | None) -> Verdict | None:
    """Return what the history keeps of a verdict: enough to show its outcome, and that it had gaps."""
    if isinstance(verdict, Passed):
        return Passed(verdict.proofs[:1], verdict.gaps[:1])
    if isinstance(verdict, Untried):
        return replace(verdict, gaps=verdict.gaps[:1])
    return verdict
