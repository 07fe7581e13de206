"""Carries out the restarts in the plans of canaries.

An *order* is an entry of a plan that has a `restart_generation`. Its workload is restarted if that is its generation.
The restart raises the generation, so an order has one effect, however many canaries give it and however often it is
read. So has an order with a `replaced_uid`, which deletes that one pod instead. What is remembered here only saves
requests.
"""

import logging
from collections.abc import Callable, Container, Iterator, Mapping
from typing import Any, Final, NamedTuple

from raftsafe.control.controller.isolation import Pass
from raftsafe.control.controller.restarting.api import Namespace, may_restart
from raftsafe.control.controller.restarting.plan import Metadata, Workload
from raftsafe.control.controller.restarting.steps import RestartSteps
from raftsafe.control.controller.store import Store
from raftsafe.control.injector.restart import WORKLOADS, wants_restart
from raftsafe.kube.api import Api
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model.api.answers import Canary
from raftsafe.model.kube import kube_paths

log = logging.getLogger("safe-control")

RECHECK_SECONDS: Final = 5.0
"""How long an order is left alone after an attempt. One that has lost a race for its workload is repeated at once."""
MAX_ORDERS_PER_PASS: Final = 20
"""The others follow in the next pass, so that a large plan keeps no other task waiting."""


class Order(NamedTuple):
    secret: str
    version: int
    namespace: str
    workload: Workload
    generation: int
    replaced_uid: str


def orders_in(canaries: Mapping[str, Canary]) -> Iterator[Order]:
    """Yield the orders of the running canaries that name a workload which safe-control can restart."""
    for secret, canary in canaries.items():
        for first in canary.first_pods if canary.state == "running" else ():
            kind, _, name = first.workload.partition("/")[2].partition("/")
            if first.restart_generation and kind in WORKLOADS and kube_paths.is_object_name(name):
                workload = kind, name
                yield Order(
                    secret, canary.version, first.namespace, workload, first.restart_generation, first.replaced_uid
                )


class Orders:
    """`now` returns the time for the annotation, and `clock` returns monotonic seconds."""

    def __init__(
        self,
        api: Api,
        store: Store,
        served: Container[str],
        steps: RestartSteps,
        now: Callable[[], str],
        clock: Callable[[], float],
    ) -> None:
        self._api = api
        self._store = store
        self._served = served
        self._steps = steps
        self._now = now
        self._clock = clock
        self._attempted_at: dict[Order, float] = {}

    def carry_out(self, canaries: Mapping[str, Canary]) -> None:
        """Restart the workloads that the plans wait for. Raises UnavailableError, ClientError."""
        orders = [order for order in orders_in(canaries) if order.namespace in self._served]
        self._attempted_at = {order: self._attempted_at[order] for order in orders if order in self._attempted_at}
        now = self._clock()
        new = [order for order in orders if order not in self._attempted_at]
        repeated = [order for order, at in self._attempted_at.items() if now - at >= RECHECK_SECONDS]
        repeated.sort(key=self._attempted_at.__getitem__)
        self._steps.obstacles.refresh()
        this_pass = Pass()
        for order in [*new, *repeated][:MAX_ORDERS_PER_PASS]:
            self._attempted_at[order] = now
            with this_pass.step(f"the canary of {order.secret} in {order.namespace}"):
                self._carry_out(order)

    def _carry_out(self, order: Order) -> None:
        if not may_restart(self._api, order.namespace):
            return  # an Event on each pod reports that (controller/trouble.py)
        namespace = Namespace(self._api, order.namespace)
        try:
            self._restart(namespace, order)
        except (ForbiddenError, UnavailableError) as error:
            # A namespace's policy or an unavailable webhook may reject the patch.
            pods = namespace.pods_of(order.workload)
            self._steps.obstacles.report_refusal(namespace.name, order.workload, pods, "it cannot be changed", error)

    def _restart(self, namespace: Namespace, order: Order) -> None:
        workload = order.workload
        document = namespace.read(workload)
        if document is None or document["metadata"].get("generation") != order.generation:
            return
        if not _asks_for_restarts(namespace, workload, document):
            return
        if order.replaced_uid:
            namespace.require_admissible(workload, document)
            if not namespace.delete_if_spare(workload, order.replaced_uid):
                return
        elif not namespace.set_restarted_at(workload, document, self._now()):
            del self._attempted_at[order]
            return
        cause = f"to try version {order.version} of {order.secret}"
        action = "replaces one pod" if order.replaced_uid else "is restarted"
        log.info("%s %s/%s %s, %s", workload[0], namespace.name, workload[1], action, cause)


def _asks_for_restarts(namespace: Namespace, workload: Workload, document: Mapping[str, Any]) -> bool:
    """Return whether the workload's template or one of its pods has `notify: restart`.

    The store takes a workload's name from a pod, which can name any owner.
    """
    template: Metadata = document["spec"]["template"].get("metadata") or {}
    if wants_restart(template.get("annotations")):
        return True
    return any(wants_restart(pod.get("annotations")) for pod in namespace.pods_of(workload))
