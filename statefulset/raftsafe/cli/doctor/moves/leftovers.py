"""Reports what still reads or writes a Kubernetes Secret that the store is meant to replace."""

import functools
import re
from collections.abc import Iterator, Sequence
from typing import Final

from raftsafe.cli.doctor.facts import Unknown
from raftsafe.cli.doctor.finding import Finding, Level, few
from raftsafe.cli.doctor.moves import references, supply
from raftsafe.cli.doctor.moves.causes import about
from raftsafe.cli.doctor.moves.objects import Object, dig
from raftsafe.cli.doctor.moves.prediction import REPLACE, Workload, why_unserved
from raftsafe.cli.doctor.moves.references import Reference
from raftsafe.cli.doctor.moves.scene import LiveSecret, Scene
from raftsafe.control.injector.annotations import INJECT
from raftsafe.control.injector.replacement import secret_names
from raftsafe.kube import ownership, pod_status
from raftsafe.kube.secret_writers import CERT_MANAGER, Writer, writer_of
from raftsafe.model import grants
from raftsafe.model.api.answers import Secret
from raftsafe.model.kube.workload import workload_of

_DATABASE_IMAGE: Final = re.compile(r"(.*/)?(postgres|postgresql|mysql|mariadb|redis)([:@][^/]*)?")
"""The usual images of the servers that `safe-applier` supports."""


def replaced_secrets(workloads: Sequence[Workload]) -> set[str]:
    return {name for each in workloads if not each.unserved for name in each.replaced}


def remaining_references(scene: Scene) -> Iterator[tuple[Object, Reference]]:
    """Yield each object's first reference to each Secret that it still needs. Pods count once for each workload."""
    reported = set()
    for source in sorted(scene.effective, key=lambda each: each.kind == "Pod"):
        owner = source.key
        replaced = Workload(source).replaced
        if source.is_live and source.kind == "Pod":
            workload = workload_of(source.body["metadata"])
            owner = workload.kind, source.namespace, workload.name
            replaced = frozenset()  # the webhook has had its turn
            if pod_status.ended(source.body) or _will_be_replaced(source, scene.objects.get(owner)):
                continue
        for reference in references.find(source):
            is_replaced = reference.use == "replaceable" and reference.secret in replaced
            if not is_replaced and (owner, reference.secret) not in reported:
                reported.add((owner, reference.secret))
                yield source, reference


def _will_be_replaced(pod: Object, owner: Object | None) -> bool:
    if pod.body["metadata"].get("deletionTimestamp"):
        return True
    if owner is None or owner.is_live or owner.kind == "CronJob":  # a run keeps its template
        return False
    return bool(dig(owner.body, "spec", "updateStrategy", "type") != "OnDelete")


def still_needed(scene: Scene, workloads: Sequence[Workload]) -> Iterator[Finding]:
    """Report references to Secrets that are replaced elsewhere, or that have a copy in the store."""
    replaced = replaced_secrets(workloads)
    kept = set()
    on_purpose = []
    for source, reference in remaining_references(scene):
        if _is_kept_on_purpose(scene, source, reference):
            on_purpose.append(f"{source.title} reads {reference.secret}")
        elif _has_moved_back(source, reference) and not _is_broken(scene, reference):
            kept.add(reference.secret)
        elif reference.secret in replaced or _was_meant_to_move(scene, source, reference):
            yield _reference_finding(scene, source, reference, is_replaced=reference.secret in replaced)
        elif reference.use == "replaceable" and (not source.is_live or is_stored(scene, reference.secret)):
            kept.add(reference.secret)
    if scene.manifests:
        yield from _nothing_moved(scene, workloads, kept)
        yield from _mistyped_names(scene, workloads)
    # In one namespace, a person looks for a name here before they delete that Secret.
    names = ", ".join(sorted(replaced)) if scene.only_namespace else few(sorted(replaced))
    what = f"no workload needs the replaced Secrets: {names}" if replaced else "no Secret is replaced"
    if on_purpose:
        what = f"only a database or a Helm test needs a Secret that the store has too: {few(on_purpose)}"
    what += f" (still read from Kubernetes: {few(sorted(kept))})" if kept else ""
    limits = "; most live custom resources, and clients of the Kubernetes API, are not examined" if replaced else ""
    note = what if on_purpose or kept else ""
    if replaced and not scene.manifests:
        note = what + limits  # this is the proof that a move is complete
    yield Finding("references", "ok", what + limits, note=note)


def is_stored(scene: Scene, name: str) -> bool:
    secret = scene.secret(name)
    return not secret.deleted if isinstance(secret, Secret) else bool(scene.secret_object("SafeSecret", name))


def _is_kept_on_purpose(scene: Scene, source: Object, reference: Reference) -> bool:
    """Charts rarely take annotations for their tests, and a database must start without its applier."""
    is_excused = source.is_test or _is_rotated_database(scene, source, reference)
    return is_excused and is_stored(scene, reference.secret) and not _is_broken(scene, reference)


