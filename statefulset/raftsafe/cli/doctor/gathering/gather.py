"""Gathers the facts from each store node, the API server and the webhook.

A request that fails becomes an Unknown with its reason, so that one refusal does not hide the rest. No Secret is read,
and nothing is created except access reviews.
"""

import contextlib
import copy
import dataclasses
import functools
import itertools
import ssl
import time
from collections.abc import Callable, Mapping, Sequence
from email.utils import parsedate_to_datetime
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

from raftsafe.cli.doctor.commands import default_manifests, env_value, has_kms
from raftsafe.cli.doctor.facts import Facts, Installed, Node, Unknown
from raftsafe.cli.doctor.gathering import cluster as gather_cluster
from raftsafe.cli.doctor.gathering import pods as gather_pods
from raftsafe.cli.doctor.gathering import secrets as gather_secrets
from raftsafe.cli.doctor.gathering import upgrade as gather_upgrade
from raftsafe.cli.doctor.gathering.machines import with_kubernetes_nodes
from raftsafe.cli.doctor.gathering.pods import list_objects, list_statuses
from raftsafe.cli.doctor.gathering.webhook import Handshakes
from raftsafe.cli.doctor.target import Target
from raftsafe.client import connection, merge
from raftsafe.client.connection import ClusterOptions, Connection
from raftsafe.client.errors import UNAVAILABLE, USAGE, ClientError
from raftsafe.client.http import Answer, Client
from raftsafe.client.links import FORWARD_GRACE_SECONDS, tls
from raftsafe.client.retries import Failure
from raftsafe.client.rollouts import gather_crashes
from raftsafe.client.together import BackgroundCall, run_concurrently
from raftsafe.install import manifests
from raftsafe.install.installation import CONTROL_SELECTOR, IDENTITY, NODE_SELECTOR, STATEFULSET, webhook_name
from raftsafe.kube.budget import Budget
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.kube.transport.http import Link
from raftsafe.kube.transport.stream import TunneledTls, dial
from raftsafe.model.api import queries, routes
from raftsafe.model.api.answers import Secret, Sidecar
from raftsafe.model.api.answers_cluster import Status
from raftsafe.model.kube import kube_paths
from raftsafe.version import VERSION
lazy from raftsafe.kube.api import NAMES_ONLY

if TYPE_CHECKING:
    from raftsafe.kube.api import Api
    from raftsafe.kube.kubeconfig import KubeconfigUser


HANDSHAKE_TIMEOUT_SECONDS: Final = 10.0
"""The timeout for the TLS handshake that fetches a node's certificate."""
MIN_FORWARD_TIMEOUT_SECONDS: Final = 2.5
"""The timeout for the first port-forward, unless a quarter of --timeout is longer.

It is short because doctor must not hang when the cluster does.
"""
NO_CHECK_TIME: Final = ssl.VerifyFlags(0x200000)
"""X509_V_FLAG_NO_CHECK_TIME of OpenSSL: verify a certificate even if it has expired."""
MAX_VERSION_PAGES: Final = 20
"""How many pages of 500 secrets are listed to compare versions. Larger stores need `safe rollout status`."""

REVIEWS: Final = (("authentication.k8s.io", "tokenreviews"), ("authorization.k8s.io", "subjectaccessreviews"))
ACCESS: Final = {
    "see the store": ("get", "safeclusters", ""),
    "see sidecars": ("list", "safeclusters", "sidecars"),
    "list secrets": ("list", "safesecrets", ""),
    "put": ("create", "safesecrets", ""),
    "grant": ("update", "safesecrets", "grant"),
    "reveal": ("get", "safesecrets", "value"),
}
"""The verb, resource and subresource that each action on the store needs (see model/api/routes.py)."""
_ALSO_NEEDED: Final = {"put": ("update", "safesecrets", ""), "reveal": ("get", "safesecrets", "")}
"""The second permission of the actions that need two."""
_CREATE_VALUE: Final = ("create", "safesecrets", "value")


