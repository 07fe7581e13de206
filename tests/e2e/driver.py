"""Drives the end-to-end tests: applies manifests, runs `safe` as a user would, and waits for conditions.

Nothing sleeps for a fixed time. Each wait has a generous deadline and prints its progress. A single failed request to
the API server does not fail a test.
"""

import contextlib
import json
import os
import shlex
import ssl
import subprocess
import time
from collections.abc import Callable
from typing import Any

import urllib3
import yaml
from kubernetes import client, config, stream
from kubernetes.client.exceptions import ApiException

from raftsafe.kube import pod_status
from raftsafe.kube.api import Api
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.kube.kubeconfig import KubeconfigUser
from raftsafe.kube.transport.stream import Stream

from ..waiting import poll
from . import ahead, state, storage
from .documents import APP, IMAGES, LAB, SAFE, STORE, Document, folder, installation, is_ready, labels
from .storage import MARK

CLASS = os.environ.get("RAFTSAFE_STORAGE_CLASS")
"""Unset: what the cluster has. Set, be it to nothing: volumes of this class, or of none."""
VOLUME = "/api/v1/persistentvolumes"
VOLUMES = int(os.environ.get("RAFTSAFE_VOLUMES") or 99)
"""Use no more than so many; 0 for a store without volumes."""
PATIENCE = float(os.environ.get("RAFTSAFE_PATIENCE") or 300)
"""Seconds for anything to become true."""
REASON = (
    "" if os.environ.get("KUBECONFIG") else "KUBECONFIG is not set: `tox run -e e2e` starts a cluster for these tests"
)
OTHER = f"{STORE}-other"
"""The namespace of a second store."""
PODS = f"/api/v1/namespaces/{STORE}/pods"
SET = f"/apis/apps/v1/namespaces/{STORE}/statefulsets/safe"
LABELS = "app.kubernetes.io/name=raftsafe,app.kubernetes.io/component=node"


def said(text: str) -> None:
    print(f"\n[{time.strftime('%H:%M:%S')}] {text}", end="", flush=True)


class Patient:
    """An Api whose every question is repeated while the API server does not answer, TRIES seconds at most."""

    TRIES = 60.0

    def __init__(self, api: Api) -> None:
        self._api = api

    def __getattr__(self, name: str) -> Callable[..., Any]:
        asked = getattr(self._api, name)

        def answer(*arguments: Any, **more: Any) -> Any:
            deadline = time.monotonic() + self.TRIES
            while True:
                try:
                    found = asked(*arguments, **more)
                    return list(found) if name == "items" else found
                except UnavailableError:
                    if time.monotonic() > deadline:
                        raise
                    time.sleep(0.5)

        return answer


