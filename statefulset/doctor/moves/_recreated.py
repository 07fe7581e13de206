"""Finds the SafeSecrets that a tool will delete and recreate, and that would take their secret with them. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from statefulset.controller.safesecrets import _ownership
from statefulset.doctor.finding import Finding
from statefulset.doctor.moves._causes import about
from statefulset.doctor.moves.scene import Scene


def safe_secrets(scene: Scene) -> Iterator[Finding]:
    """Warn of each. The live object's policy counts too, because that object is the first to be deleted."""
    for source in scene.manifests or scene.live:
        if source.kind != "SafeSecret" or not (cause := _ownership.recreated_as(source.annotations)):
            continue
        remedies = [] if _ownership.is_retained(source.body) else ["set `deletionPolicy: Retain` in its manifest"]
        live = scene.live_objects.get(source.key)
        if live is not None and not _ownership.is_retained(live.body):
            command = _ownership.retain_command(source.namespace, source.name)
            remedies.append(f"change the live object before the next deployment: `{command}`")
        if remedies:
            what = f"{source.at('spec')}: {_ownership.describe_recreation(cause)}"
            yield about(source, "secrets", "warn", what, ", and ".join(remedies), cause=f"a SafeSecret is {cause}")
        elif why := scene.why_unread("SafeSecret", source.namespace):
            yield Finding("secrets", "skipped", f"incomplete for {source.title}: {why}")
