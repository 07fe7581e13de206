"""Checks that appliers can confirm new versions, that no change waits for one, and that they end no login in use."""

import math
from collections.abc import Iterator, Sequence
from typing import Final

from raftsafe.cli.doctor.commands import on_pod
from raftsafe.cli.doctor.facts import Facts, Unknown
from raftsafe.cli.doctor.finding import MAX_NAMED, Finding, account_of, few
from raftsafe.client import appliers as words
from raftsafe.client import login_risks
from raftsafe.kube import pod_status
from raftsafe.model.api.answers import Secret, Sidecar
from raftsafe.sidecar.wire import reasons

CHECK: Final = "appliers"
REMEDIES: Final = {
    "absent": "start a pod with that service account; `kubectl describe pod` shows why one is Pending",
    "not_granted": "run `safe grant {name} {applier}`, or correct the applier's name",
    "provisional": "after a total loss, restore; otherwise recreate older pods, or run `safe rotate {name} --now`",
    "no_verify": "add raftsafe.io/verify to its pod template",
    "not_notified": "`safe sidecars` shows the last error of its verify; if it has finished starting, read its log",
    "unhealthy": "`safe sidecars` shows why its verify fails; read its log, and check the system that it updates",
    "needs_restart": "recreate its pods, or let them read the files",
}
"""The remedy for each reason why a change waits for its applier."""
OTHER_REMEDY: Final = "`safe rollout status {name}` shows its pods"
VERIFY_CAUSES: Final = words.VERIFY_CAUSES


def appliers(facts: Facts) -> Iterator[Finding]:
    """Report changes that have waited too long for their applier, and appliers that lack a grant."""
    secrets = facts.with_applier
    if isinstance(secrets, Unknown):
        yield Finding(CHECK, "skipped", secrets.why)
        return
    late = [secret for secret in secrets if words.is_late(secret, facts.now_ms)]
    findings = [_waiting_finding(facts, secret) for secret in late[:MAX_NAMED]]
    if more := [secret.name for secret in late[MAX_NAMED:]]:
        findings.append(
            Finding(CHECK, "warn", f"also waiting for an applier: {few(more)}", "`safe get NAME` shows why")
        )
    if ungranted := [secret.name for secret in secrets if secret not in late and not words.is_granted(secret)]:
        what = f"the applier of {few(ungranted)} is not granted the secret, so the next change will wait"
        remedy = "run `safe grant NAME NAMESPACE/SERVICEACCOUNT`, or correct the applier's name"
        findings.append(Finding(CHECK, "warn", what, remedy))
    if absent := _without_applier_pod(facts, secrets):
        what = f"no pod of the applier of {few(absent)} is connected: nothing checks its logins, and a change will wait"
        remedy = "start the applier, or stop using it with `safe patch NAME --rotate-every never --applier never`"
        findings.append(Finding(CHECK, "warn", what, remedy))
    yield from findings or [Finding(CHECK, "ok", "no change waits for an applier")]


def _without_applier_pod(facts: Facts, secrets: Sequence[Secret]) -> list[str]:
    """Return the secrets whose applier is gone while nothing waits for it. Pods of other namespaces may be hidden."""
    if isinstance(facts.sidecars, Unknown) or isinstance(facts.nodes, Unknown):
        return []
    if not all(node.status for node in facts.nodes):
        return []
    connected = {account_of(pod) for pod in facts.sidecars if pod.connected}
    idle = (secret for secret in secrets if not secret.applying and words.is_granted(secret))
    local = (secret for secret in idle if str(secret.applier).startswith(f"{secret.name.partition('/')[0]}/"))
    return [secret.name for secret in local if secret.applier not in connected]


def logins_at_risk(facts: Facts) -> Iterator[Finding]:
    """Warn about the logins that a rotation will break."""
    found = facts.login_risks
    if isinstance(found, Unknown):
        yield Finding(CHECK, "skipped", f"it is unknown which logins a rotation breaks: {found.why}")
        return
    described = [(name, risk) for name, risks in found.items() for risk in login_risks.describe(name, risks)]
    for _, risk in described[:MAX_NAMED]:
        yield Finding(CHECK, "warn", risk.problem, risk.remedy)
    if more := sorted({name for name, _ in described[MAX_NAMED:]}):
        yield Finding(CHECK, "warn", f"more logins are at risk in {few(more)}", "see the Events LoginsAtRisk")
    if unchecked := [name for name, risks in found.items() if risks.error]:
        what = f"it is unknown which logins a rotation of {few(unchecked)} breaks: {found[unchecked[0]].error}"
        yield Finding(CHECK, "skipped", what)


