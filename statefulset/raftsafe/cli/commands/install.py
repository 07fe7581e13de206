"""`safe install`: print the manifests of an installation, for `kubectl apply -f -`.

It contacts no cluster, so its output can be reviewed, committed to Git and compared before anybody applies it.

The order of an uninstallation matters: safe-control must remove the SafeSecrets' finalizers, and must be gone before
the CA bundles that it publishes are deleted. Running pods keep their files, except those of a SafeSecret without
`deletionPolicy: Retain`. On a cluster without RBAC, the first `kubectl delete` may leave the CRD.
"""

from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from raftsafe.cli import global_options, parsing
from raftsafe.client.errors import usage
from raftsafe.install import released
from raftsafe.install.installation import NAMESPACE, REPLACE_AFTER, TAG_BEFORE_STRICT_REVEAL
from raftsafe.model import shell
from raftsafe.terminal import output
lazy from raftsafe.cli.input import kms_file
lazy from raftsafe.install import manifests, rights
lazy from raftsafe.install.chart.write import write
lazy from raftsafe.install.manifests import ManifestError

if TYPE_CHECKING:
    from raftsafe.install.manifests import Options
    from raftsafe.model.kube.documents import MutableDocument

MANIFEST_HEADER: Final = (
    "# raftsafe with {replicas} nodes. Applying this again resets that number, even after `kubectl scale`, and the "
    "store\n# removes the members beyond it: pass --replicas each time.\n"
)
PURPOSE: Final = {
    "Namespace": "enforces the restricted Pod Security Standard",
    "PriorityClass": "lets the nodes and safe-control preempt other pods, and not be preempted by them",
    "ServiceAccount": "the identity of its pods",
    "Role": "permissions in the namespace",
    "RoleBinding": "grants them",
    "ClusterRole": "cluster-wide permissions",
    "ClusterRoleBinding": "grants them",
    "Service": "a stable name",
    "NetworkPolicy": "who may connect",
    "PodDisruptionBudget": "one pod at a time",
    "StatefulSet": "the nodes",
    "Deployment": "webhook and controller",
    "CustomResourceDefinition": "secrets that can be committed to Git",
    "MutatingWebhookConfiguration": "injects the sidecar on request; makes updates and drains wait for the quorum",
    "ValidatingWebhookConfiguration": "warns about workloads whose pods request the sidecar; never denies",
    "ValidatingAdmissionPolicyBinding": "enforces it",
    "PersistentVolumeClaim": "storage for backups",
    "CronJob": "takes a backup and verifies it",
    "ConfigMap": "a dashboard for Grafana",
    "ServiceMonitor": "tells Prometheus what to scrape",
    "PrometheusRule": "alerts",
}
"""Describes each kind of object, for --review."""
POLICY_PURPOSE: Final = {
    "raftsafe-size": "denies removing half or more of the nodes at once",
    "raftsafe-grants": "requires the store's permissions to write a SafeSecret",
    "raftsafe-retain": "warns of a SafeSecret that its tool will delete or skip; never denies",
    "raftsafe-orphan": "keeps the secret of a SafeSecret that is deleted with --cascade=orphan",
    "raftsafe-control-workloads": "lets safe-control change only the restart annotation of a pod template",
    "raftsafe-control-pods": "lets safe-control delete only injected pods and the store's members",
    "raftsafe-control-objects": "lets safe-control create only its own ConfigMaps, Secret and Lease",
    "raftsafe-control-webhooks": "denies safe-control widening its webhooks",
    "raftsafe-definition": "denies deleting the CRD while this store exists",
    "raftsafe-backup-volume": "denies service accounts the deletion of the backup PVC",
}
"""Describes each admission policy, by the start of its name, which may end in the store's namespace."""
HELP_SECTIONS: Final = {
    "Store": ("--replicas", "--namespace", "--replace-after", "--quota"),
    "Images": ("--image", "--control-image", "--sidecar-image"),
    "Storage": ("--storage-class", "--storage-size", "--ephemeral"),
    "Backups": ("--backup", "--backup-time-zone", "--backup-keep", "--backup-storage-class", "--backup-storage-size"),
    "Monitoring": ("--service-monitor", "--monitor-label"),
    "Delivery": ("--restart-workloads", "--vault-json", "--webhook-port"),
    "Security": ("--strict-reveal", "--require-pod-tokens", "--assigned-user", "--kms"),
    "Output": ("--chart", "--review"),
}


