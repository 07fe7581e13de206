"""Reports the workloads that crash with the newest version of a secret, and pods that hang with an undone one."""

from collections.abc import Iterator, Sequence

from raftsafe.cli.doctor.facts import Facts
from raftsafe.cli.doctor.finding import Finding
from raftsafe.client.rollouts.crashes import Failure
from raftsafe.model.api.answers import Sidecar


def crashes(facts: Facts) -> Iterator[Finding]:
    """Warn about each. There is no `ok`, because a crash without evidence of its cause is not reported."""
    for failure in facts.crashes:
        yield Finding("crashes", "warn", failure.describe(), failure.remedy())


def safe_to_restart(facts: Facts, sidecars: Sequence[Sidecar]) -> list[Sidecar]:
    """Leave out the pods whose replacement would start with a version that crashes pods."""
    blamed = {failure.secret for failure in facts.crashes if isinstance(failure, Failure)}
    return [sidecar for sidecar in sidecars if blamed.isdisjoint(sidecar.placed)]
