"""Serves tests/fakes/cluster.py over HTTPS: paths, tokens, content types, and the settings that a pod needs to connect."""

import base64
import contextlib
import json
import socket
import ssl
import sys
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import trustme

from raftsafe.kube import pod_status
from raftsafe.kube.api import utc_now

from . import streams
from .cluster import Cluster, Document, Key, Refusal

OF_ITSELF = {"/version": {"gitVersion": "v1.36.0"}, "/openid/v1/jwks": {"keys": [{"kid": "1"}]}}
"""Responses for the paths that are not objects."""
APPLY = "application/apply-patch+yaml"
VERBS = {"GET": "get", "POST": "create", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}


class _Server(ThreadingHTTPServer):
    daemon_threads = True
    request_queue_size = 128
    """Python's default of 5 is too small when a whole store starts at once."""

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Ignore clients that disconnect."""
        if not isinstance(sys.exc_info()[1], OSError):
            super().handle_error(request, client_address)


class ApiServer:
    found: tuple[Path, dict[str, str]]
    """`tokens`: token -> service account "namespace/name". `logs`: "namespace/pod" -> its log, or the file with it.
    `away`: every request is answered with 503. `issued`: service account -> the token a TokenRequest for it brings;
    `requested`: the audiences asked for. `ports`: where a port of a pod ("namespace/name", port) really leads; one that
    leads nowhere is refused by the pod. `run`: (pod, command) -> what the command prints there. `deleted`: (plural, "namespace/name", gracePeriodSeconds) of each deletion.
    `silent`: pods whose kubelet is away: a port-forward hangs until `hang` is set, and then fails."""

    def __init__(self, folder: Path, cluster: Cluster, authority: trustme.CA | None = None) -> None:
        self.cluster = cluster
        self.tokens: dict[str, str] = {}
        self.logs: dict[str, str | Path] = {}
        self.deleted: list[tuple[str, str, int | None]] = []
        self.issued: dict[str, str] = {}
        self.requested: list[list[str]] = []
        self.ports: dict[tuple[str, int], int] = {}
        self.forwarded: list[tuple[str, str]] = []
        self.away = False
        self.custom_kinds: dict[str, list[Document]] = {}
        """The entries that discovery has for each API version."""
        self.broken_paths: set[str] = set()
        """These are answered with 503."""
        self.silent: set[str] = set()
        self.hang = threading.Event()
        self.run: Callable[[str, list[str]], bytes] | None = None
        self._folder = folder
        self._authority = authority or trustme.CA()
        pem = folder / "apiserver.pem"
        self._authority.issue_cert("127.0.0.1", "kubernetes.default.svc").private_key_and_cert_chain_pem.write_to_path(
            str(pem)
        )
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(pem)
        context.verify_mode = ssl.CERT_OPTIONAL
        self._authority.configure_trust(context)
        self._server = _Server(("127.0.0.1", 0), _handler(self))
        self._server.socket = context.wrap_socket(self._server.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=self._server.serve_forever, args=(0.05,), daemon=True).start()

    def account(self, name: str) -> tuple[Path, dict[str, str]]:
        """Return the directory of the service account "namespace/name", and the variables that the kubelet would
        set."""
        folder = self._folder / name.replace("/", "-")
        folder.mkdir()
        token = f"token-of-{name.replace('/', '-')}"
        self.tokens[token] = name
        (folder / "token").write_text(token)
        self._authority.cert_pem.write_to_path(str(folder / "ca.crt"))
        port = str(self._server.server_address[1])
        return folder, {
            "KUBERNETES_SERVICE_HOST": "127.0.0.1",
            "KUBERNETES_SERVICE_PORT": port,
            "SAFE_ACCOUNT_DIR": str(folder),
        }

    def kubeconfig(self, name: str, user: dict[str, Any], context: str = "test") -> Path:
        """Write a kubeconfig with one user."""
        authority = base64.b64encode(self._authority.cert_pem.bytes()).decode()
        url = "https://{}:{}".format(*self._server.server_address)
        path = self._folder / name
        document = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": context,
            "clusters": [{"name": "c", "cluster": {"server": url, "certificate-authority-data": authority}}],
            "users": [{"name": "somebody", "user": user}],
            "contexts": [{"name": context, "context": {"cluster": "c", "user": "somebody", "namespace": "elsewhere"}}],
        }
        path.write_text(json.dumps(document))
        return path

    def certificate(self, account: str) -> dict[str, str]:
        """Return a kubeconfig user that authenticates with a client certificate."""
        leaf = self._authority.issue_cert("client.invalid", common_name=account)
        chain = b"".join(each.bytes() for each in leaf.cert_chain_pems)
        return {
            "client-certificate-data": base64.b64encode(chain).decode(),
            "client-key-data": base64.b64encode(leaf.private_key_pem.bytes()).decode(),
        }

    def stop(self) -> None:
        self.hang.set()
        self._server.shutdown()
        self._server.server_close()

    def answer(
        self, method: str, target: str, token: str, content: str, body: bytes, subject: str | None = None
    ) -> Any:
        """A document, an iterator of events for a watch, or a socket to the port of a pod. `subject`: of the client's
        certificate. Raises Refusal."""
        if self.away:
            raise Refusal(503)
        account = self.tokens.get(token.partition(" ")[2]) if token else subject
        if account is None:
            raise Refusal(401)
        parts = urlsplit(target)
        query = dict(parse_qsl(parts.query))
        description = self._describe(parts.path)
        if description:
            return description
        group, namespace, plural, name, part = parse_path(parts.path)
        verb = VERBS[method]
        if verb == "get" and not name:
            verb = "watch" if query.get("watch") == "true" else "list"
        if plural == "selfsubjectaccessreviews":
            return self._review(account, json.loads(body)["spec"])
        asked = [verb]
        if content == APPLY and self.cluster.read(group, plural, namespace, name) is None:
            asked.append("create")  # with the name, unlike a POST (apiserver, handlers/patch.go)
        # A list or watch of one name counts as one of that name (apiserver, requestinfo.go).
        named = name or query.get("fieldSelector", "").partition("metadata.name=")[2].partition(",")[0]
        for each in asked:
            if not self.cluster.allowed(account, each, group, f"{plural}/{part}" if part else plural, namespace, named):
                raise Refusal(403, f"{account} may not {each} {plural}")
        if plural in ("subjectaccessreviews", "localsubjectaccessreviews"):
            spec = json.loads(body)["spec"]
            return self._review(spec["user"].removeprefix("system:serviceaccount:").replace(":", "/"), spec)
        if part in ("portforward", "exec", "eviction"):
            return self._reach(account, f"{namespace}/{name}", part, parse_qsl(parts.query))
        if part == "token":
            self.requested.append(json.loads(body)["spec"]["audiences"])
            return {"kind": "TokenRequest", "status": {"token": self.issued[f"{namespace}/{name}"]}}
        return self._object(
            verb, (group, plural, namespace, name), part, query, content, _signed(account, plural, body)
        )

    def _describe(self, path: str) -> Document | None:
        """Answer for a path that is not an object's, which every user may read."""
        if path in self.broken_paths:
            raise Refusal(503)
        if path == "/apis":
            groups: dict[str, list[Document]] = {}
            for version in self.custom_kinds:
                groups.setdefault(version.partition("/")[0], []).append({"groupVersion": version})
            return {"groups": [{"name": name, "versions": versions} for name, versions in groups.items()]}
        resources = self.custom_kinds.get(path.removeprefix("/apis/"))
        return {"resources": resources} if resources else OF_ITSELF.get(path)

    def _object(self, verb: str, key: Key, part: str, query: dict[str, str], content: str, body: bytes) -> Any:
        group, plural, namespace, _ = key
        selector = query.get("labelSelector", "")
        if verb == "watch":
            if "resourceVersion" not in query:
                # If etcd sends no progress notifications, a request for the newest state waits forever.
                late = {"kind": "Status", "apiVersion": "v1", "reason": "Timeout", "message": "too new", "code": 504}
                return iter([{"type": "ERROR", "object": late}])
            fields = query.get("fieldSelector", "")
            return self.cluster.watch(group, plural, namespace, selector, float(query["timeoutSeconds"]), fields)
        if verb == "list":
            found = self.cluster.list(group, plural, namespace, selector, query.get("fieldSelector", ""))
            return _page(found, query)
        if verb == "get" and (plural, part) == ("pods", "log"):
            if (text := self.logs.get(f"{namespace}/{key[3]}")) is None:
                raise Refusal(404)
            text = text.read_text() if isinstance(text, Path) else text
            if not text:
                raise Refusal(204)  # as for a pod that is not scheduled yet
            return text[: int(query.get("limitBytes") or 1 << 20)]
        if verb == "get":
            return self.cluster.get(key)
        if verb == "delete":
            options = json.loads(body or b"{}")
            found = self.cluster.delete(key, (options.get("preconditions") or {}).get("uid", ""))
            self.deleted.append((plural, f"{namespace}/{key[3]}", options.get("gracePeriodSeconds")))
            return found
        document = json.loads(body)
        if verb == "create" and query.get("dryRun"):
            document["metadata"]["namespace"] = namespace
            return self.cluster.admission(plural, document)
        if verb == "create":
            return self.cluster.create(group, plural, namespace, document)
        if verb == "update":
            return self.cluster.replace(key, document, part)
        return self._patched(key, part, content, document)

    def _patched(self, key: Key, part: str, content: str, document: Document) -> Document:
        if content == APPLY and self.cluster.read(*key) is None:
            return self.cluster.create(*key[:3], document)
        if content != "application/merge-patch+json":
            raise Refusal(415, content)
        return self.cluster.patch(key, document, part)

    def _review(self, account: str, spec: dict[str, Any]) -> Document:
        asked = spec["resourceAttributes"]
        resource = "/".join(filter(None, (asked["resource"], asked.get("subresource"))))
        where = (asked.get("namespace", ""), asked.get("name", ""))
        allowed = self.cluster.allowed(account, asked["verb"], asked["group"], resource, *where)
        return {"kind": "Review", "metadata": {}, "spec": spec, "status": {"allowed": allowed}}

    def _evict(self, key: Key) -> None:
        """Evict a pod, with a disruption budget of one for all pods with the same `component`, if it has that label."""
        with self.cluster.changed:
            label = "app.kubernetes.io/component"
            component = self.cluster.get(key)["metadata"]["labels"].get(label)
            for each in self.cluster.list("", "pods", key[2], f"{label}={component}") if component else ():
                if not pod_status.is_serving(each):
                    raise Refusal(429, "the budget needs the others")
            self.cluster.delete(key)

    def _reach(self, account: str, pod: str, part: str, query: list[tuple[str, str]]) -> Any:
        if part == "eviction":
            namespace, _, name = pod.partition("/")
            self._evict(("", "pods", namespace, name))
            return {"kind": "Status", "status": "Success"}
        if part == "exec":
            if self.run is None:
                raise Refusal(500, "container not found")
            return self.run(pod, [value for key, value in query if key == "command"])
        port = int(dict(query)["ports"])
        self.forwarded.append((account, pod))
        if pod in self.silent:
            self.hang.wait()
            raise Refusal(500, "error dialing backend")
        if (pod, port) not in self.ports:
            return None
        with contextlib.suppress(ConnectionRefusedError):
            return socket.create_connection(("127.0.0.1", self.ports[pod, port]), 10)
        return None


