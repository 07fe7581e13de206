"""Reads the facts for a member's replacement, and carries out the decisions.

Every request is idempotent, and the process may exit after any of them.

The *survey* describes the cluster's Nodes and storage. A *write* is a log entry that is committed only to show that the
store has a quorum; it allows deletions for a few seconds. *Steering labels* are set on the other members' pods, so that
anti-affinity keeps the new pod away from their Kubernetes nodes or zones.
"""

import dataclasses
import time
from collections.abc import Callable, Container, Iterator
from typing import TYPE_CHECKING, Final

from raftsafe.client.errors import UNAVAILABLE, ClientError
from raftsafe.control.controller import bundle
from raftsafe.control.controller.replacement import read, volumes, zones
from raftsafe.control.controller.replacement.decide import Commit, Decision, DeleteClaim, DeletePod
from raftsafe.control.controller.replacement.facts import Facts, Survey, Write, uid
from raftsafe.control.controller.replacement.placement import claim_template
from raftsafe.control.controller.replacement.record import Record
from raftsafe.control.controller.store import Store
from raftsafe.install import installation
from raftsafe.kube import pod_status
from raftsafe.kube.errors import ForbiddenError
from raftsafe.model.api import requests, routes
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import Document

if TYPE_CHECKING:
    from raftsafe.kube.api import Api

MAX_STEPS: Final = 8
"""The limit for one pass, which needs a write, the record and two deletions."""
APPLY_TIMEOUT_SECONDS: Final = 2.0
"""How long to wait for the followers to apply a committed write."""