def gather_from(target: Target, timeout: float, namespace: str = "") -> Facts:
    """Like `gather`, for a target that is already found. A team gets what it may see in `namespace`."""
    cluster = target.cluster
    found = target.store
    user = target.user
    forward_timeout = max(MIN_FORWARD_TIMEOUT_SECONDS, timeout / 4)
    store_query = BackgroundCall(
        lambda: (
            _unknown_store(found)
            if isinstance(found, ClientError)
            else _query_store(found, timeout, forward_timeout, namespace)
        )
    )
    installed = (
        _installation_or_unknown(user, cluster, store_query, forward_timeout)
        if user is not None
        else Unknown(target.why_no_api_access())
    )
    if user is not None and not isinstance(installed, Unknown):
        installed = _with_team_permissions(user.api, installed, namespace, target.default_namespace)
        installed = _with_strict_permission(user.api, installed)
    store = store_query.result()
    any_responded = not isinstance(store["nodes"], Unknown) and any(node.status for node in store["nodes"])
    # Nothing could be examined, so there is no report.
    if not any_responded and isinstance(installed, Unknown):
        raise found if isinstance(found, ClientError) else store["unavailable"]
    store.pop("unavailable", None)
    return Facts(
        where=target.describe(),
        now_ms=int(time.time() * 1000),
        version=VERSION,
        namespace=cluster.namespace,
        context=cluster.context,
        installed=installed,
        reviewed=any_responded and user is not None,
        **store,
    )


# -- the store ------------------------------------------------------------------------------------------------------


def _unknown_store(error: ClientError | None) -> dict[str, Any]:
    """Return the store's fields of `Facts` for a store that cannot be queried, all unknown."""
    unknown = Unknown("")
    if error is not None:
        is_user_problem = error.exit_code == USAGE or error.code == "forbidden"
        unknown = Unknown(
            error.message, error.hint, refused=is_user_problem, unavailable=error.exit_code == UNAVAILABLE
        )
    not_queried = Unknown("no node can be queried")
    return {
        "nodes": unknown,
        **dict.fromkeys(
            ("authority", "sidecars", "versions", "canaries", "quotas", "expiring", "generated", "with_applier"),
            not_queried,
        ),
    }


def _query_store(target: Connection, timeout: float, forward_timeout: float, namespace: str = "") -> dict[str, Any]:
    """Query the store nodes, and return the store's fields of `Facts`.

    The extra key "unavailable" holds the error to raise if the API server cannot be reached either.
    """
    with Client(target, timeout, forward_timeout=forward_timeout) as client:
        facts: dict[str, Any] = {"authority": _ca_expiries(target), "sidecars": Unknown(""), "versions": Unknown("")}
        try:
            responses = dict(zip(target.servers, client.get_each(routes.STATUS), strict=True))
            responding = [server for server, result in responses.items() if isinstance(result, Answer)]
            for server in responding:  # again, one at a time, so that only the response is timed
                responses[server] = client.get_each(routes.STATUS, servers=[server])[0]
        except ClientError as error:
            # A wrong setting ends the command, unless there is a tunnel, whose API server can still be examined.
            if error.exit_code == USAGE and target.tunnel is None:
                raise
            own = gather_secrets.read(client, namespace) if namespace and error.code == "forbidden" else {}
            return _unknown_store(error) | own | {"authority": facts["authority"], "unavailable": error}
        facts["nodes"] = run_concurrently(
            functools.partial(_node_facts, result, target, server) for server, result in responses.items()
        )
        failures = "; ".join(f"{node.server}: {node.failure}" for node in facts["nodes"] if node.failure)
        facts["unavailable"] = ClientError(f"no node responds ({failures})", code="unavailable", exit_code=3)
        if not responding:
            is_refused = any(isinstance(each, Failure) and each.code == "forbidden" for each in responses.values())
            own = gather_secrets.read(client, namespace) if namespace and is_refused else {}
            return _unknown_store(None) | own | {key: facts[key] for key in ("nodes", "authority", "unavailable")}
        facts["sidecars"] = _or_unknown(lambda: _sidecars(client, responding))
        facts["secrets"] = _or_unknown(lambda: _secrets(client))
        facts["versions"] = _versions(facts["secrets"])
        facts |= gather_secrets.read(client, namespace)
        # The store's explanations of why pods do not receive the secrets that they wait for.
        facts["verdicts"] = gather_pods.verdicts(client, facts["sidecars"])
        if not isinstance(facts["sidecars"], Unknown):
            with_canary = () if isinstance(facts["canaries"], Unknown) else facts["canaries"]
            facts["crashes"] = gather_crashes.find(client, gather_crashes.uses_by_pod(facts["sidecars"]), with_canary)
        return facts


def _or_unknown[Result](query: Callable[[], Result]) -> Result | Unknown:
    """Return the result of a query, or an Unknown with the reason why it failed."""
    try:
        return query()
    except ClientError as error:
        return Unknown.of(error)