def parse_path(path: str) -> tuple[str, str, str, str, str]:
    """group, namespace, plural, name, subresource."""
    parts = path.strip("/").split("/")
    group, rest = ("", parts[2:]) if parts[0] == "api" else (parts[1], parts[3:])
    namespace = ""
    if not rest:  # discovery has only the custom kinds
        raise Refusal(404)
    if rest[0] == "namespaces" and len(rest) > 2:
        namespace, rest = rest[1], rest[2:]
    plural, name, part = (*rest, "", "")[:3]
    return group, namespace, plural, name, part


def _signed(account: str, plural: str, body: bytes) -> bytes:
    """Set a signing request's user to the caller, whatever it contained (registry/certificates, PrepareForCreate)."""
    if plural != "certificatesigningrequests" or not body:
        return body
    document = json.loads(body)
    document["metadata"]["creationTimestamp"] = utc_now()
    document["spec"] |= {"username": account, "groups": ["system:authenticated"], "uid": "", "extra": {}}
    return json.dumps(document).encode()


def _page(found: list[Document], query: dict[str, str]) -> Document:
    first, limit = int(query.get("continue") or 0), int(query.get("limit") or 500)
    more = str(first + limit) if first + limit < len(found) else ""
    return {"kind": "List", "metadata": {"continue": more}, "items": found[first : first + limit]}


