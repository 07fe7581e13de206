"""The parts of the Kubernetes API that store nodes use, for a development cluster.

It answers TokenReviews, SubjectAccessReviews (with the roles that raftsafe ships), lists of pods, and lists and watches
of the metadata of pods and service accounts. Tests can make it unavailable, slow or throttled, delete objects and
change role bindings.
"""

import dataclasses
import re
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping
from pathlib import Path
from typing import Any, Final
from urllib.parse import parse_qs, parse_qsl

import yaml

from raftsafe.dev.metadata import MetadataStore

TOKENS: Final = "/apis/authentication.k8s.io/v1/tokenreviews"
ACCESS: Final = "/apis/authorization.k8s.io/v1/subjectaccessreviews"
PODS: Final = re.compile(r"/api/v1(?:/namespaces/([^/?]+))?/pods\?(.*)")
WORKLOADS: Final = re.compile(
    r"/apis/(?:batch|apps|policy)/v1(?:/namespaces/([^/?]+))?"
    r"/(cronjobs|deployments|statefulsets|daemonsets|poddisruptionbudgets)\?.*"
)
METADATA: Final = re.compile(r"/api/v1/(pods|serviceaccounts)\?(.*)")
KINDS: Final = {
    TOKENS: ("TokenReview", "authentication.k8s.io/v1"),
    ACCESS: ("SubjectAccessReview", "authorization.k8s.io/v1"),
}
AUDIENCE: Final = "https://kubernetes.default.svc"
"""The API server's own audience, which is the default for a token."""
NODE: Final = ("raftsafe", "safe-node")
"""Namespace and service account of the store nodes. Only they may call these endpoints."""
ROLES: Final = Path(__file__).parents[1] / "install" / "base" / "rbac" / "roles.yaml"


@dataclasses.dataclass(frozen=True)
class Binding:
    """Binds a role to a user or group, in one namespace or, with "", in all."""

    role: str
    subject: str
    namespace: str = ""


@dataclasses.dataclass
class Switches:
    """Faults that a test can turn on."""

    away: bool = False
    """Drop connections without a response."""
    starting: bool = False
    """Reject users of an identity provider, as an API server does just after it starts."""
    slow: float = 0.0
    """Seconds to wait before each response."""
    status: int = 0
    """Respond with this HTTP error, such as 429 or 403."""
    metadata_status: int = 0
    """Respond with this HTTP error only to lists and watches of metadata."""
    review_status: int = 0
    """Respond with this HTTP error only to reviews."""


Claims = Callable[[str], "dict[str, Any] | None"]
"""Returns the claims of a valid service account token, or None for any other token."""


