"""`safe install`: print the manifests of an installation, for `kubectl apply -f -`.

It changes nothing, so its output can be reviewed, committed to Git and compared before anybody applies it. It reads the
cluster only to keep the options of a store that is already installed.

The order of an uninstallation matters: safe-control must remove the SafeSecrets' finalizers, and must be gone before
the CA bundles that it publishes are deleted. Running pods keep their files. On a cluster without RBAC, the first
`kubectl delete` may leave the CRD.
"""

import contextlib
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from raftsafe.cli import global_options, parsing
from raftsafe.client.errors import usage
from raftsafe.install import released
from raftsafe.install.installation import NAMESPACE, REPLACE_AFTER
from raftsafe.model import shell
from raftsafe.terminal import output
lazy from raftsafe.cli.input import installed_store, kms_file
lazy from raftsafe.install import manifests, rights
lazy from raftsafe.install.chart.write import write
lazy from raftsafe.install.manifests import ManifestError

if TYPE_CHECKING:
    from raftsafe.install.manifests import Options
    from raftsafe.model.kube.documents import MutableDocument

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
    "ValidatingWebhookConfiguration": "denies a change of a workload that its pods would be denied for",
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
    "raftsafe-retain": "denies a SafeSecret that is a hook which its tool will remove or skip",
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
_IMAGES: Final = {"image": "node", "control_image": "control", "sidecar_image": "sidecar"}
"""The name of the image that each parameter sets."""
_OFF: Final = "off"
_OWN_OBJECTS: Final = {"backup": "cronjob safe-backup", "monitor": "servicemonitor,prometheusrule safe"}
"""The parameters that add objects, which `kubectl apply` would leave in place, and what to delete instead."""


