"""Handles the routes that read the metadata of one secret, its history, or a list. This module sees no value."""

import functools
import heapq
from collections.abc import Iterable, Sequence
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from raftsafe.model.api import routes
from raftsafe.model.api.answers import Delivered, Expiry, FieldChanges, History, Page, Secret
from raftsafe.model.api.queries import GetQuery, HistoryQuery, ListQuery
from raftsafe.model.api.requests import Nothing
from raftsafe.node.api import (
    auth,
    authorship,
    canary_views,
    context,
    login_risks,
    misgenerated,
    privacy,
    repeats,
    verdicts,
    version_changes,
    views,
)
from raftsafe.node.api.admin_api import AdminApi, Call
from raftsafe.node.store import authors
from raftsafe.node.store.records import Record
from raftsafe.node.store.store import Store

COUNT_DELIVERED_COST: Final = 100
"""The rate limit units (raftsafe.node.api.limits) for counting the sidecars on this node that have a secret."""
COMPARED_BYTES_PER_UNIT: Final = 32 << 10
"""The bytes that one rate limit unit pays for when versions are compared."""
SCANNED_SECRETS_PER_UNIT: Final = 1000
"""The secrets that one rate limit unit pays for when the store is searched for expiring or changed ones."""


async def get(api: AdminApi, call: Call[Nothing, GetQuery]) -> Secret:
    """Return a secret's metadata and certificates, and on request how many of this node's pods have it."""
    api.limits.charge(COUNT_DELIVERED_COST if call.query.delivered else 0)
    await api.prepare_read(call.query)
    record = api.get_record(call.name, include_deleted=True)
    context.current().version = record.version
    secret = (await privacy.filter_for(api.services, [record])).secret(record, api.services.clock.wall_ms())
    if secret.applying and record.awaits_applier:
        api.limits.charge(record.weight // COMPARED_BYTES_PER_UNIT)
        if verdicts.keeps_released_login(api, record):
            secret = replace(secret, applying=replace(secret.applying, keeps_login=True))
    if certificates := await api.services.expiries.certificates(record):
        secret = replace(secret, certificates=certificates)
    if call.query.risks:
        (secret,) = await login_risks.annotate(api, [record], [secret], call.name.partition("/")[0])
    return replace(secret, delivered=_count_delivered(api, record)) if call.query.delivered else secret


def _count_delivered(api: AdminApi, record: Record) -> Delivered:
    """Count this node's connected sidecars that have the current version, and those that have an older one."""
    versions = api.services.sidecars.placed_versions(record.name)
    current = sum(version >= record.version for version in versions)
    return Delivered(current=current, older=len(versions) - current)


async def history(api: AdminApi, call: Call[Nothing, HistoryQuery]) -> History:
    """List a secret's versions. Comparing them could confirm a guessed value, so that needs permission to read it."""
    if call.query.compare:
        await auth.require(api.services, routes.GET_VALUE, call.name)
    await api.prepare_read(call.query)
    record = api.get_record(call.name, include_deleted=True)
    context.current().version = record.version
    api.limits.charge(record.weight // COMPARED_BYTES_PER_UNIT if call.query.compare else 0)
    still_current = verdicts.fields_still_delivered(api, record) if call.query.compare else {}
    found = history_of(api, record)
    changes = await _changes_by_version(api, record, found, compare=call.query.compare)
    pod_filter = await privacy.filter_for(
        api.services,
        [record],
        [each.author for each in found.versions if each.author],
        verdicts=[each.verdict for each in found.versions if each.verdict],
    )
    versions = tuple(
        replace(
            each,
            still_current=still_current.get(each.version, UNSET),
            author=pod_filter.author(record.name, each.author) if each.author else UNSET,
            changes=changes.get(each.version, UNSET),
            verdict=pod_filter.verdict(record.name, each.verdict or None),
        )
        for each in found.versions
    )
    return replace(found, canary=pod_filter.canary(record), versions=versions)


async def _changes_by_version(
    api: AdminApi, record: Record, found: History, *, compare: bool
) -> dict[int, FieldChanges]:
    """Return what each version has changed. Values are compared only if the caller may read them.

    With `compare`, the request has already been authorized and charged for that.
    """
    repeated = [each.version for each in found.versions if each.repeated]
    changes = version_changes.from_metadata(record, repeated, api.services.store.limits.history)
    if not any(each.perhaps_changed for each in changes.values()):
        return changes
    if not compare:
        if not await auth.has_optional_permission(api.services, routes.GET_VALUE, secret=record.name):
            return changes
        api.limits.charge(record.weight // COMPARED_BYTES_PER_UNIT)
    differing_fields = functools.partial(verdicts.differing_fields, api, record)
    return {
        version: version_changes.with_compared_values(version, each, differing_fields)
        for version, each in changes.items()
    }


def history_of(api: AdminApi, record: Record) -> History:
    """Return the history, with a canary and authors that may have names which the caller must not see."""
    repeated = verdicts.repeated_versions(api, record)
    api.limits.charge(len(repeated) * len(record.sealed) // COMPARED_BYTES_PER_UNIT)
    rollbacks = repeats.rollbacks(record)
    from_backups = authorship.restored_versions(record)
    versions = tuple(
        replace(
            views.version(version),
            repeated=version.version in repeated or UNSET,
            restores=rollbacks.get(version.version, UNSET),
            restored=version.version in from_backups or UNSET,
            author=authorship.describe(record.name, version.author),
            imported=authors.is_import(version.author) or UNSET,
            verdict=canary_views.verdict_of(record, version) or UNSET,
        )
        for version in (record.content(), *reversed(record.history))
    )
    return History(
        name=record.name,
        deleted=record.deleted,
        canary=canary_views.canary(record),
        versions=versions,
        previous_removed=repeats.has_only_way_back(record) or UNSET,
    )


async def list_page(api: AdminApi, call: Call[Nothing, ListQuery]) -> Page:
    """Return one page of the metadata of the secrets that match the query, sorted by name."""
    query = call.query
    store = api.services.store
    prefix = f"{query.namespace}/{query.prefix}" if query.namespace else query.prefix
    # One rate limit unit pays for ten secrets of a page.
    api.limits.charge(query.limit // 10)
    if query.changed_after:
        api.limits.charge(len(store) // SCANNED_SECRETS_PER_UNIT)
    await api.prepare_read(query)
    due = await _expiring_by_secret(api, query) if query.expiring else {}
    # A filtered list is paged here, by taking the first names after `query.after`. The store pages an unfiltered one.
    if query.canary or query.generated or query.applier or query.expiring or query.changed_after:
        matching = _matching_records(store, query, due)
        remaining = (record for record in matching if record.name.startswith(prefix) and record.name > query.after)
        page: Sequence[Record] = heapq.nsmallest(query.limit, remaining, key=lambda record: record.name)
    else:
        page = store.list(query.namespace or None, prefix, query.after, query.limit)
    # The metadata can name pods of other namespaces. The filter hides those that the caller may not see.
    pod_filter = await privacy.filter_for(api.services, page)
    wall_ms = api.services.clock.wall_ms()
    secrets = tuple([pod_filter.secret(record, wall_ms) for record in page])
    if query.expiring:
        secrets = tuple(replace(secret, expiring=due[secret.name]) for secret in secrets)
    if query.generated:
        # Mark the values that an earlier release generated wrongly from their patterns.
        secrets = await misgenerated.annotate(api, page, secrets)
    if query.risks:
        secrets = await login_risks.annotate(api, page, secrets, query.namespace)
    return Page(secrets=secrets, next=page[-1].name if len(page) == query.limit else None)


async def _expiring_by_secret(api: AdminApi, query: ListQuery) -> dict[str, tuple[Expiry, ...]]:
    """Return the certificates and validity windows that have ended or end soon, by secret.

    The first page of a list refreshes the index.
    """
    if not query.after:
        api.limits.charge(len(api.services.store) // SCANNED_SECRETS_PER_UNIT)
        await api.services.expiries.refresh()
    return dict(api.services.expiries.due(api.services.clock.wall_ms()))


def _matching_records(store: Store, query: ListQuery, due: Iterable[str]) -> list[Record]:
    """Return the secrets that match all filters of a query that has at least one.

    `due` has the names of the expiring secrets. The store's index for one filter supplies the candidates, and the other
    filters are applied to those.
    """
    if query.expiring:
        records = [record for name in due if (record := store.get(name)) and (not query.canary or record.last_canary)]
    elif query.canary:
        records = store.canaries()
    elif query.generated:
        records = store.generated()
    elif query.applier:
        records = store.with_applier()
    else:
        records = store.changed_after(query.changed_after)
    if query.changed_after:
        records = [record for record in records if record.index > query.changed_after]
    if query.generated:
        records = [record for record in records if record.rotation is not None]
    return [record for record in records if record.attributes.applier] if query.applier else records
