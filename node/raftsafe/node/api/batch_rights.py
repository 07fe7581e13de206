"""Checks the permissions for the secrets of one apply, with as few access reviews as the caller's roles allow.

A node sends about 50 reviews a second (node/tokens/checks.py), and a batch can name 256 namespaces. So a permission is
reviewed in all namespaces first, then in each namespace, and only then for each secret.
"""

from collections.abc import Collection, Iterable, Sequence
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from raftsafe.model.api import routes
from raftsafe.model.api.requests import Declared
from raftsafe.model.api.routes import Need
from raftsafe.model.errors import TOO_MANY_REVIEWS, Rejected, Retry
from raftsafe.node.api import auth, context
from raftsafe.node.api.interfaces import Services

_PUT: Final = (routes.CREATE, routes.UPDATE, routes.UPDATE_GRANT)
_READ: Final = (routes.GET, routes.GET_VALUE)
_SECONDS_TO_ANSWER: Final = 0.75
"""No further secret is reviewed this close to the deadline, so that the response can still name the cause."""
_SHARE_FOR_READS: Final = 0.5
"""How much of a dry run's remaining time goes to finding the values that it may compare."""
_FEW_SECRETS: Final = 10
"""If the time runs out before this many secrets are checked, the cause is not the size of the batch."""
_SECRETS_IN_TIME: Final = 50
"""How many secrets fit into one request even if each needs its own reviews."""


async def require_puts(services: Services, declared: Sequence[Declared]) -> None:
    """Require the permissions of a put for every declared secret. Raises Rejected or Retry.

    Setting grants or an applier, the workload that gets each new version first, also needs the permission to grant.
    """
    ctx = context.current()
    everywhere = await _held_everywhere(services, _PUT, [secret.name for secret in declared])
    in_namespace: set[tuple[Need, str]] = set()
    for position, secret in enumerate(declared):
        namespace = secret.name.partition("/")[0]
        for need in _needs_of_put(secret):
            if need in everywhere or (need, namespace) in in_namespace:
                continue
            is_late = ctx.deadline - ctx.clock.now() < _SECONDS_TO_ANSWER
            if is_late and position >= _FEW_SECRETS:
                raise _out_of_time_error(position, len(declared))
            if await _holds_in(services, need, namespace):
                in_namespace.add((need, namespace))
            else:
                await auth.require(services, need, secret.name)


async def readable(services: Services, declared: Sequence[Declared], names: Iterable[str]) -> set[str]:
    """Return those of `names` whose values the caller may read. Raises Retry if that cannot be reviewed.

    A secret whose turn does not come in time counts as unreadable, so its result is "unknown". Otherwise a writer who
    may read no value could not check a large file, because each refusal takes two reviews.
    """
    ctx = context.current()
    everywhere = await _held_everywhere(services, _READ, [secret.name for secret in declared])
    needs = [need for need in _READ if need not in everywhere]
    if not needs:
        return set(names)
    stop_at = ctx.clock.now() + ctx.remaining_seconds() * _SHARE_FOR_READS
    found = set()
    for name in names:
        if await _holds_for_secret(services, needs, name):
            found.add(name)
        if ctx.clock.now() > stop_at:
            break
    return found


def _needs_of_put(secret: Declared) -> tuple[Need, ...]:
    if secret.grants is None and secret.applier is UNSET:
        return (routes.CREATE, routes.UPDATE)
    return _PUT


async def _held_everywhere(services: Services, needs: Iterable[Need], names: Collection[str]) -> set[Need]:
    """Return the needs that the caller holds in all namespaces. For secrets of one namespace, that saves nothing."""
    if len({name.partition("/")[0] for name in names}) == 1:
        return set()
    return {need for need in needs if await _holds_in(services, need, "")}


async def _holds_in(services: Services, need: Need, namespace: str) -> bool:
    """Return whether the caller has a permission for every secret of a namespace, or of all namespaces for ""."""
    try:
        await auth.require(services, replace(need, scope="namespace"), namespace=namespace)
    except Rejected:
        return False
    return True


async def _holds_for_secret(services: Services, needs: Iterable[Need], name: str) -> bool:
    try:
        for need in needs:
            if not await _holds_in(services, need, name.partition("/")[0]):
                await auth.require(services, need, name)
    except Rejected:
        return False
    return True


def _out_of_time_error(checked: int, total: int) -> Retry:
    """Return the error for a batch with too many reviews. A retry may succeed, because their answers are cached."""
    return Retry(
        f"the permissions for only {checked} of {total} secrets could be checked in time, because "
        f"{context.current().subject} does not have them in all namespaces",
        hint=f"nothing was changed; split the file into parts of at most {_SECRETS_IN_TIME} secrets, or bind the "
        "ClusterRole raftsafe-editor to the user with a ClusterRoleBinding",
        after=1.0,
        subcode=TOO_MANY_REVIEWS,
    )
