"""Warns of what only the API server knows about a secret: which pods request it,
which still use the Kubernetes Secret of its name, and whether its service accounts exist.

These lookups never fail a command. They are skipped if the store is not reached through the API server.
"""

import contextlib
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final

from raftsafe.client.errors import ClientError
from raftsafe.client.together import BackgroundCall
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.terminal import output
lazy from raftsafe.cli.advice import many_namespaces
lazy from raftsafe.client.advice import workload_notes
lazy from raftsafe.model.kube import kube_paths
lazy from raftsafe.model.kube import pods as specs

if TYPE_CHECKING:
    from raftsafe.client.connection import Tunnel
    from raftsafe.client.http import Client
    from raftsafe.model.api.answers import Verdict

_TIMEOUT_SECONDS: Final = 5.0
_GRACE_SECONDS: Final = 1.0
"""How long a command waits after its write for a lookup that it has started before."""
_ROTATION_SECONDS: Final = 30.0
"""How long it waits for the users of a secret that rotates, which the user needs to know before a login ends."""
_INJECTED: Final = "raftsafe.io/injected"
_KINDS: Final = ("Deployment", "StatefulSet", "DaemonSet", "CronJob", "Pod")


def warn_of_accounts(client: Client, grants: Mapping[str, Collection[str]]) -> None:
    """Warn of the new grants, by secret, to service accounts that do not exist."""
    namespaces = {grant.partition("/")[0] for each in grants.values() for grant in each if "*" not in grant}

    def find(tunnel: Tunnel) -> Iterator[object]:
        accounts = _accounts_by_namespace(tunnel, namespaces)
        for name, added in grants.items():
            yield from workload_notes.about_accounts(name, added, accounts)

    if namespaces:
        _print_lookup(client, find, "the service accounts exist")


def _accounts_by_namespace(tunnel: Tunnel, namespaces: set[str]) -> dict[str, set[str]]:
    """Return the names of the service accounts in each of these namespaces in which the user may list them."""
    accounts: dict[str, set[str]] = {}
    everywhere = many_namespaces.objects(tunnel, kube_paths.SERVICE_ACCOUNTS, namespaces)
    if everywhere is not None:
        accounts = {namespace: set() for namespace in namespaces}
        for each in everywhere:
            accounts[each["metadata"]["namespace"]].add(each["metadata"]["name"])
        return accounts
    for namespace in sorted(namespaces):
        with contextlib.suppress(ForbiddenError):
            listed = tunnel.user.session.items(kube_paths.SERVICE_ACCOUNTS.within(namespace))
            accounts[namespace] = {each["metadata"]["name"] for each in listed}
    return accounts


