"""Names the ways in which a sidecar reports that its application learns of a new value."""

from typing import Final

NOTIFY_KINDS: Final = ("none", "signal", "http", "restart")
