"""Checks that a pod's secrets fit into its memory volume. Pure.

The volume holds each secret once, and what replaces a Secret's volume or a container's variables twice more.
"""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from raftsafe.cli.doctor.finding import Finding
from raftsafe.cli.doctor.moves import supply
from raftsafe.cli.doctor.moves.causes import about
from raftsafe.cli.doctor.moves.prediction import Workload
from raftsafe.cli.doctor.moves.scene import Scene
from raftsafe.control.injector.annotations import PREFIX, parse_bytes
from raftsafe.model import grants
from raftsafe.model.api.answers import Secret
from raftsafe.sidecar.settings.replacement import Replacement

_PAGE_BYTES: Final = 4096
"""A file takes whole pages, which are at least this large."""
_SIZE: Final = PREFIX + "size"


def too_small(scene: Scene, workloads: Sequence[Workload]) -> Iterator[Finding]:
    """Report a volume that cannot hold the secrets, or a new version of one beside the old."""
    for workload in workloads:
        if workload.options is None:
            continue
        sizes = [_bytes_of(secret, workload.plan) for secret in _delivered(scene, workload)]
        available = parse_bytes(workload.options.size)
        at_start = sum(sizes)
        at_change = at_start + (0 if workload.options.mode == "init" else max(sizes, default=0))
        if at_change <= available:
            continue
        is_full = at_start > available
        what = (
            f"{workload.at_annotation(_SIZE)}: its secrets need at least {(at_start if is_full else at_change) >> 10}Ki"
            f"{'' if is_full else ' while the largest one changes'}, but the memory volume has {available >> 10}Ki"
        )
        remedy = f"set the annotation {_SIZE} to {(at_change >> 20) + 2}Mi or more"
        yield about(workload.source, "secrets", "FAIL" if is_full else "warn", what, remedy, cause=remedy)


def _delivered(scene: Scene, workload: Workload) -> list[Secret]:
    options = workload.options
    named = supply.needs(workload)
    own = f"{workload.source.namespace}/"
    excluded = workload.plan.excluded(named) if workload.plan else ()
    return [
        secret
        for secret in scene.all_secrets()
        if (secret.name in named or (secret.name.startswith(own) and not (options and options.limits_secrets)))
        and secret.name not in excluded
        and grants.cover(secret.grants, workload.account)
    ]


def _bytes_of(secret: Secret, plan: Replacement | None) -> int:
    sizes = {field.name: field.size for field in secret.fields}
    total = _pages(sizes.values())
    for volume in plan.volumes.values() if plan else ():
        for source in (each for each in volume.sources if each.secret == secret.name):
            files = _selected(sizes, [item.key for item in source.items])
            total += sum(files) + _pages(files)
    for variables in plan.containers.values() if plan else ():
        for variable in (each for each in variables if each.secret == secret.name):
            total += 2 * sum(_selected(sizes, [variable.key] if variable.key else []))
    return total


def _selected(sizes: Mapping[str, int], keys: Sequence[str]) -> list[int]:
    """No keys stand for all."""
    return [sizes.get(key, 0) for key in keys or sizes]


def _pages(sizes: Iterable[int]) -> int:
    return sum(math.ceil(size / _PAGE_BYTES) * _PAGE_BYTES for size in sizes)
