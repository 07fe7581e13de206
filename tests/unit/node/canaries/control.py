"""A model of safe-control's restarts (control/controller/restarting). What it reads from a plan is the real code."""

from collections import Counter
from typing import TYPE_CHECKING

from raftsafe.control.controller.restarting.orders import orders_in
from raftsafe.control.controller.restarting.recovery import Claim, claim_of
from raftsafe.model.api.answers import Canary
from raftsafe.model.kube import rolling_update
from raftsafe.model.kube.workloads import not_replaced
from raftsafe.node.api import canary_views
from raftsafe.node.store.records import SUPERSEDED, UNDONE

from .apps import App
from .pods import Pod

if TYPE_CHECKING:
    from .cluster import Cluster


def reconcile(cluster: Cluster) -> None:
    running = {record.name: canary_views.canary(record) for record in cluster.store.canaries() if record.trying}
    for app in cluster.apps:
        own = (order for order in orders_in(running) if order.namespace == app.namespace)
        orders = [order for order in own if order.workload == (app.kind, app.name)]
        for order in orders:
            if order.generation == app.generation and order.replaced_uid:
                _delete_if_spare(app, order.replaced_uid)
            elif order.generation == app.generation:
                app.restart(cluster.now)
                break
        else:
            if app.is_restartable and app.template.restarts:
                _replace_outdated(app, list(running.values()))


def _delete_if_spare(app: App, uid: str) -> bool:
    pod = next((pod for pod in app.pods if pod.uid == uid), None)
    if pod is None or not any(other is not pod for other in app.ready):
        return False
    pod.delete()
    return True


def _replace_outdated(app: App, running: list[Canary]) -> None:
    outdated = [pod for pod in app.pods if pod.is_connected and pod.stream.started]
    outdated += [pod for pod in app.pods if pod.has_exited_init and _is_rejected(pod)]
    rejected = [pod for pod in outdated if _is_rejected(pod)]
    if app.missing:
        _delete_unready(rejected)
    elif rejected:
        _recover(app, outdated, rejected, running)
    elif _staying(app, outdated) and all(map(_has_settled_files, outdated)):
        app.restart(app.cluster.now)


def _is_rejected(pod: Pod) -> bool:
    started = pod.started_with if pod.has_exited_init else pod.stream.started
    versions = (pod.cluster.secret(name).find(version) for name, version in started.items())
    return any(version is not None and version.mark in (UNDONE, SUPERSEDED) for version in versions)


def _has_settled_files(pod: Pod) -> bool:
    return not any(pod.cluster.secret(name).trying for name in pod.stream.started)


def _replaceable(app: App, pods: list[Pod]) -> list[Pod]:
    kept, _ = not_replaced(app.name, app.spec, [{"name": pod.name} for pod in pods])
    return [pod for pod in pods if {"name": pod.name} not in kept]


def _staying(app: App, pods: list[Pod]) -> list[Pod]:
    return [pod for pod in _replaceable(app, pods) if pod.template == app.template]


def _delete_unready(pods: list[Pod]) -> None:
    for pod in pods:
        if not pod.is_ready:
            pod.delete()


def _recover(app: App, outdated: list[Pod], rejected: list[Pod], running: list[Canary]) -> None:
    claims = (claim_of(canary, app.full_name, app.generation, app.cluster.wall_ms) for canary in running)
    claim = max(claims, default=Claim.NONE)
    if claim is Claim.IMMINENT:
        return
    if not (staying := _staying(app, rejected)):
        if app.status["observedGeneration"] == app.generation:
            replaceable = [] if app.kind == "StatefulSet" else _replaceable(app, rejected)
            _delete_unready([pod for pod in rejected if pod not in replaceable])
        return
    spoiled = {pod.template.restarted_at for pod in outdated}
    moments = Counter(pod.template.restarted_at for pod in app.pods if pod.is_connected)
    earlier = [moment for moment, _ in moments.most_common() if moment not in spoiled]
    are_others_due = len(_staying(app, outdated)) > len(staying) and claim is Claim.NONE
    is_single = len(outdated) == 1 and rolling_update.first_step(app.kind, app.document()).spares_no_pod
    if earlier and claim is Claim.NONE:
        app.restart(earlier[0])
    elif is_single and _delete_if_spare(app, staying[0].uid):
        pass
    elif (any(pod.is_ready for pod in staying) or are_others_due) and claim is not Claim.QUEUED:
        app.restart(app.cluster.now)
    else:
        _delete_unready(staying)
