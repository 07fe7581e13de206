"""Mock servers on loopback that record what a client sends: an API server, a proxy and an identity provider."""

import base64
import contextlib
import http.server
import json
import select
import socket
import ssl
import threading
import time
from urllib.parse import parse_qsl, urlsplit

import trustme

NAMES = ("127.0.0.1", "0.0.0.0", "localhost", "api.test")
OBJECT = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "raftsafe-identity"}}
RESOURCE = {"name": "configmaps", "namespaced": True, "kind": "ConfigMap", "verbs": ["get"]}
DISCOVERY = {"/api": {"versions": ["v1"]}, "/api/v1": {"groupVersion": "v1", "resources": [RESOURCE]}}
DROP = (0, {})
"""An answer: close the connection instead."""


def jwt(expires):
    parts = ({"alg": "none"}, {"exp": int(expires)}, "signature")
    return ".".join(base64.urlsafe_b64encode(json.dumps(each).encode()).decode().rstrip("=") for each in parts)


FRESH, EXPIRED = jwt(time.time() + 86400), jwt(1000)


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        self.body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
        self.server.serve(self)

    do_POST = do_CONNECT = do_GET

    def answer(self, status, document, headers=()):
        data = json.dumps(document).encode()
        self.send_response(status)
        for name, values in {**dict(headers), "Content-Type": "application/json", "Content-Length": len(data)}.items():
            for value in values if isinstance(values, list) else [values]:
                self.send_header(name, str(value))
        self.end_headers()
        self.wfile.write(data)

    def log_message(self, *_):
        pass


class Server(http.server.ThreadingHTTPServer):
    """`log` is shared by all servers, so it has the order of a client's requests. `certificate`: None for plain HTTP."""

    def __init__(self, log, certificate=None, clients=None):
        super().__init__(("127.0.0.1", 0), Handler)
        self.log, self.port, self.context = log, self.server_port, None
        self.url = f"http{'s' if certificate else ''}://127.0.0.1:{self.port}"
        if certificate:
            self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            self.context.sni_callback = lambda connection, name, _: setattr(connection, "sni", name)
            certificate.configure_cert(self.context)
        if clients:
            clients.configure_trust(self.context)
            self.context.verify_mode = ssl.CERT_OPTIONAL
        self.reset()
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def reset(self):
        pass

    def finish_request(self, request, address):
        with contextlib.suppress(OSError):  # a client that does not trust the certificate
            connection = self.context.wrap_socket(request, server_side=True) if self.context else request
            with connection:
                super().finish_request(connection, address)


class ApiServer(Server):
    """Records requests for ConfigMaps. `answers`: (status, headers) for the next ones; after those it succeeds."""

    def reset(self):
        self.answers = []

    def serve(self, request):
        path = urlsplit(request.path).path
        if "/configmaps" not in path:
            return request.answer(200, DISCOVERY.get(path, {"items": []}))
        secure = isinstance(request.connection, ssl.SSLSocket)
        identity = ("authorization", "proxy-authorization", "impersonate-")
        self.log.append(
            {
                "to": self.port,
                "request": f"{request.command} {request.path.partition('?')[0]}",
                "has body": bool(request.body),
                "host": request.headers["Host"].lower(),
                "sni": getattr(request.connection, "sni", None),
                "certificate": secure and (request.connection.getpeercert() or {}).get("subjectAltName"),
                "headers": sorted(
                    (name.lower(), value)
                    for name, value in request.headers.items()
                    if name.lower().startswith(identity)
                ),
            }
        )
        status, headers = self.answers.pop(0) if self.answers else (200, {})
        if not status:
            request.close_connection = True
            return None
        failure = {"apiVersion": "v1", "kind": "Status", "status": "Failure", "code": status}
        return request.answer(status, OBJECT if status == 200 else failure, headers)


class Proxy(Server):
    """Tunnels to the port that is asked for, always on 127.0.0.1, or answers with `status`."""

    def reset(self):
        self.status = 200

    def serve(self, request):
        entry = {
            "proxy": self.port,
            "request": f"{request.command} {request.path.lower()}",
            "login": request.headers["Proxy-Authorization"],
        }
        if entry not in self.log and (request.command == "CONNECT" or "/configmaps" in request.path):
            self.log.append(entry)  # once: clients differ in how many connections they open
        if request.command != "CONNECT" or self.status != 200:
            return request.answer(self.status, OBJECT)
        near, request.close_connection = request.connection, True
        with socket.create_connection(("127.0.0.1", int(request.path.rpartition(":")[2]))) as far:
            near.sendall(b"HTTP/1.1 200 Connection established\r\n\r\n")
            while True:
                for source in select.select([near, far], [], [])[0]:
                    if not (data := source.recv(1 << 16)):
                        return None
                    (far if source is near else near).sendall(data)


class Issuer(Server):
    """Accepts the refresh token `valid`. `rotates`: only once. `basic`: whether it takes the client in a header."""

    def reset(self):
        self.valid, self.rotates, self.basic, self.id_token = "first", True, True, FRESH

    def serve(self, request):
        form, login = dict(parse_qsl(request.body.decode())), request.headers["Authorization"]
        entry = {"issuer": f"{request.command} {request.path}", "form": form, "login": login}
        if entry not in self.log:  # after a failure, kubectl tries again for each request
            self.log.append(entry)
        if request.command == "GET":
            return request.answer(200, {"token_endpoint": f"{self.url}/token/?tenant=1"})
        if (login and not self.basic) or form["refresh_token"] != self.valid:
            return request.answer(400, {"error": "invalid_grant"})
        tokens = {"access_token": "unused", "token_type": "bearer", "id_token": self.id_token}
        if self.rotates:
            tokens["refresh_token"] = self.valid = f"{self.valid}+"
        return request.answer(200, tokens)


class Servers:
    def __init__(self):
        self.log = log = []
        self.ca, self.other_ca = trustme.CA(), trustme.CA()
        self.intermediate, self.sibling = self.other_ca.create_child_ca(), self.other_ca.create_child_ca()
        self.ada, self.bob = self.ca.issue_cert("ada.test"), self.ca.issue_cert("bob.test")
        own = self.ca.issue_cert(*NAMES)
        self.api, self.second = ApiServer(log, own, self.ca), ApiServer(log, own, self.ca)
        self.plain = ApiServer(log)
        self.chained = ApiServer(log, self.intermediate.issue_cert(*NAMES))
        self.common_name = ApiServer(log, self.ca.issue_cert("127.0.0.1", common_name="api.test"))
        self.proxy, self.second_proxy, self.tls_proxy = Proxy(log), Proxy(log), Proxy(log, own)
        self.issuer = Issuer(log, own)
        self.all = [each for each in vars(self).values() if isinstance(each, Server)]

    def reset(self):
        self.log.clear()
        for each in self.all:
            each.reset()

    def close(self):
        for each in self.all:
            each.shutdown()
            each.server_close()
