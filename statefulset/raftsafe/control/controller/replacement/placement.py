"""Predicts whether a member's new pod can get a Kubernetes node without another member, and a volume there. Pure.

Each `why_` method returns an explanation for operators, or "" if there is no obstacle. A `claim` can also be a PVC's
template. A node is *free* if it has no other member and the scheduling constraints allow the pod on it.

https://kubernetes.io/docs/concepts/storage/storage-classes/#volume-binding-mode
"""

from collections.abc import Container, Sequence
from typing import Final

from raftsafe.control.controller.replacement.facts import Facts, Member, Survey, affinity
from raftsafe.install.installation import STEERING_LABELS
from raftsafe.kube import scheduling, topology
from raftsafe.kube.scheduling import Machine, quantity
from raftsafe.model.kube.documents import Document
from raftsafe.model.kube.labels import selects

DEFAULT_CLASS: Final = "storageclass.kubernetes.io/is-default-class"
NO_PROVISIONER: Final = "kubernetes.io/no-provisioner"
MAX_NAMED_NODES: Final = 3
"""How many Kubernetes nodes an explanation names."""


def claim_template(owner: Document) -> Document | None:
    """Return the StatefulSet's PVC template, or None if the store has no persistent volumes."""
    return next(iter(owner["spec"].get("volumeClaimTemplates") or ()), None)


def selects_label(term: Document, label: str) -> bool:
    """Return whether an affinity term selects only pods with this label."""
    return label in ((term.get("labelSelector") or {}).get("matchLabels") or {})


def _new_pod(facts: Facts, member: Member) -> Document:
    """Build the pod that the StatefulSet would create for the member.

    The anti-affinity terms for STEERING_LABELS are left out. They take effect only through labels that the replacement
    itself sets on the other pods, so they are no obstacle to it.
    """
    labels = {
        **facts.owner["spec"]["template"]["metadata"]["labels"],
        "statefulset.kubernetes.io/pod-name": member.name,
        "apps.kubernetes.io/pod-index": member.name.rpartition("-")[2],
    }
    if revision := (facts.owner.get("status") or {}).get("updateRevision"):
        labels["controller-revision-hash"] = revision
    terms = [
        term
        for term in topology.required_terms(facts.template, "podAntiAffinity")
        if not any(selects_label(term, label) for label in STEERING_LABELS)
    ]
    anti_affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}
    spec = {**facts.template, "affinity": {**(facts.template.get("affinity") or {}), **anti_affinity}}
    return {"metadata": {"namespace": facts.owner["metadata"]["namespace"], "labels": labels}, "spec": spec}


def _not_preemptible(facts: Facts, running: list[Document]) -> list[Document]:
    """Return the pods that a new member cannot preempt.

    A template has only the name of its PriorityClass, so the value and the policy are read from a member of that class.
    """
    name = facts.template.get("priorityClassName")
    specs = (member.pod["spec"] for member in facts.members.values() if member.pod)
    peer = next((spec for spec in specs if spec.get("priorityClassName") == name), None)
    if peer is None or peer.get("preemptionPolicy") == "Never":
        return running
    return [pod for pod in running if pod["spec"].get("priority", 0) >= peer.get("priority", 0)]