class ReviewApi:
    """Answers the nodes' requests."""

    def __init__(self, claims: Claims, roles: Path = ROLES) -> None:
        self._claims = claims
        self._lock = threading.Lock()
        self._users: dict[str, tuple[str, tuple[str, ...]]] = {}
        """For each opaque token: the user's name and groups."""
        self._bindings: list[Binding] = []
        self.roles = _load_roles(roles)
        """The rules of each role, by its name."""
        self.switches = Switches()
        self.pods: dict[str, dict[str, Any]] = {}
        """The pods that exist, by name."""
        self.workloads: dict[str, list[dict[str, Any]]] = {}
        """The workloads that exist, by resource."""
        self.metadata = {"pods": MetadataStore(), "serviceaccounts": MetadataStore()}
        """By resource, the objects that tokens were issued for."""
        self.requests: Counter[str] = Counter()
        """The number of requests for each path."""

    def delete_pod(self, uid: str) -> None:
        """Reject all tokens that are bound to this pod from now on."""
        self.metadata["pods"].delete(uid)

    def add_user(self, token: str, name: str, *groups: str) -> None:
        """Accept an opaque token for a user, as if from an identity provider."""
        with self._lock:
            self._users[token] = (name, groups)

    def bind(self, role: str, subject: str, namespace: str = "") -> None:
        """Bind a role to a user or group. Raise KeyError if the role does not exist."""
        assert self.roles[role]
        with self._lock:
            self._bindings.append(Binding(role, subject, namespace))

    def unbind(self, role: str, subject: str, namespace: str = "") -> None:
        with self._lock:
            self._bindings.remove(Binding(role, subject, namespace))

    def answer(self, path: str, bearer: str, body: Mapping[str, Any]) -> tuple[int, dict[str, Any]]:
        """Return the HTTP status and body for a request. Status 0 means that the connection is dropped."""
        if (refusal := self._refusal(path, bearer)) is not None:
            return refusal
        if pod_list := PODS.fullmatch(path):
            # The groups of the pattern are the namespace, if there is one, and the query.
            return 200, self._list_pods(pod_list[1], parse_qs(pod_list[2]))
        if workload_list := WORKLOADS.fullmatch(path):
            namespace, resource = workload_list.groups()
            found = [
                each for each in self.workloads.get(resource, ()) if namespace in (None, each["metadata"]["namespace"])
            ]
            return 200, {"kind": "List", "metadata": {}, "items": found}
        if self.switches.review_status:
            return self.switches.review_status, _problem(self.switches.review_status)
        spec = body.get("spec")
        if not isinstance(spec, dict):
            return 400, _problem(400)
        status = self._review_token(spec) if path == TOKENS else self._review_access(spec)
        kind, group = KINDS[path]
        return 201, {"apiVersion": group, "kind": kind, "metadata": {}, "spec": spec, "status": status}

    def answer_metadata(self, path: str, bearer: str) -> tuple[int, dict[str, Any] | Iterator[list[dict[str, Any]]]]:
        """Return the HTTP status, and a page of metadata or the batches of a watch's events."""
        if (refusal := self._refusal(path, bearer)) is not None:
            return refusal
        request = METADATA.fullmatch(path)
        if request is None or self.switches.metadata_status:
            status = self.switches.metadata_status or 404
            return status, _problem(status)
        store = self.metadata[request[1]]
        query = dict(parse_qsl(request[2]))
        if "watch" in query:
            return 200, store.watch(int(query["resourceVersion"]), float(query["timeoutSeconds"]))
        return 200, store.page(int(query["limit"]), query.get("continue", ""))

    def _refusal(self, path: str, bearer: str) -> tuple[int, dict[str, Any]] | None:
        """Count a request. Return its response if a switch applies or the caller is not a node, and otherwise None."""
        switches = self.switches
        with self._lock:
            self.requests[path.partition("?")[0]] += 1
        if switches.slow:
            time.sleep(switches.slow)
        if switches.away:
            return 0, {}
        if switches.status:
            return switches.status, _problem(switches.status)
        caller = self._authenticate(bearer, AUDIENCE)
        if caller is None:
            return 401, _problem(401)
        if caller["username"] != f"system:serviceaccount:{NODE[0]}:{NODE[1]}":
            return 403, _problem(403)
        return None

    def _list_pods(self, namespace: str | None, query: Mapping[str, list[str]]) -> dict[str, Any]:
        """Return one page of the pods in `namespace`, or in all namespaces for None. The continue token is the name of
        the last pod on the previous page. Selectors are ignored, because they only shorten the list.
        """
        after = query.get("continue", [""])[0]
        limit = int(query["limit"][0])
        pods = self.pods.copy()
        names = [
            name for name in sorted(pods) if name > after and namespace in (None, pods[name]["metadata"]["namespace"])
        ]
        continue_token = names[limit - 1] if len(names) > limit else ""
        return {
            "kind": "PodList",
            "metadata": {"continue": continue_token},
            "items": [pods[name] for name in names[:limit]],
        }

    def _review_token(self, spec: Mapping[str, Any]) -> dict[str, Any]:
        """Return the status of a TokenReview."""
        wanted = spec.get("audiences") or [AUDIENCE]
        for audience in wanted:
            user = self._authenticate(str(spec.get("token", "")), audience)
            if user is not None:
                return {"authenticated": True, "user": user, "audiences": [audience]}
        if self.switches.starting and str(spec.get("token", "")) in self._users:
            return {"user": {}, "error": "[invalid bearer token, oidc: authenticator not initialized]"}
        return {"user": {}, "error": "[invalid bearer token]"}

    def _authenticate(self, token: str, audience: str) -> dict[str, Any] | None:
        """Return the user info for a token that is valid for `audience`, or None."""
        with self._lock:
            known = None if self.switches.starting else self._users.get(token)
        if known is not None:
            # The token is from add_user(), and `known` has the user's name and groups. Such a token is valid only for
            # the API server's own audience.
            groups = [*known[1], "system:authenticated"]
            return {"username": known[0], "groups": groups} if audience == AUDIENCE else None
        claims = self._claims(token)
        if claims is None or audience not in claims["aud"]:
            return None
        bound = claims["kubernetes.io"]
        pod = bound.get("pod")
        if pod is not None and self.metadata["pods"].is_deleted(pod["uid"]):
            return None
        if self.metadata["serviceaccounts"].is_deleted(bound["serviceaccount"]["uid"]):
            return None
        namespace = bound["namespace"]
        groups = ["system:serviceaccounts", f"system:serviceaccounts:{namespace}", "system:authenticated"]
        extra = {}
        if pod is not None:
            extra["authentication.kubernetes.io/pod-name"] = [pod["name"]]
            extra["authentication.kubernetes.io/pod-uid"] = [pod["uid"]]
        if "node" in bound:
            extra["authentication.kubernetes.io/node-name"] = [bound["node"]["name"]]
        return {"username": claims["sub"], "uid": bound["serviceaccount"]["uid"], "groups": groups, "extra": extra}

    def _review_access(self, spec: Mapping[str, Any]) -> dict[str, Any]:
        """Return the status of a SubjectAccessReview."""
        attributes = spec.get("resourceAttributes") or {}
        subjects = {str(spec.get("user", "")), *map(str, spec.get("groups") or ())}
        with self._lock:
            bindings = list(self._bindings)
        for binding in bindings:
            in_scope = binding.namespace in ("", attributes.get("namespace", ""))
            if (
                in_scope
                and binding.subject in subjects
                and any(permits(rule, attributes) for rule in self.roles[binding.role])
            ):
                return {"allowed": True, "reason": f"{binding.role} for {binding.subject}"}
        return {"allowed": False}


