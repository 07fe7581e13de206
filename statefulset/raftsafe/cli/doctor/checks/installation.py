"""Checks what is installed in the cluster: the objects, the Services, the webhook and permissions. Pure."""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from raftsafe.cli.doctor import applied, commands
from raftsafe.cli.doctor.checks import reveal
from raftsafe.cli.doctor.checks.restart import DO_NOT_RESTART, what_a_new_pod_lacks
from raftsafe.cli.doctor.facts import Facts, Installed, Unknown
from raftsafe.cli.doctor.finding import Finding, few, installation_check, node_statuses
from raftsafe.control.controller import refusals
from raftsafe.install.installation import IDENTITY, MUTATING, VALIDATING, webhook_name
from raftsafe.kube import pod_status
from raftsafe.kube.pod_status import TOKEN_REJECTED
from raftsafe.model import shell
from raftsafe.model.errors import NODE_TOKEN_REJECTED
from raftsafe.terminal import output

_RENEWAL_WAIT: Final = "the kubelet renews tokens within about 10 minutes"
_TOKEN_EVENT_MS: Final = 2500 * refusals.INTERVAL_SECONDS
"""An Event of a refused token counts until safe-control has twice not repeated it."""
OPTIONAL_OBJECTS: Final = ("ClusterRole", "PodDisruptionBudget", "NetworkPolicy", VALIDATING)
"""Prefixes of the objects whose absence is only a warning: everything works until something else fails."""
REQUIRED_ROLES: Final = ("raftsafe-review", "raftsafe-control")
"""Prefixes of the roles that are required although their kind is optional."""
_LATER_POLICIES: Final = ("raftsafe-control-", "raftsafe-retain", "raftsafe-orphan")
"""Prefixes of the policies whose absence is only a warning."""


def is_absent(facts: Facts) -> bool:
    """Return whether the store's namespace is known not to exist."""
    return isinstance(facts.installed, Installed) and f"Namespace {facts.namespace}" in facts.installed.absent


@installation_check("install")
def install(facts: Facts, installed: Installed) -> Iterator[Finding]:
    """Report the installation's objects that are missing, unreadable or changed manually."""
    if is_absent(facts):
        what = f"not installed: the namespace {facts.namespace} does not exist, so there is no store"
        yield Finding("install", "FAIL", what, f"{commands.reapply(facts)} installs one")
        return
    remedy = f"{commands.reapply(facts)} creates what is missing"
    # Each name has the form "Kind name".
    required = [
        name
        for name in installed.absent
        if not (name.startswith("ValidatingAdmissionPolicy") and name.split()[1].startswith(_LATER_POLICIES))
        and (not name.startswith(OPTIONAL_OBJECTS) or name.split()[1].startswith(REQUIRED_ROLES))
    ]
    optional = [name for name in installed.absent if name not in required]
    if required:
        yield Finding("install", "FAIL", f"missing: {few(required)}", remedy)
    if optional:
        yield Finding("install", "warn", f"missing: {few(optional)}", remedy)
    if installed.unread:
        exist = output.counted(len(installed.documents), "object exists", "objects exist")
        yield Finding("install", "skipped", f"{exist}; cannot read: {few(installed.unread)}")
    if not installed.identity:
        restore = f"restore it from your copy: {commands.kubectl(facts, 'create -f COPY')}"
        wait_or_restore = f"{DO_NOT_RESTART}: a running node restores it within seconds. If it does not, {restore}"
        what = f"the Secret {IDENTITY} with the root key is missing: no node can start"
        yield Finding("install", "FAIL", what, wait_or_restore if node_statuses(facts) else restore)
    changed = applied.changed_objects(installed.documents)
    if changed:
        restore = f"{commands.reapply(facts)} restores it; remove an added variable or volume with `kubectl edit`"
        yield Finding("install", "warn", f"changed manually: {few(changed)}", restore)
    outdated = list(_check_policy_parameters(facts, installed))
    yield from outdated
    if not installed.absent and not installed.unread and not changed and not outdated and installed.identity:
        yield Finding("install", "ok", f"{len(installed.documents)} objects exist")


def _check_policy_parameters(facts: Facts, installed: Installed) -> Iterator[Finding]:
    """Warn of policies that still have a paramKind. A tool that takes over an installation does not remove it."""
    names = [each["metadata"]["name"] for each in installed.documents.values() if "paramKind" in each.get("spec", {})]
    if names:
        what = f"admission policies with a paramKind can keep extension API servers unready: {few(names)}"
        delete = f"`kubectl delete validatingadmissionpolicies {shell.names(*names)}`"
        yield Finding("install", "warn", what, f"run {delete}; {commands.reapply(facts)} then creates them without one")


