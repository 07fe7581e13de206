"""Customers: five requests a second through a Service, each over a new connection and without a retry."""

import contextlib
import http.client
from collections import Counter
from collections.abc import Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Final

from ...lab.lab import Lab
from ..applications.load import REQUEST_PAUSE_SECONDS, REQUEST_TIMEOUT_SECONDS, repeating

PORT: Final = 8080
OK: Final = "HTTP 200"
KEY_REJECTED: Final = "HTTP 500"
PROVIDER_DOWN: Final = "HTTP 503"
FROM_INGRESS: Final = {"Host": "shop.example", "X-Forwarded-Proto": "https"}
"""The headers of a request whose TLS an ingress controller has ended."""


def _answer(address: str, path: str, headers: Mapping[str, str]) -> str:
    connection = http.client.HTTPConnection(address, PORT, timeout=REQUEST_TIMEOUT_SECONDS)
    with contextlib.closing(connection):
        try:
            connection.request("GET", path, headers=headers)
            response = connection.getresponse()
            response.read()
        except (OSError, http.client.HTTPException) as error:
            return type(error).__name__
    return f"HTTP {response.status}"


class Traffic:
    def __init__(self, lab: Lab) -> None:
        # Only a machine has kube-proxy's rules. No customer waits for another's slow request.
        threads = round(REQUEST_TIMEOUT_SECONDS / REQUEST_PAUSE_SECONDS)
        self._machine = ThreadPoolExecutor(threads, initializer=lab.machines[0].inside.enter_network)
        self.requests: list[Future[str]] = []
        """For each request so far, its status or the name of its error."""

    def request(self, address: str, path: str, headers: Mapping[str, str] = FROM_INGRESS) -> str:
        return self._machine.submit(_answer, address, path, headers).result()

    def flowing(self, address: str, path: str) -> contextlib.AbstractContextManager[None]:
        def send() -> None:
            self.requests.append(self._machine.submit(_answer, address, path, FROM_INGRESS))

        return repeating(send, REQUEST_PAUSE_SECONDS)

    def answers(self, since: int = 0) -> list[str]:
        """Wait for the answers to all requests so far, from the one with this index."""
        requests = self.requests[since:]
        assert requests, "no request was sent"
        return [request.result() for request in requests]

    def failures(self) -> Counter[str]:
        return failures_among(self.answers())

    def close(self) -> None:
        self._machine.shutdown()


def failures_among(answers: list[str]) -> Counter[str]:
    return Counter(answer for answer in answers if answer != OK)
