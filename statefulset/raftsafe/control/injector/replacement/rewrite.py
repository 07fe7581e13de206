"""Rewrites a pod's references to replaced Secrets, before the sidecar is injected. Pure.

A pod is reviewed again after other webhooks have changed it. Its references are then restored from the sidecar's
settings and rewritten once more, so that what those webhooks added is treated like the rest.

A webhook that adds its reference again in its second call leaves the pod with the Kubernetes Secret, or with a
duplicate mount. That cannot happen if its configuration's name sorts before ours. A container into which another
webhook copies replaced variables must start after the sidecar.
"""

import dataclasses
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from raftsafe.control.injector import commands, pods
from raftsafe.control.injector.annotations import PREFIX, REPLACE_SECRETS, Options, PodDenied
from raftsafe.control.injector.entrypoint import ANY_CONTAINER
from raftsafe.control.injector.pods import REPLACED_VOLUME, Pod
from raftsafe.control.injector.replacement import (
    access,
    differences,
    environment,
    owner,
    secret_names,
    stand_ins,
    unknown_fields,
    volumes,
)
from raftsafe.model.kube.documents import MutableDocument
from raftsafe.sidecar.settings import replacement
from raftsafe.sidecar.settings.replacement import Replacement, Variables, Volume

ANNOTATION: Final = PREFIX + REPLACE_SECRETS
_CREDENTIAL_FIELDS: Final = ("secretRef", "nodePublishSecretRef", "secretName")
"""The fields in which other kinds of volume name the Secret that the kubelet mounts them with."""


class Rewritten(NamedTuple):
    pod: Pod
    options: Options
    warnings: list[str]


def rewrite(pod: Pod, options: Options, namespace: str, request_uid: str) -> Rewritten:
    """Return the pod without its references, and the options that tell the sidecar about them. Raises PodDenied."""
    if not options.replace_secrets:
        return Rewritten(pod, options, [])
    earlier = _earlier_replacement(pod)
    draft = {**pod, "spec": pods.deep_copy(pod["spec"])}
    warnings = _restore(draft, earlier, options) if earlier else []
    replaced = {name: f"{namespace}/{name}" for name in options.replace_secrets}
    copies = secret_names.flagger_copies(draft, secret_names.referenced(draft))
    replaced |= {copy: f"{namespace}/{original}" for copy, original in copies.items()}
    found = volumes.find(draft, replaced, options)
    warnings += _kept_reference_warnings(draft, replaced)
    warnings += unknown_fields.warnings(draft, replaced, found)
    if (sidecar := pods.sidecar(pod)) is None:
        _check_new_pod(pod)
        options = owner.choose(draft, found, options)
        warnings += owner.warnings(draft, found, options)
    elif earlier:
        added = {name: volume for name, volume in found.items() if name not in earlier.volumes}
        warnings += owner.warnings(draft, added, owner.of_sidecar(sidecar, options))
        options = _for_added_containers(draft, earlier, replaced, options)
    hidden_name = access.hidden_name(pod, request_uid)
    containers = _rewrite_containers(draft, replaced, found, options, hidden_name)
    for container in pods.containers(draft):
        warnings += environment.warnings(container, containers.get(container["name"], ()))
    if sidecar and not earlier:
        if found or containers:
            raise PodDenied(f"annotation {ANNOTATION}: the pod declares a sidecar of its own; remove that container")
        return Rewritten(pod, options, warnings)
    _replace_volumes(draft, found, options)
    shared = set(options.shared_secrets if options.only_referenced else options.secrets)
    private = tuple(secret for secret in dict.fromkeys(replaced.values()) if secret not in shared)
    plan = Replacement(pods.FILES_PATH, private, found, containers)
    warnings += differences.warnings(pod, plan, options, namespace)
    settings = _sidecar_settings(plan, earlier, options) | access.settings(draft, containers, options, hidden_name)
    _update_sidecar(draft, settings)
    return Rewritten(draft, dataclasses.replace(options, environment={**options.environment, **settings}), warnings)


def _sidecar_settings(plan: Replacement, earlier: Replacement | None, options: Options) -> dict[str, str]:
    """Return the sidecar's variables that depend on the pod's references."""
    if earlier and options.only_referenced and not (options.secrets or plan.referenced()):
        plan = earlier  # another webhook has removed the last reference, and an empty list would request everything
    settings = {replacement.VARIABLE: replacement.unparse(plan)}
    if options.limits_secrets:
        settings["SAFE_SECRETS"] = ",".join(dict.fromkeys((*options.secrets, *sorted(plan.referenced()))))
    return settings


def operations(pod: Pod, rewritten: Pod) -> list[MutableDocument]:
    """Return the JSON patch that turns the pod into the rewritten one."""
    return [
        {"op": "add", "path": f"/spec/{key}", "value": rewritten["spec"][key]}
        for key in ("volumes", "initContainers", "containers")
        if rewritten["spec"].get(key) != pod["spec"].get(key)
    ]


def _check_new_pod(pod: Pod) -> None:
    if pods.volume(pod, REPLACED_VOLUME):
        raise PodDenied(
            f"the pod has a volume {REPLACED_VOLUME}, but no sidecar; copy a pod together with its init containers, "
            "or rename the volume"
        )


