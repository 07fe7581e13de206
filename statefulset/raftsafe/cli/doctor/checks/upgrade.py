"""Names the workloads whose new pods will be denied, or will lack a secret, once the store is upgraded."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from raftsafe.cli.doctor.facts import Facts, Installed, NextPods, Unknown
from raftsafe.cli.doctor.finding import Finding, few, installation_check, node_statuses, why_no_status
from raftsafe.model.api.answers import Secret, Sidecar
from raftsafe.terminal import output

_MAX_SECRETS_SHOWN = 50


@installation_check("upgrade")
def upgrade(facts: Facts, installed: Installed) -> Iterator[Finding]:
    """Warn about each such workload. The list is never cut, because each of them needs a decision."""
    if not node_statuses(facts):
        yield Finding("upgrade", "skipped", why_no_status(facts))
        return
    if isinstance(installed.next_pods, Unknown):
        yield Finding("upgrade", "skipped", installed.next_pods.why)
        return
    findings = [
        Finding("upgrade", "warn", f"new pods of {pods.title} will be denied", pods.denial)
        for pods in installed.next_pods
        if pods.denial
    ]
    if unchecked := [pods.title for pods in installed.next_pods if pods.needs_jinja]:
        what = f"the templates of {few(unchecked)} can be checked only with Jinja2"
        findings.append(Finding("upgrade", "warn", what, "run `pip install 'raftsafe[cli,template]'`"))
    findings += (_only_vault_files(pods) for pods in installed.next_pods if pods.has_only_vault_files)
    admitted = [
        pods for pods in installed.next_pods if not (pods.denial or pods.needs_jinja or pods.has_only_vault_files)
    ]
    if admitted:
        findings += _losses(facts, admitted)
    findings += _roles(installed)
    yield from findings or [Finding("upgrade", "ok", "no workload has to be changed for this version")]


def _only_vault_files(pods: NextPods) -> Finding:
    what = f"new pods of {pods.title} will get only the secrets that Vault's annotations name, in Vault's directory"
    remedy = 'if that is enough, set vault.hashicorp.com/agent-inject to "true"; otherwise use raftsafe\'s annotations'
    return Finding("upgrade", "warn", what, remedy)


def _roles(installed: Installed) -> Iterator[Finding]:
    if isinstance(installed.roles_losing_reveal, Unknown):
        yield Finding("upgrade", "skipped", installed.roles_losing_reveal.why)
        return
    for role in installed.roles_losing_reveal:
        title = f"Role {role['namespace']}/{role['name']}" if "namespace" in role else f"ClusterRole {role['name']}"
        yield Finding("upgrade", "warn", f"{title} will not read values", "give it create on safesecrets/value")


def _losses(facts: Facts, admitted: Sequence[NextPods]) -> Iterator[Finding]:
    if isinstance(facts.secrets, Unknown):
        yield Finding("upgrade", "skipped", facts.secrets.why)
        return
    by_grant = _by_grant(facts.secrets)
    sidecars = () if isinstance(facts.sidecars, Unknown) else facts.sidecars
    for pods in admitted:
        if lost := sorted(_lost(pods, by_grant, sidecars)):
            what = f"new pods of {pods.title} will not get {output.few(lost, _MAX_SECRETS_SHOWN)}"
            yield Finding("upgrade", "warn", what, "if they need one, list all that they need in raftsafe.io/secrets")


def _by_grant(secrets: Sequence[Secret]) -> dict[str, list[str]]:
    by_grant = defaultdict(list)
    for secret in secrets:
        for grant in () if secret.deleted else secret.grants:
            by_grant[grant].append(secret.name)
    return by_grant


def _lost(pods: NextPods, by_grant: Mapping[str, Sequence[str]], sidecars: Sequence[Sidecar]) -> set[str]:
    """Return the granted secrets that the pods will not request."""
    grants = (f"{namespace}/{account}" for namespace in (pods.namespace, "*") for account in (pods.account, "*"))
    granted = {name for grant in grants for name in by_grant.get(grant, ())}
    if pods.named is not None:
        return granted - pods.named
    if pods.has_template_file:  # only a running sidecar knows which secrets that file names
        own = (each for each in sidecars if (each.namespace, each.serviceaccount) == (pods.namespace, pods.account))
        granted -= {name for sidecar in own for name in sidecar.named}
    return {name for name in granted if not name.startswith(f"{pods.namespace}/")}
