"""Make a release of the current commit, and publish it in an OCI registry.

steps, by default all three:
  images   build the images and their SBOMs for this host's architecture; needs root and buildah
  package  join the images of all architectures in OUTPUT/images, and write the wheel, the chart, install.yaml and
           their checksums to OUTPUT/files
  publish  push and sign everything; needs oras, helm and cosign 3, and `docker login` for a private registry

exit codes: 0 done; 1 a step failed; 2 wrong usage
"""

import argparse
import os
import re
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from raftsafe.install.release import files, images, publish, tools
from raftsafe.install.release.output import Output

STEPS: Final = ("images", "package", "publish")
REGISTRY: Final = re.compile(r"(localhost|[a-z0-9-]+(\.[a-z0-9-]+)+|[a-z0-9-]+(?=:))(:[0-9]+)?(/[a-z0-9][a-z0-9._-]*)*")
"""A host and an optional path. Without a dot or a port, container runtimes would read the host as a Docker Hub user."""


def parse_arguments(arguments: Sequence[str]) -> argparse.Namespace:
    """Parse and check the command line. Exits with code 2 if it is not valid."""
    parser = argparse.ArgumentParser(
        "python -m raftsafe.install.release", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("steps", nargs="*", default=STEPS, metavar="STEP")
    parser.add_argument("--registry", help="where to publish, for example registry.example/raftsafe")
    parser.add_argument("--output", type=Path, default=Path("out/release"), help="default: %(default)s")
    signer = parser.add_mutually_exclusive_group()
    signer.add_argument("--key", help="sign with this cosign key and COSIGN_PASSWORD, without a transparency log")
    signer.add_argument("--keyless", action="store_true", help="sign with an OIDC identity, in Sigstore's public log")
    parser.add_argument("--base", help="a Debian 13 image or its archive, instead of the pinned one")
    parser.add_argument("--ca", default=os.environ.get("PIP_CERT"), help="the package index's CA; default: PIP_CERT")
    options = parser.parse_args(arguments)
    if unknown := [step for step in options.steps if step not in STEPS]:
        parser.error(f"unknown step {unknown[0]}: choose from {', '.join(STEPS)}")
    if {"package", "publish"} & set(options.steps) and not REGISTRY.fullmatch(options.registry or ""):
        parser.error("--registry must be a host and a path in lowercase, for example registry.example/raftsafe")
    if "publish" in options.steps and not (options.key or options.keyless):
        parser.error("publish needs --key or --keyless")
    return options


def main(arguments: Sequence[str]) -> int:
    """Run the requested steps in their fixed order, and return the exit code."""
    options = parse_arguments(arguments)
    output = Output(options.output.resolve())
    try:
        if "publish" in options.steps:
            tools.require("oras", "helm", "cosign")
        if "images" in options.steps:
            images.build(output, options.base, options.ca)
        if "package" in options.steps:
            files.package(output, options.registry)
        if "publish" in options.steps:
            publish.publish(output, options.registry, options.key)
    except (tools.ReleaseError, OSError) as error:
        tools.report(f"release: {error}")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