def _has_moved_back(source: Object, reference: Reference) -> bool:
    return reference.use == "replaceable" and reference.secret.partition("/")[2] in secret_names.stamps(source.template)


def _was_meant_to_move(scene: Scene, source: Object, reference: Reference) -> bool:
    """For a live workload, a secret of the same name is too little evidence: it must be granted, or the Secret gone."""
    if reference.use != "replaceable" or not is_stored(scene, reference.secret):
        return False
    if scene.manifests:
        return not source.is_live
    if why_unserved(scene, source.namespace):
        return False
    secret = scene.secret(reference.secret)
    is_granted = isinstance(secret, Secret) and grants.cover(secret.grants, Workload(source).account)
    return is_granted or _is_broken(scene, reference)


def _is_broken(scene: Scene, reference: Reference) -> bool:
    return not reference.optional and scene.has_kubernetes_secret(reference.secret) is False


def _reference_finding(scene: Scene, source: Object, reference: Reference, *, is_replaced: bool) -> Finding:
    name = reference.secret.partition("/")[2]
    is_broken = _is_broken(scene, reference)
    verb = "may still need" if reference.use == "possible" else "still needs"
    what = f"{source.at(*reference.path)} {verb} the Kubernetes Secret {name}"
    what += f"{', which does not exist,' if is_broken else ''} in {reference.field}"
    # A workload that replaces other Secrets may keep this one on purpose.
    is_kept = _replaces_any(source) and not is_replaced and not is_broken
    level: Level = "warn" if source.is_live or source.is_test or is_kept or reference.use == "possible" else "FAIL"
    remedy = _advice_for_database(source, reference, is_broken) + _reference_remedy(source, reference, name)
    return about(source, "references", level, what, remedy, cause=f"{verb} {reference.secret}, {reference.use}")


@functools.lru_cache(maxsize=1)  # asked for each of an object's references in turn
def _replaces_any(source: Object) -> bool:
    return bool(Workload(source).replaced)


@functools.lru_cache(maxsize=1)
def runs_database_image(source: Object) -> bool:
    """Jobs and init containers do not count, because they use such an image for its client."""
    images = (str(container.get("image")) for container in source.template["spec"].get("containers") or ())
    return source.kind not in ("Job", "CronJob") and any(map(_DATABASE_IMAGE.fullmatch, images))


def _is_rotated_database(scene: Scene, source: Object, reference: Reference) -> bool:
    secret = scene.secret(reference.secret)
    has_applier = isinstance(secret, Secret) and bool(secret.applier)
    return has_applier and reference.use == "replaceable" and runs_database_image(source)


def _advice_for_database(source: Object, reference: Reference, is_broken: bool) -> str:
    """Return the start of the remedy for a workload that may be the server for the secret's login, or else ""."""
    if reference.use != "replaceable" or not (source.kind == "StatefulSet" or runs_database_image(source)):
        return ""
    return (
        "if this is the database itself, and an applier is to rotate this login, do not annotate it, and "
        f"{'recreate' if is_broken else 'keep'} the Secret (docs/databases.md); otherwise, "
    )


def _reference_remedy(source: Object, reference: Reference, name: str) -> str:
    if reference.use != "replaceable":
        return f"only variables and volumes are replaced: use another Secret here, or keep {name} out of {REPLACE}"
    if source.is_live and source.kind == "Pod":
        return f"keep the Secret until this pod is replaced by one with `{REPLACE}: {name}`"
    if _replaces_any(source):
        return f"add {name} to {REPLACE}, or keep the Secret"
    path = (*(source.template_path or ()), "metadata", "annotations")
    place = ".".join(map(str, path)) if source.nested_templates else "the pod template"
    return (
        f'keep the Secret until {place} has `{INJECT}: "true"` and `{REPLACE}: {name}`; a chart may take this '
        "workload's pod annotations from another key of its values"
    )


def _nothing_moved(scene: Scene, workloads: Sequence[Workload], kept: set[str]) -> Iterator[Finding]:
    """Fail manifests that would pass only because they do not use the store."""
    if not workloads and any(each.kind == "SafeSecret" for each in scene.manifests):
        return  # its workloads are deployed from another file
    if not any(each.asks for each in workloads):
        what = f'nothing would use the store: no pod template in the input has `{INJECT}: "true"`'
        yield Finding("references", "FAIL", what, "find the key for pod annotations in `helm show values CHART`")
    elif kept and not any(_uses_store(scene, each) for each in workloads if each.asks):
        still_read = f"the pods still read {few(sorted(kept))} from Kubernetes"
        remedy = f"list the Secrets in the pod annotation {REPLACE}"
        reasons = {why for each in workloads if each.asks for why in _why_use_is_unknown(scene, each)}
        if reasons:
            what = f"{still_read}, and whether they also use the store cannot be checked: {few(sorted(reasons))}"
            yield Finding("references", "skipped", what, f"to move them, {remedy}")
        else:
            yield Finding("references", "FAIL", f"nothing would use the store: {still_read}", remedy)


