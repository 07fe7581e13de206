"""Splits declared secrets into batches, checks them with dry runs, and sends them.

A batch is the secrets of one apply request. Each batch is atomic, but several together are not.

A dry run reports the secrets and bytes that a batch would add (`needs`) and those that are still free (`room`), for the
whole store and for each namespace.
"""

import dataclasses
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final

from msgspec import UNSET
from msgspec.structs import asdict

from raftsafe.cli.input.files import too_large
from raftsafe.client.decoding import encode
from raftsafe.client.errors import INTERRUPTED, ClientError, Tolerating, UnknownOutcomeError
from raftsafe.model.api import queries, requests, routes
from raftsafe.model.api.answers_changes import Amount, Applied, AppliedSecret
from raftsafe.model.api.requests import MAX_BODY_BYTES, NUMBERED, Declared
from raftsafe.model.basic import MAX_BATCH
from raftsafe.terminal import signals

if TYPE_CHECKING:
    from raftsafe.client.http import Client

_EMPTY_BODY_BYTES: Final = len(encode(requests.Apply(secrets=())))
_SEPARATOR_BYTES: Final = len(", ")

Batch = list[Declared]


def split(secrets: Sequence[Declared]) -> list[Batch]:
    """Split the secrets into as few batches as possible, in order. Raises ClientError if one secret exceeds a request.

    Secrets that fit into one request are therefore always applied atomically.
    """
    batches: list[Batch] = []
    free_bytes = 0
    for secret in secrets:
        size = len(encode(secret))
        if size > MAX_BODY_BYTES - _EMPTY_BODY_BYTES:
            hint = "use * for the service account in `for`, or smaller values"
            raise too_large(f"{secret.name} with its grants is larger than a request of {MAX_BODY_BYTES} bytes", hint)
        if size + _SEPARATOR_BYTES > free_bytes or len(batches[-1]) == MAX_BATCH:
            batches.append([])
            # The first secret of a batch needs no separator, so the one that is subtracted below is added here.
            free_bytes = MAX_BODY_BYTES - _EMPTY_BODY_BYTES + _SEPARATOR_BYTES
        batches[-1].append(secret)
        free_bytes -= size + _SEPARATOR_BYTES
    return batches


def predict(client: Client, batches: Sequence[Batch]) -> list[AppliedSecret]:
    """Return the result that each secret would have, from a dry run of each batch.

    Raises ClientError with the refusal that sending the batches would get.
    """
    predictions: list[AppliedSecret] = []
    total_needs: Counter[tuple[str, str]] = Counter()
    for batch in batches:
        try:
            answer = client.dry_run(
                routes.APPLY, requests.Apply(secrets=tuple(batch)), queries.ApplyQuery(dry_run=True)
            )
        except ClientError as error:
            raise _name_secret_in_error(error, batch) from None
        predictions += answer.secrets
        if not answer.needs or not answer.room:
            continue
        _require_capacity(total_needs, "the store", answer.needs, answer.room, spare_bytes=0)
        for usage in answer.namespaces:
            _require_capacity(
                total_needs, f"the namespace {usage.namespace}", usage.needs, usage.room, usage.spare_bytes
            )
    return predictions


def same_fields(client: Client, values: Mapping[str, dict[str, bytes]]) -> dict[str, tuple[str, ...]]:
    """Ask the store which of these fields, by secret, have their stored value. Raises ClientError.

    The result lacks the secrets that the user may not read.
    """
    query = queries.ApplyQuery(dry_run=True, compare=True)
    same: dict[str, tuple[str, ...]] = {}
    for batch in split([Declared(name=name, fields=fields) for name, fields in values.items()]):
        with Tolerating("forbidden", "invalid"):  # a node of release 0.11.0 does not know the query
            answer = client.dry_run(routes.APPLY, requests.Apply(secrets=tuple(batch)), query)
            same |= {each.name: each.same_fields for each in answer.secrets if each.same_fields is not UNSET}
    return same


def _require_capacity(
    total_needs: Counter[tuple[str, str]], scope: str, needs: Amount, room: Amount, spare_bytes: int
) -> None:
    """Add one batch's needs to the totals by scope and resource. Raises ClientError if a total exceeds `room`.

    The node compares only one batch with its free capacity, so it cannot tell whether all batches fit together.
    `spare_bytes` is what the node may free by removing older versions.
    """
    for resource, available in asdict(room).items():
        growth = getattr(needs, resource)
        if resource == "bytes":
            # Count all the growth while it fits. Beyond that, count only what removing older versions cannot free.
            growth = max(growth - spare_bytes, min(growth, available - total_needs[scope, resource]))
        total_needs[scope, resource] += growth
        total = total_needs[scope, resource]
        if growth > 0 and total > available:
            noun = resource.removesuffix("s") if available == 1 else resource
            message = f"{scope} has room for {max(available, 0)} more {noun}, and these need at least {total}"
            raise too_large(message, "purge secrets that are not needed; deleted ones and old versions count")


@dataclasses.dataclass
class ApplyOutcome:
    """The result of sending batches."""

    index: int = 0
    """The log index of the last batch that was applied."""
    applied: list[AppliedSecret] = dataclasses.field(default_factory=list)
    """The store's result for each applied secret."""
    unknown: list[str] = dataclasses.field(default_factory=list)
    """The secrets of a batch that was sent and got no response."""
    not_applied: list[str] = dataclasses.field(default_factory=list)
    """The secrets that were refused or never sent."""
    error: ClientError | None = None
    """Why sending stopped; None if all batches were applied."""


def send(client: Client, batches: Sequence[Batch]) -> ApplyOutcome:
    """Send the batches in order, until one fails or a signal arrives.

    The error is returned in the outcome instead of raised, so that the caller can show which secrets were applied. A
    batch that was sent but not acknowledged has an unknown outcome.
    """
    outcome = ApplyOutcome()
    answers: list[Applied] = []
    batches_started = 0
    try:
        with signals.as_interrupt():
            for batch in batches:
                batches_started += 1
                answers.append(client.send(routes.APPLY, body=requests.Apply(secrets=tuple(batch))))
    except KeyboardInterrupt:
        error_class = UnknownOutcomeError if batches_started > len(answers) else ClientError
        outcome.error = error_class("stopped", code="stopped", exit_code=INTERRUPTED)
    except ClientError as error:
        outcome.error = _name_secret_in_error(error, batches[len(answers)])
    unfinished = [[declared.name for declared in batch] for batch in batches[len(answers) :]]
    outcome.index = max((answer.index for answer in answers), default=0)
    outcome.applied = [secret for answer in answers for secret in answer.secrets]
    outcome.unknown = unfinished.pop(0) if isinstance(outcome.error, UnknownOutcomeError) else []
    outcome.not_applied = [name for names in unfinished for name in names]
    return outcome


def _name_secret_in_error(error: ClientError, batch: Batch) -> ClientError:
    """Replace the secret's number in a node's error with its name. The number refers to a request that the user never
    sees.
    """
    match = re.match(rf"{NUMBERED} (\d+)", error.message)
    if match and 1 <= int(match[1]) <= len(batch):
        error.message = batch[int(match[1]) - 1].name + error.message[match.end() :]
    return error
