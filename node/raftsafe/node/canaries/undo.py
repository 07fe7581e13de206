"""The decision to undo a version, with the pod that has caused it. Pure."""

from dataclasses import dataclass

from raftsafe.node.canaries.report import CanaryReport


@dataclass(frozen=True)
class Undo:
    """The decision to return all pods to the previous version."""

    why: str
    """The reason, for users. It must begin with the pod or workload that it names: the store keeps only this text,
    and hides it from other teams by that name (`blamed_namespace` in model/api/answers.py)."""
    pod: str = ""
    """The pod that has failed, as namespace/name, or "" if no single pod has."""

    @classmethod
    def from_report(cls, report: CanaryReport) -> Undo:
        """Return the undo for a report that has a `failure_message`."""
        for failure in report.failures:
            if failure.message == report.failure_message:
                return cls(failure.message, failure.pod)
        return cls(report.failure_message)