class Placement:
    """Judges the Kubernetes nodes for one member, in `zones` if they are given. A node's own pods are checked last,
    since that takes a request for each node."""

    def __init__(self, facts: Facts, survey: Survey, member: Member, zones: Container[str] | None = None) -> None:
        self._facts = facts
        self._survey = survey
        self._member = member
        # Evaluates the new pod's topology spread constraints, and its pod affinity and anti-affinity.
        self._topology = topology.Topology(
            _new_pod(facts, member), survey.machines, self._list_other_pods, survey.namespace_labels
        )
        taken = {other.machine for other in facts.others(member)}
        # Each list narrows the previous one: the nodes in `zones`, those without another member, and the free ones.
        self._machines = [
            machine for _, machine in sorted(survey.machines.items()) if zones is None or machine.zone in zones
        ]
        self._vacant = [machine for machine in self._machines if machine.name not in taken]
        self._free = [machine for machine in self._vacant if not self._why_excluded(machine)]

    def why_no_machine(self) -> str:
        """Explain why no free Kubernetes node has room for the new pod, or return "" if one has."""
        if self._has_room(self._free):
            return ""
        reasons = [
            f"{machine.name} {self._why_excluded(machine) or self._why_occupied(machine)}"
            for machine in [machine for machine in self._vacant if machine.ready][:MAX_NAMED_NODES]
        ]
        return "no Kubernetes node without a voter is available" + (f" ({', '.join(reasons)})" if reasons else "")

    def why_no_machine_at_all(self) -> str:
        """Explain how required spread or affinity excludes every usable node, free or not; empty if it does not."""
        reasons = []
        for machine in self._machines:
            if scheduling.why_not(self._facts.template, machine):
                continue
            if not (why := self._topology.why_not(machine) or self._why_repelled(machine)):
                return ""
            reasons.append(f"{machine.name} {why}")
        if not reasons:
            return ""
        named = ", ".join(reasons[:MAX_NAMED_NODES])
        return f"no Kubernetes node can take its new pod ({named}): add one, or relax that rule"

    def volume_follows(self) -> bool:
        """Return whether a free Kubernetes node could use the member's existing volume. A hostPath volume never moves,
        as it would be a different directory there.
        """
        volume = self._member.volume
        if volume is None or "hostPath" in volume["spec"]:
            return False
        return self._has_room([machine for machine in self._free if scheduling.admits(affinity(volume), machine)])

    def why_no_volume(self) -> str:
        """Explain why a new PVC may get no volume on a free Kubernetes node, or return "" if it will get one."""
        # Without a claim template the store is ephemeral, and needs no PVC.
        if (claim := claim_template(self._facts.owner)) is None:
            return ""
        name, storage_class = self._storage_class(claim)
        # The scheduler chooses the node and the volume together, so one suitable pair is enough.
        if storage_class is not None and storage_class.get("volumeBindingMode") == "WaitForFirstConsumer":
            suitable = [machine for machine in self._free if self._can_provision(storage_class, claim, machine)]
            if self._has_room(suitable) or any(map(self._is_usable, self._bindable_volumes(claim, name))):
                return ""
            return self._no_volume_message(name, storage_class, "an available Kubernetes node")
        # With immediate binding, the volume is chosen before the Kubernetes node, so every candidate must be usable.
        if spare := self._bindable_volumes(claim, name):
            unusable = next((volume["metadata"]["name"] for volume in spare if not self._is_usable(volume)), "")
            if not unusable:
                return ""
            return f"a new PVC may be bound to {unusable}, which no available Kubernetes node can use"
        if storage_class is None or storage_class["provisioner"] == NO_PROVISIONER:
            return self._no_volume_message(name, storage_class, "an available Kubernetes node")
        # The old volume is tied to certain nodes, so a new one from this StorageClass may be too.
        if affinity(self._member.volume) is not None:
            return (
                f"the StorageClass {name} binds immediately, and may provision a volume that no available Kubernetes "
                "node can use"
            )
        return ""

    def why_no_volume_at_all(self) -> str:
        """Explain why a new PVC can get no volume on any ready Kubernetes node, free or not, or return ""."""
        # Without a claim template the store is ephemeral, and needs no PVC.
        if (claim := claim_template(self._facts.owner)) is None:
            return ""
        name, storage_class = self._storage_class(claim)
        # A class with a provisioner can create a volume. Any other PVC needs an existing one.
        if storage_class is not None and storage_class["provisioner"] != NO_PROVISIONER:
            return ""
        working = [
            machine
            for machine in self._survey.machines.values()
            if machine.ready and not self._topology.why_not(machine)
        ]
        if any(
            scheduling.admits(affinity(volume), machine)
            for volume in self._bindable_volumes(claim, name)
            for machine in working
        ):
            return ""
        return self._no_volume_message(name, storage_class, "a ready Kubernetes node")

    def _why_excluded(self, machine: Machine) -> str:
        """Explain why the new pod's own scheduling constraints exclude a node, or return ""."""
        return scheduling.why_not(self._facts.template, machine) or self._topology.why_not(machine)

    def _why_occupied(self, machine: Machine) -> str:
        """Explain why the pods on a node leave no place for the new pod, or return "" if there is a place."""
        running = self._without_own(self._survey.pods_on(machine.name))
        resource = scheduling.lacks(self._facts.template, machine, _not_preemptible(self._facts, running))
        return f"has no room ({resource})" if resource else self._why_repelled(machine)

    def _why_repelled(self, machine: Machine) -> str:
        """Explain which pod's required anti-affinity keeps the new pod off a node, or return "" if none does.

        Only the node's own pods and the other members are checked, because checking all pods would be too slow.
        """
        members = [other.pod for other in self._facts.others(self._member) if other.pod]
        pod = self._topology.repelled_by(machine, [*members, *self._without_own(self._survey.pods_on(machine.name))])
        return f"violates the required pod anti-affinity of the pod {pod}" if pod else ""

    def _list_other_pods(self, namespace: str, selector: str) -> list[Document]:
        return self._without_own(self._survey.list_pods(namespace, selector))

    def _without_own(self, pods: Sequence[Document]) -> list[Document]:
        """Return the pods without the member's own. It is matched by name and not by UID, because the list of pods may
        have been read before the member's current pod was created.
        """
        own = self._facts.owner["metadata"]["namespace"], self._member.name
        return [pod for pod in pods if (pod["metadata"]["namespace"], pod["metadata"]["name"]) != own]

    def _has_room(self, machines: Sequence[Machine]) -> bool:
        """Return whether the pods on at least one of these nodes leave room for the new pod."""
        return any(not self._why_occupied(machine) for machine in machines)

    def _is_usable(self, volume: Document) -> bool:
        """Return whether a free node that has room can use this volume."""
        return self._has_room([machine for machine in self._free if scheduling.admits(affinity(volume), machine)])

    def _storage_class(self, claim: Document) -> tuple[str, Document | None]:
        """Return the name of a new PVC's StorageClass ("" for none), and that class if it exists. Of several default
        classes, the newest applies.
        """
        classes = self._survey.classes
        name = claim["spec"].get("storageClassName")
        if name is None:
            class_metadata = [item["metadata"] for item in classes]
            defaults = [item for item in class_metadata if (item.get("annotations") or {}).get(DEFAULT_CLASS) == "true"]
            name = max(defaults, key=lambda item: item.get("creationTimestamp", ""))["name"] if defaults else ""
        return name, next((item for item in classes if item["metadata"]["name"] == name), None)

    def _bindable_volumes(self, claim: Document, class_name: str) -> list[Document]:
        """Return the existing volumes to which a new PVC of this StorageClass could be bound."""
        wanted = claim["spec"]
        # The claimRef of a volume that is reserved for the member's PVC by name. One with a UID belongs to an earlier
        # PVC.
        own_claim_ref = (
            self._facts.owner["metadata"]["namespace"],
            f"{claim['metadata']['name']}-{self._member.name}",
            None,
        )

        def fits(volume: Document) -> bool:
            spec = volume["spec"]
            reserved = volume["spec"].get("claimRef")
            return (
                spec.get("storageClassName", "") == class_name
                and (
                    not reserved
                    or (reserved.get("namespace"), reserved.get("name"), reserved.get("uid")) == own_claim_ref
                )
                and quantity(spec["capacity"]["storage"]) >= quantity(wanted["resources"]["requests"]["storage"])
                and set(wanted["accessModes"]) <= set(spec["accessModes"])
                and spec.get("volumeMode", "Filesystem") == wanted.get("volumeMode", "Filesystem")
                and selects(wanted.get("selector") or {}, volume["metadata"].get("labels") or {})
            )

        return [volume for volume in self._survey.spare() if fits(volume)]

    def _can_provision(self, storage_class: Document, claim: Document, machine: Machine) -> bool:
        """Return whether the class's topology, driver and reported capacity allow a volume on this node."""
        driver = storage_class["provisioner"]
        zones = storage_class.get("allowedTopologies")
        if driver == NO_PROVISIONER:
            return False
        terms = [{"matchExpressions": zone["matchLabelExpressions"]} for zone in zones or ()]
        if terms and not scheduling.admits({"nodeSelectorTerms": terms}, machine):
            return False
        # If some nodes list this CSI driver, a node without it cannot have the volume.
        if driver not in machine.drivers and any(driver in other.drivers for other in self._survey.machines.values()):
            return False
        size = quantity(claim["spec"]["resources"]["requests"]["storage"])
        capacities = [
            capacity
            for capacity in self._survey.capacities()
            if capacity["storageClassName"] == storage_class["metadata"]["name"]
        ]
        # A driver that reports no capacity is assumed to have room.
        return not capacities or any(
            capacity.get("nodeTopology") is not None
            and selects(capacity["nodeTopology"], machine.labels)
            and quantity(capacity.get("maximumVolumeSize") or capacity.get("capacity")) >= size
            for capacity in capacities
        )

    @staticmethod
    def _no_volume_message(name: str, storage_class: Document | None, where: str) -> str:
        """Return the explanation for a StorageClass that cannot provide a volume on the nodes described by `where`."""
        if storage_class is not None and storage_class["provisioner"] != NO_PROVISIONER:
            return f"the StorageClass {name} cannot provision a volume on {where}"
        kind = f"of the StorageClass {name}" if name else "without a StorageClass"
        return f"no PersistentVolume {kind} is available on {where}, and nothing provisions one: create one"
