"""Finds the SafeSecrets that a tool will delete or skip, so that pods lose their secret or get another value. Pure."""

from collections.abc import Iterator

from raftsafe.cli.doctor.finding import Finding
from raftsafe.cli.doctor.moves.causes import about
from raftsafe.cli.doctor.moves.objects import Object
from raftsafe.cli.doctor.moves.scene import Scene
from raftsafe.control.controller.safesecrets import hooks, ownership
from raftsafe.model.api.answers import Secret


def safe_secrets(scene: Scene) -> Iterator[Finding]:
    yield from _recreated(scene)
    for source in scene.manifests:
        if source.kind != "SafeSecret":
            continue
        for mistake, remedy in hooks.mistakes(source.body):
            yield about(source, "secrets", "warn", f"{source.at('metadata')}: {mistake}", remedy, cause=mistake)
        if _takes_over(scene, source):
            what = f"{source.at('spec')}: {ownership.describe_takeover()}"
            remedy = "set `deletionPolicy: Retain` in its manifest"
            yield about(source, "secrets", "warn", what, remedy, cause="a SafeSecret takes a secret over")


def _takes_over(scene: Scene, source: Object) -> bool:
    """Return whether the manifest adds a SafeSecret that can delete an existing secret, and has no other warning."""
    if ownership.is_retained(source.body) or ownership.recreated_as(source.annotations):
        return False
    if source.key in scene.live_objects or scene.why_unread("SafeSecret", source.namespace):
        return False
    stored = scene.secret(f"{source.namespace}/{source.name}")
    return isinstance(stored, Secret) and not stored.deleted


def _recreated(scene: Scene) -> Iterator[Finding]:
    """Warn of each. The live object's policy counts too, because that object is the first to be deleted."""
    for source in scene.manifests or scene.live:
        if source.kind != "SafeSecret" or not (cause := ownership.recreated_as(source.annotations)):
            continue
        remedies = [] if ownership.is_retained(source.body) else ["set `deletionPolicy: Retain` in its manifest"]
        live = scene.live_objects.get(source.key)
        if live is not None and not ownership.is_retained(live.body):
            command = ownership.retain_command(source.namespace, source.name)
            remedies.append(f"change the live object before the next deployment: `{command}`")
        if remedies:
            what = f"{source.at('spec')}: {ownership.describe_recreation(cause)}"
            yield about(source, "secrets", "warn", what, ", and ".join(remedies), cause=f"a SafeSecret is {cause}")
        elif why := scene.why_unread("SafeSecret", source.namespace):
            yield Finding("secrets", "skipped", f"incomplete for {source.title}: {why}")
