"""Finds the workloads whose service account is a hook. Recreating it at an upgrade ends their pods' tokens."""

from collections.abc import Iterator, Sequence
from typing import Final

from raftsafe.cli.doctor.finding import Finding
from raftsafe.cli.doctor.moves.causes import about
from raftsafe.cli.doctor.moves.prediction import Workload
from raftsafe.cli.doctor.moves.scene import Scene
from raftsafe.control.injector.annotations import PREFIX
from raftsafe.control.injector.restart import WORKLOADS
from raftsafe.model.kube.workload import JOB_KINDS

_REPEATED_HOOKS: Final = frozenset(
    {"pre-upgrade", "post-upgrade", "pre-rollback", "post-rollback", "PreSync", "Sync", "PostSync"}
)
"""The hooks of Helm and Argo CD that run again while the workload's pods do."""
_REMEDY: Final = (
    "add `raftsafe.io/notify: restart`, so that safe-control replaces such pods, or create the service account outside "
    "the chart"
)


def recreated(scene: Scene, workloads: Sequence[Workload]) -> Iterator[Finding]:
    """Warn of each workload whose running pods would be cut off, and that safe-control would not restart."""
    for workload in workloads:
        source = workload.source
        account = scene.objects.get(("ServiceAccount", source.namespace, workload.account_name))
        if account is None or _REPEATED_HOOKS.isdisjoint(account.hooks) or not _stays_connected(workload):
            continue
        if not (workload.options and workload.options.restarts and source.kind in WORKLOADS):
            what = (
                f"{workload.at('spec', 'serviceAccountName')}: its service account {account.name} is a hook, so each "
                "upgrade recreates it, and pods that keep running get no change for up to 50 minutes"
            )
            yield about(source, "secrets", "warn", what, _REMEDY, cause=f"{account.title} is a hook")


def _stays_connected(workload: Workload) -> bool:
    is_brief = workload.source.kind in JOB_KINDS or bool(workload.source.hooks)
    return workload.options is not None and not is_brief and workload.annotations.get(f"{PREFIX}mode") != "init"
