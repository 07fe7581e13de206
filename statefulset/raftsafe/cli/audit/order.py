"""Restores the order of audit lines that a collector has sorted, so that their chains can be verified.

Consoles export the newest line first, and lines with the same timestamp in any order. Lines from JSON records and CSV
cells are therefore sorted by their sequence numbers. Lines of a text log must be in order, or exactly reversed.
"""

import dataclasses
from collections.abc import Iterable, Iterator

from raftsafe.cli.audit.chain import Link


@dataclasses.dataclass
class _Backlog:
    """The lines of one chain that cannot be verified yet."""

    links: list[Link] = dataclasses.field(default_factory=list)
    is_exported: bool = False
    """At least one line came from a collector's record, so the chain must be sorted."""
    is_ascending: bool = False
    """The chain is in a text log, oldest line first, so its lines need not wait."""


def in_chain_order(links: Iterable[tuple[Link, bool]]) -> Iterator[Link]:
    """Yield the lines of each chain in order. Each input is a link and whether it came from a collector's record.

    A chain in a text log is passed on as it is read, once it is known to ascend: it starts at 0, or a later line has a
    higher number. Other chains are held until the input ends. They are then sorted if they came from a collector, and
    otherwise reversed.
    """
    backlogs: dict[str, _Backlog] = {}
    for link, is_exported in links:
        backlog = backlogs.get(link.chain) or backlogs.setdefault(link.chain, _Backlog())
        backlog.is_exported |= is_exported
        backlog.links.append(link)
        if backlog.is_exported:
            continue
        backlog.is_ascending |= link.seq == 0 == backlog.links[0].seq or link.seq > backlog.links[0].seq
        if backlog.is_ascending:
            yield from backlog.links
            backlog.links.clear()
    for backlog in backlogs.values():
        yield from sorted(backlog.links, key=lambda link: link.seq) if backlog.is_exported else reversed(backlog.links)
