"""The `safe-node` of this commit, whose canaries end only by a command.

Otherwise timing would decide which pod has the value on trial. tests/process/product covers the first pods and the release.
"""

import asyncio
import sys

from raftsafe.node.__main__ import main
from raftsafe.node.canaries.driver import CanaryDriver


async def stand_still(_driver):
    await asyncio.Event().wait()


CanaryDriver.run = stand_still
sys.exit(main())
