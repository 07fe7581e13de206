"""Choose the pairs of a run, and their members and timing, from a seed.

An operation starts at least 5 s after a fault, unless `--delay` is set. A fault that strikes a second member in the
middle of an operation is not tested: it takes the majority of any three-member store.
"""

import dataclasses
import itertools
import random
from typing import Final

MEMBER_FAULTS: Final = ("machine-off", "zone-off", "hung-disk")
MEMBER_OPERATIONS: Final = ("update", "bad-image", "drain", "scale", "replace")
"""Operations that stop members."""
OTHER_OPERATIONS: Final = ("keys", "backup")
API_DOWN: Final = "api-down"
START_ORDER: Final = (MEMBER_FAULTS, MEMBER_OPERATIONS, OTHER_OPERATIONS, (API_DOWN,))
"""A member fault starts first: if it struck while an operation had another member down, no store of three could keep
its majority. The API server fails last, because no operation can start without it."""
NAMES: Final = tuple(itertools.chain(*START_ORDER))
MAY_SHARE_MEMBER: Final = ("drain", "replace")
"""Operations that an administrator might run on the affected member, or by mistake on another one."""

DELAYS_AFTER_FAULT: Final = (5, 20, 55)
"""Seconds. safe-control takes up to 10 to mark the member of a machine that is off, and Kubernetes about 50."""
DELAYS_AFTER_OPERATION: Final = (0, 3, 10)
DURATIONS: Final = (40, 70)
"""Seconds for which the faults last after the second activity has started."""


@dataclasses.dataclass(frozen=True)
class Pair:
    first: str
    second: str
    members: tuple[int, int]
    """The ordinal of the member that each activity aims at, if it aims at one."""
    delay: int
    """Seconds between the two starts."""
    duration: int
    """Seconds from the second start until faults end, a bad image is repaired and a drained node is uncordoned."""

    @property
    def name(self) -> str:
        return f"{self.first}+{self.second}"

    @property
    def has_two_member_faults(self) -> bool:
        return self.first in MEMBER_FAULTS and self.second in MEMBER_FAULTS

    @property
    def prevents_writes(self) -> bool:
        """Whether the faults alone take the majority or the API server, from the second start on."""
        return self.has_two_member_faults or self.second == API_DOWN


def plan(name: str, seed: int) -> Pair:
    """Plan the pair FIRST+SECOND. The same name and seed give the same plan, whatever else is in the run."""
    names = name.split("+")
    if len(names) != 2 or names[0] == names[1] or not set(names) <= set(NAMES):
        raise ValueError(f"{name} is not a pair: join two of {', '.join(NAMES)} with +")
    first, second = sorted(names, key=_start_rank)
    chance = random.Random(f"{seed} {first} {second}")
    member, other = chance.sample(range(3), 2)
    if second in MAY_SHARE_MEMBER and chance.random() < 0.5:
        other = member
    delay = chance.choice(DELAYS_AFTER_FAULT if first in MEMBER_FAULTS else DELAYS_AFTER_OPERATION)
    return Pair(first, second, (member, other), delay, chance.choice(DURATIONS))


def draw(seed: int, count: int) -> list[Pair]:
    """Draw up to `count` different pairs. The first six contain every activity."""
    chance = random.Random(seed)
    shuffled = chance.sample(NAMES, len(NAMES))
    covering = list(zip(shuffled[::2], [*shuffled[1::2], shuffled[0]], strict=True))
    others = [each for each in itertools.combinations(shuffled, 2) if set(each) not in map(set, covering)]
    chance.shuffle(others)
    return [plan("+".join(each), seed) for each in [*covering, *others][:count]]


def _start_rank(name: str) -> int:
    return next(rank for rank, names in enumerate(START_ORDER) if name in names)