def _why_use_is_unknown(scene: Scene, workload: Workload) -> Iterator[str]:
    """Yield why a workload may have grants, or name secrets, that `_uses_store` cannot see."""
    for listed in (scene.stored.get(workload.source.namespace), scene.other_grants):
        if isinstance(listed, Unknown):
            yield listed.why
    if workload.unchecked:
        yield workload.unchecked


def _uses_store(scene: Scene, workload: Workload) -> bool:
    is_granted = any(grants.cover(each.grants, workload.account) for each in scene.all_secrets())
    if not isinstance(scene.other_grants, Unknown):
        is_granted |= grants.cover(scene.other_grants, workload.account)
    is_declared = any(each.kind == "SafeSecret" for each in scene.manifests)
    return bool(workload.replaced or workload.denial or supply.needs(workload) or is_granted or is_declared)


def _mistyped_names(scene: Scene, workloads: Sequence[Workload]) -> Iterator[Finding]:
    used = {name for workload in workloads for name in workload.referenced}
    listed = {name: workload for workload in reversed(workloads) for name in workload.replaced}
    note = f"; the pods refer to {few(sorted(used))}" if used else ""
    used.update(name for workload in workloads for name in supply.needs(workload))  # as for a rendered file
    is_idle = used.isdisjoint(listed)
    for name in sorted(listed.keys() - used):
        if is_idle or not is_stored(scene, name):  # listing another release's secret hides it from these pods
            what = f"{listed[name].at_annotation(REPLACE)} replaces {name}, to which no pod template refers"
            remedy = f"correct the name in {REPLACE}{note}"
            remedy += "; a Secret that is read through the Kubernetes API must stay"
            yield about(listed[name].source, "references", "FAIL" if is_idle else "warn", what, remedy, cause=what)


def writers(scene: Scene, workloads: Sequence[Workload]) -> Iterator[Finding]:
    """Warn about each replaced Secret that changes on its own, because such changes do not reach the pods.

    What a chart or a manifest writes changes only with a deployment, which `renderings` checks.
    """
    declared = {references.written_by(each): each for each in scene.manifests}
    own_releases = _upgraded_releases(scene)
    moved = replaced_secrets([Workload(each) for each in scene.live if each.template_path])
    remaining = []
    for name in sorted(replaced_secrets(workloads)):
        live = scene.live_secrets.get(name)
        source = declared.get(name)
        writer = live.writer if live else None
        is_new = name not in moved
        if source and source.kind != "Secret":
            yield _controller_finding(name, source.at(), is_certificate=source.kind == "Certificate", is_new=is_new)
        elif writer and writer.is_controller:
            yield _controller_finding(name, writer.name, is_certificate=writer.name == CERT_MANAGER, is_new=is_new)
        elif live and _is_newer(live, scene.secret(name)) and (is_new or not (writer or source)):
            what = f"{name}: the Kubernetes Secret was written after its copy in the store, so their values may differ"
            yield Finding("writers", "warn", what, "import it again if its values are the right ones")
        elif writer and is_new and not source and writer not in own_releases:
            what = (
                f"{name}: {writer.name} may still write this replaced Secret, and its changes would not reach the pods"
            )
            yield Finding("writers", "warn", what, f"change values with `safe patch {name}`")
        elif live:
            remaining.append(name)
    yield _no_writer(scene, remaining)


def _no_writer(scene: Scene, remaining: Sequence[str]) -> Finding:
    known = {name: changes for name, changes in scene.changes.items() if not isinstance(changes, Unknown)}
    generated = [f"{key} of {name}" for name in known for key in sorted(known[name]) if known[name][key] == "generated"]
    note = f", and the input changes nothing that pods read in {few(sorted(known))}" if known else ""
    note += f" except what each rendering seems to generate ({few(generated)})" if generated else ""
    unrendered = [name for name in remaining if name not in known]
    note += f" (still in Kubernetes, where a change reaches no pod: {few(unrendered)})" if unrendered else ""
    ignored = f"pods do not get what each rendering seems to generate: {few(generated)}" if generated else ""
    return Finding("writers", "ok", f"no controller is known to write a replaced Secret{note}", note=ignored)


def _upgraded_releases(scene: Scene) -> list[Writer | None]:
    """Return the Helm releases that own the live forms of the manifests."""
    live = filter(None, (scene.live_objects.get(each.key) for each in scene.manifests))
    return [writer_of(each.body["metadata"]) for each in live if ownership.RELEASE in each.annotations]


def _is_newer(original: LiveSecret, copy: object) -> bool:
    return isinstance(copy, Secret) and original.written_ms > copy.updated_ms


def _controller_finding(name: str, controller: str, *, is_certificate: bool, is_new: bool) -> Finding:
    """A certificate would expire in the pods. Other controllers only warn, because teams remove them afterwards."""
    level: Level = "FAIL" if is_certificate and is_new else "warn"
    what = f"{name}: {controller} keeps writing this replaced Secret, and its changes do not reach the pods"
    return Finding("writers", level, what, f"remove it from {REPLACE}, or renew it in the store instead")
