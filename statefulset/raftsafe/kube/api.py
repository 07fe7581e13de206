"""The Kubernetes API as a few verbs on paths, through the `kubernetes` package.

Callers use plain documents and get outcomes (found, not found, already exists, changed meanwhile) instead of status
codes. The package's typed APIs would take about 20 MiB more, and its DynamicClient writes a discovery cache to disk.

Importing this module takes about half a second, so commands that only reach a store do not.

Verbs and watches: https://kubernetes.io/docs/reference/using-api/api-concepts/
"""

import datetime
import functools
import json
from collections.abc import Iterator, Mapping
from typing import Any, Final, Literal

from kubernetes.watch import Watch

from raftsafe.kube import pages
from raftsafe.kube import status as api_status
from raftsafe.kube.api_client import TIMEOUTS_SECONDS, Client, translated
from raftsafe.kube.endpoint import Endpoint
from raftsafe.kube.errors import UnavailableError, error_for_status
from raftsafe.model.kube import kube_paths, paging
from raftsafe.model.kube.documents import MutableDocument

PAGE_SIZE: Final = 500
"""Documents per page of a list, as in kubectl."""
WATCH_MARGIN_SECONDS: Final = 15.0
"""A watch that is silent this long after its requested duration has lost its connection."""
JSON: Final = "application/json"
NAMES_ONLY: Final = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io"
"""Accept header for lists of metadata only: the whole pods of a large cluster are many megabytes."""
_NAME_ONLY: Final = "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io"
_TABLE: Final = "application/json;as=Table;v=v1;g=meta.k8s.io"
_PATCH: Final = {"merge": "application/merge-patch+json", "apply": "application/apply-patch+yaml"}


def utc_now() -> str:
    """Return the current time in the API server's format."""
    return datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