class SecretUsers:
    """Finds the workloads that use Kubernetes Secrets. For the secret `name`, if given, it starts at once."""

    def __init__(self, client: Client, name: str = "") -> None:
        self._client = client
        self._refused: list[str] = []
        self._started: dict[str, BackgroundCall[dict[str, set[str]]]] = {}
        """The lookup that runs during the write, by namespace."""
        tunnel = client.connection.tunnel
        if name and tunnel is not None:
            namespace = name.partition("/")[0]
            self._started[namespace] = BackgroundCall(lambda: self._find_after_token(tunnel, namespace))

    def _find_after_token(self, tunnel: Tunnel, namespace: str) -> dict[str, set[str]]:
        tunnel.token()  # the write may have to request it, and would open another connection beside these lists
        return self._find(tunnel, {namespace}, is_rotation=False)

    def _find(self, tunnel: Tunnel, namespaces: set[str], *, is_rotation: bool) -> dict[str, set[str]]:
        """Return the workloads that use each Kubernetes Secret of these namespaces."""
        return workload_notes.secret_users(self._list_objects(tunnel, namespaces, is_rotation=is_rotation))

    def _list_objects(
        self, tunnel: Tunnel, namespaces: set[str], *, is_rotation: bool
    ) -> Iterator[tuple[str, dict[str, Any]]]:
        """Yield each workload and pod with its kind, and remember the kinds that the user may not list."""
        # Jobs and injected pods are many, and rarely add a user, so only a rotation waits for their lists.
        kinds = (*_KINDS, "Job") if is_rotation else _KINDS
        for kind in kinds:
            resource = kube_paths.PODS if kind == "Pod" else kube_paths.workloads(kind)
            query = {"resourceVersion": "0"}  # the API server then answers from its cache
            if kind == "Pod" and not is_rotation:
                query["labelSelector"] = f"!{_INJECTED}"
            everywhere = many_namespaces.objects(tunnel, resource, namespaces, **query)
            if everywhere is not None:
                yield from ((kind, body) for body in everywhere)
                continue
            for namespace in sorted(namespaces):
                try:
                    for body in tunnel.user.session.items(resource.within(namespace), **query):
                        yield kind, body
                except ForbiddenError:
                    self._refused.append(f"you may not read {resource.plural} in {namespace}")

    def warn(self, secrets: Mapping[str, bool], *, is_rotation: bool) -> None:
        """Name the users of these secrets, each given with whether it has an applier.

        For a rotation, also say if the user's permissions may hide some.
        """
        question = f"a workload still uses the Kubernetes Secret {output.few(sorted(secrets), 5)}"

        def find(tunnel: Tunnel) -> Iterator[object]:
            namespaces = {name.partition("/")[0] for name in secrets}
            # The early lookup has left out objects that a rotation needs.
            early = set() if is_rotation else namespaces & self._started.keys()
            users = self._find(tunnel, namespaces - early, is_rotation=is_rotation)
            for namespace in early:
                users |= self._started[namespace].result()
            for name in sorted(secrets):
                yield from workload_notes.about_secret_users(name, users.get(name, ()), has_applier=secrets[name])
            if is_rotation and self._refused:
                yield f"note: it is unknown whether {question}: {output.few(self._refused, 2)}"

        has_applier = any(secrets.values())
        if is_rotation and has_applier and self._client.connection.tunnel is None:
            # Other lookups are skipped silently, but this rotation ends a login.
            output.note(f"note: it is unknown whether {question}: the store is not reached through a kubeconfig")
        elif secrets:
            _print_lookup(self._client, find, question, self._seconds_to_wait(is_rotation=is_rotation))

    def _seconds_to_wait(self, *, is_rotation: bool) -> float:
        if is_rotation:
            return _ROTATION_SECONDS
        if self._started:
            return _GRACE_SECONDS
        return _TIMEOUT_SECONDS


def warn_of_secret_users(client: Client, names: Collection[str], *, has_applier: bool) -> None:
    """Name the workloads that will miss the rotations of these secrets, because they use the Kubernetes Secret."""
    SecretUsers(client).warn(dict.fromkeys(names, has_applier), is_rotation=True)


def note_not_requested(client: Client, workload: str, verdicts: Iterable[Verdict]) -> None:
    """Name the granted secrets that none of a service account's injected pods requests."""
    granted = [verdict.secret for verdict in verdicts if verdict.allowed]

    def find(tunnel: Tunnel) -> Iterator[str]:
        namespace, _, account = workload.partition("/")
        pods = _injected_pods(tunnel, namespace, fieldSelector=kube_paths.by_account(account))
        names = granted
        has_sidecar = False
        for pod in pods:
            sidecars = specs.requests(pod, tunnel.namespace)
            if not sidecars:
                continue
            names = [name for name in names if not specs.mode_for(sidecars, name)]
            has_sidecar = True
        if has_sidecar and names:
            yield f"note: no pod of {workload} requests {output.few(names, 5)}; see their raftsafe.io/secrets"

    if granted:
        _print_lookup(client, find, "its pods request these secrets")


def _print_lookup(
    client: Client, find: Callable[[Tunnel], Iterable[object]], question: str, seconds: float = _TIMEOUT_SECONDS
) -> None:
    """Print the lines that `find` yields in time. If it does not finish, say that the `question` is open."""
    tunnel = client.connection.tunnel
    if tunnel is None:
        return
    lines: list[str] = []

    def collect() -> str:
        """Return why the lookup failed, or "". The lines found until then are kept."""
        try:
            lines.extend(str(line) for line in find(tunnel))
        except (ClientError, UnavailableError) as error:
            return str(error)
        return ""

    failure = BackgroundCall(collect).result_by(time.monotonic() + seconds, "the lookup timed out")
    for line in tuple(lines):  # a copy, because a lookup that has timed out may still add some
        output.note(line)
    if failure:
        output.note(f"note: it is unknown whether {question}: {failure}")


def _injected_pods(tunnel: Tunnel, namespace: str, **query: str) -> Iterator[dict[str, Any]]:
    """Yield the injected pods of a namespace, or of all for `*`, if the user may list them."""
    path = kube_paths.PODS.matching(namespace)
    with contextlib.suppress(ForbiddenError):
        yield from tunnel.user.session.items(path, labelSelector=_INJECTED, **query)
