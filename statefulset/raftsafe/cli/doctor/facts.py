"""Declares what `safe doctor` gathers, as plain data, so that its checks can be tested without a cluster. Pure."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from raftsafe.client.errors import UNAVAILABLE, ClientError
from raftsafe.client.rollouts.census import Census
from raftsafe.client.rollouts.crashes import Failure
from raftsafe.client.rollouts.cut_off import RunningPod
from raftsafe.client.rollouts.hung_pods import HungPods
from raftsafe.client.rollouts.plan import Remark
from raftsafe.control.controller.replacement.facts import Member
from raftsafe.control.controller.replacement.zones import Imbalance
from raftsafe.model.api.answers import Canary, LoginRisks, Secret, Sidecar, Verdict
from raftsafe.model.api.answers_cluster import Quotas, Status
from raftsafe.model.kube.documents import Document


@dataclass(frozen=True)
class Unknown:
    """Stands in for a fact that could not be gathered."""

    why: str
    """The reason, as shown to the user."""
    remedy: str = ""
    refused: bool = False
    """Whether the user lacks permission, which says nothing about the store's health."""
    unavailable: bool = False
    """Whether the store or the API server did not answer, or failed. Trying again may help."""

    @classmethod
    def of(cls, error: ClientError) -> Unknown:
        """Return what stands in for the answer to a failed request to the store."""
        return cls(error.message, unavailable=error.exit_code == UNAVAILABLE)


def why_unavailable(facts: Iterable[object]) -> list[str]:
    """Return the reason for each of these facts that is unknown because something did not answer."""
    return [each.why for each in facts if isinstance(each, Unknown) and each.unavailable]


@dataclass(frozen=True)
class Node:
    """The result of querying one store node."""

    server: str
    status: Status | None = None
    """None if the node did not respond."""
    failure: str = ""
    """Why the node did not respond."""
    skew_ms: float | None = None
    """The node's clock minus the local clock."""
    uncertainty_ms: float = 0.0
    """The measurement error of `skew_ms`, in either direction."""
    expires_ms: int | None = None
    """When the node's TLS certificate expires."""
    begins_ms: int | None = None
    """When the node's TLS certificate becomes valid."""
    no_kubelet: bool = False
    """Whether the kubelet of its Kubernetes node failed to answer a port-forward."""
    subcode: str = ""
    """The subcode of the node's error, from model/errors.py."""


@dataclass(frozen=True)
class NextPods:
    """What the webhook of this version does with the new pods of one workload."""

    title: str
    """Such as "Deployment shop/web"."""
    namespace: str
    account: str
    denial: str = ""
    """Why they are denied, or ""."""
    named: frozenset[str] | None = None
    """The secrets that their annotations name, or None if they get those of their namespace."""
    has_template_file: bool = False
    """Whether they have a template that only their sidecar can read."""
    has_only_vault_files: bool = False
    """Whether they lose raftsafe's own files, which an older release adds if `agent-inject` is not spelled "true"."""
    needs_jinja: bool = False
    """Whether nothing is known, because they have an inline template and Jinja2 is not installed."""