def _waiting_finding(facts: Facts, secret: Secret) -> Finding:
    """Build the warning for a secret whose new version waits for its applier."""
    remedy = waiting_remedy(facts, secret) + ("" if waits_for_room(facts, secret) else _way_out(secret))
    return Finding(CHECK, "warn", f"{secret.name}: {words.describe_wait(secret)}", remedy)


def waits_for_room(facts: Facts, secret: Secret) -> bool:
    """Return whether a change waits only because the applier's system has no room for a third login."""
    pods = () if isinstance(facts.sidecars, Unknown) or not secret.applying else facts.sidecars
    errors = [pod.unwell or "" for pod in pods if pod.connected and account_of(pod) == secret.applier]
    return bool(errors) and all(map(reasons.is_wait_for_room, errors))


def waiting_remedy(facts: Facts, secret: Secret) -> str:
    """Return what the applier needs before it can confirm the version that waits for it."""
    assert secret.applying
    if waits_for_room(facts, secret):
        return (
            "the database holds only two passwords, so the change continues by itself when the older one's overlap "
            f"has ended; that begins once no pod uses it, which `safe history {secret.name} --pods` shows"
        )
    cause = secret.applying.cause
    if cause in ("", *VERIFY_CAUSES) and (not_started := _not_started_remedy(facts, secret)):
        return not_started
    remedy = REMEDIES.get(cause, OTHER_REMEDY).format(name=secret.name, applier=secret.applier)
    waiting = (other for other in _known_secrets(facts) if other.applying and other != secret)
    if cause in VERIFY_CAUSES and (others := [other.name for other in waiting if other.applier == secret.applier]):
        remedy += f"; one verify covers all its secrets, so the cause may be a value in {few(others)}"
    return remedy


def _not_started_remedy(facts: Facts, secret: Secret) -> str:
    """Return the remedy for a pod of the applier whose sidecar runs but whose container does not start, or ""."""
    pending = facts.installed if isinstance(facts.installed, Unknown) else facts.installed.pending_pods
    if isinstance(pending, Unknown) or isinstance(facts.sidecars, Unknown):
        return ""
    own_pods = {(pod.namespace, pod.pod) for pod in facts.sidecars if account_of(pod) == secret.applier}
    for pod, _ in pending:
        namespace = pod["metadata"]["namespace"]
        name = pod["metadata"]["name"]
        if (namespace, name) in own_pods and (problem := pod_status.problem(pod)):
            return f"{namespace}/{name} does not start ({problem}); see {on_pod('describe pod', namespace, name)}"
    return ""


def awaiting_first_version(facts: Facts, name: str) -> Secret | None:
    """Return the secret of this name if its applier has not confirmed any version, so that no application gets it."""
    waiting = (secret for secret in _known_secrets(facts) if secret.applying and not secret.applying.released)
    return next((secret for secret in waiting if secret.name == name), None)


def _known_secrets(facts: Facts) -> Sequence[Secret]:
    return () if isinstance(facts.with_applier, Unknown) else facts.with_applier


def _way_out(secret: Secret) -> str:
    """Return how to end the wait, as the end of a remedy.

    Forcing a version that is outside its window would take the secret from pods. And while their login works, forcing
    can only break it.
    """
    if words.is_outside_window(secret):
        return (
            f"; unless it is meant to wait, discard it with `safe rollback {secret.name}`, or change its window with "
            f"`safe patch {secret.name} --not-before never --expires never`"
        )
    if not secret.applying or secret.applying.keeps_login:
        return ""
    return (
        "; to stop waiting, which restores logins if the other system has the new value, and can break them if not: "
        f"safe rotate {secret.name} --force"
    )


def applied_by(facts: Facts, pod: Sidecar) -> Secret | None:
    """Return a secret whose applier this pod is, preferring the one that has waited longest for it."""
    applied = [secret for secret in _known_secrets(facts) if secret.applier == account_of(pod)]
    return max(applied, key=lambda secret: -secret.applying.since_ms if secret.applying else -math.inf, default=None)


def unhealthy_remedy(pod: Sidecar, secret: Secret) -> str:
    """Return the remedy for an unhealthy pod of the secret's applier."""
    remedy = f"see {on_pod('logs', pod.namespace, pod.pod)}, and check the system that it updates"
    if not secret.applying:
        remedy += ", which may refuse the current login, or accept a retired one"
    remedy += f"; if that system rejects the value, write a corrected value to {secret.name}"
    return remedy + _way_out(secret) if secret.applying else remedy