def _for_added_containers(draft: Pod, earlier: Replacement, replaced: Mapping[str, str], options: Options) -> Options:
    """Return the options without the unnamed entrypoint, if it would start an image that another webhook has added."""
    launched = [container for container in pods.containers(draft) if environment.needs_launcher(container, replaced)]
    known_images = {container.get("image") for container in launched if container["name"] in earlier.containers}
    if all(container.get("command") or container.get("image") in known_images for container in launched):
        return options
    named = {name: command for name, command in options.entrypoint.items() if name != ANY_CONTAINER}
    return dataclasses.replace(options, entrypoint=named)


def _rewrite_containers(
    draft: MutableDocument, replaced: Mapping[str, str], found: Mapping[str, Volume], options: Options, hidden_name: str
) -> dict[str, Variables]:
    """Rewrite the draft's containers, and return the sources of those that get variables. Raises PodDenied."""
    after_sidecar = {container["name"] for container in pods.targets(draft, ())}
    launched = [container for container in pods.containers(draft) if environment.needs_launcher(container, replaced)]
    commands.check(launched, options, REPLACE_SECRETS)
    sources_by_container = {}
    for containers in (draft["spec"].get("initContainers") or [], draft["spec"].get("containers") or []):
        for position, container in enumerate(containers):
            rewritten, sources = environment.rewrite(container, replaced, options, hidden_name)
            volumes.rewrite_mounts(rewritten, found)
            if rewritten != container and container["name"] not in after_sidecar:
                raise PodDenied(
                    f"annotation {ANNOTATION}: container {container['name']} refers to a replaced Secret, but starts "
                    "before the sidecar; keep that Secret, and remove it from the annotation"
                )
            containers[position] = rewritten
            if sources:
                sources_by_container[container["name"]] = sources
    return sources_by_container


def _replace_volumes(draft: MutableDocument, found: Mapping[str, Volume], options: Options) -> None:
    """Empty the draft's replaced volumes, and add the one in which the sidecar writes their files."""
    kept = [
        volumes.stand_in(each["name"]) if each["name"] in found else each for each in draft["spec"].get("volumes") or ()
    ]
    if not pods.volume(draft, REPLACED_VOLUME):
        kept.append({"name": REPLACED_VOLUME, "emptyDir": {"medium": "Memory", "sizeLimit": options.size}})
    draft["spec"]["volumes"] = kept


def _kept_reference_warnings(pod: Pod, replaced: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning for each reference that the kubelet needs before any container runs."""
    references = [("imagePullSecrets", entry.get("name")) for entry in pod["spec"].get("imagePullSecrets") or ()]
    for volume in pod["spec"].get("volumes") or ():
        bodies = (body for kind, body in volume.items() if kind != "secret" and isinstance(body, dict))
        for value in (body.get(field) for body in bodies for field in _CREDENTIAL_FIELDS):
            references.append((f"the volume {volume['name']}", value.get("name") if isinstance(value, dict) else value))
    for place, name in references:
        if name in replaced:
            yield (
                f"{ANNOTATION}: the Secret {name} is not replaced in {place}, because the kubelet needs it before the "
                "sidecar runs; do not delete that Secret"
            )


def _sidecar_variables(pod: Pod) -> Iterator[MutableDocument]:
    for container in pods.containers(pod):
        if pods.is_injected(container):
            yield from container.get("env") or ()


def _earlier_replacement(pod: Pod) -> Replacement | None:
    """Return what an earlier review has replaced, or None if there was none. Raises PodDenied."""
    for variable in _sidecar_variables(pod):
        if variable["name"] == replacement.VARIABLE:
            try:
                return replacement.parse((variable.get("value") or "").replace("$$", "$"))
            except ValueError as error:
                raise PodDenied(f"the sidecar's variable {replacement.VARIABLE}: {error}") from None
    return None


def _update_sidecar(draft: MutableDocument, settings: Mapping[str, str]) -> None:
    """Change the settings of a sidecar that an earlier review has added."""
    for variable in _sidecar_variables(draft):
        if variable["name"] in settings:
            variable["value"] = pods.escape(settings[variable["name"]])


def _restore(draft: MutableDocument, earlier: Replacement, options: Options) -> list[str]:
    """Give the draft the references that an earlier review has replaced, and return warnings. Raises PodDenied."""
    known = stand_ins.by_tag(source for sources in earlier.containers.values() for source in sources)
    warnings = []
    after_sidecar = {container["name"] for container in pods.targets(draft, ())}
    for containers in (draft["spec"].get("initContainers") or [], draft["spec"].get("containers") or []):
        for position, container in enumerate(containers):
            name = container["name"]
            sources = earlier.containers.get(container["name"], ())
            has_copies = not pods.is_injected(container) and environment.has_stand_ins(container, known)
            if sources or (has_copies and name in after_sidecar and _has_own_command(container, options)):
                containers[position] = environment.restore(container, sources, known)
            else:
                environment.check_no_placeholder(container)
                if has_copies:
                    warnings.append(
                        f"{ANNOTATION}: the replaced variables that were copied into container {name} stay unset; it "
                        f"must start after the sidecar, and have a command or be named in {PREFIX}entrypoint"
                    )
            volumes.restore_mounts(containers[position], earlier.volumes)
    draft["spec"]["volumes"] = volumes.restore_all(draft["spec"].get("volumes") or (), earlier.volumes)
    return warnings


def _has_own_command(added: pods.Container, options: Options) -> bool:
    return bool(added.get("command")) or added["name"] in options.entrypoint
