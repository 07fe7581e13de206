"""Preflight checks: tries on a small scale what the tests need from the cluster, before anything is installed.

Each problem is reported within two minutes, as one line with its remedy.
"""

import json
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final, Protocol

from raftsafe.kube import pod_status
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.kube.transport.stream import Stream

from ..waiting import poll

Document = dict[str, Any]

SECONDS: Final = 90.0
"""For a pod of an image that is there: sandbox, network, volumes, and the kubelet's second try."""
TRIES: Final = 3
"""For what goes through a kubelet, which may be busy."""
PORT: Final = 8500
WORD: Final = "a word from the pod"
LOOK: Final = """
import json, os, socket, ssl, time, urllib.request
account = "/var/run/secrets/kubernetes.io/serviceaccount/"

def keys():
    where = os.environ["KUBERNETES_SERVICE_HOST"], os.environ["KUBERNETES_SERVICE_PORT"]
    host = "[%s]" % where[0] if ":" in where[0] else where[0]
    headers = {"Authorization": "Bearer " + open(account + "token").read().strip()}
    asked = urllib.request.Request("https://%s:%s/openid/v1/jwks" % (host, where[1]), headers=headers)
    context = ssl.create_default_context(cafile=account + "ca.crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # as nodes do: many a cluster's authority lacks an extension
    found = urllib.request.urlopen(asked, context=context, timeout=5)
    return "%d keys" % len(json.load(found)["keys"])

def tried(what):
    end = time.time() + 30
    while True:
        try:
            return what()
        except Exception as error:
            if time.time() > end:
                return "failed: %s: %s" % (type(error).__name__, error)
        time.sleep(1)

told = {"names": tried(lambda: socket.getaddrinfo("kubernetes.default.svc", 443)[0][4][0]), "keys": tried(keys)}
listener = socket.create_server(("127.0.0.1", int(os.environ["PORT"])))
print(json.dumps(told), flush=True)
while True:
    connection, _ = listener.accept()
    connection.sendall(os.environ["WORD"].encode())
    connection.close()
"""
"""In a pod: is a Service's name known, does the API server publish the keys of tokens; then it answers on a port."""

KUBELETS: Final = (
    "the API server must reach the kubelet, with a --kubelet-client-certificate of a user that may use nodes/proxy "
    "(ClusterRole system:kubelet-api-admin)"
)
REMEDIES: Final = (
    (
        "untolerated taint",
        "let pods onto the machine: kubectl taint nodes --all node-role.kubernetes.io/control-plane-",
    ),
    ("Pull", "load the image on the machine, under this very name: ctr -n k8s.io images import FILE"),
    ("kube-root-ca.crt", "kube-controller-manager publishes it when it is given --root-ca-file"),
    ("sandbox", "the network plugin or the container runtime does not make pods: see its log"),
)
"""A word of scheduler or kubelet -> what to do."""


class Hands(Protocol):
    """What is needed of the driver."""

    def find(self, document: Document) -> Document | None: ...
    def make(self, document: Document) -> Document: ...
    def remove(self, document: Document) -> None: ...
    def log(self, pod: Document) -> str: ...
    def events(self, pod: Document) -> list[str]: ...
    def execute(self, namespace: str, pod: str, container: str, *command: str) -> str: ...
    def forward(self, namespace: str, pod: str, port: int) -> Stream: ...


