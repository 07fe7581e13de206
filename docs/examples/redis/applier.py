"""Makes Redis accept exactly the passwords in a secret for one user. raftsafe calls it through `verify`.

Redis does not replicate users, so REDIS_HOSTS must list every server, as HOST or HOST:PORT. Run one replica.
REDIS_USER can be any existing user. The password of `requirepass` belongs to the user `default`.
"""

import hashlib
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import redis

SECRETS = Path("/run/secrets/raftsafe")
SECRET = os.environ.get("SECRET", "db")
FIELD = os.environ.get("PASSWORD_FIELD", "password")
HOSTS = [host.strip() for host in os.environ["REDIS_HOSTS"].split(",")]
USER = os.environ["REDIS_USER"]


class NoWritableAclOrConfigFileError(Exception):
    """A restart of the server would bring old passwords back."""


class RefusedError(Exception):
    """The secret cannot be applied. The message contains no value."""


def read_passwords() -> set[bytes]:
    """Return the passwords to accept. A secret without overlap lacks some files, and is not applied."""
    directory = (SECRETS / SECRET).resolve()  # once, so that all files are from one version
    passwords = {(directory / f"{FIELD}{suffix}").read_bytes() for suffix in ("", ".previous", ".next")}
    if not all(passwords):
        raise RefusedError("a password is empty")
    return passwords


def connect(host: str, user: str, password: bytes) -> redis.Redis:
    """Log in, or raise RedisError. For TLS, use rediss://."""
    limits = {"socket_connect_timeout": 3, "socket_timeout": 3}
    return redis.from_url(f"redis://{host}", username=user, password=password, single_connection_client=True, **limits)


def save(server: redis.Redis) -> None:
    """Write the users to the server's ACL file, or to its configuration file if it has none."""
    try:
        try:
            server.acl_save()
        except redis.ResponseError as error:
            if "not configured to use an ACL file" not in str(error):
                raise
            server.config_rewrite()
    except redis.ResponseError:
        raise NoWritableAclOrConfigFileError from None


def apply_to(host: str, passwords: set[bytes]) -> None:
    hashes = [f"#{hashlib.sha256(password).hexdigest()}" for password in passwords]
    with connect(host, "applier", (SECRETS / "applier").read_bytes()) as server:
        server.execute_command("ACL SETUSER", USER, "resetpass", *hashes)  # atomic; the permissions stay
        save(server)
    for password in passwords:
        connect(host, USER, password).close()


def apply() -> None:
    """Change all servers at once, so that one that is down does not keep a replaced password valid on the others."""
    passwords = read_passwords()
    with ThreadPoolExecutor(len(HOSTS)) as pool:
        attempts = {host: pool.submit(apply_to, host, passwords) for host in HOSTS}
    failures = [f"{host}: {type(error).__name__}" for host, each in attempts.items() if (error := each.exception())]
    if failures:
        raise RefusedError(", ".join(failures))


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        try:
            apply()
        except (RefusedError, OSError, redis.RedisError) as error:
            # Other messages can quote a value.
            sys.stderr.write(f"not applied: {error if isinstance(error, RefusedError) else type(error).__name__}\n")
            self.send_response(503)
        else:
            self.send_response(204)
        self.end_headers()


if __name__ == "__main__":
    HTTPServer(("127.0.0.1", 8080), Handler).serve_forever()
