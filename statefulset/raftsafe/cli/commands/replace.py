"""`safe replace`: give one member a new pod and a new volume now.

It takes the same steps as safe-control, which continues them if this command ends early.

control/controller/replacement has those steps, and their terms.
"""

import time
from typing import Final

import click

from raftsafe.cli import options, parsing
from raftsafe.client.errors import REFUSED, UNAVAILABLE, ClientError, conflict, usage
from raftsafe.client.tunnel import as_client_errors
from raftsafe.control.controller.replacement import rules, zones
from raftsafe.control.controller.replacement.act import Replacer
from raftsafe.control.controller.replacement.decide import Decision, manually
from raftsafe.control.controller.replacement.facts import Facts
from raftsafe.control.controller.store import Store
from raftsafe.kube import pod_status
from raftsafe.terminal import output
from raftsafe.version import DOCS

POLL_INTERVAL_SECONDS: Final = 1.0
REFUSAL_GRACE_SECONDS: Final = 5.0
"""How long the command retries before it reports a refusal. A leader election is over sooner."""
DOCTOR_HINT: Final = "`safe doctor` shows what is wrong"
PERMISSIONS_HINT: Final = f"{DOCS}/access.md lists the permissions that `safe replace` needs"


@parsing.command()
@click.argument("name", metavar="POD")
@click.option("--dry-run", is_flag=True, help="Only check that it can be done, and show what would be deleted.")
@options.json_option
@options.custom_timeout_option("Wait this long for the new pod to vote, then exit with code 3.", default=300.0)
def replace(name: str, dry_run: bool, as_json: bool, timeout: float) -> None:
    """Give one member a new pod and a new volume now, and wait until it votes.

    Use it when a member's Kubernetes node is dead, when its volume is lost or damaged, when it shares a Kubernetes
    node with another voter, or when its zone holds a majority. The new pod goes to a Kubernetes node without a voter
    if one is free, in the zone with the fewest voters.

    The old PersistentVolumeClaim is deleted only after a majority without this member has committed a write, so no
    secret is lost. Without such a majority nothing is changed. It needs a kubeconfig.

    \b
      safe replace safe-1
    """
    with options.client(timeout) as client:
        connection = client.connection
    if connection.tunnel is None:
        hint = "run it where kubectl works, without SAFE_SERVER; --context selects the cluster"
        raise usage("`safe replace` deletes a pod and its PVC, and needs a kubeconfig for that", hint)
    with (
        Store(connection, "https://{name}", min(timeout, 10.0)) as store,
        as_client_errors(f"replacing {name}", PERMISSIONS_HINT),
    ):
        run = _ManualReplacement(
            Replacer(connection.tunnel.user.api, store, options.cluster().namespace, blind=True), name
        )
        result, text = run.plan() if dry_run else run.execute(timeout)
    if as_json:
        output.say_json({"member": name, "done": not dry_run, **result})
    else:
        output.advise(text)


