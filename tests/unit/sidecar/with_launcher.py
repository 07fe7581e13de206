"""Starts a sidecar that delivers secrets as environment variables."""

import asyncio
import sys

SIDECAR = "import sys; sys.prefix = {!r}; from raftsafe.sidecar.__main__ import main; main()"
"""As in the image, which has the launcher below its prefix."""


async def start(rig, prefix, mode, wanted, **settings):
    """The sidecar, with `wanted` for SAFE_ENV."""
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", SIDECAR.format(str(prefix)), mode,
        env=rig.environment(SAFE_ENV=wanted, **settings),
        stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE,
    )  # fmt: skip
    rig.processes.append(process)
    return process
