"""Checks that the store has each secret and key that a workload needs, and grants it."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from raftsafe.cli.doctor.facts import Unknown
from raftsafe.cli.doctor.finding import Finding, Level, few
from raftsafe.cli.doctor.moves.causes import about
from raftsafe.cli.doctor.moves.objects import Object
from raftsafe.cli.doctor.moves.prediction import REPLACE, Workload
from raftsafe.cli.doctor.moves.scene import Scene
from raftsafe.client import merge
from raftsafe.client.accounts import with_namespace
from raftsafe.client.advice.typos import secret_first, typo_first
from raftsafe.control.injector.annotations import qualified_name
from raftsafe.control.injector.prefixes import Prefixes
from raftsafe.model import grants, shell
from raftsafe.model.api.answers import Secret
from raftsafe.sidecar.settings import render_rules
from raftsafe.sidecar.settings.replacement import Replacement, Volume
from raftsafe.sidecar.wire import reasons
from raftsafe.sidecar.wire.names import MAX_FIELDS
from raftsafe.terminal import output


@dataclass
class _Need:
    """What a workload takes from one secret."""

    is_required: bool = False
    takes_all_keys: bool = False
    keys: set[str] = field(default_factory=set)
    optional_keys: set[str] = field(default_factory=set)

    def add(self, keys: Sequence[str], *, optional: bool = False) -> None:
        self.is_required |= not optional
        self.takes_all_keys |= not keys
        (self.optional_keys if optional else self.keys).update(keys)


class _Offer(NamedTuple):
    """A secret as it will be when the workload starts."""

    keys: frozenset[str]
    grants: Sequence[str]
    declared_by: Object | None


def needs(workload: Workload) -> dict[str, _Need]:
    """Return what the workload's sidecar would request by name."""
    options = workload.options
    namespace = workload.source.namespace
    if options is None:
        return {}
    found = _replacement_needs(workload.plan) if workload.plan else {}
    variable_rules = render_rules.parse_env(options.environment.get("SAFE_ENV", "")).values()
    rules = [*variable_rules, *options.rules]
    # The webhook adds even the optional replaced secrets to `options.secrets`.
    private = set(workload.plan.private if workload.plan else ())
    optional = private.union(options.environment.get("SAFE_OPTIONAL_SECRETS", "").split(","))
    listed = (name for name in options.secrets if name not in optional)
    for name in (*listed, *options.shared_secrets, *(name for rule in rules for name in rule.secrets)):
        found.setdefault(qualified_name(name, namespace), _Need()).is_required = True
    for variable in (variable for rule in variable_rules for variable in rule.variables):
        if variable.field not in ("", render_rules.ALL_FIELDS):
            found[qualified_name(variable.secret, namespace)].add([variable.field])
    return found


def _replacement_needs(plan: Replacement) -> dict[str, _Need]:
    found = {name: _Need() for name in plan.referenced()}
    for variable in (each for variables in plan.containers.values() for each in variables if each.secret):
        found[variable.secret].add([variable.key] if variable.key else [], optional=variable.optional)
    for source in (each for volume in plan.volumes.values() for each in volume.sources):
        found[source.secret].add([item.key for item in source.items], optional=source.optional)
    return found


def secrets(scene: Scene, workloads: Sequence[Workload]) -> Iterator[Finding]:
    """Report each missing secret, key, grant and service account."""
    checked: set[str] = set()
    for workload in (each for each in workloads if each.options):
        needed = needs(workload)
        checked |= needed.keys()
        yield from _missing_account(scene, workload)
        if seems_to_get_nothing(scene, workload):
            yield from _nothing_granted(scene, workload)
        for name, need in sorted(needed.items()):
            yield from _check_secret(scene, workload, name, need)
        for volume in workload.plan.volumes.values() if workload.plan else ():
            yield from _missing_sub_paths(scene, workload, volume)
    if not checked and not scene.manifests:  # other live workloads may name secrets, but are not among `workloads`
        yield Finding("secrets", "ok", "no workload that has moved or is not ready requests a secret by name")
        return
    what = f"in the store and granted, with the needed keys: {few(sorted(checked))} (values are not compared)"
    note = f"{few(sorted(checked))} in the store and granted" if checked else "none is requested by name"
    yield Finding("secrets", "ok", what if checked else "no secret is requested by name", note=note)


