"""Decides which workload a pod belongs to, and where a workload has its pod template. Pure.

The workload is derived from the pod alone. A pod can name any owner, so code that changes a workload also reads the
ReplicaSet between them.
"""

import functools
import operator
import re
from collections.abc import Mapping
from typing import Any, Final

from raftsafe.model.kube.lenient import Part, convert

RESTARTABLE_KINDS: Final = ("Deployment", "StatefulSet", "DaemonSet")
JOB_KINDS: Final = ("Job", "CronJob")
MAX_WORKLOAD_CHARACTERS: Final = 400
"""The longest namespace/Kind/name that a canary stores."""
_CRON_RUN: Final = re.compile(r"(.+)-(\d{8})")
"""A CronJob names its Jobs after itself and the scheduled minute since 1970."""
_FIRST_CRON_MINUTE: Final = 26_000_000
"""It was in 2019. A smaller number is more likely a date, such as 20270131."""


class Workload(Part, frozen=True):
    """An object that has pods, or a pod that has no controller."""

    kind: str = ""
    name: str = ""
    api_version: str = "apps/v1"

    @property
    def qualified_kind(self) -> str:
        """The kind of an extension is followed by its API group."""
        group = self.api_version.rpartition("/")[0]
        return f"{self.kind}.{group}" if "." in group else self.kind

    @property
    def kind_and_name(self) -> str:
        return f"{self.qualified_kind}/{self.name}"

    @property
    def is_restartable(self) -> bool:
        """Whether Kubernetes replaces its pods in a rolling update."""
        return self.kind in RESTARTABLE_KINDS and self.api_version.startswith("apps/")

    @property
    def is_job(self) -> bool:
        return self.qualified_kind in JOB_KINDS


class _Owner(Workload, frozen=True):
    controller: bool = False


class Metadata(Part, frozen=True):
    namespace: str = ""
    name: str = ""
    uid: str = ""
    creation_timestamp: str | None = None
    deletion_timestamp: str | None = None
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}
    owner_references: tuple[_Owner, ...] = ()

    @property
    def controller(self) -> Workload | None:
        """The object that has created it."""
        return next((owner for owner in self.owner_references if owner.controller), None)

    @property
    def workload(self) -> Workload:
        """A pod's Deployment, Argo Rollout or CronJob, or else its controller, or else the pod itself."""
        if (owner := self.controller) is None:
            return Workload("Pod", self.name, "v1")
        if owner.kind == "ReplicaSet" and owner.api_version.startswith("apps/"):
            if suffix := self.labels.get("pod-template-hash"):
                return Workload("Deployment", owner.name.removesuffix(f"-{suffix}"))
            if suffix := self.labels.get("rollouts-pod-template-hash"):
                return Workload("Rollout", owner.name.removesuffix(f"-{suffix}"), "argoproj.io/v1alpha1")
        return _cron_job_of(owner, _FIRST_CRON_MINUTE) or owner

    @property
    def restartable_workload(self) -> Workload | None:
        """The workload that would replace the pod in a rolling update. A Deployment does so through a ReplicaSet."""
        is_direct = self.controller is not None and self.controller.kind == "Deployment"
        return workload if (workload := self.workload).is_restartable and not is_direct else None

    @property
    def canary_workload(self) -> Workload:
        """The workload as a canary records it in the log, where nodes of all releases must find the same name.

        So each ReplicaSet of an Argo Rollout counts by itself, and a Job whose name ends in a date as a CronJob.
        """
        if (owner := self.controller) is None:
            return self.workload
        return self.restartable_workload or _cron_job_of(owner, 0) or owner


def _cron_job_of(owner: Workload, first_minute: int) -> Workload | None:
    run = _CRON_RUN.fullmatch(owner.name) if owner.qualified_kind == "Job" else None
    return Workload("CronJob", run[1], "batch/v1") if run and int(run[2]) >= first_minute else None


def workload_of(metadata: Mapping[str, Any]) -> Workload:
    return convert(metadata, Metadata).workload


def template_path(kind: str) -> tuple[str, ...]:
    """Return the keys that lead to the pod template of a workload. Most custom resources follow the Deployment."""
    return ("spec", "jobTemplate", "spec", "template") if kind == "CronJob" else ("spec", "template")


def template_of(kind: str, workload: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the pod template of a workload. Raises KeyError."""
    return functools.reduce(operator.getitem, template_path(kind), workload)
