"""Parses the timestamps of Kubernetes. Pure."""

from datetime import datetime


def milliseconds(timestamp: str | None) -> int:
    """Convert a Kubernetes timestamp to Unix milliseconds. Return 0 if it is missing, and for a year that only
    Kubernetes accepts, such as 0000 in an Event that a team has written.
    """
    try:
        return round(datetime.fromisoformat(timestamp).timestamp() * 1000) if timestamp else 0
    except ValueError:
        return 0
