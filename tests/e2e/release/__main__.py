"""Rehearse a release of the current commit: build it twice, publish it in the lab, and use it as the manual says.

To try a release yourself, `--keep` leaves a lab running that has the last build in its registry, and `build --keep`
builds again. Source the file `env` in the lab's directory, which sets KUBECONFIG, PATH, registry, mirror, key and nginx.
Then follow "Install a release" of docs/install.md in an empty directory. `python -m tests.lab down` removes the lab.

Exit codes: 0 everything passed; 1 something failed; 3 this host lacks something.
"""

import argparse
import shlex
import sys
import time
from pathlib import Path
from typing import Final

from raftsafe.install.release.output import Output

from ...lab import host
from ...lab.lab import Lab
from . import builds
from .checks import CHECKS, clean_up
from .site import TOOLS, Site

PARTS: Final = {"build": "Two builds give the same digests."} | {name: check.__doc__ for name, check in CHECKS.items()}


def parse_arguments() -> argparse.Namespace:
    parts = "\n".join(f"  {name:10} {text}" for name, text in PARTS.items())
    parser = argparse.ArgumentParser(
        "python -m tests.e2e.release",
        description=f"{__doc__}\nparts, by default all; without `build`, they use the last build:\n{parts}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("parts", nargs="*", metavar="PART")
    parser.add_argument(
        "--keep",
        action="store_true",
        help="leave a lab running that has the release in its registry and nothing installed; runs only the named "
        "parts, and `build` if there is no build yet",
    )
    parser.add_argument("--output", type=Path, default=Path("/var/tmp/raftsafe-release"), help="default: %(default)s")
    options = parser.parse_args()
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"unknown parts: {', '.join(sorted(unknown))}")
    return options


def published(lab: Lab, output: Output) -> Site:
    site = Site(lab)
    site.package(output)
    site.publish(output)
    return site


def run_checks(names: list[str], output: Output) -> None:
    """Run checks in one lab, also after one has failed. Raise LabError if any has."""
    failed = []
    with Lab().started() as lab:
        site = published(lab, output)
        for name in names:
            started = time.monotonic()
            try:
                with site.directory() as directory:
                    CHECKS[name](site, directory, output)
                print(f"ok {name} ({time.monotonic() - started:.0f} s): {PARTS[name]}", flush=True)
            except (host.LabError, AssertionError) as error:
                failed.append(name)
                print(f"FAILED {name}: {error}\n{lab.kubectl('get', 'pods', '--all-namespaces')}", flush=True)
            clean_up(site, output)
    if failed:
        raise host.LabError(f"failed: {', '.join(failed)}")


def keep(output: Output) -> None:
    """Start a lab that outlives this process, and print the environment in which a person can follow the README."""
    lab = Lab()
    lab.up()
    try:
        site = published(lab, output)
        site.push_nginx()
    except BaseException:
        lab.down()
        raise
    env = site.env | {"PATH": ":".join(map(str, (*TOOLS, host.KUBERNETES_PROGRAMS)))}
    lines = [f"export {name}={shlex.quote(value)}{':$PATH' if name == 'PATH' else ''}\n" for name, value in env.items()]
    (lab.folder / "env").write_text("".join(lines))
    print(f"The release is in {site.registry}. To use it:\n  source {lab.folder / 'env'}")
    print(f"To remove the lab:\n  {sys.executable} -m tests.lab down")


def main() -> int:
    options = parse_arguments()
    host.check()
    try:
        host.run(Path(__file__).with_name("install"))
    except host.LabError as error:
        raise host.UnavailableError(str(error)) from None
    first, second = (Output(options.output.resolve() / name) for name in ("first", "second"))
    parts = options.parts or ([] if options.keep else list(PARTS))
    if "build" in parts or not first.builds():
        options.output.mkdir(parents=True, exist_ok=True)
        builds.build_twice(first, second)
        print(f"ok build: {PARTS['build']}", flush=True)
    if names := [name for name in CHECKS if name in parts]:
        run_checks(names, first)
    if options.keep:
        keep(first)
    return 0


if __name__ == "__main__":
    sys.exit(host.main(main))
