"""Shifts a process's wall clock by the seconds in the file that MACHINE_CLOCK names, which a test can change at any
time. Python imports this at startup if its folder is in PYTHONPATH. OpenSSL still uses the real time.
"""

import datetime
import os
import time
from pathlib import Path
from typing import Any

_FILE = Path(os.environ["MACHINE_CLOCK"])
_time_ns = time.time_ns


def _now() -> int:
    return _time_ns() + int(_FILE.read_text() or 0) * 1_000_000_000


class _Moment(datetime.datetime):
    @classmethod
    def now(cls, tz: Any = None) -> Any:
        return cls.fromtimestamp(_now() / 1e9, tz)


time.time_ns = _now
time.time = lambda: _now() / 1e9
datetime.datetime = _Moment  # type: ignore[misc]
