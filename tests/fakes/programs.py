"""Compiles two small C programs: the launcher, and an application that prints its environment."""

import shutil
import subprocess
from pathlib import Path

import pytest

SAFE_ENV = Path(__file__).parents[2] / "statefulset/raftsafe/install/images/safe-env.c"
SHOW = """
#include <string.h>
#include <unistd.h>
extern char **environ;
int main(void)
{
    for (char **each = environ; *each; each++)
        if (write(1, *each, strlen(*each) + 1) < 0)
            return 1;
}
"""
"""Prints its environment as /proc/PID/environ has it."""


def build(folder: Path, *options: str, launcher: Path = SAFE_ENV) -> tuple[Path, Path]:
    """Compile both programs into `folder`/libexec and `folder`/bin. Skips the test if there is no compiler."""
    compiler = shutil.which("musl-gcc") or shutil.which("cc")
    if compiler is None:
        pytest.skip("this needs a C compiler")
    (folder / "libexec").mkdir(parents=True)
    (folder / "bin").mkdir()
    (folder / "show.c").write_text(SHOW)
    made = folder / "libexec" / "safe-env", folder / "bin" / "show"
    for source, program in zip((launcher, folder / "show.c"), made, strict=True):
        command = [compiler, "-std=gnu11", "-Os", "-Wall", "-Wextra", "-Werror", *options, "-o", program, source]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if "cannot find -lc" in done.stderr:
            pytest.skip("this needs a C library for static programs")
        assert done.returncode == 0, done.stderr
    return made


def variables(shown: bytes) -> dict[bytes, bytes]:
    """Parse the output of SHOW."""
    return dict(each.split(b"=", 1) for each in shown.split(b"\0") if each)