def accounts(scene: Scene) -> Iterator[Finding]:
    """Note each namespace's grants that may be mistyped. It is also usual to grant before the account is created."""
    listed = {each.namespace for each in scene.live if each.kind == "ServiceAccount"}
    missing: dict[str, list[str]] = {}
    for grant in sorted({grant for secret in scene.all_secrets() for grant in secret.grants}):
        namespace, _, name = grant.partition("/")
        if namespace in listed and name != "*" and ("ServiceAccount", namespace, name) not in scene.objects:
            missing.setdefault(namespace, []).append(grant)
    for names in missing.values():
        what = f"no such service account: {few(names)} (granted in advance, or mistyped)"
        yield Finding("accounts", "ok", what, note=what)


def _missing_account(scene: Scene, workload: Workload) -> Iterator[Finding]:
    source = workload.source
    name = workload.account_name
    if name == "default" or scene.why_unread("ServiceAccount", source.namespace):
        return
    existing = scene.seen_by(source, "ServiceAccount")
    if name not in existing:
        what = f"{workload.at('spec', 'serviceAccountName')}: its service account {name} does not exist when it starts"
        yield about(
            source,
            "secrets",
            "warn",
            what,
            typo_first([name], existing, "create the service account first, or correct the name"),
            cause=f"no account {name}",
        )


def seems_to_get_nothing(scene: Scene, workload: Workload) -> bool:
    """Return whether a workload names no secret, and is granted none in the namespaces that were listed."""
    # A chart puts the same annotations on all its workloads, including those that need no secret.
    if not workload.options or workload.is_moved or needs(workload):
        return False
    if isinstance(scene.stored.get(workload.source.namespace), Unknown):
        return False
    return not any(grants.cover(offer.grants, workload.account) for offer in _offers(scene, workload).values())


def _nothing_granted(scene: Scene, workload: Workload) -> Iterator[Finding]:
    """Warn about a workload that starts without a secret, unless another namespace grants it one."""
    place = workload.at("spec", "serviceAccountName")
    offers = _offers(scene, workload)
    likely = {account for name, offer in offers.items() for account in _likely_accounts(scene, workload, name, offer)}
    remedy = grants.account_first(sorted(likely), "list its secrets in raftsafe.io/secrets, and grant them")
    if isinstance(scene.other_grants, Unknown):
        what = (
            f"{place} names no secret, and none in {workload.source.namespace} is granted to {workload.account}; "
            f"other namespaces cannot be checked: {scene.other_grants.why}"
        )
        yield about(workload.source, "secrets", "skipped", what, remedy, cause="it may have no secret")
    elif not grants.cover(scene.other_grants, workload.account):
        what = f"{place} has no secret: it names none, and none is granted to {workload.account}"
        yield about(workload.source, "secrets", "warn", what, remedy, cause="it has no secret")


def _likely_accounts(scene: Scene, workload: Workload, name: str, offer: _Offer) -> list[str]:
    """Return the service accounts that have a secret, and as which the workload may be meant to run."""
    secret = scene.secret(name)
    applier = secret.applier if isinstance(secret, Secret) else None
    if offer.declared_by:
        applier = offer.declared_by.body.get("spec", {}).get("applier", applier)
    granted = grants.accounts_beside(offer.grants, workload.account, applier)
    if workload.account_name != "default":
        # Somebody has chosen an account, so the typo may as well be in the grant.
        existing = scene.seen_by(workload.source, "ServiceAccount")
        granted = [account for account in granted if account in existing]
    return sorted(granted, key=lambda account: account != workload.source.name)


def _offers(scene: Scene, workload: Workload) -> dict[str, _Offer]:
    """Return all secrets that are known to exist when the workload starts."""
    known = {secret.name for secret in scene.all_secrets()}
    known |= {f"{each.namespace}/{each.name}" for each in scene.manifests if each.kind == "SafeSecret"}
    offers = {name: _offer(scene, workload, name) for name in known}
    return {name: offer for name, offer in offers.items() if offer}


def _offer(scene: Scene, workload: Workload, name: str) -> _Offer | None:
    """Return the store's secret, as a SafeSecret among the manifests would change it."""
    secret = scene.secret(name)
    declared = scene.secret_object("SafeSecret", name)
    offer = None
    if isinstance(secret, Secret) and not secret.deleted:
        offer = _Offer(frozenset(each.name for each in secret.fields), secret.grants, declared)
    if declared is None or declared.is_live or not declared.exists_for(workload.source):
        return offer
    spec = with_namespace(declared.body["spec"], declared.namespace)
    current = offer or _Offer(frozenset(), (), None)
    suffixes = ("", ".next", ".previous") if spec.get("overlap") else ("",)
    keys = {*spec.get("sealed", ()), *(key + suffix for key in spec.get("generate", ()) for suffix in suffixes)}
    if not keys and offer is None:
        return None
    return _Offer(frozenset(keys) or current.keys, spec.get("grants", current.grants), declared)


