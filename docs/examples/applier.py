"""An applier in its shortest form, for one user of one Redis server. The contract is in ../reference/own-applier.md.

Copy it for a system that `safe-applier` does not know. For Redis itself, use `safe-applier`, which checks much more.
"""

import hashlib
import os
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import redis

SECRETS = Path(os.environ.get("SECRETS_DIR", "/run/secrets/raftsafe"))
URL, USER = os.environ["REDIS_URL"], os.environ["REDIS_USER"]


def apply() -> None:
    directory = (SECRETS / "db").resolve()  # once, so that all files are from one version
    passwords = [(directory / f"password{suffix}").read_bytes() for suffix in ("", ".previous", ".next")]
    wanted = {hashlib.sha256(password).hexdigest() for password in passwords}
    login = {"username": "applier", "password": (SECRETS / "applier").read_bytes()}
    with redis.from_url(URL, **login, socket_connect_timeout=3, socket_timeout=3) as server:
        if set(server.acl_getuser(USER)["passwords"]) != wanted:
            # One command accepts these passwords, and retires all others.
            server.execute_command("ACL SETUSER", USER, "resetpass", *(f"#{each}" for each in wanted))
        server.acl_save()  # also after a call that has failed at this step


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        try:
            apply()
        except (OSError, redis.RedisError) as error:
            sys.stderr.write(f"not applied: {type(error).__name__}\n")  # its message could quote a value
            self.send_response(503)
        else:
            self.send_response(204)
            self.send_header("Raftsafe-Recheck", "60")
        self.end_headers()


if __name__ == "__main__":
    HTTPServer(("127.0.0.1", int(os.environ.get("LISTEN_PORT", "8080"))), Handler).serve_forever()