def _node_facts(result: Answer[Status] | Failure, target: Connection, server: str) -> Node:
    """Build a node's facts from its status response or failure, and from a separate TLS connection."""
    # A node that rejected the request was still reached, so its certificate and its clock can be examined.
    responded = isinstance(result, Answer)
    reached = isinstance(result, Answer) or result.kind not in ("unreachable", "lost")
    validity, skew_ms, uncertainty_ms = (
        _probe_server(target, server, reported_time=responded) if reached else (None, None, 0.0)
    )
    begins, expires = validity or (None, None)
    if not isinstance(result, Answer):
        name = result.server.removeprefix("pod ")
        failure = result.message
        return Node(name, None, failure, skew_ms, uncertainty_ms, expires, begins, result.no_kubelet, result.subcode)
    # Assume that the node read its clock halfway through the request. The error is then at most half the round trip.
    began, ended = result.span
    skew = result.data.at_ms - (began + ended) / 2
    return Node(result.data.node, result.data, "", skew, (ended - began) / 2, expires, begins)


def _probe_server(
    target: Connection, server: str, *, reported_time: bool
) -> tuple[tuple[int, int] | None, float | None, float]:
    """Connect to a server, and return its certificate's validity period, its clock skew and the skew's error, in ms.

    A node whose clock is far off rejects every token, so it does not report its time in a status. If `reported_time` is
    false, the skew is therefore read from the Date header of a liveness request. An unknown period or skew is None.
    """
    if target.socket is not None:
        return None, None, 0.0
    parts = urlsplit(server)
    host = parts.hostname or ""
    name = host if target.tunnel is None else connection.TUNNEL_NAME
    context = tls(target)
    validity = None
    context.verify_flags |= NO_CHECK_TIME
    try:
        transport = (
            target.tunnel.dial(server, HANDSHAKE_TIMEOUT_SECONDS)
            if target.tunnel
            else dial(host, parts.port or 443, HANDSHAKE_TIMEOUT_SECONDS)
        )
        with contextlib.closing(TunneledTls(transport, context, name)) as stream:
            certificate = stream.certificate()
            validity = _certificate_time_ms(certificate["notBefore"]), _certificate_time_ms(certificate["notAfter"])
            if reported_time:
                return validity, None, 0.0
            began = time.time() * 1000
            date = Link(stream).request("GET", routes.LIVE.path, {"Host": parts.netloc}, None).headers["date"]
            half_round_trip = (time.time() * 1000 - began) / 2
            # The Date header is rounded down to whole seconds, so add 500 ms to both the estimate and its error.
            return (
                validity,
                parsedate_to_datetime(date).timestamp() * 1000 + 500 - began - half_round_trip,
                half_round_trip + 500,
            )
    except OSError, KeyError, ValueError:
        return validity, None, 0.0


def _certificate_time_ms(moment: Any) -> int:
    """Convert a time from a certificate to milliseconds since the epoch."""
    return ssl.cert_time_to_seconds(str(moment)) * 1000


def _ca_expiries(target: Connection) -> list[int] | Unknown:
    """Return when each trusted CA certificate expires, in ms since the epoch."""
    if target.ca_file is None and not target.ca:
        return Unknown("the system's CAs are trusted")
    return [_certificate_time_ms(certificate["notAfter"]) for certificate in tls(target).get_ca_certs()]


def _sidecars(client: Client, servers: Sequence[str]) -> list[Sidecar] | Unknown:
    """Return the merged sidecar lists of all servers that respond."""
    results = client.get_each(routes.SIDECARS, servers=servers)
    answers = [result for result in results if isinstance(result, Answer)]
    if not answers:
        is_refused = any(isinstance(each, Failure) and each.code == "forbidden" for each in results)
        return Unknown("no node reports its sidecars", unavailable=not is_refused)
    return merge.sidecars([item for answer in answers for item in answer.data])


def _versions(secrets: Sequence[Secret] | Unknown) -> dict[str, tuple[int, int]] | Unknown:
    """Return, for each secret, the lowest version that a pod should have and the time of its last change."""
    if isinstance(secrets, Unknown):
        return secrets
    return {secret.name: (merge.lowest_current_version(secret), secret.updated_ms) for secret in secrets}


def _secrets(client: Client) -> list[Secret] | Unknown:
    secrets: list[Secret] = []
    query = queries.ListQuery(limit=500, consistency="local")
    for page in itertools.islice(client.pages(query), MAX_VERSION_PAGES):
        secrets += page.data.secrets
        if not page.data.next:
            return secrets
    return Unknown("there are too many secrets")