class Api:
    """A Kubernetes API client. Every method may raise UnavailableError (retry) or ForbiddenError (a person must
    act).
    """

    def __init__(self, endpoint: Endpoint) -> None:
        self.client = Client(endpoint)

    def get(self, path: str) -> MutableDocument | None:
        """Return the object, or None if it does not exist."""
        return _document(*self._read("GET", path), absent=(404,))

    def items(self, path: str, accept: str = JSON, **query: str) -> Iterator[MutableDocument]:
        """Yield every object of a list, page by page. A list that expires meanwhile (410) raises UnavailableError."""
        fetch = functools.partial(self._page, path, accept)
        return pages.read(fetch, {"limit": str(PAGE_SIZE), **query}, paging.Page.items)

    def rows(self, path: str, **query: str) -> Iterator[MutableDocument]:
        """Yield only the columns that `kubectl get` prints for each object of a list, by their names."""
        fetch = functools.partial(self._page, path, _TABLE)
        return pages.read(fetch, {"limit": str(PAGE_SIZE), "includeObject": "None", **query}, paging.Page.rows)

    def _page(self, path: str, accept: str, query: Mapping[str, str], most: int) -> bytearray | None:
        """Return one page of a list, or None if there is no such list. Raises PageTooLarge beyond `most` bytes."""
        response = self._send("GET", path, query, None, {"Accept": accept}, TIMEOUTS_SECONDS[1])
        with translated():
            try:
                body = paging.join(response.response.stream(), most)
            except paging.PageTooLarge:
                response.response.close()
                response.response.release_conn()
                raise
        if response.status >= 300 and response.status != 404:
            raise error_for_status(response.status)
        return None if response.status == 404 else body

    def create(self, path: str, body: Mapping[str, Any]) -> MutableDocument | None:
        """Create an object and return it, or None if the name is taken. Status 409 can also mean a conflict over
        another object, such as a ResourceQuota that two creations update at once. That raises UnavailableError.
        """
        status, data = self._read("POST", path, body=body)
        if status == 409 and api_status.code(data) == "Conflict":
            raise UnavailableError("the API server created nothing, because of a conflict over another object")
        return _document(status, data, absent=(409,))

    def replace(self, path: str, body: Mapping[str, Any]) -> MutableDocument | None:
        """Update an object and return it, or None if it was changed or deleted since it was read (resourceVersion)."""
        return _document(*self._read("PUT", path, body=body))

    def patch(
        self, path: str, body: Mapping[str, Any], kind: Literal["merge", "apply"] = "merge", **query: str
    ) -> MutableDocument | None:
        """Patch an object and return it, or None if it does not exist or has changed. `apply` is server-side apply."""
        return _document(*self._read("PATCH", path, query, body, content=_PATCH[kind]))

    def delete(self, path: str, grace: int | None = None, uid: str = "") -> bool:
        """Delete an object, and return whether it existed. It remains until its finalizers and containers are done.

        `grace` is the seconds between SIGTERM and SIGKILL. With 0, the pod object disappears at once, and its
        containers get the period in its spec. With `uid`, a successor with the same name is not deleted, so the request
        is safe to repeat.
        """
        # The API server ignores the query if there is a body (apiserver, DeleteResource).
        options: MutableDocument = {"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Background"}
        options |= {} if grace is None else {"gracePeriodSeconds": grace}
        options |= {"preconditions": {"uid": uid}} if uid else {}
        return _document(*self._read("DELETE", path, body=options)) is not None

    def allowed(self, kind: str, spec: Mapping[str, Any]) -> bool:
        """Submit an access review, such as a SelfSubjectAccessReview, and return whether it is allowed."""
        reviews = kube_paths.access_reviews(kind)
        answer = self.create(reviews.everywhere(), {"apiVersion": reviews.api_version, "kind": kind, "spec": spec})
        return bool(((answer or {}).get("status") or {}).get("allowed"))

    def text(self, path: str, **query: str) -> str:
        """Return a container's log, or "" if there is none, none yet (400), or the pod is not scheduled (204)."""
        status, data = self._read("GET", path, query, accept="*/*")
        return data.decode("utf-8", "replace") if status == 200 else ""

    def watch(self, path: str, seconds: int, accept: str = _NAME_ONLY, **query: str) -> Iterator[MutableDocument]:
        """Yield watch events, by default with metadata only, for at most `seconds`: first ADDED for every object, and
        then each change. With a `resourceVersion` other than "0", yield only the changes since then. The watch may end
        early. An ERROR event, such as 410, raises UnavailableError.
        """

        def request(**_: object) -> Any:
            """Open the watch. The package's Watch calls this and parses the stream; the arguments that it passes are
            not needed.
            """
            # Version 0 starts from the server's cache. Asking for the newest state gets a 504 from a server whose etcd
            # sends no progress notifications (before 3.4.31 and 3.5.13).
            parameters = {"watch": "true", "resourceVersion": "0", "timeoutSeconds": str(seconds), **query}
            response = self._send("GET", path, parameters, None, {"Accept": accept}, seconds + WATCH_MARGIN_SECONDS)
            if response.status != 200:
                response.response.close()
                raise error_for_status(response.status)
            return response.response

        with translated():
            yield from filter(None, Watch().stream(request, timeout_seconds=seconds))

    def _read(
        self,
        method: str,
        path: str,
        query: Mapping[str, str] | None = None,
        body: Mapping[str, Any] | None = None,
        *,
        content: str = JSON,
        accept: str = JSON,
    ) -> tuple[int, bytes]:
        """Send a request, and return its status and whole body. A write that is denied raises, with any status."""
        headers = {"Accept": accept} | ({} if body is None else {"Content-Type": content})
        response = self._send(method, path, query or {}, body, headers, TIMEOUTS_SECONDS[1])
        with translated():
            status = response.status
            data = response.read()
        if method != "GET" and status >= 400 and api_status.is_denial(data):
            raise error_for_status(status, reason=api_status.reason(path, data))
        return status, data

    def _send(
        self, method: str, path: str, query: Mapping[str, str], body: object, headers: dict[str, str], silence: float
    ) -> Any:
        """Send a request, and return the unread response. `silence` is the read timeout in seconds."""
        _, url, headers, body, _ = self.client.param_serialize(method, path, None, list(query.items()), headers, body)
        return self.client.call_api(method, url, headers, body, None, (TIMEOUTS_SECONDS[0], silence))


def _document(status: int, data: bytes, absent: tuple[int, ...] = (404, 409)) -> MutableDocument | None:
    """Parse a response. Return None for a status in `absent`, and raise for any other error status."""
    if status in absent:
        return None
    if status >= 300:
        raise error_for_status(status)
    with translated():
        return dict(json.loads(data))
