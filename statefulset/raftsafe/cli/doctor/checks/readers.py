"""Reports workloads that can read more secrets than they could with the Kubernetes Secrets that they replace."""

from collections.abc import Iterator

from raftsafe.cli.doctor.facts import Facts, Installed, Unknown
from raftsafe.cli.doctor.finding import MAX_NAMED, Finding, installation_check
from raftsafe.client.advice import unrequested


@installation_check("readers")
def readers(facts: Facts, installed: Installed) -> Iterator[Finding]:
    """Warn about each such workload."""
    if isinstance(installed.readers, Unknown):
        yield Finding("readers", "skipped", installed.readers.why)
        return
    if isinstance(facts.secrets, Unknown):
        yield Finding("readers", "skipped", facts.secrets.why)
        return
    grants = {secret.name: secret.grants for secret in facts.secrets if not secret.deleted}
    lines = list(unrequested.describe(installed.readers, grants))
    for line in lines[:MAX_NAMED]:
        yield Finding("readers", "warn", line, unrequested.REMEDY)
    if more := len(lines[MAX_NAMED:]):
        what = f"more workloads can read secrets that they do not reference: {more}"
        yield Finding("readers", "warn", what, "correct those above, and run this command again")
    if not lines:
        yield Finding("readers", "ok", "pods that replace Secrets get only the secrets that they ask for")
