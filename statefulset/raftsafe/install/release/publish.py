"""The step `publish`: push the images, the chart and the files, and sign them. It can be repeated after a failure."""

import os
from pathlib import Path
from typing import Final

from raftsafe.install.release.commit import Commit
from raftsafe.install.release.files import chart_file_name
from raftsafe.install.release.output import CHECKSUMS, IMAGE_LIST, IMAGE_NAMES, Output
from raftsafe.install.release.tools import ReleaseError, report, run

FILES_TYPE: Final = "application/vnd.raftsafe.release.v1"
"""The artifact type of REGISTRY/files."""


def publish(output: Output, registry: str, key: str | None) -> None:
    """Publish what `package` wrote for this registry. Without a key, cosign signs with an OIDC identity."""
    commit = Commit.read(output.built_commit())
    references = packaged_images(output, registry)
    files_tag = f"{registry}/files:{commit.version}"
    # The files are pushed last, so their tag marks a complete release.
    if _exists(files_tag):
        _check_unchanged(references)
    signer = signing_options(key)

    # This comes first, so that a wrong key or password stops the release before anything is pushed.
    checksums = output.files / CHECKSUMS
    run("cosign", "sign-blob", *signer, "--bundle", f"{checksums}.sigstore.json", checksums)

    for name, reference in zip(IMAGE_NAMES, references, strict=True):
        tag, _, digest = reference.partition("@")
        run("oras", "cp", "--from-oci-layout", f"{output.index(name)}@{digest}", tag)
        _sign(reference, signer)

    chart = output.files / chart_file_name(commit.version)
    # Helm writes the file's modification time into the manifest.
    os.utime(chart, (commit.timestamp, commit.timestamp))
    run("helm", "push", chart, f"oci://{registry}/charts")
    _sign(_with_digest(f"{registry}/charts/raftsafe:{commit.version}"), signer)

    _push_files(output.files, files_tag)
    _sign(_with_digest(files_tag), signer)


def packaged_images(output: Output, registry: str) -> list[str]:
    """Return the images that the packaged files name. Raise ReleaseError unless they are in this registry."""
    if not (output.files / CHECKSUMS).exists():
        raise ReleaseError(f"{output.files} is not complete; run the step `package` first")
    references = (output.files / IMAGE_LIST).read_text("ascii").split()
    if (packaged_for := references[0].rpartition("/")[0]) != registry:
        raise ReleaseError(f"the files name images in {packaged_for}; run the step `package` for {registry}")
    return references


def signing_options(key: str | None) -> list[str]:
    """Return the options of `cosign sign`. With a key, cosign contacts none of Sigstore's services."""
    if key is None:
        return ["--yes"]
    return ["--yes", "--key", key, "--use-signing-config=false", "--tlog-upload=false"]


def _check_unchanged(references: list[str]) -> None:
    """Raise ReleaseError if publishing would move the tag of a released image."""
    for reference in references:
        tag = reference.partition("@")[0]
        if _with_digest(tag) != reference:
            raise ReleaseError(f"{tag} is already released with another digest; release a new version instead")


def _exists(tag: str) -> bool:
    """Return whether a tag can be resolved. Some registries deny access to a repository that does not exist yet."""
    try:
        _with_digest(tag)
    except ReleaseError:
        return False
    return True


def _with_digest(tag: str) -> str:
    return f"{tag}@{run('oras', 'resolve', tag).strip()}"


def _push_files(directory: Path, tag: str) -> None:
    names = sorted(path.name for path in directory.iterdir())
    run("oras", "push", "--artifact-type", FILES_TYPE, tag, *names, cwd=directory)


def _sign(reference: str, signer: list[str]) -> None:
    run("cosign", "sign", *signer, reference)
    report(f"published {reference}")
