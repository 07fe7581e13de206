"""Checks the required scheduling rules that depend on other pods: topology spread, affinity and anti-affinity. Pure.

A rule is a topology spread constraint or an affinity term. Its topology key is a node label, such as the zone, and a
domain is one value of that label. A machine is a Kubernetes Node. A pod is placed if it is bound to one of the known
machines and has not terminated.

https://kubernetes.io/docs/concepts/scheduling-eviction/topology-spread-constraints/
https://kubernetes.io/docs/concepts/scheduling-eviction/assign-pod-node/#inter-pod-affinity-and-anti-affinity
"""

import collections
import functools
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

from raftsafe.kube import pod_status, scheduling
from raftsafe.kube.scheduling import Machine
from raftsafe.model.kube.documents import Document
from raftsafe.model.kube.labels import selects

ALL_NAMESPACES: Final = ""

PodLister = Callable[[str, str], Sequence[Document]]
"""Takes a namespace or ALL_NAMESPACES, and a label selector. It may return pods that the selector does not match."""


def required_terms(spec: Document, kind: str) -> Sequence[Document]:
    """Return the required terms of a pod spec's `podAffinity` or `podAntiAffinity`."""
    return ((spec.get("affinity") or {}).get(kind) or {}).get("requiredDuringSchedulingIgnoredDuringExecution") or ()