def pod(
    namespace: str, serviceaccount: str, name: str, machine: str, env: Mapping[str, str], uid: str = ""
) -> dict[str, Any]:
    """Build a pod whose sidecar has these settings, as an API server lists it. `uid` is the one in its tokens."""
    created = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    sidecar = {"restartPolicy": "Always", "env": [{"name": key, "value": value} for key, value in env.items()]}
    return {
        "metadata": {"namespace": namespace, "name": name, "uid": uid, "creationTimestamp": created},
        "spec": {"serviceAccountName": serviceaccount, "nodeName": machine or "dev", "initContainers": [sidecar]},
    }


def permits(rule: Mapping[str, Any], attributes: Mapping[str, Any]) -> bool:
    """Return whether a PolicyRule allows a request, as Kubernetes RBAC decides it."""
    resource = attributes.get("resource", "")
    if attributes.get("subresource"):
        resource = f"{resource}/{attributes['subresource']}"
    names = rule.get("resourceNames") or ()
    return (
        _matches(attributes.get("verb", ""), rule.get("verbs", ()))
        and _matches(attributes.get("group", ""), rule.get("apiGroups", ()))
        and _matches(resource, rule.get("resources", ()))
        and (not names or attributes.get("name", "") in names)
    )


def _matches(word: str, words: Collection[str]) -> bool:
    """Return whether a rule's list contains this value or the wildcard."""
    return word in words or "*" in words


def _load_roles(path: Path) -> dict[str, list[dict[str, Any]]]:
    documents = yaml.safe_load_all(path.read_text("utf-8"))
    return {role["metadata"]["name"]: role["rules"] for role in documents if role}


def _problem(status: int) -> dict[str, Any]:
    """Build the Status object that an API server sends with an HTTP error."""
    return {"apiVersion": "v1", "kind": "Status", "status": "Failure", "code": status, "metadata": {}}
