"""Creates pods and watches them until they are Ready. It avoids kubectl, whose CPU time would delay them."""

import contextlib
import dataclasses
import json
import ssl
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final

import httpx

from ...e2e.twins.scene import Document, Scene, on
from ...lab.host import until
from ..children import BenchError

PATIENCE_SECONDS: Final = 300


@dataclasses.dataclass(frozen=True)
class Start:
    """A Ready pod, and the Unix times that a client of the API server sees."""

    pod: Document
    requested: float
    admitted: float
    ready: float


class Starter:
    def __init__(self, scene: Scene, http: httpx.Client) -> None:
        self.scene, self._http = scene, http
        self._path = f"/api/v1/namespaces/{scene.namespace}/pods"

    def _post(self, pod: Document, **query: str) -> Document:
        response = self._http.post(self._path, json=pod, params=query)
        if not response.is_success:
            raise BenchError(f"a pod was refused: {response.text}")
        return response.json()

    def dry_run(self, pod: Document) -> Document:
        return self._post(pod, dryRun="All")

    def start(self, pod: Document, machines: Sequence[str]) -> list[Start]:
        """Create a copy of the pod for each entry of `machines`, all at once, and wait until they are Ready."""

        def create(machine: str) -> tuple[str, float]:
            return self._post(pod | {"spec": pod["spec"] | on(machine)})["metadata"]["name"], time.time()

        query = {"watch": "true", "resourceVersion": "0", "timeoutSeconds": PATIENCE_SECONDS}
        starts = []
        with self._http.stream("GET", self._path, params=query) as watch, ThreadPoolExecutor(len(machines)) as pool:
            requested = time.time()
            waiting = dict(pool.map(create, machines))
            for line in watch.iter_lines():
                seen = json.loads(line)["object"]
                if (name := seen["metadata"].get("name")) in waiting and _is_ready(seen):
                    starts.append(Start(seen, requested, waiting.pop(name), time.time()))
                if not waiting:
                    return starts
        raise BenchError(f"not Ready: {', '.join(waiting)}")

    def delete(self, start: Start) -> None:
        path = f"{self._path}/{start.pod['metadata']['name']}"
        self._http.delete(path, params={"gracePeriodSeconds": 1}).raise_for_status()
        until(lambda: self._http.get(path).status_code == httpx.codes.NOT_FOUND, "the pod is gone", pause=0.3)

    def delete_all(self) -> None:
        self._http.delete(self._path).raise_for_status()
        until(lambda: not self._http.get(self._path, params={"limit": 1}).json()["items"], "no pod is left", pause=0.3)


def _is_ready(pod: Document) -> bool:
    return any((each["type"], each["status"]) == ("Ready", "True") for each in pod["status"].get("conditions", ()))


@contextlib.contextmanager
def connected(scene: Scene) -> Iterator[Starter]:
    folder = scene.lab.folder
    context = ssl.create_default_context(cafile=folder / "ca.crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the lab's CA has no key usage extension
    context.load_cert_chain(folder / "admin.crt", folder / "admin.key")
    server = json.loads((folder / "admin.conf").read_text())["clusters"][0]["cluster"]["server"]
    with httpx.Client(base_url=server, verify=context, timeout=PATIENCE_SECONDS, trust_env=False) as http:
        yield Starter(scene, http)
