"""Asks the store about canaries, rotations, appliers, expiries and quotas."""

from collections.abc import Callable
from typing import Any

from raftsafe.cli.doctor.facts import Unknown
from raftsafe.cli.doctor.finding import MAX_NAMED
from raftsafe.client import appliers, canaries, expiries, login_risks, quotas, rotations
from raftsafe.client.errors import ClientError
from raftsafe.client.http import Client
from raftsafe.client.rollouts import evidence, rollouts
from raftsafe.client.rollouts.plan import Remark
from raftsafe.model.api.answers import Canary


def read(client: Client, namespace: str) -> dict[str, Any]:
    """Return these fields of `Facts`. A user who may not ask about all namespaces gets those of `namespace`, if any."""

    def listed[Result](query: Callable[[str], Result], where: str = "") -> Result | Unknown:
        try:
            return query(where)
        except ClientError as error:
            return listed(query, namespace) if error.code == "forbidden" and where != namespace else Unknown.of(error)

    facts: dict[str, Any] = {
        "canaries": listed(lambda where: canaries.list_canaries(client, where)),
        "generated": listed(lambda where: rotations.list_secrets(client, where)),
        "with_applier": listed(lambda where: appliers.list_with_waits(client, MAX_NAMED, where)),
        "expiring": listed(lambda where: expiries.list_secrets(client, where)),
        "quotas": listed(lambda where: quotas.list_quotas(client, where, "local")),
    }
    facts["canary_gaps"] = listed(lambda _: _canary_gaps(client, facts["canaries"]), namespace)
    if facts["with_applier"]:
        facts["login_risks"] = listed(lambda where: login_risks.list_risks(client, where))
    return facts


def _canary_gaps(client: Client, listed: dict[str, Canary] | Unknown) -> dict[str, list[Remark]]:
    """Find the held pods of the first few running canaries, and how a wrong value could pass. Raises ClientError."""
    running = [] if isinstance(listed, Unknown) else [name for name in listed if listed[name].state == "running"]
    found = {}
    for name in running[: evidence.MAX_NAMES_SHOWN]:
        rollout = rollouts.ask(client, name)
        gaps = evidence.gaps(rollout, evidence.ask_consumers(client, name))
        found[name] = evidence.held_pods(rollout) + gaps
    return found
