"""A WSGI application that logs in when its worker starts. If that keeps failing, gunicorn exits.

It retries in the background, and meanwhile responds to every path, including the probes' /health.
"""

import os
import threading
import time
from http.client import HTTPConnection
from pathlib import Path

WORKER_BOOT_ERROR = 3
"""The exit code of a worker that makes gunicorn exit too."""
TOKEN = Path(os.environ["TOKEN_FILE"]).read_text()
DEADLINE = time.monotonic() + int(os.environ["RETRY_SECONDS"])
SESSION = []


def log_in():
    connection = HTTPConnection(os.environ["BACKEND_SERVICE_HOST"], 8080)
    connection.request("GET", "/", headers={"Authorization": TOKEN})
    response = connection.getresponse()
    if response.status == 200:
        SESSION.append(response.read())
    elif time.monotonic() >= DEADLINE:
        os._exit(WORKER_BOOT_ERROR)
    else:
        retry = threading.Timer(3, log_in)
        retry.daemon = True
        retry.start()


log_in()


def application(environ, start_response):
    start_response("200 OK", [])
    return SESSION