@installation_check("webhook")
def webhook(facts: Facts, installed: Installed) -> Iterator[Finding]:
    """Report whether the API server can call the injector: it needs a caBundle, and ready replicas that match it."""
    configuration = installed.documents.get(f"{MUTATING} {webhook_name(facts.namespace)}")
    deployment = installed.documents.get("Deployment safe-control")
    if configuration is None or deployment is None:
        yield Finding("webhook", "skipped", "its configuration or safe-control is missing or cannot be read")
        return
    logs_hint = f"`kubectl logs -n {facts.namespace} deployment/safe-control` shows why"
    bundle = _ca_bundle(configuration)
    findings: list[Finding] = []
    if bundle is None:
        what = "caBundle is not set: pods that request injection cannot be created"
        findings.append(Finding("webhook", "FAIL", what, f"safe-control sets it; {logs_hint}"))
    else:
        findings += _check_validating_webhook(facts, installed, bundle, logs_hint)
    ready = (deployment.get("status") or {}).get("readyReplicas") or 0
    findings += _check_api_access(facts, installed, ready)
    findings += _check_store_access(facts, installed)
    findings += _check_replicas(ready, deployment["spec"].get("replicas", 1), logs_hint)
    findings += _check_handshakes(installed, logs_hint, has_bundle=bundle is not None)
    replicas = output.counted(ready, "replica is", "replicas are")
    yield from findings or [Finding("webhook", "ok", f"{replicas} ready, and caBundle matches each certificate")]


def _ca_bundle(configuration: Any) -> str | None:
    """Return the caBundle of a webhook configuration, or None unless each of its webhooks has one."""
    bundles = [(hook.get("clientConfig") or {}).get("caBundle") for hook in configuration.get("webhooks") or ()]
    return bundles[0] if bundles and all(bundles) else None


def _check_replicas(ready: int, desired: int, logs_hint: str) -> Iterator[Finding]:
    """Warn if some replicas of safe-control are not ready, and fail if none is."""
    what = f"{ready} of {output.counted(desired, 'replica')} of safe-control {'is' if desired == 1 else 'are'} ready"
    remedy = f"see the machines and pods checks; {logs_hint}"
    if not ready:
        yield Finding("webhook", "FAIL", f"{what}: pods that request injection cannot be created", remedy)
    elif ready < desired:
        yield Finding("webhook", "warn", what, remedy)


def _check_api_access(facts: Facts, installed: Installed, ready: int) -> Iterator[Finding]:
    """Report the ready replicas that only admit pods, and fail if no other is left to run the controller."""
    if not (troubles := installed.control_troubles):
        return
    what = few([f"{pod}: {trouble}" for pod, trouble in sorted(troubles.items())])
    if set(troubles.values()) == {TOKEN_REJECTED}:
        restart = commands.kubectl(facts, "rollout restart deployment/safe-control")
        remedy = f"{_RENEWAL_WAIT}; for new ones now, run {restart}"
    else:
        bundle = commands.kubectl(facts, "describe configmap kube-root-ca.crt")
        remedy = f"do not restart it, as a new pod would deny pods. It reads the cluster's CA by itself from {bundle}"
    if len(troubles) < ready:
        yield Finding("webhook", "warn", what, remedy)
    else:
        yield Finding("webhook", "FAIL", f"{what}. Pods are admitted, but SafeSecrets and restarts wait", remedy)


def _check_store_access(facts: Facts, installed: Installed) -> Iterator[Finding]:
    """Fail while safe-control reports that the store refuses its token."""
    for event in () if isinstance(installed.warnings, Unknown) else installed.warnings:
        age_ms = facts.now_ms - pod_status.ms(event.get("lastTimestamp"))
        if event.get("reason") == refusals.TOKEN_REASON and age_ms < _TOKEN_EVENT_MS:
            restart = commands.kubectl(facts, "rollout restart deployment/safe-control")
            remedy = f"see the clocks check, and apply the store's manifests again; for a new token, run {restart}"
            yield Finding("webhook", "FAIL", f"{age_ms // 1000} s ago: {event.get('message')}", remedy)
            return


def _check_handshakes(installed: Installed, logs_hint: str, *, has_bundle: bool) -> Iterator[Finding]:
    """Report the replicas whose certificate the caBundle does not trust, and those that could not be checked."""
    if isinstance(installed.handshakes, Unknown):
        yield Finding("webhook", "skipped", f"cannot verify caBundle: {installed.handshakes.why}")
        return
    untrusted = [f"{pod}: {problem}" for pod, problem in installed.handshakes.items() if problem is not None]
    if untrusted and has_bundle:
        remedy = f"safe-control sets caBundle within a minute; if it does not, {logs_hint}"
        yield Finding("webhook", "FAIL", f"not trusted by caBundle, or unreachable: {few(untrusted)}", remedy)
    if installed.unreachable_webhooks:
        yield Finding("webhook", "skipped", f"no port-forward reaches {few(installed.unreachable_webhooks)}")


