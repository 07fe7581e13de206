"""The sample application of `safe dev --demo`. It reads an API key from a file, and presents it to a provider.

Usage: python -I -S sample_app.py NAME PORT KEY_FILE PROVIDER_PORT

`GET /healthz` answers 200 only if the provider accepts the key that is in the file now. The application also watches
the file, and logs the size of each key that it finds there, but never the key. Like a real application, it knows
nothing of raftsafe.
"""

import http.client
import socketserver
import sys
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Final

HOST: Final = "127.0.0.1"
WATCH_SECONDS: Final = 0.1
"""The time between two looks at the file."""
TIMEOUT_SECONDS: Final = 5.0
"""How long the provider or a client may be silent."""


class Application(socketserver.ThreadingTCPServer):
    """Serves the health check, and logs each change of the key."""

    allow_reuse_address = True
    daemon_threads = True

    def __init__(self, name: str, port: int, key_file: Path, provider_port: int) -> None:
        super().__init__((HOST, port), _HealthHandler)
        self._name = name
        self._key_file = key_file
        self._provider_port = provider_port
        self._logged_key: bytes | None = None

    def read_key(self) -> bytes | None:
        """Return the key, or None if there is no such file."""
        try:
            return self._key_file.read_bytes()
        except OSError:
            return None

    def try_key(self, key: bytes | None) -> tuple[bool, str]:
        """Present a key to the provider. Return whether it works, and the same in words."""
        if key is None:
            return False, f"{self._name} has no key"
        subject = f"{self._name} read a key ({len(key)} bytes)"
        provider = http.client.HTTPConnection(HOST, self._provider_port, timeout=TIMEOUT_SECONDS)
        try:
            provider.request("POST", "/login", body=key)
            is_accepted = provider.getresponse().status == HTTPStatus.OK
        except OSError, http.client.HTTPException:
            return False, f"{subject}: the provider does not respond"
        finally:
            provider.close()
        return is_accepted, f"{subject}: {'accepted' if is_accepted else 'REFUSED'}"

    def service_actions(self) -> None:
        """Log the key if it has changed. serve_forever() calls this after each request and each idle interval."""
        key = self.read_key()
        if key != self._logged_key:
            self._logged_key = key
            _, outcome = self.try_key(key)
            # One write for each line, because all copies append to the same log.
            sys.stdout.write(f"{outcome}\n")
            sys.stdout.flush()

    def handle_error(self, request: object, client_address: object) -> None:
        """Ignore the error, which is usually a client that disconnected."""


class _HealthHandler(BaseHTTPRequestHandler):
    server: Application
    timeout = TIMEOUT_SECONDS

    def do_GET(self) -> None:
        if self.path != "/healthz":
            self.send_error(HTTPStatus.NOT_FOUND)
            return
        works, outcome = self.server.try_key(self.server.read_key())
        self.send_response(HTTPStatus.OK if works else HTTPStatus.SERVICE_UNAVAILABLE)
        self.send_header("Content-Type", "text/plain")
        self.end_headers()
        self.wfile.write(f"{outcome}\n".encode())

    def log_message(self, *_: object) -> None:
        """Do not log requests."""


def main() -> None:
    name, port, key_file, provider_port = sys.argv[1:]
    Application(name, int(port), Path(key_file), int(provider_port)).serve_forever(WATCH_SECONDS)


if __name__ == "__main__":
    main()