def _metadata(document: Document) -> Document:
    kind = {"apiVersion": "meta.k8s.io/v1", "kind": "PartialObjectMetadata"}
    return {**kind, "metadata": document["metadata"]}


def _negotiated(found: Any, accept: str) -> Any:
    """Return only metadata if the client accepts nothing else. A list, a watch and an object each have their own media
    type, and a wrong one raises Refusal (apiserver, handlers/response.go)."""
    word = dict(part.partition("=")[::2] for part in accept.split(";")).get("as", "")
    if not word:
        return found
    if isinstance(found, Iterator):
        assert word == "PartialObjectMetadata", word
        return (
            event if event is None or event["type"] == "ERROR" else {**event, "object": _metadata(event["object"])}
            for event in found
        )
    if word == "Table":  # with the columns of Secrets
        rows = [{"cells": [each["metadata"]["name"], len(each.get("data") or ())]} for each in found["items"]]
        return {"metadata": found["metadata"], "columnDefinitions": [{"name": "Name"}, {"name": "Data"}], "rows": rows}
    if (word == "PartialObjectMetadataList") is not ("items" in found):
        raise Refusal(406, f"you requested {word}")
    return {**found, "items": list(map(_metadata, found["items"]))} if "items" in found else _metadata(found)


def _encoded(found: Document | str) -> tuple[str, bytes]:
    """Encode a log as text, and anything else as JSON."""
    return (
        ("text/plain", found.encode()) if isinstance(found, str) else ("application/json", json.dumps(found).encode())
    )


