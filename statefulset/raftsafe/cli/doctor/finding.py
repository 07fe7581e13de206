"""Defines the result of a `safe doctor` check, and helpers that several checks share. Pure."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, Literal

from raftsafe.cli.doctor.facts import Facts, Installed, Unknown
from raftsafe.client import merge
from raftsafe.kube.pod_status import MAX_PROBLEM_LENGTH, ms
from raftsafe.model.api.answers import Sidecar
from raftsafe.model.api.answers_cluster import Status
from raftsafe.model.kube.documents import Document
from raftsafe.terminal import output

Level = Literal["FAIL", "warn", "ok", "skipped"]
HOUR_MS: Final = 3_600_000
DAY_MS: Final = 24 * HOUR_MS
MAX_NAMED: Final = 3
"""How many items a finding lists by name before it only counts the rest."""


@dataclass(frozen=True)
class Finding:
    """One result of a check. The names of the fields up to `subject` are keys of the JSON output."""

    check: str
    level: Level
    what: str
    """What the check observed."""
    remedy: str = ""
    subject: str = ""
    """A few words for the summary line, if the name of the check is not specific enough."""
    cause: str = field(default="", compare=False, repr=False)
    """What it shares with the findings that `safe doctor -f` reports together with it."""
    label: str = field(default="", compare=False, repr=False)
    """What stands for it there, unless it is the first of them."""
    note: str = field(default="", compare=False, repr=False)
    """The part of an `ok` finding that the text shows. --json has all of it."""


Check = Callable[[Facts], Iterator[Finding]]
"""Yields at least one finding. Anything that could not be examined is `skipped` with the reason, never `ok`."""


def installation_check(name: str) -> Callable[[Callable[[Facts, Installed], Iterator[Finding]]], Check]:
    """Return a decorator for a check that needs the API server's facts. Without them, the check is skipped."""

    def decorate(check: Callable[[Facts, Installed], Iterator[Finding]]) -> Check:
        def checked(facts: Facts) -> Iterator[Finding]:
            if isinstance(facts.installed, Unknown):
                yield Finding(name, "skipped", facts.installed.why)
            else:
                yield from check(facts, facts.installed)

        return checked

    return decorate


def few(words: Sequence[str]) -> str:
    """Join the first few words into a list, and count the rest."""
    return output.few(words, MAX_NAMED)


def node_statuses(facts: Facts) -> list[Status]:
    """Return the status of each store node that responded."""
    nodes = [] if isinstance(facts.nodes, Unknown) else facts.nodes
    return [node.status for node in nodes if node.status is not None]


def why_no_status(facts: Facts) -> str:
    """Return why no node has reported its status. Nodes that the user may not query can be healthy."""
    return "no node can be queried" if isinstance(facts.nodes, Unknown) else "no node responds"


def newest_warning(installed: Installed, matches: Callable[[Any], bool], reason: str = "") -> str:
    """Describe the newest warning Event whose object matches and whose reason contains `reason`. Return "" if none."""
    events = () if isinstance(installed.warnings, Unknown) else installed.warnings
    for event in events:
        if matches(event["involvedObject"]) and reason in event.get("reason", ""):
            return f"{event.get('reason')}: {event.get('message')}"[:MAX_PROBLEM_LENGTH]
    return ""


def recent_events(facts: Facts, events: Sequence[Document] | Unknown, max_age_ms: int) -> Iterator[Document]:
    """Yield the Events that last occurred at most this long ago."""
    for event in () if isinstance(events, Unknown) else events:
        if facts.now_ms - ms(event.get("lastTimestamp") or event.get("eventTime")) <= max_age_ms:
            yield event


def namespaced_name(resource: Any) -> str:
    return f"{resource['metadata']['namespace']}/{resource['metadata']['name']}"


def account_of(sidecar: Sidecar) -> str:
    return f"{sidecar.namespace}/{sidecar.serviceaccount}"


def missing_secrets(sidecar: Sidecar) -> list[str]:
    """Return the secrets that a sidecar requests and does not have. Return none if it is disconnected."""
    return merge.missing_secrets(sidecar) if sidecar.connected else []
