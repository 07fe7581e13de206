"""Compares a pod with its twin while a second mutating webhook changes both, before or after raftsafe's."""

import base64
import contextlib
import json
import ssl
import tempfile
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Final

from ...lab.control_plane import KEY
from ...lab.host import run
from ..applications.load import say
from . import manifests, mutations
from .manifests import Document
from .namespace import Namespace, require
from .report import Report, differences

_ORDERS: Final = {"before": "a", "after": "z"}
"""The first letter of each configuration's name, by which the API server sorts them."""
_CALLS: Final = "example.com/calls"
"""The annotation in which the webhook records, for each call, whether it came before or after raftsafe's first."""


class _Webhook(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        request = review.pop("request")
        spec, annotations = request["object"]["spec"], request["object"]["metadata"].get("annotations", {})
        for mutate in mutations.MUTATIONS:
            mutate(spec)
        order = "after" if "raftsafe.io/status" in annotations else "before"
        annotations[_CALLS] = f"{annotations.get(_CALLS, '')} {order}".strip()
        changed = {"/spec": spec, "/metadata/annotations": annotations}
        patch = json.dumps([{"op": "add", "path": path, "value": value} for path, value in changed.items()])
        response = {"uid": request["uid"], "allowed": True, "patchType": "JSONPatch", "patch": _encoded(patch)}
        self.send_response_only(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(review | {"response": response}).encode())


def _encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


@contextlib.contextmanager
def _serving(namespace: Namespace) -> Iterator[Document]:
    """Serve the webhook on the API server's loopback interface, and yield its `clientConfig`."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with tempfile.TemporaryDirectory(prefix="raftsafe-charts-") as folder:
        key, certificate = Path(folder, "key"), Path(folder, "certificate")
        subject = ["-subj", "/CN=neighbour", "-addext", "subjectAltName=IP:127.0.0.1"]
        run("openssl", "req", "-x509", *KEY, *subject, "-keyout", key, "-out", certificate)
        context.load_cert_chain(certificate, key)
        bundle = _encoded(certificate.read_text())
    with ThreadPoolExecutor(1, initializer=namespace.lab.hub.enter_network) as hub:
        server = hub.submit(ThreadingHTTPServer, ("127.0.0.1", 0), _Webhook).result()
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    try:
        yield {"url": f"https://127.0.0.1:{server.server_port}/", "caBundle": bundle}
    finally:
        server.shutdown()
        server.server_close()


def _register(namespace: Namespace, order: str, client: Document) -> None:
    """Register the webhook for the namespace's pods with this order. It is deleted together with the namespace."""
    webhook = {
        "name": "neighbour.example.com",
        "admissionReviewVersions": ["v1"],
        "clientConfig": client,
        "sideEffects": "None",
        "reinvocationPolicy": "IfNeeded",
        "timeoutSeconds": 30,
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace.name}},
        "objectSelector": {"matchLabels": {"order": order}},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}],
    }
    name, uid = f"{_ORDERS[order]}-{namespace.name}", namespace.get("namespace", namespace.name)["metadata"]["uid"]
    document = manifests.named("MutatingWebhookConfiguration", name, "admissionregistration.k8s.io/v1")
    owner = {"apiVersion": "v1", "kind": "Namespace", "name": namespace.name, "uid": uid}
    document["metadata"]["ownerReferences"] = [owner]
    namespace.create(document | {"webhooks": [webhook]})
    dry_run, pod = ("create", "--dry-run=server", "-o", "json", "-f", "-"), json.dumps(_pod("trial", order, {}))
    namespace.wait("the webhook is called", lambda: _CALLS in namespace.kubectl(*dry_run, stdin=pod), pause=1)


def _pod(name: str, order: str, annotations: dict[str, str]) -> Document:
    pod = manifests.pod(name, annotations, mutations.spec() | {"hostname": "web"})
    pod["metadata"]["labels"] = {"order": order}
    return pod


def _reports(namespace: Namespace, name: str) -> dict[str, Report]:
    pod = namespace.pod(name)
    return {container: pod.report(f"{container}.main") for container in mutations.CONTAINERS}


def neighbours(namespace: Namespace) -> None:
    """The twin starts last, so that the other pods cannot have used its Secrets."""
    namespace.put(mutations.SECRETS)
    namespace.create(manifests.named("ConfigMap", "defaults", data=mutations.DEFAULTS))
    with _serving(namespace) as client:
        for order in _ORDERS:
            _register(namespace, order, client)
            namespace.create(_pod(order, order, manifests.replacing(*mutations.SECRETS)))
            calls = namespace.get("pod", order)["metadata"]["annotations"][_CALLS]
            require(calls == f"{order} after", f"the webhook {order} raftsafe's was called: {calls}")
        found = {order: _reports(namespace, order) for order in _ORDERS}
        secrets = [manifests.secret(name, fields) for name, fields in mutations.SECRETS.items()]
        namespace.create(*secrets, _pod("twin", "before", {}))
    expected = _reports(namespace, "twin")
    problems = [
        f"{order}, {name}: {line}"
        for order, reports in found.items()
        for name, report in reports.items()
        for line in differences(expected[name], report)
    ]
    facts = len(found) * sum(len(report.facts()) for report in expected.values())
    say(f"neighbours: {len(problems)} differences in {facts} facts")
    require(not problems, "\n".join(problems))
