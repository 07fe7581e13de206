"""What users do with a published release. Each check raises LabError or AssertionError if it fails."""

import json
import os
import re
import shutil
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

from raftsafe.install.release.output import IMAGE_LIST, IMAGE_NAMES, Output
from raftsafe.version import VERSION

from ...lab.host import ROOT, LabError, run, until
from .manual import block
from .site import Site

SAFE: Final = (sys.executable, "-m", "raftsafe.cli")
RELEASES: Final = "docs/install.md"
CHECKLIST: Final = ".github/CONTRIBUTING.md"
BLOCKS_TIMEOUT: Final = "20m"
"""The manual's `kubectl rollout status` has no timeout of its own."""


def type_commands(site: Site, directory: Path, *blocks: str, online: bool = False) -> str:
    """Run blocks of the manual in one shell, and return their output. Only with `online` can they reach outside."""
    # With PYTHONPATH, a checkout could take the place of the released wheel.
    as_user = ["env", "-C", directory, "-u", "PYTHONPATH", f"HOME={directory}"]
    command = [*as_user, "timeout", BLOCKS_TIMEOUT, "bash", "-euo", "pipefail", "-c", "".join(blocks)]
    return run(*command, env=site.env) if online else site.run(*command)


def _expect_failure(message: str, action: Callable[[], object]) -> None:
    try:
        action()
    except LabError as error:
        # The first line repeats the command.
        assert message in str(error).rpartition("exit code")[2], error
    else:
        raise AssertionError(f"no failure with {message!r}")


def _download(site: Site, directory: Path) -> None:
    type_commands(site, directory, block(RELEASES, "download"))


def verify(site: Site, directory: Path, output: Output) -> None:
    """The documented verification accepts the release, and rejects a changed image, file or list of checksums."""

    def verification() -> None:
        type_commands(site, directory, block(RELEASES, "verify"))

    _download(site, directory)
    verification()

    tag = f"{site.registry}/sidecar:{VERSION}"
    genuine = site.run("oras", "resolve", tag).strip()
    site.run("oras", "cp", "--from-oci-layout", f"{_tampered_sidecar(directory, output)}:tampered", tag)
    try:
        _expect_failure("no valid bundles", verification)
        _expect_failure("already released with another digest", lambda: site.publish(output))
    finally:
        site.run("oras", "tag", f"{site.registry}/sidecar@{genuine}", VERSION)

    with (directory / "release/install.yaml").open("a") as manifests:
        manifests.write("# changed\n")
    _expect_failure("install.yaml: FAILED", verification)
    run("sh", "-ec", 'cd "$0" && sha256sum install.yaml > SHA256SUMS', directory / "release")
    _expect_failure("invalid signature", verification)


def _tampered_sidecar(directory: Path, output: Output) -> Path:
    """Write an OCI image layout of the released sidecar with one more file."""
    image = run("env", "-C", output.builds()[0], "buildah", "pull", "--quiet", "oci:sidecar").strip()
    container = run("buildah", "from", image).strip()
    try:
        run("buildah", "copy", container, ROOT / "LICENSE", "/added")
        run("buildah", "commit", "--quiet", container, f"oci:{directory / 'tampered'}:tampered")
    finally:
        run("buildah", "rm", container)
    return directory / "tampered"


def repeat(site: Site, directory: Path, output: Output) -> None:
    """Publishing again, as after a failed job, leaves the digest of the chart as it is."""
    chart = f"{site.registry}/charts/raftsafe:{VERSION}"
    before = site.run("oras", "resolve", chart)
    copy = Output(shutil.copytree(output.root, directory / "copy", copy_function=shutil.copy))
    site.publish(copy)
    assert site.run("oras", "resolve", chart) == before


def audit(site: Site, directory: Path, output: Output) -> None:
    """The scheduled check of the base image notices a tag that has moved. A released image stands in for Debian's."""
    script = ("env", "-C", ROOT, sys.executable, "-m", "tests.packaging.images.audit_base")
    reference = (output.files / IMAGE_LIST).read_text().split()[0]
    tag, _, digest = reference.partition("@")
    site.run(*script, reference)
    _expect_failure(f"/{digest}/", lambda: site.run(*script, f"{tag}@sha256:{'0' * 64}"))
    _expect_failure("NOT CHECKED", lambda: site.run(*script, f"{tag}-missing@{digest}"))


def sboms(site: Site, directory: Path, output: Output) -> None:
    """Each image's SBOM lists the pinned Python, which dpkg does not know, and Debian's OpenSSL."""
    (pinned,) = set(
        re.findall(r"/python-([\d.]+)-", (ROOT / "statefulset/raftsafe/install/images/python.sha256").read_text())
    )
    for name in IMAGE_NAMES:
        packages = json.loads((output.builds()[0] / f"{name}.spdx.json").read_text())["packages"]
        versions = {package["name"]: package.get("versionInfo") for package in packages}
        assert versions.get("python") == pinned and "libssl3t64" in versions, (name, versions)