class Driver:
    """One cluster, by KUBECONFIG. `storage`: where claims get their volumes; known after `begin`. `program`: `safe`."""

    def __init__(self) -> None:
        self.login = KubeconfigUser(os.environ["KUBECONFIG"], os.environ.get("RAFTSAFE_CONTEXT", ""))
        self.api: Any = Patient(self.login.api)
        self.core = client.CoreV1Api(config.new_client_from_config(os.environ["KUBECONFIG"], self.login.context))
        self.core.api_client.configuration.retries = False
        context = urllib3.util.create_urllib3_context()
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the lab's CA has no key usage extension
        self.core.api_client.rest_client.pool_manager.connection_pool_kw["ssl_context"] = context
        self.storage = storage.Storage((), 0, "")
        self.program = SAFE

    # -- before and after --------------------------------------------------------------------------------------------

    def begin(self) -> list[str]:
        """Removes what an earlier run has left, and looks whether the cluster can do what is needed: what is lacking,
        each with its remedy; empty if nothing is."""
        try:
            return self._begin()
        except ForbiddenError as error:
            return [f"{error}: the user of the kubeconfig must be a cluster admin"]
        except UnavailableError as error:
            return [f"{error}: `kubectl --context {self.login.context} get --raw /readyz` must answer from here"]

    def _begin(self) -> list[str]:
        said(f"cluster {self.login.context}, Kubernetes {self.api.get('/version')['gitVersion']}: looking ahead")
        if somebody := self._clean():
            return [
                f"{somebody} is there, and no earlier run of these tests has made it: they install from nothing. If "
                "nobody needs it: `safe install | kubectl delete -f -`, `kubectl delete namespace` for the workloads"
            ]
        slices = self.api.get("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes") or {}
        if ports := {each.get("port") for each in slices.get("ports") or ()} - {443, 6443, 8443, 16443}:
            said(
                f"the API server listens on {ports}: where policies are enforced base/network.yaml needs a rule for that"
            )
        metadata = {"name": APP, "labels": {"pod-security.kubernetes.io/enforce": "privileged"}}
        self.make({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})
        account = f"/api/v1/namespaces/{APP}/serviceaccounts/default"
        try:
            self.until(lambda: self.api.get(account), "the new namespace has a service account", seconds=60)
        except AssertionError:
            return ["a new namespace gets no service account `default`: is kube-controller-manager running?"]
        return ahead.lacking(self, IMAGES, APP) or self.returned() or self._chosen()

    def _clean(self) -> str:
        """Removes what an earlier run left; or the name of something that none has made, and nothing is removed."""
        own = (
            *installation("--ephemeral", "--namespace", OTHER),
            {"kind": "Namespace", "metadata": {"name": APP}},
            {"kind": "Namespace", "metadata": {"name": LAB}},
            {"kind": "ClusterRoleBinding", "metadata": {"name": APP}},
        )
        found = [(each, self.find(each)) for each in (*installation("--ephemeral"), *own)]
        there = [(each, labels(present)) for each, present in found if present is not None]
        for each, marks in there:
            if MARK not in marks:
                return f"{each['kind']} {each['metadata']['name']}"
        if there:
            said("removing what an earlier run has left")
        for each in self.api.items("/apis/raftsafe.io/v1alpha1/safesecrets") if there else ():
            path = f"{folder({**each, 'kind': 'SafeSecret'})}/{each['metadata']['name']}"
            self.api.patch(path, {"metadata": {"finalizers": None}})  # whoever takes them off may not be running
        for each in self.api.items("/api/v1/namespaces", labelSelector="raftsafe.io/chaos") if there else ():
            self.api.delete(f"/api/v1/namespaces/{each['metadata']['name']}")
        for each, _ in sorted(there, key=lambda one: one[0]["kind"] != "Namespace"):
            self.remove(each)  # the definition of SafeSecrets stays while a store's namespace does
        if there:
            self.until(lambda: not any(self.find(each) for each, _ in there), "it is gone")
        return ""

    def _chosen(self) -> list[str]:
        """Decides where claims get their volumes, and makes those ready. What is wrong."""
        classes = self.api.items("/apis/storage.k8s.io/v1/storageclasses")
        try:
            self.storage = storage.choose(CLASS, VOLUMES, classes, self.api.items(VOLUME))
        except storage.UnfitError as error:
            return [str(error)]
        said(f"volumes: {self.storage.told}")
        return self._kept(list(self.storage.made))

    def returned(self) -> list[str]:
        """Makes volumes whose claims of the store are gone as they were before. What is wrong."""
        self.until(self._settled, "volumes of claims that are gone are let go")
        used = list(storage.left_by_us(self.api.items(VOLUME), STORE))
        if problems := self._kept(used):
            return problems
        names = {each["metadata"]["name"] for each in used}
        for name in names:
            self.api.patch(f"{VOLUME}/{name}", {"spec": {"claimRef": None}})

        def unbound() -> bool:
            return names <= {each["metadata"]["name"] for each in self.api.items(VOLUME) if storage.free(each)}

        if names:
            self.until(unbound, f"volumes {', '.join(sorted(names))} are unbound")
        return []

    def end(self) -> list[str]:
        """After the store is gone: its volumes are as they were before the run, without our mark. What is wrong."""
        problems = self.returned()
        for each in filter(storage.marked, self.api.items(VOLUME)):
            self.api.patch(f"{VOLUME}/{each['metadata']['name']}", {"metadata": {"labels": {MARK: None}}})
        return problems

    def _settled(self) -> bool:
        """Does each volume that counts as bound belong to a claim that is there?"""
        for each in filter(storage.marked, self.api.items(VOLUME)):
            claim = each["spec"].get("claimRef") or {}
            if (each.get("status") or {}).get("phase") == "Bound":
                path = f"/api/v1/namespaces/{claim['namespace']}/persistentvolumeclaims/{claim['name']}"
                if ((self.api.get(path) or {}).get("metadata") or {}).get("uid") != claim.get("uid"):
                    return False
        return True

    def _kept(self, there: list[Document]) -> list[str]:
        """Folders of volumes made by hand are given to the nodes' user, and emptied if an earlier run has used them.
        What is wrong with them."""
        there = [each for each in there if storage.folder_of(each)]
        pods = [storage.keeper(each, IMAGES["node"], APP) for each in there]
        told, problems = ahead.ran(self, pods)
        for volume, pod in zip(there, pods, strict=True):
            name = volume["metadata"]["name"]
            self.remove(pod)
            found = told.get(pod["metadata"]["name"])
            if found == "ready":
                self.api.patch(f"{VOLUME}/{name}", {"metadata": {"labels": {MARK: "true"}}})
            elif found is not None:
                why = "it holds data of a store: empty it" if found == "data" else found
                problems.append(f"the folder {storage.folder_of(volume)} of volume {name} cannot be used: {why}")
        if pods:
            self.until(lambda: not any(self.find(pod) for pod in pods), "the folders are let go")
        return problems

    def install(self, documents: list[Document]) -> None:
        """As the README has it."""
        for each in documents:
            each["metadata"].setdefault("labels", {})[MARK] = "true"
        command = ["kubectl", "--context", self.login.context, "apply", "-f", "-"]
        text = yaml.safe_dump_all(documents).encode()
        done = subprocess.run(command, input=text, capture_output=True, timeout=PATIENCE, check=False)
        told = f"kubectl apply: code {done.returncode}\n{done.stdout.decode()}{done.stderr.decode()}"
        said(told)
        assert done.returncode == 0, told

    def close(self) -> None:
        self.core.api_client.close()

    # -- waiting -----------------------------------------------------------------------------------------------------

    def until(
        self, condition: Callable[[], Any], what: str, why: Callable[[], str] = lambda: "", seconds: float = 0
    ) -> Any:
        """Return the first true result of `condition`, and retry if the API server or a kubelet fails.

        Prints progress, including the result of `why` whenever that changes."""
        said(f"waiting: {what} ")
        began = shown_at = time.monotonic()
        shown, last, seconds = "", None, seconds or PATIENCE

        def attempt() -> Any:
            nonlocal shown, shown_at, last
            try:
                if last := condition():
                    return last
            except (UnavailableError, ApiException) as error:
                if isinstance(error, ApiException) and 0 < (error.status or 0) < 500:
                    raise
                last = error
            if time.monotonic() - shown_at > 10:
                shown_at, reason = time.monotonic(), why()
                if reason != shown:
                    said(f"  {reason}")
                shown = reason
                print(".", end="", flush=True)
            return None

        if not (found := poll(attempt, seconds=seconds, pause=0.25)):
            raise AssertionError(f"not within {seconds:g} s: {what}; last seen: {last}; {why()}")
        print(f"[{time.monotonic() - began:.1f} s]", end="", flush=True)
        return found

    # -- documents ---------------------------------------------------------------------------------------------------

    def make(self, document: Document) -> Document:
        metadata = document["metadata"]
        document = {**document, "metadata": {**metadata, "labels": {**labels(document), MARK: "true"}}}
        made = self.api.create(folder(document), document) or self.find(document)
        # It may be ours if the answer to the first request was lost.
        assert made is not None and MARK in labels(made), f"{document['kind']} {metadata['name']} is there already"
        return dict(made)

    def apply(self, document: Document) -> None:
        """Nearly as kubectl does it: a field stays that is no longer in the document."""
        present = self.find(document)
        if present is None:
            self.make(document)
            return
        for hook, there in zip(document.get("webhooks") or (), present.get("webhooks") or (), strict=False):
            hook["clientConfig"] = {**there["clientConfig"], **hook["clientConfig"]}  # with safe-control's caBundle
        assert self.api.patch(f"{folder(document)}/{document['metadata']['name']}", document) is not None

    def find(self, document: Document) -> Document | None:
        found: Document | None = self.api.get(f"{folder(document)}/{document['metadata']['name']}")
        return found

    def remove(self, document: Document) -> None:
        self.api.delete(f"{folder(document)}/{document['metadata']['name']}")

    # -- the store ---------------------------------------------------------------------------------------------------

    def pods(self) -> dict[str, Document]:
        return {each["metadata"]["name"]: each for each in self.api.items(PODS, labelSelector=LABELS)}

    def ready(self, count: int, without: frozenset[str] = frozenset()) -> bool:
        """Are there `count` safe pods, all ready, none of them one of those by uid?"""
        pods = self.pods().values()
        good = [each for each in pods if is_ready(each) and each["metadata"]["uid"] not in without]
        return len(good) == count and len(list(pods)) == count

    def wait_ready(self, count: int, without: frozenset[str] = frozenset()) -> None:
        def why() -> str:
            waiting = {name: pod_status.problem(pod) for name, pod in self.pods().items() if not is_ready(pod)}
            return "; ".join(f"{name}: {text}" for name, text in waiting.items() if text)

        self.until(lambda: self.ready(count, without), f"{count} nodes are ready", why)

    def _safe(
        self, *arguments: str, stdin: bytes = b"", seconds: float = 2 * PATIENCE, account: str = f"{APP}/admin"
    ) -> tuple[int, str, str]:
        command = [*self.program, "--context", self.login.context, "--store-namespace", STORE]
        command += [*(["--as-service-account", account] if account else []), *arguments]
        done = subprocess.run(command, input=stdin, capture_output=True, timeout=seconds, check=False)
        return done.returncode, done.stdout.decode(), done.stderr.decode()

    def safe(self, *arguments: str, stdin: bytes = b"", code: int = 0, **more: str) -> str:
        """`safe` from here, through the API server, as the service account that the tests made. `account`: as another
        one, "" for the user of the kubeconfig."""
        found, out, errors = self._safe(*arguments, stdin=stdin, **more)
        assert found == code, f"safe {' '.join(arguments)}: code {found}\n{out}{errors}"
        return out

    def trouble(self) -> Document:
        """The first thing that `safe doctor` says, empty if nothing is wrong but that there is no backup."""
        code, out, errors = self._safe("doctor", "--json")
        if not out:
            raise UnavailableError(f"safe doctor: code {code}, {errors}")
        first: Document = json.loads(out)["checks"][0]
        return first if first["level"] in ("FAIL", "warn") and first["check"] != "backups" else {}

    def advised(self, cause: str) -> str:
        """The command that `safe doctor` advises if this is the first thing it says; "" if it is not, or nothing is
        wrong."""
        first = self.trouble()
        return str(first["remedy"].split("`")[1]) if first and cause in first["what"] else ""

    def typed(self, command: str) -> None:
        """As a person does, in a shell where this store is the one that `safe` asks."""
        safe, context = shlex.join(self.program), shlex.quote(self.login.context)
        script = f"""
            safe() {{ {safe} --context {context} --as-service-account {APP}/admin "$@"; }}
            kubectl() {{ command kubectl --context {context} "$@"; }}
            {command}"""
        done = subprocess.run(["/bin/sh", "-c", script], capture_output=True, text=True, timeout=PATIENCE, check=False)
        assert done.returncode == 0, f"{command}: code {done.returncode}\n{done.stdout}{done.stderr}"

    def put(self, name: str, value: str) -> None:
        """To every workload of the tests."""
        self.safe("put", f"{APP}/{name}", "--for", f"{APP}/*", "--timeout", "120", stdin=value.encode())

    # -- pods --------------------------------------------------------------------------------------------------------

    def execute(self, namespace: str, pod: str, container: str, *command: str) -> str:
        """What it prints, errors too. Raises UnavailableError when it cannot be run now."""
        try:
            return str(
                stream.stream(
                    self.core.connect_get_namespaced_pod_exec, pod, namespace, container=container,
                    command=list(command), stderr=True, stdin=False, stdout=True, tty=False, _request_timeout=60,
                )
            )  # fmt: skip
        except ApiException as error:
            raise UnavailableError(f"nothing can be run in pod {pod}: {error.reason}") from None

    def forward(self, namespace: str, pod: str, port: int) -> Stream:
        return self.login.dial(namespace, pod, port, 30.0)

    def log(self, pod: Document) -> str:
        """Empty while there is none."""
        with contextlib.suppress(UnavailableError, ForbiddenError):
            return self.login.api.text(f"{folder(pod)}/{pod['metadata']['name']}/log")
        return ""

    def events(self, pod: Document) -> list[str]:
        """What was said about it, oldest first."""
        query = {"fieldSelector": f"involvedObject.name={pod['metadata']['name']}"}
        found = self.api.items(f"/api/v1/namespaces/{pod['metadata']['namespace']}/events", **query)
        return [str(each.get("message")) for each in sorted(found, key=state.when)]

    def app_pod(self, app: str) -> str:
        """A running pod of a workload."""

        def running() -> str:
            for each in self.api.items(f"/api/v1/namespaces/{APP}/pods", labelSelector=f"app={app}"):
                if is_ready(each) and not each["metadata"].get("deletionTimestamp"):
                    return str(each["metadata"]["name"])
            return ""

        return str(self.until(running, f"a pod of {app} is ready"))

    def file(self, pod: str, name: str) -> str:
        """The file of a secret as the application sees it; "" if there is none."""
        code = f"import pathlib; p = pathlib.Path('/run/secrets/raftsafe/{name}'); print(p.read_text() if p.exists() else '', end='')"
        return self.execute(APP, pod, "app", "python3", "-c", code)

    def arrives(self, pod: str, name: str, value: str) -> None:
        self.until(lambda: self.file(pod, name) == value, f"{name} in the files of {pod}")

    # -- what went wrong ---------------------------------------------------------------------------------------------

    def everything(self) -> str:
        """For whoever sees nothing but the output."""
        namespaces = [STORE, APP]
        with contextlib.suppress(UnavailableError, ForbiddenError):
            own = self.login.api.items("/api/v1/namespaces", labelSelector="raftsafe.io/chaos")
            namespaces += [each["metadata"]["name"] for each in own]
        out = [state.everything(self.login.api, namespaces)]
        for command in ("doctor", "status"):
            with contextlib.suppress(subprocess.TimeoutExpired):
                out += [f"\n=== safe {command}", *map(str, self._safe(command, seconds=60))]
        return "\n".join(out)
