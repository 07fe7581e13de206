"""Finds the store and the cluster that `safe doctor` examines. Either can be missing."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from raftsafe.client import discovery
from raftsafe.client.connection import ClusterOptions, Connection
from raftsafe.client.errors import USAGE, ClientError
from raftsafe.terminal import output
lazy from raftsafe.client import tunnel

if TYPE_CHECKING:
    from raftsafe.kube.kubeconfig import KubeconfigUser


@dataclass(frozen=True)
class Target:
    cluster: ClusterOptions
    store: Connection | ClientError
    """The connection, or why the store was not found."""
    user: KubeconfigUser | None
    """None if the store is reached without Kubernetes."""

    @property
    def default_namespace(self) -> str:
        """The namespace that kubectl and Helm use without -n."""
        return (self.user.namespace if self.user else "") or "default"

    def describe(self) -> str:
        """Describe what is examined, for the report's header."""
        if self.user is not None:
            return f"context {self.user.context}, namespace {self.cluster.namespace}"
        if isinstance(self.store, ClientError):
            return ""
        return ", ".join(self.store.servers) if self.store.socket is None else "the socket of this pod's node"

    def why_no_api_access(self) -> str:
        """Explain why the cluster cannot be examined without a kubeconfig user."""
        if isinstance(self.store, Connection) and self.store.socket is not None:
            return "a pod cannot read the installation; run this command with a kubeconfig"
        return "needs a kubeconfig; with SAFE_SERVER or a running `safe dev`, also pass --context"


def find_target(env: Mapping[str, str], uid: int, cluster: ClusterOptions) -> Target:
    """Raises ClientError for a usage error."""
    try:
        store = discovery.find(env, uid, cluster=cluster)
    except ClientError as error:
        if error.exit_code == USAGE:
            raise

        return Target(cluster, error, tunnel.open_kubeconfig(discovery.kubeconfig(env), cluster))
    if store.notice:
        output.note(store.notice)
    return Target(cluster, store, store.tunnel.user if store.tunnel is not None else None)
