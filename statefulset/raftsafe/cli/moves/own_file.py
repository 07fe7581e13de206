"""Chooses a release's values file, so that releases in one directory never change each other's.

The first release takes the requested file, such as raftsafe.yaml. Each other gets raftsafe.NAMESPACE.RELEASE.yaml.
"""

import glob
from dataclasses import dataclass
from pathlib import Path

from raftsafe.cli.moves import entrypoints
from raftsafe.cli.moves.release import Release
from raftsafe.cli.moves.values_file import ValuesFile
from raftsafe.client.errors import conflict
from raftsafe.model import shell
from raftsafe.terminal import output


@dataclass(frozen=True)
class OtherFile:
    """Another release's file. A script that knows only that name deploys it next, whatever we print."""

    path: Path
    release: Release
    """Our release, as that script would deploy it."""
    is_in_use: bool
    """Whether anything shows that our release is deployed with it."""

    def check(self, planned: Release, own_path: Path) -> None:
        """Say what that script would do wrong. If the file is in use, raise ClientError, which stops the script."""
        harm = self._harm(planned)
        if not harm:
            return
        message = f"with {self.path}, {harm}"
        if self.is_in_use:
            option = shell.quoted("-f", str(own_path))
            raise conflict(message, f"give `{option}` to both `safe move` and `helm upgrade` instead")
        output.note(f"warning: {message}")

    def _harm(self, planned: Release) -> str:
        by_key = {each.source.key: each for each in self.release.workloads}
        for wanted in planned.workloads:
            actual = by_key.get(wanted.source.key, wanted)
            moved = wanted.replaced & wanted.referenced
            lost = moved - actual.replaced
            if lost:
                return f"{wanted.source.title} would read the Secret {min(lost)}, and not the store"
            if moved and entrypoints.differ(wanted, actual):
                return f"{wanted.source.title} would not get its own entrypoint"
        return ""


def warn_of_other_releases(path: Path) -> None:
    """After a move back, this file would return any other release to its Secret, which may be stale."""
    pattern = f"{glob.escape(path.stem)}.*.*{glob.escape(path.suffix)}"
    others = sorted(str(each) for each in path.parent.glob(pattern))
    if others:
        advice = f"upgrade other releases only with their own files ({output.few(others, 5)})"
        output.note(f"warning: {path} now returns pods to their Secret; {advice}")


def choose(requested: ValuesFile, release: Release, *, has_moved: bool, is_imported: bool) -> ValuesFile:
    """Return the release's file, without writing it. Raises ClientError.

    `has_moved` says that its live workloads use the store, and `is_imported` that the store has one of its Secrets.
    """
    path = requested.path
    separate_path = path.with_name(f"{path.stem}.{release.namespace}.{release.name}{path.suffix}")
    if requested.owner == release.full_name:
        return requested

    # A file of 0.9.0 names no release. The run that wrote it has also imported its release's Secrets.
    may_have_written_it = has_moved or is_imported
    is_taken = bool(requested.owner) or (requested.is_generated and not may_have_written_it)
    if not is_taken and not separate_path.exists():
        if requested.is_generated:
            output.note(
                f"warning: {path} names no release, and is taken for that of {release.full_name}; if another release "
                "uses it too, run `safe move` for that one before its next upgrade, to give it a file of its own"
            )
        requested.assign_to(release.full_name)
        return requested

    separate = ValuesFile(separate_path)
    if has_moved and requested.is_only_for_moves and not separate_path.exists():
        separate.start_from(requested)  # it was deployed with the shared file, and needs the user's edits there
    separate.assign_to(release.full_name)
    if path.exists():
        owner = f"the release {requested.owner}" if requested.owner else "another release"
        output.note(f"warning: {path} belongs to {owner}; upgrade {release.full_name} with {separate_path} instead")
    return separate
