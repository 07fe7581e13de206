"""Keeps a canary's plan and verdict in the columns of a store that has not reached the level PLANS yet.

That lasts for six hours after an upgrade, in which the store can still be rolled back. So these columns also say in the
earlier terms which pods have the version (proposing.py). The plan itself is packed into the workloads' names of further
first pods, which the last release neither waits for nor shows. The proofs of a pass are entries of `Record.skipped`.
"""

import base64
import functools
import itertools
import re
import zlib
from collections.abc import Iterable
from typing import Final

import msgspec

from raftsafe.model.canaries import Cause, Evidence, Gap
from raftsafe.node.store.plan import Plan
from raftsafe.node.store.verdict import MAX_GAPS, Gaps, Passed, Proof, Undone, Untried

_PLAN: Final = "plan:"
_CHUNK_CHARACTERS: Final = 390
_PROVED: Final = "proved:"
_BLAMED_POD: Final = re.compile(r"([a-z0-9-]+/\S*?)(?:[:,] | \(| has not (?:said|reported))")
"""Matches the pod with which the stored reason for an undo begins."""

Skipped = tuple[tuple[str, str], ...]


def pack_plan(plan: Plan) -> tuple[str, ...]:
    text = base64.b64encode(zlib.compress(msgspec.msgpack.encode(plan))).decode()
    return tuple(_PLAN + "".join(chunk) for chunk in itertools.batched(text, _CHUNK_CHARACTERS, strict=False))


@functools.lru_cache(maxsize=256)  # delivery needs it for each pod
def unpack_plan(workloads: tuple[str, ...]) -> Plan | None:
    """Return the plan that is packed among the names of a canary's workloads, if any."""
    text = "".join(name.removeprefix(_PLAN) for name in workloads if name.startswith(_PLAN))
    if not text:
        return None
    return msgspec.msgpack.decode(zlib.decompress(base64.b64decode(text)), type=Plan)


def as_skipped(verdict: Passed | Untried) -> Skipped:
    proofs = verdict.proofs if isinstance(verdict, Passed) else ()
    proved = ((proof.workload, _PROVED + proof.evidence) for proof in proofs)
    return (*proved, *((workload, gap.value) for workload, gap in verdict.gaps))


def proofs_in(skipped: Iterable[tuple[str, str]]) -> tuple[Proof, ...]:
    proved = (entry for entry in skipped if entry[1].startswith(_PROVED))
    return tuple(Proof(workload, "", Evidence(reason.removeprefix(_PROVED))) for workload, reason in proved)


def gaps_in(skipped: Iterable[tuple[str, str]]) -> Gaps:
    gaps = ((workload, _gap(reason)) for workload, reason in skipped if not reason.startswith(_PROVED))
    return tuple(itertools.islice(gaps, MAX_GAPS))


def _gap(reason: str) -> Gap:
    """Translate a stored reason. Those without a Gap of their name describe a rollout that did not end."""
    if reason in Gap:
        return Gap(reason)
    return Gap.UNHEALTHY if reason == "check_fails" else Gap.STALLED


def undone_for(why: str) -> Undone:
    """Return the verdict of an undo of which only the sentence is stored. Its pod decides who may read that."""
    blamed = _BLAMED_POD.match(why)
    return Undone(Cause.UNKNOWN, pod=blamed[1] if blamed else "", detail=why)
