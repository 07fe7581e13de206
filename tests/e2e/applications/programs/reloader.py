"""A WSGI application that gives another container's server a reload endpoint."""

import os
import signal
from pathlib import Path


def application(environ, start_response):
    os.kill(int(Path("/shared/pid").read_text()), signal.SIGHUP)
    start_response("200 OK", [])
    return []
