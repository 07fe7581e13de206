"""What every list and watch of the API server's objects has in common: paging, resuming, and what counts as throttling.

https://kubernetes.io/docs/reference/using-api/api-concepts/#efficient-detection-of-changes
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from raftsafe.model.kube import paging
from raftsafe.node.kube.kube_api import ApiUnavailable, Throttled, TooLong

MAX_PAGE_BYTES: Final = 32 << 20
"""The size limit of a page with one object. For other pages, see max_bytes()."""

Query = Mapping[str, object]


async def read_pages(read_page: Callable[[Query], Awaitable[tuple[str, str | None]]], page_size: int) -> str:
    """Read a whole list, and return its resourceVersion. `read_page` returns that and the page's continue token.

    The query names no resourceVersion, so the list is never older than an earlier list or event.
    """
    limit = page_size
    token = None
    while True:
        try:
            version, token = await read_page({"limit": limit, **({"continue": token} if token else {})})
        except TooLong:
            if limit == 1:
                raise
            limit = paging.after_failure(limit)
            continue
        if not token:
            return version
        limit = paging.after_success(limit, page_size)


def max_bytes(query: Query) -> int:
    """Return the length beyond which `read_page` must raise TooLong, to be asked for fewer objects."""
    return min(MAX_PAGE_BYTES, paging.max_bytes(int(str(query["limit"]))))


def watch_query(version: str, seconds: int) -> Query:
    """Return the query for the events after a resourceVersion."""
    return {"watch": "true", "resourceVersion": version, "allowWatchBookmarks": "true", "timeoutSeconds": seconds}


def error_for(status: int, reason: str) -> ApiUnavailable:
    """Return the error for the status of a response or an ERROR event.

    After Throttled, repeat the same request later. Starting over with a list would add to the API server's load.
    """
    return Throttled(reason) if status == 429 else ApiUnavailable(reason)
