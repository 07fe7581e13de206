"""`safe images`: build the images of an installation, even if raftsafe was installed without its source tree."""

import subprocess
from pathlib import Path
from typing import Final

import click

from raftsafe.cli import parsing
from raftsafe.cli.in_image import refuse_in_image
from raftsafe.client.errors import usage
from raftsafe.install import released
from raftsafe.terminal import reader
from raftsafe.terminal.output import note_verbatim

IMAGES_DIRECTORY: Final = Path(__file__).parents[2] / "install" / "images"
_STORE_IMAGES: Final = ("node", "sidecar", "control")


@parsing.command()
@click.argument("names", metavar="[IMAGE]...", nargs=-1, type=click.Choice((*_STORE_IMAGES, "applier")))
@click.option(
    "--base",
    "-b",
    metavar="IMAGE",
    help="A Debian 13 image; 'made' builds one from Debian's mirror, without a registry.",
)
@click.option("--tag", "-t", metavar="TAG", help="Default: the version.")
@click.option(
    "--prefix", "-r", metavar="PREFIX", help="Prefix of the image names, for example registry.example/raftsafe."
)
@click.option(
    "--output", "-o", metavar="FOLDER", help="Also write each image to this directory, as an archive to load elsewhere."
)
@click.option("--ca", "-c", metavar="FILE", help="The CA of your package index, if it has a private one (buildah).")
def images(
    base: str | None,
    tag: str | None,
    prefix: str | None,
    output: str | None,
    ca: str | None,
    names: tuple[str, ...] = (),
) -> int:
    """Build raftsafe's images, with buildah or docker.

    By default, it builds those that a store needs: node, sidecar and control.

    \b
    Into a cluster that pulls from a registry:
      safe images --prefix registry.example/raftsafe
    \b
    For Kubernetes nodes without a registry:
      safe images --output out
      ctr -n k8s.io images import out/node.tar       on each; likewise sidecar.tar and control.tar
    \b
    The image for rotating database passwords:
      safe images applier --output out
    """
    refuse_in_image("images")
    if output == reader.STDIN:
        raise usage("--output takes a directory, not a pipe", "for a directory named - write ./-")
    if ca and not reader.is_file(ca):
        raise usage("--ca takes a regular file, not a pipe", "it is mounted into the build")
    chosen = {"-b": base, "-t": tag, "-r": prefix, "-o": output, "-c": ca}
    words = [word for option, text in chosen.items() if text is not None for word in (option, text)]
    exit_code = subprocess.run([str(IMAGES_DIRECTORY / "build"), *words, *names], check=False).returncode
    if exit_code == 0 and released.image("node") and set(names) != {"applier"}:
        note_verbatim(
            "`safe install` uses the release's images. To use these instead, name them with --image, --control-image "
            "and --sidecar-image."
        )
    return exit_code
