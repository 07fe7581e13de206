"""What every list and watch of the API server's objects has in common: paging, resuming, and what counts as throttling.

https://kubernetes.io/docs/reference/using-api/api-concepts/#efficient-detection-of-changes
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from node.tokens.kube_api import ApiUnavailable, Throttled

MAX_PAGE_BYTES: Final = 32 << 20
"""The size limit of one page. A pod usually has 10 to 20 KiB, and its metadata 2 to 5 KiB."""

Query = Mapping[str, object]


async def read_pages(read_page: Callable[[Query], Awaitable[tuple[str, str | None]]], page_size: int) -> str:
    """Read a whole list, and return its resourceVersion. `read_page` returns that and the page's continue token.

    The query names no resourceVersion, so the list is never older than an earlier list or event.
    """
    version, token = await read_page({"limit": page_size})
    while token:
        version, token = await read_page({"limit": page_size, "continue": token})
    return version


def watch_query(version: str, seconds: int) -> Query:
    """Return the query for the events after a resourceVersion."""
    return {"watch": "true", "resourceVersion": version, "allowWatchBookmarks": "true", "timeoutSeconds": seconds}


def error_for(status: int, reason: str) -> ApiUnavailable:
    """Return the error for the status of a response or an ERROR event.

    After Throttled, repeat the same request later. Starting over with a list would add to the API server's load.
    """
    return Throttled(reason) if status == 429 else ApiUnavailable(reason)