class Topology:
    """Judges Kubernetes nodes for one new pod. Other pods are listed only if the pod has a required rule."""

    def __init__(
        self,
        pod: Document,
        machines: Mapping[str, Machine],
        list_pods: PodLister,
        namespace_labels: Callable[[], Mapping[str, Mapping[str, str]]],
    ) -> None:
        self._pod = pod
        self._machines = machines
        # `namespace_labels` returns the labels of every namespace, by its name.
        self._list_pods = list_pods
        self._namespace_labels = namespace_labels
        constraints = pod["spec"].get("topologySpreadConstraints") or ()
        self._constraints = [
            constraint for constraint in constraints if constraint["whenUnsatisfiable"] == "DoNotSchedule"
        ]
        """The pod's topology spread constraints, without those that are only preferences."""

    def why_not(self, machine: Machine) -> str:
        """Return the pod's rule that excludes a node, as words that follow the node's name, or "" for none."""
        for rule, key, domains in self._allowed_domains:
            if machine.labels.get(key) not in domains:
                return f"violates the required {rule} for {key}"
        return ""

    def repelled_by(self, machine: Machine, pods: Iterable[Document]) -> str:
        """Return the name of one of `pods` whose own required anti-affinity keeps the new pod off a node, or ""."""
        for other in filter(self._is_placed, pods):
            for term in required_terms(other["spec"], "podAntiAffinity"):
                domain = self._domain(other, term["topologyKey"])
                nearby = domain is not None and domain == machine.labels.get(term["topologyKey"])
                if nearby and self._matches(term, other, self._pod):
                    return str(other["metadata"]["name"])
        return ""

    @functools.cached_property
    def _allowed_domains(self) -> list[tuple[str, str, set[str | None]]]:
        """Each rule's name and topology key, and the values of that label that it allows. None means no such label."""
        spec = self._pod["spec"]
        kinds = (
            ("topology spread", self._constraints, self._spread_domains),
            ("pod anti-affinity", required_terms(spec, "podAntiAffinity"), self._anti_affinity_domains),
            ("pod affinity", required_terms(spec, "podAffinity"), self._affinity_domains),
        )
        return [(name, rule["topologyKey"], domains(rule)) for name, rules, domains in kinds for rule in rules]

    def _spread_domains(self, constraint: Document) -> set[str | None]:
        """Return the domains in which the new pod would not exceed the constraint's maxSkew.

        The skew of a domain is its number of matching pods, minus that of the emptiest domain. With fewer than
        minDomains domains, that minimum counts as 0. A node that is down still counts as a domain, unless
        `nodeTaintsPolicy` excludes it.
        """
        key = constraint["topologyKey"]
        eligible = {name: machine for name, machine in self._machines.items() if self._is_eligible(constraint, machine)}
        counts = collections.Counter(
            self._domain(pod, key)
            for pod in self._matching_pods(constraint)
            if pod["spec"]["nodeName"] in eligible and not pod["metadata"].get("deletionTimestamp")
        )
        domains = {machine.labels[key] for machine in eligible.values()}
        enough_domains = len(domains) >= (constraint.get("minDomains") or 1)
        minimum = min(counts[domain] for domain in domains) if enough_domains else 0
        # The new pod raises its domain's count only if the constraint selects the pod itself.
        added = 1 if self._matches(constraint, self._pod, self._pod) else 0
        return {domain for domain in domains if counts[domain] + added - minimum <= constraint["maxSkew"]}

    def _is_eligible(self, constraint: Document, machine: Machine) -> bool:
        """Return whether a node counts when the skew is calculated. It must have the topology key of every constraint,
        and pass this constraint's nodeAffinityPolicy (default Honor) and nodeTaintsPolicy (default Ignore).
        """
        spec = self._pod["spec"]
        if any(each["topologyKey"] not in machine.labels for each in self._constraints):
            return False
        if constraint.get("nodeAffinityPolicy") != "Ignore" and not scheduling.matches_node_affinity(spec, machine):
            return False
        return constraint.get("nodeTaintsPolicy") != "Honor" or not scheduling.untolerated_taint(spec, machine)

    def _anti_affinity_domains(self, term: Document) -> set[str | None]:
        """Return the domains without a pod that the term selects. None is included, because a node without the topology
        key is allowed too.
        """
        return (self._all_domains(term) - self._occupied_domains(term)) | {None}

    def _affinity_domains(self, term: Document) -> set[str | None]:
        """Return the domains with a pod that the term selects. If there is no such pod, and the term selects the new
        pod itself, every domain is allowed. Otherwise the first pod of such a group could never start.
        """
        occupied = self._occupied_domains(term)
        return self._all_domains(term) if not occupied and self._matches(term, self._pod, self._pod) else occupied

    def _all_domains(self, term: Document) -> set[str | None]:
        return {machine.labels.get(term["topologyKey"]) for machine in self._machines.values()} - {None}

    def _occupied_domains(self, term: Document) -> set[str | None]:
        return {self._domain(pod, term["topologyKey"]) for pod in self._matching_pods(term)} - {None}

    def _matching_pods(self, rule: Document) -> list[Document]:
        """Return the placed pods that one of the new pod's rules selects."""
        # A rule without a selector selects no pod.
        if (selector := rule.get("labelSelector")) is None:
            return []
        # The query only shortens the list. _matches() applies the whole rule.
        query = ",".join(f"{key}={value}" for key, value in (selector.get("matchLabels") or {}).items())
        namespaces = rule.get("namespaces") or [self._pod["metadata"]["namespace"]]
        if rule.get("namespaceSelector") is not None:
            namespaces = [ALL_NAMESPACES]
        pods = (pod for namespace in namespaces for pod in self._list_pods(namespace, query))
        return [pod for pod in pods if self._is_placed(pod) and self._matches(rule, self._pod, pod)]

    def _matches(self, rule: Document, owner: Document, pod: Document) -> bool:
        """Return whether a term or constraint in the spec of `owner` selects `pod`."""
        owner_labels = owner["metadata"].get("labels") or {}
        labels = pod["metadata"].get("labels") or {}
        return (
            rule.get("labelSelector") is not None
            and selects(rule["labelSelector"], labels)
            and all(
                labels.get(key) == owner_labels[key] for key in rule.get("matchLabelKeys") or () if key in owner_labels
            )
            and all(
                labels.get(key) != owner_labels[key]
                for key in rule.get("mismatchLabelKeys") or ()
                if key in owner_labels
            )
            and self._covers(rule, owner["metadata"]["namespace"], pod["metadata"]["namespace"])
        )

    def _covers(self, rule: Document, own_namespace: str, namespace: str) -> bool:
        """Return whether a rule of a pod in `own_namespace` applies to the pods in `namespace`. By default, a rule
        applies only to its own namespace. An empty namespaceSelector matches all namespaces.
        """
        named = rule.get("namespaces") or ()
        selector = rule.get("namespaceSelector")
        if selector is None:
            return namespace in (named or [own_namespace])
        if namespace in named or not selector:
            return True
        return selects(selector, self._namespace_labels().get(namespace, {}))

    def _is_placed(self, pod: Document) -> bool:
        return pod["spec"].get("nodeName") in self._machines and not pod_status.ended(pod)

    def _domain(self, pod: Document, key: str) -> str | None:
        return self._machines[pod["spec"]["nodeName"]].labels.get(key)
