"""Customers: five requests a second through a Service, each over a new connection and without a retry."""

from __future__ import annotations

import contextlib
import http.client
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from ...lab.lab import Lab
from ..applications.load import REQUEST_PAUSE_SECONDS, StatusError, get, repeating

PORT: Final = 8080
OK: Final = "HTTP 200"
KEY_REJECTED: Final = "HTTP 500"
PROVIDER_DOWN: Final = "HTTP 503"


class Traffic:
    def __init__(self, lab: Lab) -> None:
        # Only a machine has kube-proxy's rules.
        self._machine = ThreadPoolExecutor(1, initializer=lab.machines[0].inside.enter_network)
        self.answers: list[str] = []
        """For each request so far, its status or the name of its error."""

    def request(self, address: str, path: str) -> str:
        try:
            self._machine.submit(get, address, PORT, path).result()
        except StatusError as error:
            return f"HTTP {error.status}"
        except (OSError, http.client.HTTPException) as error:
            return type(error).__name__
        return OK

    def flowing(self, address: str, path: str) -> contextlib.AbstractContextManager[None]:
        return repeating(lambda: self.answers.append(self.request(address, path)), REQUEST_PAUSE_SECONDS)

    def failures(self, since: int = 0) -> Counter[str]:
        """Count the failed requests by their answers, from the request with this index."""
        answers = self.answers[since:]
        assert answers, "no request was sent"
        return Counter(answer for answer in answers if answer != OK)

    def close(self) -> None:
        self._machine.shutdown()