def _check_secret(scene: Scene, workload: Workload, name: str, need: _Need) -> Iterator[Finding]:
    secret = scene.secret(name)
    if isinstance(secret, Unknown):
        # A team may not see another namespace's secrets. Without its own, passing would mean nothing.
        is_essential = bool(scene.manifests) and name.startswith(f"{workload.source.namespace}/")
        what = f"the secrets of the namespace {name.partition('/')[0]} cannot be checked: {secret.why}"
        is_essential &= not workload.source.is_idle_hook
        yield Finding("secrets", "FAIL" if is_essential else "skipped", what, secret.remedy)
        return
    offer = _offer(scene, workload, name)
    if offer is None:
        yield from _missing_secret(scene, workload, name, need)
        return
    if not grants.cover(offer.grants, workload.account):
        what = f"{workload.at('spec', 'serviceAccountName')}: {name} is not granted to {workload.account}"
        what += f", only to {few(offer.grants)}" if offer.grants else ""
        remedy = _command("safe", "grant", name, workload.account)
        remedy = reasons.grant_remedy(name, workload.account, remedy)
        is_own = name.startswith(f"{workload.source.namespace}/")
        if is_own and offer.declared_by and "grants" in offer.declared_by.body.get("spec", ()):
            account_name = workload.account.partition("/")[2]
            remedy = f"add {account_name} to the grants of {offer.declared_by.at('spec', 'grants')}"
        remedy = grants.account_first(_likely_accounts(scene, workload, name, offer), remedy)
        remedy += _hook_note(scene, workload, name)
        yield about(workload.source, "secrets", "FAIL", what, remedy, cause=f"{name} is not granted")
    if secret and (older := _older_version_for(secret, workload)):
        what = f"new pods get version {older} of {name}, whose keys and validity window are not checked"
        yield Finding("secrets", "skipped", what, f"{_command('safe', 'history', name)} lists its keys")
    elif secret and (obstacle := _why_withheld(secret, workload, scene.now_ms)):
        what = f"{_at_reference(workload, name)} needs {name}, which {obstacle}"
        remedy = f"{_command('safe', 'explain', workload.account, name)} says what to do"
        yield about(workload.source, "secrets", "FAIL", what, remedy, cause=f"{name} {obstacle}")
    yield from _missing_keys(scene, workload, name, need, offer)


def _missing_secret(scene: Scene, workload: Workload, name: str, need: _Need) -> Iterator[Finding]:
    has_original = scene.has_kubernetes_secret(name)
    if not need.is_required and has_original is False:
        return
    namespace, _, short_name = name.partition("/")
    grant = _command("safe", "grant", name, workload.account)
    live = scene.live_secrets.get(name)
    if scene.secret(name):
        remedy = _command("safe", "undelete", name)
    elif name in workload.replaced and live and not 1 <= live.key_count <= MAX_FIELDS:
        remedy = (
            f"a secret has 1 to {MAX_FIELDS} fields, and the Kubernetes Secret has {live.key_count} keys; keep that "
            f"Secret, and remove it from {REPLACE}"
        )
    elif name in workload.replaced and (live or scene.why_unread("Secret", namespace)):
        export = shell.quoted("kubectl", "-n", namespace, "get", "secret", short_name, "-o", "yaml")
        remedy = f"`{export} | safe apply -f -`, then {grant}"
    else:
        remedy = _command("safe", "put", name, *_field_options(need.keys), "--for", workload.account)
        remedy = reasons.grant_remedy(name, workload.account, remedy)
        remedy = secret_first(name, _offers(scene, workload), remedy)
    verb = "needs" if need.is_required else "would start without"
    what = f"{_at_reference(workload, name)} {verb} {name}, which is not in the store"
    remedy += _hook_note(scene, workload, name)
    level: Level = "FAIL" if need.is_required or has_original else "warn"
    yield about(workload.source, "secrets", level, what, remedy, cause=f"{name} is not in the store")


def _older_version_for(secret: Secret, workload: Workload) -> int:
    """Return the version that new pods get while a canary or an applier holds the newest back, or else 0."""
    if secret.deleted or secret.applier == workload.account or _is_only_on_trial(secret):
        return 0
    version = merge.lowest_current_version(secret)
    return version if version < secret.version else 0


