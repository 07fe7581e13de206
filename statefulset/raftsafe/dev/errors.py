"""The error that a development cluster raises when it cannot start or run."""

import sys

from raftsafe.client.errors import REFUSED, ClientError, usage


class DevError(ClientError):
    """A failure of the development cluster."""

    def __init__(self, message: str, *, code: str, details: tuple[str, ...] = ()) -> None:
        super().__init__(message, code=code, exit_code=REFUSED)
        self.details = details
        """Related log lines, which are printed before the message."""
        for line in details:
            self.add_note(line)  # so that a traceback shows them too


def require_linux(command: str) -> None:
    """Raise ClientError (usage) on a system that cannot run a development cluster."""
    if sys.platform != "linux":
        raise usage(f"`safe {command}` requires Linux: tmpfs, and processes that exit with their parent")
