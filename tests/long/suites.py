"""The suites that are too long for CI. The nightly workflow and `python -m tests.long` both run this list."""

from dataclasses import dataclass
from typing import Final

LAB: Final = "tests/lab/install"
KMS: Final = "tests/lab/kms/install"
INTEGRATIONS: Final = "tests/process/integrations/install"
OLDEST_KUBERNETES: Final = "1.30"
"""The oldest version that the chart accepts."""


@dataclass(frozen=True)
class Suite:
    name: str
    arguments: str = ""
    """For the test program. `{seed}` is a new number in each run, and `{seeds}` the size of a search."""
    installers: tuple[str, ...] = ()
    environment: str = ""
    """The tox environments, if they differ from the name."""
    seeds: int = 0
    kubernetes: str = ""
    """The lab's version of Kubernetes, if it is not the default."""


SUITES: Final = (
    Suite("e2e", installers=(LAB, KMS)),
    Suite("e2e-upgrade", "--upgrade", (LAB,), environment="e2e"),
    Suite("applications", installers=(LAB, INTEGRATIONS)),
    Suite("shop", installers=(LAB,)),
    Suite("e2e-on-oldest", "--only main", (LAB,), environment="e2e", kubernetes=OLDEST_KUBERNETES),
    Suite("shop-on-oldest", "", (LAB,), environment="shop", kubernetes=OLDEST_KUBERNETES),
    *(Suite(name, installers=(LAB,)) for name in ("charts", "twins", "healing", "machines", "combined", "release")),
    Suite("integrations", "-m nightly", (LAB, INTEGRATIONS, "tests/process/integrations/install-older-databases")),
    Suite("years", installers=(LAB, "tests/process/years/install")),
    Suite("slow", "--hypothesis-seed {seed}", (LAB, KMS, INTEGRATIONS, "tests/process/cluster/install-nginx")),
    Suite("unit", "-m 'not slow' --hypothesis-seed {seed}", (LAB, INTEGRATIONS)),
    Suite("model", "--hypothesis-seed {seed}"),
    Suite("product", "--seeds {seeds}", seeds=10),
    Suite("simulation", "--seeds {seeds} --first 1", seeds=3000),
    Suite("behavior", "--seed {seed} --scripts {seeds} --pods 1500", (LAB,), seeds=300),
    Suite("fuzz"),
    Suite("logins", "--jobs 2"),
    *map(Suite, ("exhaustive", "mutation", "daytwo", "delivery", "canary", "rotation", "soak", "upgrade")),
    Suite("lowest"),
    Suite("benchmarks", installers=(LAB,)),
    *(Suite(f"bench-{name}", "--quick", (LAB,)) for name in ("control", "admissions", "startup", "canary", "api")),
    Suite("bench-beside", "--quick"),
)