def _is_only_on_trial(secret: Secret) -> bool:
    return bool(secret.canary and secret.canary.state == "running" and secret.canary.absent)


def _why_withheld(secret: Secret, workload: Workload, now_ms: int) -> str:
    if secret.starts_after(now_ms):
        return f"is not valid before {output.when(secret.start_ms)}"
    if secret.has_expired(now_ms):
        return "has expired"
    if secret.applier == workload.account:
        return ""
    if secret.applying and not secret.applying.released:
        return "waits for its applier"
    return "only the pods of its canary get" if _is_only_on_trial(secret) else ""


def _missing_keys(scene: Scene, workload: Workload, name: str, need: _Need, offer: _Offer) -> Iterator[Finding]:
    """Report the keys that the workload requires, or that it would get from the Kubernetes Secret."""
    original = scene.secret_object("Secret", name)
    live = scene.live_secrets.get(name)
    original_keys = set(original.body["keys"]) if original else set()
    wanted = need.keys | (original_keys if need.takes_all_keys else original_keys & need.optional_keys)
    if missing := wanted - offer.keys:
        yield _key_finding(scene, workload, name, missing, offer)
    elif live and live.key_count > len(offer.keys) and (need.takes_all_keys or need.optional_keys - offer.keys):
        namespace, _, short_name = name.partition("/")
        what = (
            f"{_at_reference(workload, name)} may lose keys: the Kubernetes Secret has {live.key_count}, and {name} "
            f"has {len(offer.keys)}"
        )
        describe = _command("kubectl", "-n", namespace, "describe", "secret", short_name)
        remedy = f"{describe} lists them; add each missing one with {_command('safe', 'patch', name, '--field', 'KEY')}"
        level: Level = "FAIL" if need.takes_all_keys and not original else "warn"
        yield about(workload.source, "secrets", level, what, remedy, cause=f"{name} has fewer keys")


def _missing_sub_paths(scene: Scene, workload: Workload, volume: Volume) -> Iterator[Finding]:
    """Report the subPaths that no source of a volume provides, for which the sidecar would wait."""
    missing = set(volume.required_paths)
    directories = Prefixes(f"{path}/" for path in missing)
    for source in volume.sources:
        if not missing or (offer := _offer(scene, workload, source.secret)) is None:
            return
        for file in [item.path for item in source.items] or offer.keys:
            missing.difference_update(each[:-1] for each in directories.of(f"{file}/"))
    if missing and offer:
        yield _key_finding(scene, workload, source.secret, missing, offer)


def _key_finding(scene: Scene, workload: Workload, name: str, missing: set[str], offer: _Offer) -> Finding:
    keys = f"{'keys' if len(missing) > 1 else 'key'} {few(sorted(missing))}"
    what = (
        f"{_at_reference(workload, name, min(missing))} needs the {keys}, but {name} has only {few(sorted(offer.keys))}"
    )
    remedy = _command("safe", "patch", name, *_field_options(missing))
    if offer.declared_by and offer.declared_by.body.get("spec", {}).keys() & {"sealed", "generate"}:
        remedy = f"add the {keys} to {offer.declared_by.at('spec')}"
    # A key that the Kubernetes Secret has too is no typo.
    original = scene.secret_object("Secret", name)
    suspects = missing.difference(original.body["keys"]) if original else missing
    remedy = typo_first(suspects, offer.keys, remedy)
    remedy += _hook_note(scene, workload, name)
    return about(workload.source, "secrets", "FAIL", what, remedy, cause=f"{name} lacks {sorted(missing)}")


def _hook_note(scene: Scene, workload: Workload, name: str) -> str:
    declared = scene.secret_object("SafeSecret", name)
    if declared and not declared.exists_for(workload.source):
        if not declared.hooks:
            return f"; this hook runs before {declared.at()} is applied, so apply that first"
        return f"; the hook {declared.at()} comes too late, so give it an earlier event or a lower weight"
    return ""


def _at_reference(workload: Workload, name: str, key: str = "") -> str:
    """Name the workload, and the line in which it asks for a secret or key."""
    if found := workload.first_references.get((name, key)) or workload.first_references.get((name, None)):
        return workload.source.at(*found.path)
    return workload.at("metadata", "annotations")


def _field_options(keys: set[str]) -> list[str]:
    return [word for key in sorted(keys) for word in ("--field", key)]


def _command(*words: str) -> str:
    return f"`{shell.quoted(*words)}`"