@parsing.command(sections=HELP_SECTIONS)
@click.option("--replicas", type=click.Choice([3, 5]), help="Number of store nodes. Default: 3.")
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
@click.option(
    "--ephemeral", is_flag=True, default=None, help="No volumes, for evaluation: a pod that is deleted loses its data."
)
@click.option(
    "--service-monitor",
    "monitor",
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
    "--restart-workloads/--no-restart-workloads",
    default=None,
    help="Let safe-control restart workloads after a change, if their pods request it (raftsafe.io/notify: restart). "
    "Admission policies keep it from changing what a pod runs. Default: on.",
)
@click.option(
    "--vault-json",
    is_flag=True,
    default=None,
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
    help="The default limits of a namespace, for example secrets=500,bytes=64Mi. Default: `off`, for no limit. "
    "`safe quota set` makes exceptions.",
)
@click.option(
    "--strict-reveal/--no-strict-reveal",
    default=None,
    help="Require create on safesecrets/value, besides get, to read or compare a value, so that a read-only role with "
    "a wildcard reveals nothing. The role raftsafe-revealer has both. Default: on.",
)
@click.option(
    "--require-pod-tokens/--no-require-pod-tokens",
    default=None,
    help="Deliver secrets only to tokens that are bound to a pod, so that the audit log always names one. Default: on.",
)
@click.option(
    "--assigned-user",
    is_flag=True,
    default=None,
    help="Set no user or group ID in the pods, for a platform that assigns them, such as OpenShift.",
)
@click.option(
    "--kms",
    metavar="FILE",
    help="Run this Kubernetes KMS v2 plugin in each node's pod, to encrypt the root key and the CAs. The file is YAML "
    "with its image and arguments: see docs/kms.md. `off` removes it.",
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
def install(namespace: str | None, chart: str | None, review: bool, **typed: Any) -> None:
    """Print the manifests of a raftsafe installation. Nothing is applied.

    If your kubeconfig's cluster already has the store, the manifests keep its options, so give only those that change.
    To use no cluster, as for manifests in Git, set KUBECONFIG=/dev/null and give all options.

    \b
    Install, upgrade, or change an installation:
      safe install | kubectl apply -f -
      kubectl -n raftsafe rollout status statefulset/safe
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
    given = {name: value for name, value in typed.items() if value not in (None, ())}
    given |= _turned_off(given, store_namespace)
    if given.get("kms"):
        with _as_usage_error():
            given["kms"] = kms_file.read(given["kms"])
    if chart is not None:
        if review:
            output.note("warning: --review has no effect with --chart; run it without --chart")
        # A chart always has the default namespace. A --namespace of this command is passed on, so that `_write_chart`
        # refuses it.
        _write_chart(chart, _options(given, namespace or NAMESPACE), given, store_namespace)
        return
    _options({}, store_namespace)  # an invalid namespace must not reach the API server
    kept = _kept_options(store_namespace, given)
    labels = (*kept.get("monitor_labels", ()), *given.get("monitor_labels", ()))
    options = _options({**kept, **given, "monitor_labels": labels}, store_namespace)
    documents = manifests.install(manifests.load(), options)
    output.say(format_review(documents) if review else manifests.render(documents).rstrip("\n"))


def _options(chosen: Mapping[str, Any], namespace: str) -> Options:
    """Validate the chosen options, and add the release's images. Raises ClientError (usage)."""
    images = {parameter: released.image(name, chosen.get(parameter)) for parameter, name in _IMAGES.items()}
    with _as_usage_error():
        return manifests.Options(**{**chosen, **images}, namespace=namespace)


@contextlib.contextmanager
def _as_usage_error() -> Iterator[None]:
    try:
        yield
    except ManifestError as error:
        raise usage(str(error), "see `safe install --help`") from None


def _option_names() -> dict[str, str]:
    """Return the option of each parameter, without its dashes."""
    return {str(parameter.name): parameter.opts[0].removeprefix("--") for parameter in install.params}


def _turned_off(given: Mapping[str, Any], namespace: str) -> dict[str, None]:
    """Return the parameters that `off` returns to their default. Raises ClientError (usage)."""
    for name, objects in _OWN_OBJECTS.items():
        if given.get(name) == _OFF:
            message = f"this command cannot remove --{_option_names()[name]}, because `kubectl apply` deletes no object"
            raise usage(message, f"run `kubectl -n {namespace} delete {objects}`")
    return {name: None for name in ("kms", "quota") if given.get(name) == _OFF}


def _kept_options(namespace: str, given: Collection[str]) -> dict[str, Any]:
    """Return the installed store's options that this command does not change, and name them. Raises ClientError."""
    context = click.get_current_context().find_root().params["context"]
    found = installed_store.options(context, namespace)
    # Labels add to the store's, whereas every other option replaces the store's value.
    replaced = {name for name in given if name != "monitor_labels"}
    kept = {name: value for name, value in found.items() if name not in replaced}
    if kept:
        output.note(f"note: keeping the options of the installed store: {shell.quoted(*_as_words(kept))}")
    return kept


def _as_words(options: Mapping[str, Any]) -> Iterator[str]:
    """Yield the command line for these options. The KMS plugin is not shown, because it can have a credential."""
    names = _option_names()
    for name, value in options.items():
        if isinstance(value, bool):
            yield f"--{names[name]}" if value else f"--no-{names[name]}"
            continue
        for each in value if isinstance(value, tuple) else [value]:
            yield from (f"--{names[name]}", "FILE" if name == "kms" else str(each))


def _write_chart(folder: str, options: Options, given: Collection[str], release_namespace: str) -> None:
    """Write the Helm chart to a directory, and print the command that installs it. Raises ClientError (usage).

    A chart takes its namespace from the Helm release, so `options` must have the default namespace. `release_namespace`
    appears only in the printed command.
    """
    if folder in ("", "-") or options.namespace != NAMESPACE:
        raise usage(
            "--chart needs a directory, and no --namespace: `helm install` sets the namespace", "omit --namespace"
        )
    try:
        write(Path(folder), options, given)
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
