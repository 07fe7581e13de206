"""Stands in for your application: each request logs in and increments a counter."""

import signal
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

login: dict[str, str] = {}


def connect(options: dict[str, str]) -> redis.Redis:
    return redis.Redis("database", username="shop", socket_timeout=10, retry=Retry(NoBackoff(), 0), **options)


def reload() -> None:
    """Switch to the login in the files, unless it does not work."""
    global login
    directory = Path("/run/secrets/raftsafe/db").resolve()
    new = {"password": (directory / "password").read_text(), "db": (directory / "database").read_text()}
    with connect(new) as server:
        server.ping()
    login = new


def visit() -> None:
    with connect(login) as server:
        server.incr("visits")


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        try:
            reload() if self.path == "/reload" else visit()
            status = 200
        except redis.AuthenticationError, redis.ResponseError:
            status = 403
        except redis.ConnectionError, redis.TimeoutError:
            status = 503
        self.send_response(status)
        self.end_headers()

    do_POST = do_GET


signal.signal(signal.SIGTERM, lambda *_: sys.exit())
reload()
ThreadingHTTPServer(("", 8080), Handler).serve_forever()