def probe(name: str, image: str, namespace: str) -> Document:
    """A pod of one of our images; that of a node looks around."""
    script = LOOK if name == "node" else "print('{}')"
    container = {
        "name": "app",
        "image": image,
        "imagePullPolicy": "IfNotPresent",
        "command": ["python3", "-c", script],
        "env": [{"name": "PORT", "value": str(PORT)}, {"name": "WORD", "value": WORD}],
    }
    spec = {"restartPolicy": "Never", "terminationGracePeriodSeconds": 1, "containers": [container]}
    metadata = {"name": f"probe-{name}", "namespace": namespace}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def ran(hands: Hands, pods: list[Document]) -> tuple[dict[str, str], list[str]]:
    """Starts the pods together. (name -> the line that it printed, the last one of a script that broke; what is wrong
    with those that printed none)."""
    for pod in pods:
        hands.make(pod)
    told: dict[str, str] = {}

    def may_still_print(pod: Document) -> bool:
        return pod["metadata"]["name"] not in told and not _lacks_image(hands, pod)

    def all_have_printed() -> bool:
        for pod in pods:
            if pod["metadata"]["name"] not in told and (lines := hands.log(pod).splitlines()):
                told[pod["metadata"]["name"]] = lines[-1] if lines[0].startswith("Traceback") else lines[0]
        return not any(map(may_still_print, pods))

    poll(all_have_printed, seconds=SECONDS, pause=0.5)
    return told, [_stuck(hands, pod) for pod in pods if pod["metadata"]["name"] not in told]


def _lacks_image(hands: Hands, pod: Document) -> bool:
    """Return whether the kubelet could not get the pod's image. Images are preloaded, so waiting would not help."""
    return "ErrImage" in (pod_status.problem(hands.find(pod) or pod) or "")


def _stuck(hands: Hands, pod: Document) -> str:
    found = hands.find(pod) or pod
    if (found.get("status") or {}).get("phase") in ("Running", "Succeeded"):
        return f"`kubectl logs` shows nothing of a pod that runs: {KUBELETS}"
    why = pod_status.problem(found)
    said = " | ".join(filter(None, [why, *hands.events(pod)[-3:]])) or "it has not been started: is kubelet running?"
    remedy = next((remedy for word, remedy in REMEDIES if word in said), "see the state of the cluster below")
    return f"a pod of {pod['spec']['containers'][0]['image']} does not run: {remedy} ({said})"


def lacking(hands: Hands, images: Mapping[str, str], namespace: str) -> list[str]:
    """What the cluster cannot do; empty if it can. `images`: node, control and sidecar."""
    pods = [probe(name, image, namespace) for name, image in images.items()]
    told, problems = ran(hands, pods)
    problems += [f"{name} broke: {line}" for name, line in told.items() if not line.startswith("{")]
    if not problems:
        problems += seen(json.loads(told["probe-node"]))
        problems += _reached(hands, namespace)
    for pod in pods:
        hands.remove(pod)
    return problems


def seen(told: Mapping[str, str]) -> Iterator[str]:
    """From inside a pod (pure)."""
    if told["names"].startswith("failed"):
        yield (
            "pods cannot resolve the names of Services: is CoreDNS running, and is its address the kubelet's clusterDNS? "
            f"({told['names']})"
        )
    if told["keys"].startswith("failed"):
        yield (
            "the API server publishes no keys of its tokens to pods at /openid/v1/jwks: its --service-account-issuer "
            f"must be an https URL, and its certificate must name the address of the Service kubernetes ({told['keys']})"
        )


def _reached(hands: Hands, namespace: str) -> Iterator[str]:
    """From here through API server and kubelet."""
    tries: dict[str, Callable[[], str]] = {
        "kubectl exec": lambda: hands.execute(namespace, "probe-node", "app", "python3", "-c", f"print({WORD!r})"),
        "kubectl port-forward": lambda: _word(hands.forward(namespace, "probe-node", PORT)),
    }
    for what, tried in tries.items():
        found, left = "", TRIES
        while WORD not in found and left:
            left -= 1
            try:
                found = tried()
            except (UnavailableError, ForbiddenError, OSError) as error:
                found = str(error)
        if WORD not in found:
            yield f"{what} does not work: {KUBELETS} ({found.strip()[:300] or 'nothing came back'})"


def _word(port: Stream) -> str:
    try:
        data = b""
        while WORD.encode() not in data and (piece := port.recv(1024)):
            data += piece
        return data.decode()
    finally:
        port.close()