def _check_validating_webhook(facts: Facts, installed: Installed, bundle: str, logs_hint: str) -> Iterator[Finding]:
    """Warn if the validating webhook lacks the injector's caBundle: the API server then checks no workload."""
    name = f"{VALIDATING} {webhook_name(facts.namespace)}"
    hooks = installed.documents.get(name, {}).get("webhooks") or ()
    if any((hook.get("clientConfig") or {}).get("caBundle") != bundle for hook in hooks):
        what = f"{name} lacks the current caBundle: `kubectl apply` prints no warnings about workloads"
        yield Finding("webhook", "warn", what, f"safe-control sets it; {logs_hint}")


def rights(facts: Facts) -> Iterator[Finding]:
    """Report whether the store nodes may review tokens ("rights"), and what the user may do ("access")."""
    remedy = "the ClusterRoleBinding raftsafe-review grants this; `safe install` creates it"
    installed = facts.installed
    if rejected := _with_rejected_token(facts):
        yield _rejected_token_finding(facts, rejected)
    elif facts.reviewed:
        yield Finding("rights", "ok", "nodes can review tokens and permissions")
    elif isinstance(installed, Unknown):
        yield Finding("rights", "skipped", installed.why)
    elif isinstance(installed.review, Unknown):
        yield Finding("rights", "skipped", f"cannot check the nodes' permissions: {installed.review.why}")
    elif not installed.review:
        yield Finding(
            "rights", "FAIL", "nodes may not review tokens and permissions, so every request is denied", remedy
        )
    else:
        yield Finding("rights", "ok", "nodes may review tokens and permissions")
    if isinstance(installed, Unknown):
        return
    if isinstance(installed.permissions, Unknown):
        yield Finding("access", "skipped", installed.permissions.why)
        return
    yield _access_finding(
        reveal.effective_permissions(facts, installed, installed.permissions), installed.permissions_in
    )


def _access_finding(permissions: Mapping[str, bool], namespace: str) -> Finding:
    """A team has its roles in its own namespace, and needs none for the whole store."""
    denied = ", ".join(action for action, allowed in permissions.items() if not allowed)
    permitted = ", ".join(action for action, allowed in permissions.items() if allowed)
    where = f"in the namespace {namespace}, " if namespace else ""
    if not permitted:
        remedy = "name your namespace with -n, or ask an administrator to bind a role such as raftsafe-viewer to you"
        return Finding("access", "warn", f"{where}you may not {denied}", remedy)
    return Finding("access", "ok", f"{where}you may {permitted}" + (f"; not {denied}" if denied else ""))


def _with_rejected_token(facts: Facts) -> list[str]:
    """Return the store nodes whose own token the API server rejects.

    They respond for some minutes if they remember the user's permissions, and then cannot review the user's token.
    """
    nodes = () if isinstance(facts.nodes, Unknown) else facts.nodes
    refusing = {node.server for node in nodes if node.subcode == NODE_TOKEN_REJECTED}
    return sorted(refusing | {status.node for status in node_statuses(facts) if status.token_rejected})


def _rejected_token_finding(facts: Facts, names: list[str]) -> Finding:
    what = (
        f"the API server rejects the own token of {few(names)}, as after a change of the cluster's issuer or signing "
        "key: requests fail, and new pods may wait"
    )
    pod = names[0] if isinstance(facts.installed, Installed) else "NAME"
    if lacks := what_a_new_pod_lacks(facts):
        return Finding(
            "rights", "FAIL", what, f"{DO_NOT_RESTART}, as a new one may lack {lacks}. Wait: {_RENEWAL_WAIT}"
        )
    remedy = (
        f"{_RENEWAL_WAIT}. For new ones now, delete these pods one at a time, each "
        f"when the last is ready ({commands.kubectl(facts, f'delete pod {pod}')}), and run "
        f"{commands.kubectl(facts, 'rollout restart deployment/safe-control')}"
    )
    return Finding("rights", "FAIL", what, remedy)


@installation_check("services")
def services(facts: Facts, installed: Installed) -> Iterator[Finding]:
    """Report the Services whose selector or ports differ from the manifests."""
    defaults = [default for default in commands.default_manifests() if default["kind"] == "Service"]
    pairs = [(default, installed.documents.get(f"Service {default['metadata']['name']}")) for default in defaults]
    existing = [(default, live) for default, live in pairs if live is not None]
    changed = [default["metadata"]["name"] for default, live in existing if _routing(default) != _routing(live)]
    if changed:
        what = f"{few(changed)}: the ports or the selector were changed, so clients cannot connect"
        yield Finding("services", "FAIL", what, f"{commands.reapply(facts)} restores them")
    elif len(existing) < len(defaults):
        yield Finding("services", "skipped", f"{len(defaults) - len(existing)} missing or unreadable")
    else:
        yield Finding("services", "ok", f"{len(existing)} Services select the store's pods")


def _routing(service: Any) -> Any:
    """Return the parts of a Service that determine where its traffic goes: the selector and the port mappings."""
    spec = service["spec"]
    return spec.get("selector"), [(port["port"], port.get("targetPort", port["port"])) for port in spec["ports"]]
