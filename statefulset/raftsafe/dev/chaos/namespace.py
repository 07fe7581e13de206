"""Create, inspect and remove the namespace of a chaos run.

Every object has a label with the run's unique mark. An object with the same name but without that label is never
changed.
"""

import contextlib
import time
from collections.abc import Callable
from typing import Any, Final

from raftsafe.client.errors import REFUSED, UNAVAILABLE, ClientError, conflict
from raftsafe.dev.chaos import resources
from raftsafe.dev.chaos.logs import json_lines
from raftsafe.dev.chaos.resources import LABEL, NAMESPACES, Workspace
from raftsafe.kube import pod_status
from raftsafe.kube.api import Api
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import MutableDocument
from raftsafe.terminal.signals import shield

POLL_SECONDS: Final = 0.5
"""Time between two checks."""
CREATE_TIMEOUT_SECONDS: Final = 30.0
"""How long to retry a create while the API server, or a webhook, is unavailable."""
GRACE_PERIOD_SECONDS: Final = 1
"""The grace period of the run's pods. With 0, a pod would disappear before its processes exit."""
DELETE_TIMEOUT_SECONDS: Final = 120.0
"""Time for the pods, or the namespace, to be deleted."""
MAX_LOG_BYTES: Final = 32 << 20
"""Three times what a kubelet keeps of a log by default."""
LOG_TAIL_CHARACTERS: Final = 300


def until(check: Callable[[], str], seconds: float) -> str:
    """Call `check` until it returns "" or `seconds` have passed, and return its last result.

    `check` describes what is still missing. An unavailable API server counts as missing, and is retried.
    """
    deadline = time.monotonic() + seconds
    while True:
        try:
            missing = check()
        except UnavailableError as error:
            missing = str(error)
        if not missing or time.monotonic() > deadline:
            return missing
        time.sleep(POLL_SECONDS)


class RunNamespace:
    """The namespace of one run. make() creates it, and clean() may be called at any time."""

    def __init__(self, api: Api, workspace: Workspace) -> None:
        self._api = api
        self.workspace = workspace
        """The names of the run's namespace and pods, and its mark."""
        self._begun = False
        """Whether the namespace may exist, because make() has started to create it."""

    def make(self, authority: str) -> None:
        """Create the namespace and all objects except pods. `authority` is the store's CA. Raise ClientError."""
        # Ctrl-C is deferred until the request is done, so that clean() finds the namespace.
        with shield():
            self._begun = True
            self._create(NAMESPACES, resources.namespace(self.workspace))
        for folder, document in resources.other_objects(self.workspace, authority):
            self._create(folder, document)

    def start(self, pod: MutableDocument) -> MutableDocument:
        """Create a pod, and return it as the API server stored it. Raise ClientError."""
        return self._create(kube_paths.PODS.within(self.workspace.namespace), pod)

    def _create(self, folder: str, document: MutableDocument) -> MutableDocument:
        """Create an object at the API path `folder`, with retries. Raise ClientError if it fails or another run's
        object exists.
        """
        name = document["metadata"]["name"]
        what = f"{document['kind']} {name} cannot be created"
        answers: list[MutableDocument | None] = []

        def attempt() -> str:
            """Create the object, or fetch it if the name is taken. Return "", which tells until() to stop."""
            answers.append(self._api.create(folder, document) or self._api.get(kube_paths.below(folder, name)))
            return ""

        hint = "`safe doctor` checks the webhook and the rest of the installation"
        try:
            if missing := until(attempt, CREATE_TIMEOUT_SECONDS):
                raise ClientError(f"{what}: {missing}", code="unavailable", exit_code=UNAVAILABLE, hint=hint)
        except ForbiddenError as error:
            hint = "a quota, a policy or a webhook may be rejecting it: see the logs of safe-control and the API server"
            raise ClientError(f"{what}: {error}", code="forbidden", exit_code=REFUSED, hint=hint) from None
        stored = answers[-1]
        if stored is None or (stored["metadata"].get("labels") or {}).get(LABEL) != self.workspace.mark:
            # The object is not ours. If an earlier attempt had created it and lost the response, it would have our
            # mark.
            hint = "run it again: the next run uses another name"
            raise conflict(f"{document['kind']} {name} already exists", hint)
        return stored

    # -- inspecting --------------------------------------------------------------------------------------------------

    def pods(self) -> dict[str, MutableDocument]:
        """Return the run's pods by name. Raise UnavailableError or ForbiddenError."""
        pods = self._api.items(
            kube_paths.PODS.within(self.workspace.namespace),
            labelSelector=kube_paths.labels({LABEL: self.workspace.mark}),
        )
        return {pod["metadata"]["name"]: pod for pod in pods}

    def text(self, name: str) -> str:
        """Return a pod's log, or "" if it has none. Raise UnavailableError or ForbiddenError."""
        query = {"container": resources.CONTAINER, "limitBytes": str(MAX_LOG_BYTES)}
        return self._api.text(kube_paths.PODS.one(self.workspace.namespace, name, "log"), **query)

    def lines(self, name: str) -> list[dict[str, Any]]:
        return json_lines(self.text(name))

    def termination_reason(self, name: str, pod: MutableDocument) -> str:
        """Describe why a pod terminated, with the end of its log. Return "" if it is still running."""
        if not pod_status.ended(pod):
            return ""
        # JSON lines are the pod's regular reports. Any other line may explain the failure.
        printed = " / ".join(line for line in self.text(name).splitlines() if not line.startswith("{"))
        how = f"pod {name} terminated ({pod['status']['phase']}): {pod_status.problem(pod)}"
        return f"{how} {printed[-LOG_TAIL_CHARACTERS:]}".strip()

    # -- removing ----------------------------------------------------------------------------------------------------

    def end_pods(self) -> str:
        """Delete all pods and wait until they are gone. Return a description of what remains, or ""."""

        def delete_remaining() -> str:
            pods = self.pods()
            for name, pod in pods.items():
                self._api.delete(
                    kube_paths.PODS.one(self.workspace.namespace, name), GRACE_PERIOD_SECONDS, pod_status.uid(pod)
                )
            return ", ".join(pods)

        return self._until_gone(delete_remaining)

    def clean(self) -> str:
        """Delete the namespace if this run created it. Return a description of what remains, or ""."""
        if not self._begun:
            return ""
        path = self.workspace.path

        def delete_if_ours() -> str:
            namespace = self._api.get(path)
            if namespace is None or (namespace["metadata"].get("labels") or {}).get(LABEL) != self.workspace.mark:
                return ""
            if not namespace["metadata"].get("deletionTimestamp"):
                self._api.delete(path, uid=pod_status.uid(namespace))
            return "it is still being removed"

        reason = self._until_gone(delete_if_ours)
        name = self.workspace.namespace
        return f"namespace {name}: kubectl delete namespace {name} ({reason})" if reason else ""

    @staticmethod
    def _until_gone(check: Callable[[], str]) -> str:
        """Repeat `check` until it reports that nothing remains. Return "", or why something still does."""
        with contextlib.suppress(ForbiddenError):
            return until(check, DELETE_TIMEOUT_SECONDS)
        return "the API server does not allow removing the created objects"
