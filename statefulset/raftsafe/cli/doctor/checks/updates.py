"""Reports a rolling update or a scale-down that waits to protect the quorum (controller/quorum/disruptions.py)."""

import re
from collections.abc import Iterator, Sequence
from typing import Final

from raftsafe.cli.doctor import commands
from raftsafe.cli.doctor.facts import Facts, Installed, Unknown
from raftsafe.cli.doctor.finding import Finding, installation_check
from raftsafe.control.controller.quorum.update_hold import pending_deletion
from raftsafe.install.installation import CONTROL, NODE_SELECTOR, STATEFULSET
from raftsafe.kube import pod_status
from raftsafe.model.kube.documents import Document

DENIALS: Final = ("UpdateWaiting", "FailedDelete")
"""The reasons of the Events in which safe-control and the StatefulSet controller report a wait."""


@installation_check("updates")
def updates(facts: Facts, installed: Installed) -> Iterator[Finding]:
    """Warn if the StatefulSet's next pod deletion waits for other pods or for safe-control, or was denied."""
    owner = installed.documents.get(f"StatefulSet {STATEFULSET}")
    if isinstance(installed.pods, Unknown) or owner is None:
        why = installed.pods.why if isinstance(installed.pods, Unknown) else "the StatefulSet is missing or unreadable"
        yield Finding("updates", "skipped", why)
        return
    deletion = pending_deletion(owner, installed.pods)
    if deletion is None:
        yield Finding("updates", "ok", "no update is waiting")
        return
    force = f"To proceed without the check, which can cost the quorum: {_delete(facts, deletion.pod)}"
    if owner["spec"].get("replicas") == 0:
        stop = commands.kubectl(facts, f"delete pods -l {NODE_SELECTOR}")
        what = f"the store is scaled to 0, but {deletion.pod} still runs"
        yield Finding("updates", "warn", what, f"its members delete their pods within seconds. If they do not: {stop}")
    elif not isinstance(installed.control, Unknown) and not any(map(pod_status.is_serving, installed.control)):
        unready = [f"{name} is not ready" for name in deletion.blockers]
        what = deletion.describe_hold([*unready, f"{CONTROL}, which checks the members, has no ready replica"])
        remedy = f"it continues automatically when {CONTROL} is back and the members are ready. {force}"
        yield Finding("updates", "warn", what, remedy)
    elif deletion.blockers:
        yield Finding("updates", "warn", deletion.describe_hold(), _remedy(facts, deletion.blockers[0], force))
    elif denial := _newest_denial(installed, installed.pods, deletion.pod):
        what = f"the other pods are ready, but the last attempt was denied: {denial}"
        yield Finding("updates", "warn", what, f"it continues automatically once the members respond. {force}")
    else:
        yield Finding("updates", "ok", "no update is waiting")


def _remedy(facts: Facts, blocker: str, force: str) -> str:
    return (
        "it continues automatically when they are ready or replaced; see the machines and pods checks. If the update "
        f"repairs {blocker}, safe-control updates that pod first, or you can: {_delete(facts, blocker)}. {force}"
    )


def _delete(facts: Facts, pod: str) -> str:
    return commands.kubectl(facts, f"delete pod {pod}")


def _newest_denial(installed: Installed, pods: Sequence[Document], pod: str) -> str:
    """Describe the newest Event about a denied deletion of `pod`, or return "". Events outlast an earlier pod."""
    created = next(each["metadata"].get("creationTimestamp") for each in pods if each["metadata"]["name"] == pod)
    for event in () if isinstance(installed.warnings, Unknown) else installed.warnings:
        message = event.get("message") or ""
        is_denial = _is_statefulset(event["involvedObject"]) and event.get("reason") in DENIALS
        is_older = 0 < pod_status.ms(event.get("lastTimestamp")) <= pod_status.ms(created)
        if is_denial and not is_older and re.search(rf"(deletes|[Pp]od) {pod}\b", message):
            return f"{event['reason']}: {message}"[: pod_status.MAX_PROBLEM_LENGTH]
    return ""


def _is_statefulset(reference: Document) -> bool:
    return (reference.get("kind"), reference.get("name")) == ("StatefulSet", STATEFULSET)
