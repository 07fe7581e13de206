"""Chooses a release's values file, so that releases in one directory never change each other's.

The first release takes the requested file, such as raftsafe.yaml. Each other gets raftsafe.NAMESPACE.RELEASE.yaml.
"""

from __future__ import annotations

from statefulset import output
from statefulset.cli.moves._release import Release
from statefulset.cli.moves._values_file import ValuesFile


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
    if has_moved and requested.is_generated and not separate_path.exists():
        separate.start_from(requested)  # it was deployed with the shared file, and needs the user's edits there
    separate.assign_to(release.full_name)
    if path.exists():
        owner = f"the release {requested.owner}" if requested.owner else "another release"
        output.note(f"warning: {path} belongs to {owner}; upgrade {release.full_name} with {separate_path} instead")
    return separate