@parsing.command(sections=HELP_SECTIONS)
@click.option(
    "--replicas", type=click.Choice(["3", "5"]), default="3", show_default=True, help="Number of store nodes."
)
@click.option(
    "--namespace",
    metavar="NAME",
    help="The store's namespace; created if it does not exist. Default: that of `safe --store-namespace` or "
    f"SAFE_NAMESPACE, or else {NAMESPACE}.",
)
@click.option(
    "--image",
    metavar="IMAGE",
    help="The node image. Default: the release's, by digest; in a checkout, the one that `safe images` builds.",
)
@click.option("--control-image", metavar="IMAGE", help="The image of the webhook and controller.")
@click.option("--sidecar-image", metavar="IMAGE", help="The image that is injected into pods.")
@click.option(
    "--storage-class",
    metavar="NAME",
    help="StorageClass of the volumes; '' for static volumes without one. Default: the cluster's default class.",
)
@click.option("--storage-size", metavar="SIZE", help="Size of each volume, for example 4Gi.")
@click.option("--ephemeral", is_flag=True, help="No volumes, for evaluation: a pod that is deleted loses its data.")
@click.option(
    "--service-monitor",
    metavar="NAMESPACE/SERVICEACCOUNT",
    help="Let this Prometheus scrape the nodes (Prometheus operator), and add alerts. It must mount a token: see "
    "docs/install.md.",
)
@click.option(
    "--monitor-label",
    "monitor_labels",
    multiple=True,
    metavar="KEY=VALUE",
    help="A label by which Prometheus or Grafana selects the monitoring objects, for example "
    "release=kube-prometheus-stack. Repeatable.",
)
@click.option(
    "--backup",
    metavar="SCHEDULE",
    help="Add a job that saves and verifies a backup on this cron schedule, such as '17 3 * * *' for every night.",
)
@click.option(
    "--backup-time-zone",
    metavar="NAME",
    help="Time zone of the backup schedule, for example Europe/Oslo. Default: that of the control plane.",
)
@click.option("--backup-keep", type=click.IntRange(min=1), metavar="N", help="Number of backups to keep. Default: 14.")
@click.option(
    "--backup-storage-class", metavar="NAME", help="StorageClass of the backup volume, ideally on separate storage."
)
@click.option("--backup-storage-size", metavar="SIZE", help="Size of the backup volume. Default: 8Gi.")
@click.option(
    "--restart-workloads",
    is_flag=True,
    help="Let safe-control restart workloads after a change, if their pods request it (raftsafe.io/notify: restart). "
    "Admission policies keep it from changing what a pod runs.",
)
@click.option(
    "--vault-json",
    is_flag=True,
    help="Write JSON into every file that Vault's annotations request. Default: only into "
    "files named *.json; others contain `field: value` lines, as with Vault.",
)
@click.option(
    "--webhook-port",
    type=int,
    metavar="PORT",
    help="Port of the webhook in the pods of safe-control. Default: 10250, which private GKE clusters need. On the "
    "host network the kubelet uses that port, so use 9443.",
)
@click.option(
    "--replace-after",
    metavar="TIME",
    help="How long a Kubernetes node must be down or drained before safe-control gives its member a new pod and "
    f"volume, for example 90s or 2h; `off` for never. Default: {REPLACE_AFTER}.",
)
@click.option(
    "--quota",
    metavar="LIMITS",
    help="The default limits of a namespace, for example secrets=500,bytes=64Mi. Default: unlimited. `safe quota set` "
    "makes exceptions.",
)
@click.option(
    "--strict-reveal",
    is_flag=True,
    help="Require create on safesecrets/value, besides get, to read or compare a value, so that a read-only role with "
    "a wildcard reveals nothing. The role raftsafe-revealer has both.",
)
@click.option(
    "--require-pod-tokens",
    is_flag=True,
    help="Deliver secrets only to tokens that are bound to a pod, so that the audit log always names one.",
)
@click.option(
    "--assigned-user",
    is_flag=True,
    help="Set no user or group ID in the pods, for a platform that assigns them, such as OpenShift.",
)
@click.option(
    "--kms",
    metavar="FILE",
    help="Run this Kubernetes KMS v2 plugin in each node's pod, to encrypt the root key and the CAs. The file is YAML "
    "with its image and arguments: see docs/kms.md.",
)
@click.option(
    "--chart",
    metavar="FOLDER",
    help="Write a Helm chart to this directory, with these options as its values. The namespace is that of its "
    "release.",
)
@click.option(
    "--review", is_flag=True, help="List what would be applied, and every permission that it grants, instead of YAML."
)
def install(
    replicas: str,
    namespace: str | None,
    image: str | None,
    control_image: str | None,
    sidecar_image: str | None,
    storage_class: str | None,
    storage_size: str | None,
    ephemeral: bool,
    service_monitor: str | None,
    monitor_labels: tuple[str, ...],
    backup: str | None,
    backup_time_zone: str | None,
    backup_keep: int | None,
    backup_storage_class: str | None,
    backup_storage_size: str | None,
    restart_workloads: bool,
    vault_json: bool,
    webhook_port: int | None,
    replace_after: str | None,
    quota: str | None,
    require_pod_tokens: bool,
    assigned_user: bool,
    kms: str | None,
    chart: str | None,
    review: bool,
    strict_reveal: bool = False,
) -> None:
    """Print the manifests of a raftsafe installation. Nothing is applied.

    \b
    Install, or change an installation:
      safe install | kubectl apply -f -
      kubectl -n raftsafe rollout status statefulset/safe
    With 5 nodes, pass --replicas 5 each time: applying 3 again scales down to 3.
    \b
    Keep a copy of the root key, because the store's volumes cannot be read without it:
      (umask 077; kubectl -n raftsafe get secret raftsafe-identity -o yaml > ~/raftsafe-key.new) &&
        mv ~/raftsafe-key.new ~/raftsafe-key.yaml
    \b
    Review before you apply:
      safe install --review
      safe install | kubectl diff -f -
    \b
    Uninstall it, with its namespace, root key and PVCs, which deletes every secret. First move all workloads back to
    Kubernetes Secrets, as docs/operating.md describes. Then delete the SafeSecrets in each namespace
    that this store serves. Keep those of other stores, or their secrets are deleted too:
      kubectl delete safesecrets --all --namespace NAMESPACE
      safe install | kubectl delete -f -
    \b
    For a store in another namespace, pass --namespace to every `safe install`, and that name to `kubectl -n`.
    """
    store_namespace = global_options.store_namespace(namespace)
    global_options.warn_context_not_applied()
    try:
        options = manifests.Options(
            replicas=int(replicas),
            # A chart always has the default namespace. A --namespace of this command is passed on, so that
            # `_write_chart` refuses it.
            namespace=store_namespace if chart is None or namespace is not None else NAMESPACE,
            image=released.image("node", image),
            control_image=released.image("control", control_image),
            sidecar_image=released.image("sidecar", sidecar_image),
            storage_class=storage_class,
            storage_size=storage_size,
            ephemeral=ephemeral,
            monitor=service_monitor,
            monitor_labels=monitor_labels,
            backup=backup,
            backup_time_zone=backup_time_zone,
            backup_keep=backup_keep,
            backup_storage_class=backup_storage_class,
            backup_storage_size=backup_storage_size,
            restart_workloads=restart_workloads,
            vault_json=vault_json,
            webhook_port=webhook_port,
            replace_after=replace_after,
            quota=quota,
            require_pod_tokens=require_pod_tokens,
            assigned_user=assigned_user,
            kms=None if kms is None else kms_file.read(kms),
            strict_reveal=strict_reveal,
        )
    except manifests.ManifestError as error:
        raise usage(str(error), "see `safe install --help`") from None
    if strict_reveal and TAG_BEFORE_STRICT_REVEAL.search(options.image or ""):
        output.note(f"warning: --strict-reveal has no effect with {options.image}: it needs nodes of 0.11.0 or later")
    if chart is not None:
        if review:
            output.note("warning: --review has no effect with --chart; run it without --chart")
        _write_chart(chart, options, store_namespace)
        return
    documents = manifests.install(manifests.load(), options)
    text = MANIFEST_HEADER.format(replicas=replicas) + manifests.render(documents).rstrip("\n")
    output.say(format_review(documents) if review else text)