# -- the installation -----------------------------------------------------------------------------------------------


def _installation_or_unknown(
    user: KubeconfigUser, cluster: ClusterOptions, store: BackgroundCall[dict[str, Any]], forward_timeout: float
) -> Installed | Unknown:
    """Return the facts from the API server, or the reason why they cannot be gathered."""
    try:
        return _read_installation(user, cluster, store, forward_timeout)
    except UnavailableError as error:
        return Unknown(str(error), unavailable=True)
    except manifests.ManifestError:
        return Unknown(f"`safe install` does not install into namespace {cluster.namespace}")


def _read_installation(
    user: KubeconfigUser, cluster: ClusterOptions, store: BackgroundCall[dict[str, Any]], forward_timeout: float
) -> Installed:
    """Read the installation from the API server, while `store` queries the store nodes in the background.

    Raises UnavailableError.
    """
    api = user.api
    namespace = cluster.namespace
    budget = Budget()
    pending_query = BackgroundCall(functools.partial(gather_pods.pending_pods, api, namespace, budget))
    cluster_query = BackgroundCall(functools.partial(gather_cluster.read, api, namespace, budget))
    # Read the live form of each object that `safe install` creates.
    absent = []
    unread = []
    documents = {}
    for document in manifests.install(copy.deepcopy(list(default_manifests())), manifests.Options(namespace=namespace)):
        name = f"{document['kind']} {document['metadata']['name']}"
        try:
            live = api.get(path_of(document))
        except ForbiddenError:
            unread.append(name)
            continue
        if live is None:
            absent.append(name)
        else:
            documents[name] = live
    pods = kube_paths.PODS.within(namespace)
    secrets = kube_paths.SECRETS.within(namespace)
    control = list_objects(api, pods, "pods", labelSelector=CONTROL_SELECTOR)
    configuration = documents.get(f"MutatingWebhookConfiguration {webhook_name(namespace)}")
    handshakes = Handshakes(user, namespace, control, configuration, forward_timeout)
    with_kms = has_kms(documents.get(f"StatefulSet {STATEFULSET}"))
    installed = Installed(
        absent=_without_unused_class(absent, documents),
        unread=unread,
        documents=documents,
        pods=list_objects(api, pods, "pods", labelSelector=NODE_SELECTOR),
        control=control,
        warnings=gather_pods.warning_events(api, namespace),
        not_injected=gather_pods.not_injected(api, namespace),
        claims=list_objects(api, kube_paths.CLAIMS.within(namespace), "claims", labelSelector=NODE_SELECTOR),
        backup=_backup_objects(api, namespace),
        review=_nodes_may_review(api, namespace),
        permissions=Unknown("the service account's permissions are not checked")
        if cluster.account
        else _user_permissions(api),
        safesecrets=list_statuses(api, kube_paths.SAFE_SECRETS.everywhere(), "SafeSecrets", budget),
        secrets=list_objects(api, secrets, "Secrets", accept=NAMES_ONLY) if with_kms else (),
        identity=list_objects(api, secrets, "Secrets", accept=NAMES_ONLY, fieldSelector=kube_paths.by_name(IDENTITY)),
    )
    pending = pending_query.result()
    sidecars = store.result()["sidecars"]
    installed = with_kubernetes_nodes(installed, api, namespace, sidecars)
    # If the store has responded, port-forwards work, so one that is still not open gets only a short grace period.
    verified, unreachable = handshakes.results(
        forward_timeout if isinstance(sidecars, Unknown) else FORWARD_GRACE_SECONDS
    )
    installed = dataclasses.replace(
        installed, injected_pods=gather_pods.injected_pods(api, sidecars, budget), **cluster_query.result()
    )
    cut_off = gather_pods.cut_off_pods(api, namespace, installed.running_pods, sidecars)
    policies = gather_pods.blocking_policies(api, namespace, pending, sidecars, cut_off, budget)
    return dataclasses.replace(
        installed,
        pending_pods=pending,
        blocking_policies=policies,
        handshakes=verified,
        control_troubles=dict(handshakes.troubles),
        unreachable_webhooks=unreachable,
        cut_off=cut_off,
        next_pods=gather_upgrade.next_pods(api, store.result()["nodes"], budget, vault_json=_has_vault_json(control)),
        roles_losing_reveal=gather_upgrade.roles_losing_reveal(api, store.result()["nodes"]),
        left_out=budget.left_out,
    )


