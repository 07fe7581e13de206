"""Writes an Event that may exist already."""

from __future__ import annotations

from typing import Any

from statefulset.kube.api import Api


def write_again(api: Api, event: dict[str, Any]) -> None:
    """Updates the message, time and object of the Event of this name, or creates it. Raises what Api raises."""
    path = f"/api/v1/namespaces/{event['metadata']['namespace']}/events"
    again = {key: event[key] for key in ("message", "lastTimestamp", "involvedObject")}
    if api.patch(f"{path}/{event['metadata']['name']}", again) is None:
        api.create(path, event)
