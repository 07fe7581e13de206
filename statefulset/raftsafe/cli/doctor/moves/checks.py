"""Runs the checks of workloads. Each ends with an `ok` finding, which counts only if nothing else was found.

The checks see the cluster as it will be: an object of the input replaces the live one, and all others stay. A Helm hook
sees only what exists when it runs. Without -f, problems are only warnings, and there are no dry runs or quota checks.

These are not checked: whether an unchanged Secret equals the store, whether sealed values decrypt, whether
`raftsafe.io/entrypoint` matches the image (`safe move` does that), whether an earlier version that new pods get during
a canary has the keys, policies that depend on who creates a pod, concurrent Jobs under a quota, whether rendered files
fit the volume, `ipBlock` rules, custom resources other than KEDA's ScaledObjects, and the keys that a template reads.
Templates need the extra `raftsafe[template]`.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from raftsafe.cli.doctor.facts import Unknown
from raftsafe.cli.doctor.finding import Finding, Level, few
from raftsafe.cli.doctor.moves import (
    absent,
    hook_accounts,
    leftovers,
    renderings,
    room,
    safesecret_hooks,
    startup,
    supply,
    template_readers,
    verdicts,
    volume,
)
from raftsafe.cli.doctor.moves.prediction import Workload
from raftsafe.cli.doctor.moves.scene import Scene
from raftsafe.control.injector.workloads import KINDS

KINDS_WITH_REFERENCES: Final = {*KINDS, "Pod", "Ingress", "ServiceAccount", "ScaledObject", "TriggerAuthentication"}
_KINDS_READ: Final = {
    "admission": {"LimitRange", "ResourceQuota", "Namespace", "ServiceAccount"},
    "secrets": {"Secret"},
    "references": KINDS_WITH_REFERENCES,
    "writers": {"Secret"},
    "egress": {"NetworkPolicy"},
    "entrypoints": {"Pod"},
}
"""The live objects without which each check is incomplete."""
_MAX_FINDINGS: Final = 10
"""The most findings of one check, when all namespaces are examined."""


def examine(scene: Scene, workloads: Sequence[Workload]) -> list[Finding]:
    """Check the manifests, or else the live workloads. `workloads` come from `prediction.predict`."""
    # The check `sidecars` covers the running pods of workloads that never moved.
    starting = [each for each in workloads if each.is_moved or not each.is_ready]
    findings = [
        *startup.admission(scene, workloads),
        *supply.secrets(scene, starting),
        *supply.accounts(scene),
        *hook_accounts.recreated(scene, workloads),
        *safesecret_hooks.mistakes(scene),
        *leftovers.still_needed(scene, workloads),
        *template_readers.still_reading(scene, workloads),
        *leftovers.writers(scene, workloads),
        *renderings.changed(scene),
        *startup.network(scene, starting),
        *startup.entrypoints(scene, workloads),
        *_gaps(scene, workloads),
    ]
    if scene.manifests:  # otherwise the checks of the installation cover these
        findings += [*startup.webhook(scene), *absent.secrets(scene, workloads)]
        findings += [
            *verdicts.judge(scene, workloads),
            *room.quotas(scene, workloads),
            *volume.too_small(scene, workloads),
        ]
    not_ok = {each.check for each in findings if each.level != "ok"}
    findings = [each for each in dict.fromkeys(findings) if each.level != "ok" or each.check not in not_ok]
    return findings if scene.manifests else list(_for_live_workloads(scene, findings))


def merge(of_installation: Sequence[Finding], of_workloads: Sequence[Finding]) -> list[Finding]:
    """Join both lists. A check that is in both is `ok` only if the workloads agree."""
    not_ok = {each.check for each in of_workloads if each.level != "ok"}
    standing = [each for each in of_installation if each.level != "ok" or each.check not in not_ok]
    return [*standing, *(each for each in of_workloads if each not in standing)]


def skipped(why: str) -> list[Finding]:
    """Return the findings for workloads that cannot be listed."""
    return [Finding(check, "skipped", why) for check in _KINDS_READ]


def _gaps(scene: Scene, workloads: Sequence[Workload]) -> Iterator[Finding]:
    """Say what could not be checked."""
    subjects = frozenset() if scene.manifests else KINDS  # no check has passed for a workload that was not read
    for check, kinds in _KINDS_READ.items():
        if reasons := sorted({why for (kind, _), why in scene.unread.items() if kind in kinds or kind in subjects}):
            yield Finding(check, "skipped", f"incomplete: {few(reasons)}")
    for listed in scene.stored.values():
        if isinstance(listed, Unknown) and not listed.refused:
            yield Finding("references", "skipped", f"incomplete: {listed.why}")
    undecided = (each for each in workloads if each.denial or (each.unserved and scene.manifests) or each.unchecked)
    if titles := [each.source.title for each in undecided]:
        for check in ("secrets", "egress", "entrypoints"):
            yield Finding(check, "skipped", f"incomplete for {few(titles)}; see the check admission")


def _for_live_workloads(scene: Scene, findings: Sequence[Finding]) -> Iterator[Finding]:
    """Limit the findings, and make them warnings: one team's workload does not fail the installation."""
    counts: Counter[tuple[str, Level]] = Counter()
    for finding in sorted(findings, key=lambda each: each.level != "FAIL"):
        level: Level = "warn" if finding.level == "FAIL" else finding.level
        counts[finding.check, level] += 1
        if scene.only_namespace or counts[finding.check, level] <= _MAX_FINDINGS:
            yield replace(finding, level=level)
    for (check, level), count in counts.items():
        if count > _MAX_FINDINGS and not scene.only_namespace:
            remedy = "`safe doctor -n NAMESPACE` shows all findings of one namespace"
            yield Finding(check, level, f"and {count - _MAX_FINDINGS} more", remedy)
