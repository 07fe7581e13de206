"""Runs safe-control as a real process with TLS."""

import functools
import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

from .... import waiting
from ....fakes.admin_api import Server as AdminServer
from ....fakes.apiserver import ApiServer
from ....fakes.reserved_port import reserved_port

PATIENCE = 60.0
until = functools.partial(waiting.until, seconds=PATIENCE)


class Control:
    """One replica of safe-control."""

    def __init__(self, folder: Path, api: ApiServer, store: AdminServer, certificates: Any, name: str) -> None:
        self.folder = folder
        folder.mkdir()
        self.name = name
        _, env = api.found
        certificates.ca.cert_pem.write_to_path(str(folder / "ca.crt"))
        (folder / "token").write_text("good-token")
        self.port = reserved_port()
        self.log = folder / "log"
        variables = {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            **env,
            "SAFE_NAME": name,
            "SAFE_NAMESPACE": "raftsafe",
            "SAFE_SIDECAR_IMAGE": "localhost/raftsafe/sidecar:0.12.0",
            "SAFE_SERVER": store.url,
            "SAFE_SERVER_TEMPLATE": store.url,
            "SAFE_CA_FILE": str(folder / "ca.crt"),
            "SAFE_TOKEN_FILE": str(folder / "token"),
            "SAFE_WEBHOOK_PORT": str(self.port),
            "SAFE_WEBHOOK_SERVICE": "localhost",
        }
        with self.log.open("wb") as log:
            command = [sys.executable, "-m", "raftsafe.control", "run"]
            self.process = subprocess.Popen(command, env=variables, stdout=log, stderr=log)
        self.env = variables

    @property
    def said(self) -> str:
        return self.log.read_text()

    def stop(self, how: int = signal.SIGTERM) -> int:
        if self.process.poll() is None:
            self.process.send_signal(how)
        return self.process.wait(30)
