"""Runs the end-to-end tests in the cluster of KUBECONFIG, or else in temporary labs.

Other arguments go to pytest. Exit code 3: this host cannot run the lab, or the clone lacks the last release.
"""

import argparse
import contextlib
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Final, NamedTuple

from ..fakes.programs import SHOW
from ..lab import host, images
from ..lab.lab import Flags, Lab
from ..process.upgrade import builds

PYTEST: Final = (sys.executable, "-m", "pytest", "-x", "-s", "-rs", "-o", "timeout=3600")
BARE: Final = "localhost/bare:1"
PLATFORMS: Final = "tests/e2e/test_platforms.py"
_NETWORK: Final = "tests/e2e/test_policies.py"
POLICIES: Final = (
    "--feature-gates=MutatingAdmissionPolicy=true",
    "--runtime-config=admissionregistration.k8s.io/v1beta1",
    "--enable-admission-plugins=OwnerReferencesPermissionEnforcement",  # as on OpenShift
)
RESULTS: Final = {0: "no failures", 1: "FAILED", host.UNAVAILABLE: "NO LAB"}


class Run(NamedTuple):
    """One pytest process, and the lab that it gets when there is no KUBECONFIG. `tests`: separated by spaces."""

    tests: str
    machines: int = 1
    family: str = "ipv4"
    flags: Flags | None = None


RUNS: Final = {
    "main": Run("tests/e2e", machines=3),
    "helm": Run("tests/e2e/test_helm.py"),
    "assigned-user": Run(f"{PLATFORMS}::test_assigned_user", flags={"kube-apiserver": POLICIES}),
    "ipv6": Run(f"{_NETWORK} {PLATFORMS}::test_ipv6", family="ipv6"),
    "kms": Run("tests/e2e/test_kms.py"),
    "dual": Run(f"{_NETWORK} {PLATFORMS}::test_dual", family="dual"),
    "dual-ipv6": Run(f"{_NETWORK} {PLATFORMS}::test_dual_ipv6", family="dual-ipv6"),
}


def execute(run: Run, arguments: list[str], env: dict[str, str], archives: list[Path]) -> bool:
    """Whether it passed. With `archives`, it gets a lab with these images."""
    with contextlib.ExitStack() as closing:
        if archives:
            print("starting the lab", flush=True)
            lab = closing.enter_context(Lab().started(run.machines, run.flags, run.family))
            lab.load(*archives)
            env = env | lab.env | {"RAFTSAFE_BARE_IMAGE": BARE, "RAFTSAFE_E2E_DISPOSABLE": "1"}
        command = [*PYTEST, *run.tests.split(), *arguments]
        return subprocess.run(command, cwd=host.ROOT, env=env, check=False).returncode == 0


def old_chart(folder: Path, env: dict[str, str]) -> list[Path]:
    """The images of the last release, on today's dependencies. Adds its `safe` to `env`."""
    if not all(each.exists() for each in host.HELM.values()):
        raise host.UnavailableError("the Helm tests need Helm 3 and 4 (`tests/lab/install`)")
    try:
        env["RAFTSAFE_OLD_CHART"] = shlex.join(builds.of_revision(builds.LAST_RELEASE, folder).commands["safe"])
    except builds.Missing as missing:
        raise host.UnavailableError(f"the last release is not available: {missing}") from None
    return images.patched(folder / "images", folder / "source")


def main() -> int:
    parser = argparse.ArgumentParser("python -m tests.e2e", description=__doc__, allow_abbrev=False)
    parser.add_argument("--upgrade", action="store_true", help="upgrade an installation of the last release")
    parser.add_argument("--from", dest="revision", metavar="REV", help="upgrade from this commit instead")
    parser.add_argument("--quick-images", action="store_true", help="put today's code on top of earlier images")
    parser.add_argument(
        "--only", action="append", choices=RUNS, help="repeatable; default: all, or main with -k, --upgrade or --from"
    )
    asked, arguments = parser.parse_known_args()
    revision = asked.revision or (builds.LAST_RELEASE if asked.upgrade else "")
    chosen = asked.only or (["main"] if revision or any(each.startswith("-k") for each in arguments) else RUNS)
    own_cluster = not os.environ.get("KUBECONFIG")
    if own_cluster:
        host.check()
    elif not shutil.which("kubectl", path=host.PATH):
        raise host.UnavailableError("the tests need kubectl on PATH")
    with tempfile.TemporaryDirectory(prefix="raftsafe-e2e-") as temporary:
        folder, archives = Path(temporary), []
        env = os.environ | {"PATH": f"{os.environ['PATH']}:{host.PATH}"}
        if revision:
            try:
                env["RAFTSAFE_UPGRADE_FROM"] = shlex.join(builds.of_revision(revision, folder / "old").commands["safe"])
            except builds.Missing as missing:
                raise host.UnavailableError(f"the older version is not available: {missing}") from None
        if own_cluster:
            print("building the images", flush=True)
            archives = (images.patched if asked.quick_images else images.built)(folder / "images")
            archives.append(images.static(folder / "bare.tar", BARE, "show", SHOW))
            if revision:  # from sources without bytecode, which would defeat the build's cache
                archives += images.built(folder / "old-images", builds.unpacked(revision, folder / "old-source"))
        codes, summary = set(), ""
        for name in (each for each in RUNS if each in chosen):
            began = time.monotonic()
            try:
                older = old_chart(folder / "old-chart", env) if name == "helm" and own_cluster else []
                code = int(not execute(RUNS[name], arguments, env, archives + older))  # pytest has a code 3 too
            except host.UnavailableError as error:
                print(error, file=sys.stderr)
                code = host.UNAVAILABLE
            codes.add(code)
            summary += f"\n{RESULTS[code]:11} {time.monotonic() - began:4.0f} s  {name}"
        print(summary)
        return min(codes - {0}, default=0)


if __name__ == "__main__":
    sys.exit(host.main(main))
