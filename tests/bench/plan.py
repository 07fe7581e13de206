"""The sizes and durations of the full run and of `--quick`."""

import dataclasses


@dataclasses.dataclass(frozen=True)
class Plan:
    """Counts, and times in seconds. `singles`: PUTs of one client in one repetition. `sizes`: secrets in the stores of
    row growth. `applied`: secrets of row apply."""

    repetitions: int = 5
    seconds: float = 3.0
    warm_up: float = 1.0
    singles: int = 300
    kills: int = 30
    freezes: int = 10
    cuts: int = 10
    terms: int = 10
    secrets: int = 100_000
    sizes: tuple[int, ...] = (1_000, 10_000, 100_000)
    applied: int = 10_000


FULL = Plan()
QUICK = Plan(
    repetitions=2,
    seconds=2.0,
    warm_up=1.0,
    singles=50,
    kills=3,
    freezes=2,
    cuts=2,
    terms=2,
    secrets=5_000,
    sizes=(500, 5_000),
    applied=1_000,
)

SIZES = (64, 1024)
"""Bytes of a value."""
CALLERS = 64


@dataclasses.dataclass(frozen=True)
class FootprintPlan:
    """Counts, and times in seconds. `settle`: until a process that was started has come to rest; `idle`: how long it is
    watched then; `commands`: how often each command runs; `safe`: the path of the `safe` to measure, if it is not
    the one beside this interpreter."""

    put: Plan = FULL
    settle: float = 15.0
    idle: float = 20.0
    commands: int = 21
    safe: str = ""


FOOTPRINT = FootprintPlan()
FOOTPRINT_QUICK = FootprintPlan(put=QUICK, settle=3.0, idle=3.0, commands=3)


@dataclasses.dataclass(frozen=True)
class VaultPlan:
    """Counts, and times in seconds. `settle`: how long nodes are idle before their memory is read; `sidecars`: how many
    run on each side; `changes`: how many are followed to the file; `existing`: the secrets that the clients change."""

    put: Plan = Plan(repetitions=3, seconds=4.0, singles=100)
    settle: float = 15.0
    sidecars: int = 10
    changes: int = 10
    kills: int = 3
    existing: int = 2000


VAULT = VaultPlan()
VAULT_QUICK = VaultPlan(
    put=Plan(repetitions=1, seconds=2.0, singles=50), settle=3.0, sidecars=3, changes=4, kills=1, existing=100
)