@dataclass(frozen=True)
class Installed:
    """The facts from the Kubernetes API server. The installation's objects are named as "Kind name"."""

    absent: Sequence[str] = ()
    """The installation's objects that do not exist."""
    unread: Sequence[str] = ()
    """The installation's objects that the user may not read."""
    documents: Mapping[str, Document] = field(default_factory=dict)
    """The installation's live objects, by name."""
    pods: Sequence[Document] | Unknown = ()
    """The pods of the store nodes."""
    control: Sequence[Document] | Unknown = ()
    """The pods of safe-control."""
    warnings: Sequence[Document] | Unknown = ()
    """The warning Events in the store's namespace, newest first."""
    pending_pods: Sequence[tuple[Document, str]] | Unknown = ()
    """The injected pods that have not started, each with its sidecar's last log line."""
    not_injected: Sequence[str] | Unknown = ()
    """The pods that requested a sidecar and have none, as "namespace/pod"."""
    claims: Sequence[Document] | Unknown = ()
    """The PVCs of the store nodes."""
    handshakes: Mapping[str, str | None] | Unknown = field(default_factory=dict)
    """For each pod of safe-control, why its webhook is not trusted, or None if it is."""
    review: bool | Unknown = True
    """Whether the store nodes may create TokenReviews and SubjectAccessReviews."""
    permissions: Mapping[str, bool] | Unknown = field(default_factory=dict)
    """For each action on the store, whether the user may perform it."""
    safesecrets: Sequence[Document] | Unknown = ()
    """The SafeSecrets of all namespaces."""
    identity: Sequence[Document] | Unknown = ({},)
    """The metadata of the Secret with the store's keys. Empty if the Secret is missing."""
    secrets: Sequence[Document] | Unknown = ()
    """The metadata of all Secrets in the store's namespace, if it has a KMS plugin."""
    blocking_policies: Mapping[str, str] = field(default_factory=dict)
    """For pending or disconnected pods, by "namespace/pod": the NetworkPolicy that blocks the store."""
    injected_pods: Mapping[str, Sequence[Document]] = field(default_factory=dict)
    """The injected pods of each namespace in which a notification check fails, if the user may list them."""
    unreachable_webhooks: Sequence[str] = ()
    """The pods of safe-control whose kubelet did not answer a port-forward."""
    census: Census = field(default_factory=Census)
    """What Kubernetes knows about the pods whose sidecar lost its connection."""
    machines: Mapping[str, Document | None] = field(default_factory=dict)
    """The Node objects that could be read, by name. None means that the Node does not exist."""
    leases: Mapping[str, int] = field(default_factory=dict)
    """When the kubelet of each Kubernetes node last renewed its Lease, in ms since the epoch."""
    replacement: Mapping[str, str] | Unknown = field(default_factory=dict)
    """For each member, what safe-control reports about replacing it."""
    free_nodes: Sequence[str] | Unknown | None = ()
    """Kubernetes nodes that could take a member. Gathered only if members share one. None if the cluster is a single
    machine outside a cloud, as on a laptop."""
    imbalance: Imbalance | Unknown | None = None
    """A zone that holds a majority while another is available."""
    backup: Sequence[Document] | Unknown = ()
    """The PVC and the CronJob of scheduled backups, if they exist and may be listed."""
    client_priorities: Mapping[str, int] | Unknown = Unknown("the pods were not listed")
    """The priority of each injected pod of this store, by "namespace/pod"."""
    failed_creations: Sequence[Document] | Unknown = ()
    """The FailedCreate Events of all namespaces."""
    preemptions: Sequence[Document] | Unknown = ()
    """The Preempted Events in the store's namespace."""
    next_pods: Sequence[NextPods] | Unknown = ()
    """What this version would do with each workload. Empty once the store is upgraded."""
    roles_losing_reveal: Sequence[Document] | Unknown = ()
    """The metadata of the roles that are meant to read values, and will not once the store is upgraded."""
    running_pods: Sequence[RunningPod] | Unknown = ()
    """The injected pods whose sidecar must be connected."""
    cut_off: Mapping[str, str] = field(default_factory=dict)
    """Why each of those without a connection has none, as a key of `raftsafe.model.kube.cut_off.CAUSES`, by
    "namespace/pod".
    """
    left_out: Collection[tuple[str, str]] = ()
    """Each check that lacks some of a namespace's objects because of their size, with that namespace."""
    members: Mapping[str, Member] = field(default_factory=dict)
    """Each member's pod, PVC and PersistentVolume. Empty if the store has no PVCs, or they may not be read."""
    control_troubles: Mapping[str, str] = field(default_factory=dict)
    """For ready pods of safe-control that do not reach the API server as themselves, the cause that they report."""
    permissions_in: str = ""
    """The namespace to which the actions on secrets in `permissions` refer, or "" for all."""
    may_create_values: bool = False
    """Whether the user may create safesecrets/value there, without which strict reveal denies the action "reveal"."""


@dataclass(frozen=True)
class Facts:
    """Everything that the checks examine."""

    where: str
    """The context or the servers that were examined, as shown to the user."""
    now_ms: int
    version: str
    """The version of this command."""
    namespace: str
    nodes: Sequence[Node] | Unknown
    authority: Sequence[int] | Unknown
    """When each of the store's trusted CA certificates expires, in ms since the epoch."""
    sidecars: Sequence[Sidecar] | Unknown
    versions: Mapping[str, tuple[int, int]] | Unknown
    """For each secret: the lowest version that a pod should have, and when the secret last changed, in ms."""
    installed: Installed | Unknown
    reviewed: bool = False
    """Whether a store node accepted the user's token, which proves that nodes can review tokens."""
    verdicts: Mapping[tuple[str, str], Verdict] | Unknown = field(default_factory=dict)
    """For each (workload, secret) that a pod waits for, why it is not delivered."""
    canaries: Mapping[str, Canary] | Unknown = Unknown("no node was queried")
    """The canaries that are in progress or were undone, by secret."""
    canary_gaps: Mapping[str, list[Remark]] | Unknown = Unknown("no node was queried")
    """For the first few canaries in progress, the ways in which a wrong value could pass."""
    quotas: Quotas | Unknown = Unknown("no node was queried")
    generated: Sequence[Secret] | Unknown = Unknown("no node was queried")
    """The secrets with generated fields."""
    with_applier: Sequence[Secret] | Unknown = Unknown("no node was queried")
    """The secrets that have an applier: a workload that installs each new value in an external system."""
    expiring: Sequence[Secret] | Unknown = Unknown("no node was queried")
    """The secrets with a certificate or a validity window that has ended or ends soon."""
    context: str = ""
    """The kubeconfig context, if the user named one."""
    crashes: Sequence[Failure | HungPods] = ()
    """The workloads that crash with the newest version of a secret."""
    secrets: Sequence[Secret] | Unknown = Unknown("no node can be queried")
    """The metadata of all secrets."""
    login_risks: Mapping[str, LoginRisks] | Unknown = field(default_factory=dict)
    """The logins that a rotation will break, by secret."""

    @property
    def outages(self) -> list[str]:
        """Why facts are missing that another attempt may get."""
        return why_unavailable([*vars(self).values(), *vars(self.installed).values()])