class Replacer:
    """Performs the I/O of member replacement. With `blind`, it continues without permission to read Nodes and storage.
    Methods raise UnavailableError or ForbiddenError, or ClientError if the store refuses a request.
    """

    def __init__(
        self, api: Api, store: Store, namespace: str, wall: Callable[[], float] = time.time, *, blind: bool = False
    ) -> None:
        self._api = api
        self._store = store
        self._namespace = namespace
        self._wall = wall
        self._blind = blind
        self._namespace_path = kube_paths.NAMESPACES.named(namespace)
        # The record's ConfigMap as it was last read, or None if it does not exist.
        self._config_map: Document | None = None

    @property
    def namespace(self) -> str:
        return self._namespace

    # -- reading -----------------------------------------------------------------------------------------------------
    def is_idle(self) -> bool:
        """Return whether no replacement is in progress or may be needed. This takes few requests, even during a rolling
        update.
        """
        record = self._read_record()
        # The record holds something besides the reports: an outage, a note or a replacement.
        if record != Record(zones=record.zones, volumes=record.volumes):
            return False
        for pod in read.pods(self._api, self._namespace).values():
            if any(label in pod["metadata"]["labels"] for label in installation.STEERING_LABELS):
                return False
            if not pod_status.is_ready(pod):
                name = pod["spec"].get("nodeName")
                machine = read.machine(self._api, name) if name else None
                if machine is None or not machine.ready:
                    return False
        return True

    def zones_need_check(self) -> bool:
        """Return whether one zone holds a majority of the members, or the record still reports that one does.

        This reads only the members' own Nodes, so it is cheaper than the full check.
        """
        if self._read_record().zones:
            return True
        names = [pod_status.machine(pod) for pod in read.pods(self._api, self._namespace).values()]
        machines = [read.machine(self._api, name) if name else None for name in names]
        return zones.majority_of([machine.zone if machine else "" for machine in machines]) is not None

    def survey(self) -> Survey | None:
        """Read the cluster's Nodes and storage. Return None if that is forbidden and `blind` is set."""
        try:
            return read.survey(self._api)
        except ForbiddenError:
            if self._blind:
                return None
            raise

    def facts(self, survey: Survey | None, write: Write | None = None, silent: Container[str] = ()) -> Facts | None:
        """Read the current facts, or return None if there is no StatefulSet. Store nodes in `silent` are not queried.

        The record is read first, so that saving it fails if another process has taken a step since these facts were
        read.
        """
        record = self._read_record()
        if (owner := read.statefulset(self._api, self._namespace)) is None:
            return None
        members = read.members(self._api, self._namespace, owner, volumes=survey is not None)
        ready = [name for name, member in members.items() if member.pod and pod_status.is_ready(member.pod)]
        nodes = self._store.statuses([name for name in ready if name not in silent])
        return Facts(self._wall(), owner, members, record, survey, nodes, write)

    def _read_record(self) -> Record:
        """Read the record, and keep its ConfigMap so that `_save` can detect a concurrent change."""
        self._config_map = self._api.get(kube_paths.below(self._namespace_path, "configmaps", installation.REPLACEMENT))
        return Record.parse((self._config_map or {}).get("data") or {})

    # -- acting ------------------------------------------------------------------------------------------------------
    def steps(self, decide: Callable[[Facts], Decision | None]) -> Iterator[tuple[Facts, Decision]]:
        """Carry out the decisions of `decide`, and yield each with the facts on which it was based.

        Stop when only waiting is left, or when `decide` returns None. If another process has changed the record or a
        pod meanwhile, read the facts and decide again.
        """
        survey = self.survey()
        write = None
        silent = set[str]()
        for _ in range(MAX_STEPS):
            if (facts := self.facts(survey, write, silent)) is None or (decision := decide(facts)) is None:
                return
            # Do not query a member again that did not respond. The write would be too old to allow a deletion by the
            # time that request timed out.
            silent |= facts.members.keys() - facts.nodes.keys()
            if isinstance(decision.action, Commit):
                write = self._commit(facts)
                continue
            # Remove the steering labels that are no longer wanted. The wanted ones are added once the record is saved.
            self._update_labels(facts, decision, wanted=False)
            # Save the record before each deletion even if it is unchanged. That fails if another process has acted.
            if (decision.record != facts.record or decision.action) and not self._save(facts, decision.record):
                continue
            if not self._update_labels(facts, decision, wanted=True):
                continue
            if isinstance(action := decision.action, DeleteClaim):
                self._delete("persistentvolumeclaims", action.claim, None)
            elif isinstance(action, DeletePod):
                self._delete("pods", action.pod, 0 if action.force else None)
            yield facts, decision
            # Only waiting is left, unless this step has just recorded a new replacement.
            if action is None and decision.record.current in (None, facts.record.current):
                return

    def save_zone_report(self, facts: Facts, report: str) -> bool:
        """Store the report if it has changed. Return False if somebody else has changed the record meanwhile."""
        return report == facts.record.zones or self._save(facts, dataclasses.replace(facts.record, zones=report))

    def update_volume_report(self) -> str:
        """Store whether a restart would lose the volumes of a quorum. Return the report if it is new."""
        record = self._read_record()
        if (owner := read.statefulset(self._api, self._namespace)) is None or claim_template(owner) is None:
            return ""
        members = read.members(self._api, self._namespace, owner, volumes=True)
        report = volumes.report(members)
        facts = Facts(self._wall(), owner, members, record, None, {})
        is_saved = report != record.volumes and self._save(facts, dataclasses.replace(record, volumes=report))
        return report if is_saved else ""

    def _commit(self, facts: Facts) -> Write:
        """Commit a log entry as evidence that the store has a quorum, and wait briefly for the voters to apply it.

        The entry sets the size that the store already has, which changes nothing in any release.
        """
        store = facts.store
        requested_at = self._wall()
        assert store is not None
        try:
            index = self._store.send_to(store.name, routes.RESIZE, requests.Size(size=store.size)).index
        except ClientError as error:
            if error.exit_code != UNAVAILABLE:
                raise
            # Index 0 means that nothing was committed.
            return Write(0, self._wall())
        deadline = time.monotonic() + APPLY_TIMEOUT_SECONDS
        voters = [name for name, status in facts.nodes.items() if status.quorum and name in store.voters]
        while time.monotonic() < deadline:
            if all(status.applied >= index for status in self._store.statuses(voters).values()):
                break
            time.sleep(0.1)
        return Write(index, requested_at)

    def _save(self, facts: Facts, record: Record) -> bool:
        """Store the record. Return False if another process has changed or created it since it was read."""
        path = kube_paths.below(self._namespace_path, "configmaps")
        if self._config_map is not None:
            body = {**self._config_map, "data": record.data()}
            return self._api.replace(kube_paths.below(path, installation.REPLACEMENT), body) is not None
        owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": installation.STATEFULSET}
        owners = [owner | {"uid": uid(facts.owner)}]
        metadata = {"name": installation.REPLACEMENT, "labels": bundle.LABELS, "ownerReferences": owners}
        return self._api.create(path, {"metadata": metadata, "data": record.data()}) is not None

    def _update_labels(self, facts: Facts, decision: Decision, *, wanted: bool) -> bool:
        """Add the decision's labels to the pods if `wanted` is true, and otherwise remove the other steering labels.

        Return False if a pod has changed meanwhile. The patch goes through the status subresource, because permission
        to patch a pod would also allow changing its image.
        """
        for name, member in facts.members.items():
            if member.pod is None:
                continue
            changes = {
                label: "true" if wanted else None
                for label in installation.STEERING_LABELS
                if (name in decision.labels.get(label, ())) == wanted
                and (label in member.pod["metadata"]["labels"]) != wanted
            }
            path = kube_paths.below(self._namespace_path, "pods", name, "status")
            if changes and self._api.patch(path, {"metadata": {"labels": changes}}) is None:
                return False
        return True

    def _delete(self, plural: str, document: Document, grace_seconds: int | None) -> None:
        """Delete the object, provided that it still has the same UID."""
        self._api.delete(
            kube_paths.below(self._namespace_path, plural, document["metadata"]["name"]), grace_seconds, uid(document)
        )
