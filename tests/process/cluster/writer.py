"""Writes to a real store in the background, while a test disturbs it."""

import base64
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

from raftsafe.client.errors import ClientError
from raftsafe.dev.harness import DevCluster


class Writer:
    """Puts a new value into each secret in turn, until its `with` block ends. `body` is added to each request."""

    def __init__(self, cluster: DevCluster, *names: str, pause: float = 0.0, timeout: float = 20.0, **body) -> None:
        self.acknowledged: dict[str, bytes] = {}
        """The value of each secret whose last write was acknowledged."""
        self.versions: list[int] = []
        """The version that each acknowledged write has created."""
        self.errors: list[str] = []
        self._client, self._stop = cluster.client(timeout), threading.Event()
        self._running = ThreadPoolExecutor(1).submit(self._run, names, pause, body)

    def _run(self, names: tuple[str, ...], pause: float, body: dict) -> None:
        for number, name in enumerate(itertools.cycle(names)):
            if self._stop.wait(pause):
                return
            value = f"{number} of {name}".encode()
            fields = {"value": base64.b64encode(value).decode()}
            try:
                answer = self._client.change("PUT", f"/v1/secrets/{name}", body={"fields": fields, **body})
            except ClientError as error:
                self.errors.append(str(error))
                self.acknowledged.pop(name, None)  # nobody knows which of the two values it has
            else:
                self.acknowledged[name] = value
                self.versions.append(answer.data["version"])

    def stop(self) -> None:
        self._stop.set()
        self._running.result()

    def __enter__(self) -> Writer:
        return self

    def __exit__(self, *_error: object) -> None:
        self.stop()
