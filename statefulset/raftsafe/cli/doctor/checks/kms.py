"""Checks the KMS that encrypts the identity, the Secret with the root key. Without a plugin there is no finding."""

from collections.abc import Iterator

from raftsafe.cli.doctor import commands
from raftsafe.cli.doctor.facts import Facts, Installed, Unknown
from raftsafe.cli.doctor.finding import Finding, few, node_statuses
from raftsafe.install.installation import ENCRYPTED_COPY, IDENTITY, KMS_CONTAINER, STATEFULSET
from raftsafe.model.api.answers_cluster import Kms
from raftsafe.version import DOCS


def kms(facts: Facts) -> Iterator[Finding]:
    """Report whether the KMS is turned on and working, and whether unencrypted copies of the keys remain."""
    nodes = {status.node: status.kms for status in node_statuses(facts) if status.kms}
    if not nodes:
        return
    enabled = next((state for state in nodes.values() if state.enabled), None)
    problems = list(_check_plugins(facts, nodes, enabled=enabled is not None))
    if enabled is None:
        if without := sorted(status.node for status in node_statuses(facts) if not status.kms):
            what = f"the KMS is off, and cannot be turned on: no KMS plugin on {few(without)}"
            rollout = commands.kubectl(facts, f"rollout status statefulset/{STATEFULSET}")
            problems.append(Finding("kms", "warn", what, f"wait for the rollout: {rollout}"))
        what = f"the nodes have a KMS plugin, but the Secret {IDENTITY} is not encrypted"
        remedy = f"{commands.safe(facts, 'keys kms on')}, or install without --kms"
        yield from problems or [Finding("kms", "warn", what, remedy)]
        return
    problems += _check_old_copies(facts, enabled)
    yield from problems
    if all(problem.level == "skipped" for problem in problems):
        yield Finding("kms", "ok", f"the identity is encrypted with KMS key {enabled.key_id}")


def _check_plugins(facts: Facts, nodes: dict[str, Kms], *, enabled: bool) -> Iterator[Finding]:
    """Report failing KMS plugins, or else a new KMS key that the identity is not yet encrypted with."""
    nodes_by_error: dict[str, list[str]] = {}
    for name, state in sorted(nodes.items()):
        nodes_by_error.setdefault(state.trouble, []).append(name)
    nodes_by_error.pop("", None)
    for error, names in nodes_by_error.items():
        logs = f"{commands.kubectl(facts, f'logs {names[0]} -c {KMS_CONTAINER}')} may show more"
        if enabled:
            what = f"the KMS is failing, so a new pod cannot start: {few(names)}: {error}"
            remedy = f"do not restart the store's pods; {logs}. If the key is lost: {DOCS}/recovery.md#the-kms-key"
            yield Finding("kms", "FAIL", what, remedy)
        else:
            yield Finding("kms", "warn", f"the KMS is off, and cannot be turned on: {few(names)}: {error}", logs)
    outdated = sorted(name for name, state in nodes.items() if state.enabled and state.key_id != state.plugin_key_id)
    if outdated and not nodes_by_error:
        reasons_to_wait = [why for name in outdated for why in nodes[name].waits_for]
        what = f"the plugin of {few(outdated)} has a new key, and the identity is still encrypted with the old one"
        remedy = "keep the old key. The nodes switch when a majority is connected and all their plugins have a new key"
        yield Finding("kms", "warn", "; ".join([what, *reasons_to_wait[:1]]), remedy)


def _check_old_copies(facts: Facts, state: Kms) -> Iterator[Finding]:
    """Report keys in use that were stored unencrypted before, and Secrets that are plaintext copies."""
    if state.exposed:
        what = f"old copies of the Secret and of etcd contain keys that are still in use: {', '.join(state.exposed)}"
        yield Finding("kms", "warn", what, f"rotate and retire them; {commands.safe(facts, 'keys status')} shows how")
    secrets = facts.installed.secrets if isinstance(facts.installed, Installed) else ()
    if isinstance(secrets, Unknown):
        yield Finding("kms", "skipped", f"plaintext copies of the Secret: {secrets.why}")
        return
    all_metadata = [secret["metadata"] for secret in secrets]
    copies = sorted(
        metadata["name"]
        for metadata in all_metadata
        if metadata["name"].startswith(f"{IDENTITY}-") and ENCRYPTED_COPY not in (metadata.get("labels") or {})
    )
    if copies:
        remedy = f"unless another store needs them: {commands.kubectl(facts, 'delete secret ' + ' '.join(copies))}"
        yield Finding("kms", "warn", f"plaintext copies of the identity exist: {few(copies)}", remedy)
