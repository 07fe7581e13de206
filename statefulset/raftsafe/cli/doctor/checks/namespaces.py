"""Reports secrets and grants whose namespace does not exist: whoever creates that namespace would inherit them.

Two cases are only noted, because healthy installations have them too. A secret's prefix need not be a namespace if it
is shared with others. And a secret is older than its namespace after a restore, as well as after a reuse of the name.
"""

from collections.abc import Container, Iterator, Mapping, Sequence

from raftsafe.cli.doctor import commands
from raftsafe.cli.doctor.facts import Facts, Installed, Unknown
from raftsafe.cli.doctor.finding import MAX_NAMED, Finding, few, installation_check
from raftsafe.install.installation import BOOKKEEPING_SECRETS
from raftsafe.model import shell
from raftsafe.model.api.answers import Secret

_MAX_FINDINGS = 10
"""The most namespaces that get a finding of their own."""
_MAX_PURGED = 20
"""The most secrets that one suggested command names."""


@installation_check("namespaces")
def namespaces(facts: Facts, installed: Installed) -> Iterator[Finding]:
    """Warn about each missing namespace that has secrets or grants."""
    existing = installed.namespaces
    if isinstance(existing, Unknown):
        yield Finding("namespaces", "skipped", f"unknown whether each secret's namespace exists: {existing.why}")
        return
    if isinstance(facts.secrets, Unknown):
        yield Finding("namespaces", "skipped", facts.secrets.why)
        return
    secrets = [secret for secret in facts.secrets if secret.name not in BOOKKEEPING_SECRETS]
    orphans, grants = _left_behind(secrets, existing)
    missing = sorted(orphans.keys() | grants.keys())
    for namespace in missing[:_MAX_FINDINGS]:
        yield _finding(facts, namespace, orphans.get(namespace, []), grants.get(namespace, []))
    if more := missing[_MAX_FINDINGS:]:
        what = f"more namespaces do not exist, but have secrets or grants: {few(more)}"
        yield Finding("namespaces", "warn", what, "clean up those above, and run this command again")
    if not missing:
        notes = _notes(secrets, existing)
        what = f"no grant names a missing namespace{notes}"
        yield Finding("namespaces", "ok", what, note=what if notes else "")


def _left_behind(
    secrets: Sequence[Secret], existing: Container[str]
) -> tuple[dict[str, list[str]], dict[str, list[tuple[str, str]]]]:
    """Return, by missing namespace, its secrets that nobody can receive, and the (secret, grant) pairs of others."""
    orphans: dict[str, list[str]] = {}
    grants: dict[str, list[tuple[str, str]]] = {}
    for secret in secrets:
        dangling = [grant for grant in secret.grants if _is_missing(grant, existing)]
        if _is_missing(secret.name, existing) and (secret.deleted or len(dangling) == len(secret.grants)):
            orphans.setdefault(_namespace_of(secret.name), []).append(secret.name)
        elif not secret.deleted:
            for grant in dangling:
                grants.setdefault(_namespace_of(grant), []).append((secret.name, grant))
    return orphans, grants


def _finding(facts: Facts, namespace: str, orphans: Sequence[str], grants: Sequence[tuple[str, str]]) -> Finding:
    left = [f"secrets ({few(orphans)})"] if orphans else []
    left += [f"grants ({few([f'{name} to {grant}' for name, grant in grants])})"] if grants else []
    steps = [["purge", *orphans[:_MAX_PURGED]]] if orphans else []
    steps += [["revoke", *pair] for pair in grants[:MAX_NAMED]]
    remedy = "if it is gone for good: " + ", ".join(commands.safe(facts, shell.quoted(*step)) for step in steps)
    if len(orphans) > _MAX_PURGED or len(grants) > MAX_NAMED:
        remedy += ", and run this command again for the rest"
    what = f"the namespace {namespace} does not exist, and whoever creates it inherits {' and '.join(left)}"
    return Finding("namespaces", "warn", what, f"{remedy}; otherwise create the namespace")


def _notes(secrets: Sequence[Secret], created_ms: Mapping[str, int]) -> str:
    """Return the notes to append to an `ok` finding."""
    shared = [secret.name for secret in secrets if _is_missing(secret.name, created_ms)]
    older = [
        secret.name
        for secret in secrets
        if any(created_ms.get(_namespace_of(name), 0) > secret.updated_ms for name in (secret.name, *secret.grants))
    ]
    notes = {
        "shared from a namespace that does not exist": shared,
        "older than a namespace that owns or receives them, as after a restore or a reuse of its name": older,
    }
    return "".join(f" ({note}: {few(names)})" for note, names in notes.items() if names)


def _namespace_of(name: str) -> str:
    return name.partition("/")[0]


def _is_missing(name: str, existing: Container[str]) -> bool:
    """Return whether a secret's name or a grant has a namespace that does not exist. A wildcard names none."""
    namespace = _namespace_of(name)
    return namespace != "*" and namespace not in existing