def _has_vault_json(control: Sequence[Mapping[str, Any]] | Unknown) -> bool:
    pods = () if isinstance(control, Unknown) else control
    return any(env_value({"template": pod}, "SAFE_VAULT_JSON") == "true" for pod in pods)


def _without_unused_class(absent: list[str], documents: Mapping[str, Any]) -> list[str]:
    """Omit a PriorityClass that none of the installed workloads names, because the chart then does not create it."""
    pods = (document.get("spec", {}).get("template", {}).get("spec", {}) for document in documents.values())
    used = {f"PriorityClass {pod.get('priorityClassName')}" for pod in pods}
    return [name for name in absent if name in used or not name.startswith("PriorityClass ")]


def _backup_objects(api: Api, namespace: str) -> list[Any]:
    """Return the PVCs and CronJobs of scheduled backups that the user may list."""
    selector = "app.kubernetes.io/name=raftsafe,app.kubernetes.io/component=backup"
    paths = kube_paths.CLAIMS.within(namespace), kube_paths.CRON_JOBS.within(namespace)
    lists = (list_objects(api, path, "backups", labelSelector=selector) for path in paths)
    return [item for items in lists if not isinstance(items, Unknown) for item in items]


def path_of(document: Mapping[str, Any]) -> str:
    """Return the API path of an object. All kinds that raftsafe installs have regular plurals."""
    api_version = document["apiVersion"]
    kind = document["kind"].lower()
    metadata = document["metadata"]
    plural = f"{kind[:-1]}ies" if kind.endswith("y") else f"{kind}es" if kind.endswith("s") else f"{kind}s"
    resource = kube_paths.Resource(api_version, plural)
    name = metadata["name"]
    return resource.one(metadata["namespace"], name) if metadata.get("namespace") else resource.named(name)


def _nodes_may_review(api: Api, namespace: str) -> bool | Unknown:
    """Return whether the nodes' service account may create TokenReviews and SubjectAccessReviews."""
    groups = ["system:serviceaccounts", f"system:serviceaccounts:{namespace}", "system:authenticated"]
    user = {"user": f"system:serviceaccount:{namespace}:safe-node", "groups": groups}
    try:
        for group, resource in REVIEWS:
            spec = user | {"resourceAttributes": {"group": group, "resource": resource, "verb": "create"}}
            if not api.allowed("SubjectAccessReview", spec):
                return False
    except ForbiddenError:
        return Unknown("you may not create subjectaccessreviews")
    return True


def _with_team_permissions(api: Api, installed: Installed, named: str, default: str) -> Installed:
    """Ask about one namespace, as a team's roles are bound there: the `named` one if the user may not do everything in
    all, and otherwise the `default` one if the user may not even list the secrets of all.
    """
    if isinstance(installed.permissions, Unknown) or all(installed.permissions.values()):
        return installed
    if installed.permissions["list secrets"] and not named:
        return installed
    namespace = named or default
    with contextlib.suppress(UnavailableError):
        return dataclasses.replace(installed, permissions=_user_permissions(api, namespace), permissions_in=namespace)
    return installed


def _with_strict_permission(api: Api, installed: Installed) -> Installed:
    """Ask whether a user who may reveal values also has the permission that strict reveal adds."""
    if isinstance(installed.permissions, Unknown) or not installed.permissions["reveal"]:
        return installed
    try:
        return dataclasses.replace(installed, may_create_values=_may(api, _CREATE_VALUE, installed.permissions_in))
    except (ForbiddenError, UnavailableError) as error:
        return dataclasses.replace(installed, permissions=Unknown(str(error)))


def _user_permissions(api: Api, namespace: str = "") -> dict[str, bool] | Unknown:
    """Return, for each action in `ACCESS`, whether the user may perform it in this namespace, or else in all."""
    allowed = {}
    try:
        for action, permission in ACCESS.items():
            allowed[action] = _may(api, permission, namespace)
            if allowed[action] and action in _ALSO_NEEDED:
                allowed[action] = _may(api, _ALSO_NEEDED[action], namespace)
    except ForbiddenError as error:
        return Unknown(str(error))
    return allowed


def _may(api: Api, permission: tuple[str, str, str], namespace: str) -> bool:
    verb, resource, subresource = permission
    attributes = {"group": "raftsafe.io", "resource": resource, "subresource": subresource, "verb": verb}
    if namespace and resource == "safesecrets":
        attributes["namespace"] = namespace
    return api.allowed("SelfSubjectAccessReview", {"resourceAttributes": attributes})