class _ManualReplacement:
    """Plans or carries out the replacement of one member.

    `plan` and `execute` return the result as JSON fields and as text, or raise ClientError.
    """

    def __init__(self, replacer: Replacer, name: str) -> None:
        self._replacer = replacer
        self._name = name
        """The name of the member's pod."""
        self._started_at = time.time()
        """When this command started, in Unix seconds."""
        self._under_way = False
        self._refusal = ""
        """Why the most recent decision refuses the replacement, or ""."""
        self._printed_note = ""
        """The line about the progress that was printed last."""

    def plan(self) -> tuple[dict[str, object], str]:
        """Describe what the replacement would delete, without changing anything."""
        facts = self._require_member(self._replacer.facts(self._replacer.survey()))
        decision = manually(facts, self._name, self._started_at)
        if decision.under_way:
            return {"under_way": True}, f"would wait: {self._name} is already being replaced"
        # The decision covers only the next step. The rules give the whole replacement, or a string if they refuse it.
        replacement = rules.manual(facts, facts.members[self._name])
        member = facts.members[self._name]
        if decision.refused or isinstance(replacement, str):
            raise self._refusal_error(decision.refused)
        pvc_name = member.claim["metadata"]["name"] if member.claim and replacement.claim else None
        deleted = f"the pod {self._name}" + (f" and the PersistentVolumeClaim {pvc_name}" if pvc_name else "")
        placement = (
            "gets a Kubernetes node without a voter"
            if replacement.apart
            else "may share a Kubernetes node with another voter"
        )
        result = {"under_way": False, "claim": pvc_name, "free_machine": replacement.apart}
        return result, f"would delete {deleted}; the new pod {placement}"

    def execute(self, timeout: float) -> tuple[dict[str, object], str]:
        """Take the steps of the replacement and print its progress, until it ends, is refused or times out."""
        start = time.monotonic()
        self._require_member(self._replacer.facts(self._replacer.survey()))
        while True:
            final_facts = self._take_steps()
            if final_facts is not None:
                return self._describe_result(final_facts)
            waited = time.monotonic() - start
            if self._refusal and waited >= min(REFUSAL_GRACE_SECONDS, timeout):
                raise self._refusal_error(self._refusal)
            if waited >= timeout:
                raise self._timeout_error()
            time.sleep(POLL_INTERVAL_SECONDS)

    def _take_steps(self) -> Facts | None:
        """Take the steps that are possible now. Return the facts if the replacement has ended, and otherwise None."""
        final_facts: Facts | None = None

        def decide(facts: Facts) -> Decision | None:
            """Return the next step, or None once the replacement has ended, possibly through a step of safe-control."""
            nonlocal final_facts
            current = self._require_member(facts).record.current
            if self._under_way and (current is None or current.member != self._name):
                final_facts = facts
                return None
            return manually(facts, self._name, self._started_at)

        for _, decision in self._replacer.steps(decide):
            self._refusal = decision.refused
            self._under_way = self._under_way or decision.under_way
            if decision.action is not None:
                options.Changes.record()  # something was deleted, so lost output must not fail the command
            if self._under_way:
                self._print_progress(decision)
        return final_facts

    def _print_progress(self, decision: Decision) -> None:
        """Print the decision's note about this member, if it has one that differs from the last."""
        note = decision.record.notes.get(self._name, self._printed_note)
        if note != self._printed_note:
            self._printed_note = note
            output.note(note)

    def _timeout_error(self) -> ClientError:
        why = self._printed_note or f"the replacement of {self._name} did not start in time"
        hint = "run this command again to wait longer"
        if self._under_way:
            hint += "; safe-control continues the replacement"
        return ClientError(why, code="unavailable", exit_code=UNAVAILABLE, hint=hint)

    def _require_member(self, facts: Facts | None) -> Facts:
        """Return the facts. Raises ClientError if the StatefulSet or the member does not exist."""
        if facts is None:
            raise ClientError(
                "the StatefulSet safe does not exist", code="not_found", exit_code=REFUSED, hint=DOCTOR_HINT
            )
        if self._name not in facts.members:
            raise usage("the store has no member with that name", f"its members are: {', '.join(facts.members)}")
        return facts

    def _refusal_error(self, why: str) -> ClientError:
        hint = f"{DOCTOR_HINT}; for a lost majority see {DOCS}/recovery.md#the-majority"
        return conflict(f"{self._name} is not replaced: {why}", hint)

    def _describe_result(self, facts: Facts) -> tuple[dict[str, object], str]:
        """Describe where the new pod runs. Raises ClientError if it is not ready."""
        member = facts.members[self._name]
        if member.pod is None or not pod_status.is_serving(member.pod):
            why = f"the new pod of {self._name} is not ready"
            raise ClientError(why, code="unavailable", exit_code=UNAVAILABLE, hint=DOCTOR_HINT)
        shared = [other.name for other in facts.others(member) if other.machine == member.machine]
        text = f"{self._name} was replaced, and is a voter on Kubernetes node {member.machine}"
        if shared:
            text += f"\nit shares that node with {', '.join(shared)}: run this again when another node is free"
        if crowded := zones.majority(facts):
            text += f"\n{crowded}: `safe doctor` shows whether another zone is available"
        return {"machine": member.machine, "shares_with": shared}, text
