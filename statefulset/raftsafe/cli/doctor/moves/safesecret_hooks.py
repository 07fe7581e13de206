"""Finds the SafeSecrets among the manifests that are hooks which their tool skips, or does not wait for. Pure."""

from collections.abc import Iterator

from raftsafe.cli.doctor.finding import Finding
from raftsafe.cli.doctor.moves.causes import about
from raftsafe.cli.doctor.moves.scene import Scene
from raftsafe.control.controller.safesecrets import hooks


def mistakes(scene: Scene) -> Iterator[Finding]:
    for source in scene.manifests:
        if source.kind == "SafeSecret" and (found := hooks.mistake(source.body)):
            what = f"{source.at('metadata')}: {found.what}"
            yield about(source, "secrets", "FAIL" if found.is_denied else "warn", what, found.remedy, cause=found.what)
