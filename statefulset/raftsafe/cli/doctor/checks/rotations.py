"""Checks generated secrets: their patterns, values and settings, and whether their rotations make progress."""

from collections.abc import Iterator, Sequence

from msgspec import UNSET

from raftsafe.cli.doctor.facts import Facts, Unknown
from raftsafe.cli.doctor.finding import MAX_NAMED, Finding, few
from raftsafe.client import rotations as words
from raftsafe.client.merge import full_name
from raftsafe.model import patterns, rotation_warnings
from raftsafe.model.api.answers import Secret, Sidecar
from raftsafe.model.errors import Rejected


def rotations(facts: Facts) -> Iterator[Finding]:
    """Report every problem with generated secrets, or a single `ok`."""
    if isinstance(facts.generated, Unknown):
        yield Finding("rotations", "skipped", facts.generated.why)
        return
    sidecars = () if isinstance(facts.sidecars, Unknown) else facts.sidecars
    findings = [
        *_late_rotations(facts.generated),
        *_pods_that_cannot_follow(facts.generated, sidecars),
        *_misgenerated(facts.generated),
        *_doubtful_patterns(facts.generated),
        *_conflicting_settings(facts.generated, facts.now_ms),
    ]
    yield from findings or [Finding("rotations", "ok", "no rotation is overdue or has failed")]


def _misgenerated(secrets: Sequence[Secret]) -> Iterator[Finding]:
    """Report values that an earlier release generated from the characters that their pattern excludes."""
    negated = [secret for secret in secrets if any(map(patterns.has_negated_set, secret.patterns.values()))]
    if wrong := [f"{secret.name} ({', '.join(secret.misgenerated)})" for secret in negated if secret.misgenerated]:
        what = f"a release before 0.4.0 generated {few(wrong)} from the characters that [^...] excludes"
        remedy = "these values may be easy to guess: run `safe rotate NAME` for each"
        yield Finding("rotations", "warn", what, remedy)
    if unchecked := [secret.name for secret in negated if secret.misgenerated is UNSET]:
        what = (
            f"releases before 0.4.0 misread the [^...] in a pattern of {few(unchecked)}; checking the values needs "
            "the role raftsafe-revealer"
        )
        yield Finding("rotations", "skipped", what)


def _doubtful_patterns(secrets: Sequence[Secret]) -> Iterator[Finding]:
    """Warn about patterns that are invalid, weak, or contain regular expression syntax."""
    weak = []
    literal = []
    invalid = []
    for secret in secrets:
        try:
            patterns.parse_all(secret.patterns)
        except Rejected:  # an earlier release accepted [^ -~], for example
            invalid.append(secret.name)
            continue
        if patterns.weak(secret.patterns):
            weak.append(secret.name)
        if patterns.literal_syntax(secret.patterns):
            literal.append(secret.name)
    change = "change it with `safe patch NAME --generate FIELD=PATTERN --rotate-every PERIOD`, and run `safe rotate`"
    if invalid:
        yield Finding("rotations", "warn", f"a pattern of {few(invalid)} is not valid, so rotations fail", change)
    if weak:
        what = f"a pattern of {few(weak)} has less than {patterns.WEAK_BITS:.0f} bits of randomness"
        yield Finding("rotations", "warn", what, "use a longer pattern, or bytes:32, and run `safe rotate`")
    if literal:
        what = f"a pattern of {few(literal)} has regular expression syntax, such as ^ ( or |, which is used literally"
        yield Finding("rotations", "warn", what, f"remove or escape it: {change}")


def _conflicting_settings(secrets: Sequence[Secret], now_ms: int) -> Iterator[Finding]:
    """Warn about rotation settings that contradict each other, with one finding per kind of conflict."""
    names: dict[rotation_warnings.Conflict, list[str]] = {}
    for secret in secrets:
        rotated_ms = secret.rotation.rotated_ms if secret.rotation else now_ms
        for conflict in rotation_warnings.conflicts(secret, rotated_ms, now_ms):
            names.setdefault(conflict, []).append(secret.name)
    for conflict, affected in names.items():
        yield Finding("rotations", "warn", f"{few(affected)}: {conflict.problem}", conflict.remedy)


def _late_rotations(secrets: Sequence[Secret]) -> Iterator[Finding]:
    """Warn about rotations that are overdue or have failed."""
    late = [
        (secret.name, state) for secret in secrets if (state := secret.rotation) and (state.overdue or state.failure)
    ]
    for name, rotation in late[:MAX_NAMED]:
        remedy = f"correct the cause, then run `safe rotate {name}`"
        if rotation.waiting:
            remedy = f"repair or delete what it waits for, or stop waiting with `safe rotate {name} --force`"
        yield Finding("rotations", "warn", f"the rotation of {name}: {words.describe_step(rotation)}", remedy)
    if more := [name for name, _ in late[MAX_NAMED:]]:
        yield Finding("rotations", "warn", f"also overdue or failed: {few(more)}", "`safe get NAME` shows why")


def _pods_that_cannot_follow(secrets: Sequence[Secret], sidecars: Sequence[Sidecar]) -> Iterator[Finding]:
    """Warn about pods that block the rotation of a secret, because they read it only at startup and are not
    restarted.
    """
    pods: dict[str, list[str]] = {}
    for sidecar, name in words.cannot_follow(secrets, sidecars):
        pods.setdefault(name, []).append(full_name(sidecar))
    for name in sorted(pods)[:MAX_NAMED]:
        subject = few(pods[name]) if len(pods[name]) == 1 else f"each of {few(pods[name])}"
        yield Finding(
            "rotations", "warn", f"{subject} {words.CANNOT_FOLLOW.format(secret=name)}", words.CANNOT_FOLLOW_REMEDY
        )
