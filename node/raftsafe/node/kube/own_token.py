"""Chooses the token with which a node authenticates to the API server.

The kubelet renews a token only near its end, even if the API server has stopped accepting it because its issuer or
signing key was replaced. A short lifetime would limit that wait, but the token would then expire during every outage
of the API server. So a pod has one token of each kind, and a node uses the other whenever one is rejected.
"""

from pathlib import Path
from typing import Final

_SPARE_SUFFIX: Final = "-spare"


class OwnToken:
    """The token in `file`, and the spare one beside it, if there is one."""

    def __init__(self, file: Path) -> None:
        self._main = file
        self._spare = file.with_name(file.name + _SPARE_SUFFIX)
        self.file = file
        """The file to read for the next request."""
        self._rejections = 0

    @property
    def is_rejected(self) -> bool:
        """Whether the API server has rejected the last two requests, so that the other token has not helped."""
        return self._rejections >= 2

    def record_status(self, used: Path, status: int) -> None:
        """Take note of the HTTP status of a request that had the token from the file `used`."""
        if status != 401:
            self._rejections = 0
        elif used == self.file:  # otherwise a concurrent request has already reported this token
            self._rejections += 1
            self.file = self._spare if used == self._main and self._spare.exists() else self._main
