"""Requests the pages of a list one after another, for both clients of the API server. See model/kube/paging.py."""

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from raftsafe.kube.errors import UnavailableError
from raftsafe.model.kube import paging

_Fetch = Callable[[Mapping[str, str], int], bytearray | None]
"""Takes a query and the most bytes to read. Returns None if the resource does not exist, or raises PageTooLarge."""


def read(
    fetch: _Fetch, query: Mapping[str, str], select: Callable[[paging.Page], Iterator[dict[str, Any]]]
) -> Iterator[dict[str, Any]]:
    """Yield what `select` finds in each page. The query's `limit` is the usual size. Raises what `fetch` raises."""
    query = dict(query)
    limit = usual = int(query["limit"])
    while True:
        try:
            if (body := fetch({**query, "limit": str(limit)}, paging.max_bytes(limit))) is None:
                return
        except paging.PageTooLarge:
            if limit == 1:
                raise UnavailableError(f"an object is longer than {paging.OBJECT_BYTES >> 20} MiB") from None
            limit = paging.after_failure(limit)
            query.pop("resourceVersion", None)  # with version 0, the API server ignores the limit
            continue
        try:
            page = paging.Page(body)
            yield from select(page)
        except ValueError:
            raise UnavailableError("the API server's response cannot be parsed") from None
        if not (token := page.metadata.get("continue")):
            return
        query["continue"] = token
        limit = paging.after_success(limit, usual)
        del body, page  # or two pages would be held at once
