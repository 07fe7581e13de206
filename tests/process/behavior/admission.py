"""A real API server that sends each pod to the webhook of one of two commits, chosen by a label."""

import base64
import contextlib
import itertools
import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import httpx

from raftsafe.install import manifests

from ...fakes.reserved_port import reserved_port
from ..integrations.control_plane import ControlPlane, control_plane
from ..integrations.programs import HOST, serving, until
from ..upgrade import builds
from . import admitted, pods
from .pods import Case, Document

PROGRAMS: Final = ("etcd", "kube-apiserver", "kubectl")
LABEL: Final = "injector"
PLAIN: Final = {"metadata": {}, "spec": {"containers": [{"name": "web", "image": "web"}]}}


@dataclass(frozen=True)
class Verdict:
    admitted: int
    """The number of replicas."""
    properties: frozenset[str]
    """What is true of those replicas."""
    rejection: str = ""
    """The API server's message, for the report only."""


class Admission:
    """Call `prepare` with all cases, and then `verdict` for each, at most once for each side."""

    def __init__(self, plane: ControlPlane, sides: Sequence[str]) -> None:
        self._plane, self._sides = plane, sides
        self._namespaces: dict[object, str] = {}

    def prepare(self, cases: Sequence[Case]) -> None:
        """Create the namespaces, and wait until the API server enforces their policies."""
        plane, named = self._plane, {"name": pods.CLASS}
        overhead = {"podFixed": pods.quantities(pods.OVERHEAD)}
        plane.create("/apis/node.k8s.io/v1/runtimeclasses", metadata=named, handler="runc", overhead=overhead)
        plane.create("/apis/scheduling.k8s.io/v1/priorityclasses", metadata=named, value=1)
        for case, side in itertools.product(cases, self._sides):
            if (key := self._key(case, side)) not in self._namespaces:
                self._namespaces[key] = self._create_namespace(f"n{len(self._namespaces)}", case.policies)
        # Its caches get the objects of a kind in order, so the last one shows that they have all.
        no_pods = {"hard": {"pods": "0"}}
        last_policies = {
            "last-quota": {"kind": "ResourceQuota", "spec": no_pods, "status": {**no_pods, "used": {"pods": "0"}}},
            "last-range": {"kind": "LimitRange", "spec": {"limits": [{"type": "Pod", "min": {"cpu": "1"}}]}},
        }
        for name, policy in last_policies.items():
            self._create_namespace(name, [policy])
            until(lambda name=name: self._post(name, PLAIN, "none").status_code == 403, f"{name} is enforced")
        asking = {**PLAIN, "metadata": {"annotations": {"raftsafe.io/inject": "true"}}}
        self._create_namespace("plain", [])
        for side in self._sides:
            until(lambda side=side: "initContainers" in self._post("plain", asking, side).text, f"the {side} webhook")

    @staticmethod
    def _key(case: Case, side: str) -> object:
        """Dry runs share a namespace. Replicas are really created, so they need their own."""
        return json.dumps(case.policies) if case.replicas == 1 else (side, id(case))

    def _create_namespace(self, name: str, policies: Sequence[Document]) -> str:
        plane, inside = self._plane, f"/api/v1/namespaces/{name}"
        plane.create("/api/v1/namespaces", metadata={"name": name})
        plane.create(f"{inside}/serviceaccounts", metadata={"name": "default"})
        for number, policy in enumerate(policies):
            path = f"{inside}/{policy['kind'].lower()}s"
            created = plane.create(path, metadata={"name": f"p{number}"}, spec=policy["spec"])
            if "status" in policy:  # as the quota controller would
                plane.http.put(
                    f"{path}/p{number}/status", json=created | {"status": policy["status"]}
                ).raise_for_status()
        return name

    def verdict(self, case: Case, side: str) -> Verdict:
        namespace, found = self._namespaces[self._key(case, side)], set()
        for number in range(1, case.replicas + 1):
            response = self._post(namespace, case.pod, side, is_dry_run=case.replicas == 1)
            if response.is_server_error:  # this says nothing about the pod, and must not pass for a rejection
                raise RuntimeError(f"the {side} webhook or the API server failed: {response.text}\n{case}")
            if not response.is_success:
                return Verdict(number - 1, frozenset(found), response.json()["message"])
            place = f" in replica {number}" if case.replicas > 1 else ""
            found |= {sentence + place for sentence in admitted.properties(response.json())}
            if case.replicas > 1:
                self._wait_for_cached_quotas(namespace)
        return Verdict(case.replicas, frozenset(found))

    def _post(self, namespace: str, pod: Document, side: str, *, is_dry_run: bool = True) -> httpx.Response:
        metadata = {**pod["metadata"], "generateName": "web-", "labels": {LABEL: side}}
        path = f"/api/v1/namespaces/{namespace}/pods{'?dryRun=All' if is_dry_run else ''}"
        return self._plane.http.post(path, json={**pod, "metadata": metadata})

    def _wait_for_cached_quotas(self, namespace: str) -> None:
        """The webhook reads them from the API server's cache, which gets the last pod's usage a moment later."""
        path, get = f"/api/v1/namespaces/{namespace}/resourcequotas", self._plane.http.get
        stored = get(path).json()["items"]
        until(lambda: get(f"{path}?resourceVersion=0").json()["items"] == stored, "the cached quotas", pause=0.01)


@contextlib.contextmanager
def admission(sources: Mapping[str, Path], folder: Path) -> Iterator[Admission]:
    """`sources` has the files of each side's commit."""
    folder.mkdir()
    with control_plane(folder) as plane, contextlib.ExitStack() as stack:
        (folder / "webhook.token").write_text(plane.token("ops", "admin"))
        for side, source in sources.items():
            stack.enter_context(webhook(plane, side, source))
        yield Admission(plane, list(sources))


@contextlib.contextmanager
def webhook(plane: ControlPlane, side: str, source: Path) -> Iterator[None]:
    """Start a commit's webhook, and register it with that commit's own configuration."""
    port, documents = reserved_port(), manifests.load(source / "statefulset" / "base")
    (configuration,) = (each for each in documents if each["kind"] == "MutatingWebhookConfiguration")
    hooks = [hook for hook in configuration["webhooks"] if hook["rules"][0]["resources"] == ["pods"]]
    for hook in hooks:
        url = f"https://{HOST}:{port}{hook['clientConfig']['service']['path']}"
        hook["clientConfig"] = {"url": url, "caBundle": base64.b64encode(plane.ca_file.read_bytes()).decode()}
        hook.setdefault("objectSelector", {}).setdefault("matchLabels", {})[LABEL] = side
        hook["timeoutSeconds"] = 30
    command = builds.python(source, source / "tests/process/behavior/webhook_main.py", port, admitted.IMAGE, plane.url)

    def is_ready() -> bool:
        with contextlib.suppress(httpx.TransportError):
            return plane.http.get(f"https://{HOST}:{port}/readyz").is_success
        return False

    (folder := plane.folder / side).mkdir()
    with serving(folder, list(command), is_ready):
        path = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations"
        plane.create(path, metadata={"name": side}, webhooks=hooks)
        yield
