"""python -m tests.packaging.images.audit_base [REPOSITORY:TAG@DIGEST]: check whether the pinned base image is still the current one.

Debian rebuilds its image when packages in it get fixes, and moves the tag. This needs oras.

Exit codes: 0 the tag names the pinned digest; 1 it has moved; 3 the registry could not be asked.
"""

import re
import subprocess
import sys
from pathlib import Path

BUILD_SCRIPT = Path(__file__).parents[3] / "statefulset/raftsafe/install/images/build"
OUTDATED, UNREACHED = 1, 3


def pinned_base() -> str:
    (reference,) = re.findall(r"^base=(\S+)$", BUILD_SCRIPT.read_text(), re.MULTILINE)
    return reference


def main(reference: str) -> int:
    tag, _, pinned = reference.partition("@")
    try:
        result = subprocess.run(["oras", "resolve", tag], stdout=subprocess.PIPE, text=True, timeout=120, check=True)
    except (OSError, subprocess.SubprocessError) as error:
        print(f"{tag}: NOT CHECKED: {error}")
        return UNREACHED
    current = result.stdout.strip()
    if current == pinned:
        print(f"{tag}: the pinned digest is the current one")
        return 0
    print(f"{tag} has a newer build. To pin it:")
    print(
        f"  sed -i s/{pinned}/{current}/ statefulset/raftsafe/install/images/build statefulset/raftsafe/install/images/*.Dockerfile"
    )
    return OUTDATED


if __name__ == "__main__":
    sys.exit(main(sys.argv[1] if len(sys.argv) > 1 else pinned_base()))