def _caller(api: ApiServer, token: str, subject: str | None, impersonated: str | None) -> tuple[str, str | None]:
    """Return the effective token and subject. Any known user may impersonate."""
    known = subject or token.partition(" ")[2] in api.tokens
    return ("", impersonated) if impersonated and known else (token, subject)


def _handler(api: ApiServer) -> type[BaseHTTPRequestHandler]:
    class Handler(BaseHTTPRequestHandler):
        timeout = 30
        disable_nagle_algorithm = True  # otherwise each response waits 40 ms between headers and body
        protocol_version = "HTTP/1.1"

        def _serve(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
            content, token = self.headers.get("Content-Type") or "", self.headers.get("Authorization") or ""
            shown = dict(pair for part in (self.connection.getpeercert() or {}).get("subject", ()) for pair in part)
            token, subject = _caller(api, token, shown.get("commonName"), self.headers.get("Impersonate-User"))
            try:
                found = api.answer(self.command, self.path, token, content, body, subject)
                found = _negotiated(found, self.headers.get("Accept") or "")
            except Refusal as refusal:
                status = {"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": refusal.code}
                self._document(refusal.code, {**status, "message": str(refusal), "reason": refusal.reason})
                return
            if found is None or isinstance(found, socket.socket | bytes):
                self.close_connection = True
                streams.answer(self, found, dict(parse_qsl(urlsplit(self.path).query)))
            elif isinstance(found, dict | str):
                self._document(201 if self.command == "POST" else 200, found)
            else:
                self._stream(found)

        def _document(self, code: int, document: Document | str) -> None:
            kind, data = _encoded(document) if code != 204 else ("text/plain", b"")
            self.send_response(code)
            self.send_header("Content-Type", kind)
            self.send_header("Content-Length", str(len(data)))
            # Without this header, the client may send its next request before it sees the close.
            self.send_header("Connection", "close" if self.close_connection else "keep-alive")
            self.end_headers()
            self.wfile.write(data)

        def _stream(self, events: Any) -> None:
            self.close_connection = True
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Transfer-Encoding", "chunked")
            self.end_headers()
            try:
                for event in events:
                    if api.away:
                        return
                    if event is not None:
                        line = json.dumps(event).encode() + b"\n"
                        self.wfile.write(b"%x\r\n%s\r\n" % (len(line), line))
                self.wfile.write(b"0\r\n\r\n")
            except OSError:
                return

        do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = _serve

        def log_message(self, *_: object) -> None:
            pass

    return Handler
