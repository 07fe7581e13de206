"""The two neighbors of a sidecar with `hold=yes`: the application that it checks, and the kubelet's readiness probe."""

import os
import subprocess
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from raftsafe.control.injector import hold, pods
from raftsafe.control.injector.annotations import read_options

IMAGE_PROGRAMS = Path(__file__).parents[2] / "statefulset/raftsafe/install/images"


class Application:
    """Refuses connections until listen(), and then answers with `status`."""

    def __init__(self) -> None:
        application = self
        self.status = 500
        self.host = ""
        """If it is set, a request for another host gets 400."""
        self.requests = 0

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                is_allowed = application.host in ("", self.headers["Host"])
                self.send_response(application.status if is_allowed else 400)
                self.end_headers()
                application.requests += 1

            def log_message(self, *_: object) -> None:
                pass

        self._server = HTTPServer(("127.0.0.1", 0), Handler, bind_and_activate=False)
        self._server.server_bind()
        self.port = self._server.server_port
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.05,), daemon=True)

    def settings(self, within: int = 1) -> dict[str, str]:
        """Return the variables that the webhook gives a sidecar that checks this application."""
        rule = f"http GET http://127.0.0.1:{self.port}/ within={within} delay=0 timeout=60 hold=yes"
        return dict(read_options({"raftsafe.io/verify": rule}, "shop").environment)

    def listen(self) -> None:
        self._server.server_activate()
        self._thread.start()

    def close(self) -> None:
        if self._thread.is_alive():
            self._server.shutdown()
        self._server.server_close()


@pytest.fixture
def application() -> Iterator[Application]:
    made = Application()
    yield made
    made.close()


def probe(target: Path) -> subprocess.CompletedProcess[str]:
    """Run the webhook's readiness probe on a sidecar's directory, without its waits."""
    options = read_options({"raftsafe.io/verify": "http GET http://127.0.0.1/ hold=yes"}, "shop")
    *shell, script = hold.sidecar_fields(options)["readinessProbe"]["exec"]["command"]
    script = script.replace(pods.FILES_PATH, '"$SAFE_TARGET"').replace("SAFE_CHECK_WAIT=", "UNUSED=")
    environment = {"SAFE_TARGET": str(target), "PATH": f"{IMAGE_PROGRAMS}:{os.defpath}"}
    command = [*shell, "sleep() { :; }\n" + script]
    return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)


def is_ready(target: Path) -> bool:
    return probe(target).returncode == 0
