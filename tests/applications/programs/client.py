"""A WSGI application that logs in when its worker starts. If that keeps failing, gunicorn exits."""

import os
import time
from http.client import HTTPConnection
from pathlib import Path


def log_in():
    token = Path(os.environ["TOKEN_FILE"]).read_text()
    deadline = time.monotonic() + int(os.environ["RETRY_SECONDS"])
    while True:
        connection = HTTPConnection(os.environ["BACKEND_SERVICE_HOST"], 8080)
        connection.request("GET", "/", headers={"Authorization": token})
        response = connection.getresponse()
        if response.status == 200:
            return response.read()
        if time.monotonic() >= deadline:
            raise PermissionError("the login was refused")
        time.sleep(3)


SESSION = log_in()


def application(environ, start_response):
    start_response("200 OK", [])
    return [SESSION]
