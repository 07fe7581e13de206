"""The program `safe-applier`."""

import argparse
import contextlib
import ctypes
import logging
import os
import resource
import signal
import sys
from typing import Final

from raftsafe.applier import service, settings
from raftsafe.applier.errors import NotAppliedError
from raftsafe.version import DOCS, VERSION

_PR_SET_DUMPABLE: Final = 4


def _protect_values() -> None:
    """Keep passwords out of core dumps, debuggers, tracebacks and the drivers' own logs."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    with contextlib.suppress(AttributeError):
        ctypes.CDLL(None).prctl(_PR_SET_DUMPABLE, 0, 0, 0, 0)
    sys.excepthook = lambda _type, error, _traceback: service.log(service.describe_unexpected(error))
    logging.disable()


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="safe-applier",
        description="Makes PostgreSQL, MySQL, MariaDB or Redis accept exactly the logins in a secret.",
        epilog=f"Set PGHOST and PGDATABASE, MYSQL_HOST, or REDIS_HOSTS. See {DOCS}/reference/appliers.md for the rest.",
    )
    parser.add_argument("--version", action="version", version=f"%(prog)s {VERSION}")
    parser.parse_args()
    _protect_values()
    for number in (signal.SIGTERM, signal.SIGINT):  # a container's first process has no default action
        signal.signal(number, lambda *_: sys.exit(0))
    try:
        service.serve(settings.from_environment(os.environ))
    except NotAppliedError as error:
        service.log(f"safe-applier: {error}")
    except ImportError as error:
        service.log(f"safe-applier: cannot import {error.name or 'the driver'}; install raftsafe[applier]")
    return 2


if __name__ == "__main__":
    sys.exit(main())
