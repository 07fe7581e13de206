"""Reads the options of an installed store from its cluster, so that `safe install` keeps them."""

import os
from typing import Any, Final

from raftsafe.client import discovery
from raftsafe.client.errors import REFUSED, UNAVAILABLE, ClientError, conflict
from raftsafe.install import installed
from raftsafe.install.installation import CONTROL, IDENTITY, RESTART_ROLE, STATEFULSET, installed_name
from raftsafe.kube import files, ownership
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.kube.kubeconfig import KubeconfigUser
from raftsafe.kube.session import Session
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import Document

_WITHOUT_CLUSTER: Final = "to use no cluster, run `KUBECONFIG=/dev/null safe install` with all of the store's options"
_SERVICE_MONITORS: Final = kube_paths.Resource("monitoring.coreos.com/v1", "servicemonitors")


def options(context: str, namespace: str) -> dict[str, Any]:
    """Return the store's options, as `installed.options` does. There are none without a kubeconfig or a store.

    Raises ClientError if there may be a store whose options cannot be read.
    """
    path = discovery.kubeconfig(os.environ)
    try:
        if not files.load(path).contexts:
            return {}
        objects = _read(KubeconfigUser(path, context).session, namespace)
    except (UnavailableError, ForbiddenError) as error:
        is_outage = isinstance(error, UnavailableError)
        code, exit_code = ("unavailable", UNAVAILABLE) if is_outage else ("forbidden", REFUSED)
        message = f"cannot read the options of an installed store, which the manifests must keep: {error}"
        hint = f"select the store's cluster with --context before the command; {_WITHOUT_CLUSTER}"
        raise ClientError(message, code=code, exit_code=exit_code, hint=hint) from None
    return {} if objects is None else installed.options(objects)


def _read(session: Session, namespace: str) -> installed.Objects | None:
    """Return the objects of the store in this namespace, or None if there is no store."""

    def get(resource: kube_paths.Resource, name: str) -> Document:
        return session.get(resource.one(namespace, name)) or {}

    nodes = get(kube_paths.STATEFUL_SETS, STATEFULSET)
    control = get(kube_paths.workloads("Deployment"), CONTROL)
    if not nodes or not control:
        # A first installation that has failed halfway has no identity yet, and may be repeated.
        if (nodes or control) and get(kube_paths.CONFIG_MAPS, IDENTITY):
            missing = f"Deployment {CONTROL}" if nodes else f"StatefulSet {STATEFULSET}"
            raise conflict(f"the store's {missing} is missing, so its options are not known", _WITHOUT_CLUSTER)
        return None
    prometheus_binding = get(kube_paths.ROLE_BINDINGS, "raftsafe-discovery")
    return installed.Objects(
        nodes=_as_applied(nodes),
        control=_as_applied(control),
        node_account=_as_applied(get(kube_paths.SERVICE_ACCOUNTS, "safe-node")),
        node_policy=_as_applied(get(kube_paths.NETWORK_POLICIES, "safe-node")),
        backup_job=_as_applied(get(kube_paths.CRON_JOBS, "safe-backup")),
        backup_claim=_with_current_size(get(kube_paths.CLAIMS, "safe-backup")),
        service_monitor=prometheus_binding and _as_applied(get(_SERVICE_MONITORS, "safe")),
        prometheus_binding=prometheus_binding,
        replicas=nodes["spec"].get("replicas", 0),
        restarts_everywhere=_restarts_everywhere(session, namespace),
    )


def _as_applied(live: Document) -> Document:
    """Prefer the last manifest, which has neither the API server's defaults nor the edits that an apply should undo."""
    return ownership.last_applied(live) or live


def _with_current_size(claim: Document) -> Document:
    """Return a PVC as it was applied, but with the size to which it has been enlarged, because it cannot shrink."""
    return claim and {"spec": {**_as_applied(claim)["spec"], "resources": claim["spec"]["resources"]}}


def _restarts_everywhere(session: Session, namespace: str) -> bool:
    role = installed_name(RESTART_ROLE, namespace)
    if binding := session.get(kube_paths.CLUSTER_ROLE_BINDINGS.named(role)):
        return bool(binding.get("subjects"))
    # An earlier release has no such binding by default. Whoever has bound the role in some namespaces has chosen those.
    return not any(each["roleRef"]["name"] == role for each in session.items(kube_paths.ROLE_BINDINGS.everywhere()))
