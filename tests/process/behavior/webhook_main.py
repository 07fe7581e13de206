"""Serves the webhook of this commit on loopback, in a subfolder of a ControlPlane's.

The arguments are the port, the sidecar's image, and the API server's URL.
"""

import ssl
import sys
from pathlib import Path

from aiohttp import web

from raftsafe.control.injector.patch import InjectorSettings
from raftsafe.control.injector.serving import policies
from raftsafe.control.injector.serving.server import application
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import Endpoint, Login

port, image, url = sys.argv[1:]
policies.TIMEOUT_SECONDS = 20  # or a busy host would change the verdict
login = Login(f"Bearer {Path('../webhook.token').read_text()}")
api = Api(Endpoint(url, lambda: login, authority=Path("../ca.crt").read_text()))
app = application(InjectorSettings(image, "node:8400"), "raftsafe", lambda: True, policies.PolicyReader(api))
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("../server.pem")
web.run_app(app, host="127.0.0.1", port=int(port), ssl_context=context, access_log=None)