def start(site: Site, directory: Path, output: Output) -> None:
    """The release workflow's test of the images passes: a store and an injected pod run in them."""
    pytest = [
        sys.executable,
        "-m",
        "pytest",
        ROOT / "tests/packaging/images",
        "-k",
        "read_only or three_pods or test_pod",
    ]
    print(run(*pytest, env={"RAFTSAFE_LAYOUTS": str(output.builds()[0])}).splitlines()[-1])


def manifests(site: Site, directory: Path, output: Output) -> None:
    """A store from install.yaml delivers a secret."""
    _download(site, directory)
    type_commands(site, directory, block(RELEASES, "manifests"))
    _deliver_secret(site, output, site.registry)


def chart(site: Site, directory: Path, output: Output) -> None:
    """A store from the chart in the registry delivers a secret."""
    type_commands(site, directory, block(CHECKLIST, "chart"))
    _deliver_secret(site, output, site.registry)
    site.run("helm", "uninstall", "raftsafe", "--namespace", "raftsafe")


def wheel(site: Site, directory: Path, output: Output) -> None:
    """The manual leads from the registry to a store, and to a rotated certificate in nginx. pip needs its index."""
    site.push_nginx()
    steps = block(RELEASES, "download"), block(CHECKLIST, "nginx")
    printed = type_commands(site, directory, *steps, online=True)
    assert printed.splitlines()[-1].replace(" ", "") == "subject=CN=new", printed
    _check_images(site, output, site.registry, "example-nginx")
    manifests = type_commands(site, directory, "KUBECONFIG=/dev/null .venv/bin/safe install")
    assert manifests == (output.files / "install.yaml").read_text()
    type_commands(site, directory, ".venv/bin/safe doctor", online=True)
    pods = site.lab.get("-n", "example-nginx", "pods")["items"]
    assert [pod["status"]["containerStatuses"][0]["restartCount"] for pod in pods] == [0, 0]


def mirror(site: Site, directory: Path, output: Output) -> None:
    """A store from the mirror delivers a secret, and the signatures are valid there too."""
    type_commands(site, directory, block(CHECKLIST, "save"))
    # Nothing after this may need the original registry.
    away = site.lab.folder / "registry.away"
    os.rename(site.lab.folder / "registry", away)
    try:
        type_commands(site, directory, block(CHECKLIST, "mirror"))
        type_commands(site, directory, "registry=$mirror\n", block(RELEASES, "verify"))
        _deliver_secret(site, output, site.mirror)
    finally:
        os.rename(away, site.lab.folder / "registry")


def _deliver_secret(site: Site, output: Output, registry: str) -> None:
    """Run the sample application until it has its secret."""
    lab = site.lab
    lab.kubectl("-n", "raftsafe", "rollout", "status", "statefulset/safe", "--timeout=300s")
    lab.kubectl("-n", "raftsafe", "rollout", "status", "deployment/safe-control", "--timeout=300s")
    run(*SAFE, "put", "demo/db", "--for", "demo/web", stdin="rehearsed", env=lab.env)
    lab.kubectl("apply", "-f", "-", stdin=(ROOT / "docs/demo.yaml").read_text().replace("localhost/raftsafe", registry))
    read = ("-n", "demo", "exec", "deploy/web", "--", "cat", "/run/secrets/raftsafe/db")
    until(lambda: lab.kubectl(*read) == "rehearsed", "the pod has its secret", seconds=300, pause=2)
    _check_images(site, output, registry, "demo")


def _check_images(site: Site, output: Output, registry: str, application: str) -> None:
    """Check that the store and the application's sidecars run the released digests, and that machines pulled them."""
    references = (output.files / IMAGE_LIST).read_text().replace(site.registry, registry).split()
    expected = {reference for reference in references if not reference.startswith(f"{registry}/applier:")}
    store = [pod["spec"] for pod in site.lab.get("-n", "raftsafe", "pods")["items"]]
    containers = [container for pod in store for container in (*pod.get("initContainers", ()), *pod["containers"])]
    for pod in site.lab.get("-n", application, "pods")["items"]:
        containers += pod["spec"]["initContainers"]
    assert {container["image"] for container in containers} == expected, containers

    events = [
        event for namespace in ("raftsafe", application) for event in site.lab.get("-n", namespace, "events")["items"]
    ]
    messages = "\n".join(event["message"] for event in events)
    assert [image for image in expected if f'Successfully pulled image "{image}"' not in messages] == [], messages


def clean_up(site: Site, output: Output) -> None:
    """Remove what a check has installed, and the images that the machines pulled for it."""
    if "raftsafe" not in site.lab.kubectl("get", "namespaces"):
        return
    site.lab.kubectl("delete", "--ignore-not-found", "--wait=false", "namespace", "demo", "example-nginx")
    site.lab.kubectl("delete", "--ignore-not-found", "-f", str(output.files / "install.yaml"))
    site.lab.kubectl("delete", "--ignore-not-found", "namespace", "demo", "example-nginx")
    site.remove_images()


CHECKS: Final = {
    check.__name__: check for check in (sboms, start, verify, repeat, audit, manifests, chart, wheel, mirror)
}