def _write_chart(folder: str, options: Options, release_namespace: str) -> None:
    """Write the Helm chart to a directory, and print the command that installs it. Raises ClientError (usage).

    A chart takes its namespace from the Helm release, so `options` must have the default namespace. `release_namespace`
    appears only in the printed command.
    """
    if folder in ("", "-") or options.namespace != NAMESPACE:
        raise usage(
            "--chart needs a directory, and no --namespace: `helm install` sets the namespace", "omit --namespace"
        )
    try:
        write(Path(folder), options)
    except (ManifestError, OSError) as error:
        raise usage(f"--chart: {error}", "specify a new directory") from None
    output.say(f"next: helm install raftsafe {shell.quoted(folder)} --namespace {release_namespace} --create-namespace")


def _purpose(document: MutableDocument) -> str:
    """Return what an object is for, or "" if that is not known."""
    if document["kind"] != "ValidatingAdmissionPolicy":
        return PURPOSE.get(document["kind"], "")
    name = document["metadata"]["name"]
    return next((purpose for prefix, purpose in POLICY_PURPOSE.items() if name.startswith(prefix)), "")


def format_review(documents: list[MutableDocument]) -> str:
    """Format the output of --review: a table of the objects, and a table of the permissions of each role."""
    rows = [
        (
            document["kind"],
            document["metadata"].get("namespace", "-"),
            document["metadata"]["name"],
            _purpose(document),
        )
        for document in documents
    ]
    listing = output.table(("KIND", "NAMESPACE", "NAME", "WHAT FOR"), rows)

    return f"{listing}\n\n{output.table(rights.HEAD, rights.table(documents))}"
