"""Tracks how much of one pod's volume is left for foreign secrets, and which of them get that space. Pure.

A sidecar states the size of its volume in HELLO. Another client need not, and a volume may be shared with other
files. So after a receipt with `no_space`, the node assumes a smaller volume, until the files fit.
"""

import functools
from collections.abc import Callable, Collection, Mapping
from typing import Final

from raftsafe.node.delivery.footprints import DEFAULT_VOLUME_BYTES, UNLIMITED, Size
from raftsafe.node.delivery.ranking import NO_SHARE
from raftsafe.node.delivery.shares import Shares
from raftsafe.sidecar.wire import names

SHRINK_INTERVAL_MS: Final = 3_000
"""The shortest time between two reductions of the assumed size. Until then, `no_space` may still be about earlier
frames. A sidecar retries every 5 seconds."""
RECOVER_AFTER_MS: Final = 300_000
"""How long a volume is assumed to be smaller than its sidecar has stated."""
SPARE_SLOTS: Final = 32
"""How far a client that states no volume size is kept below its limit on the number of secrets. It may count a removed
secret until it has written its files, which takes a while with templates."""
MIN_FOREIGN_BYTES: Final = 64 << 10
"""An assumed size may be far too small, so foreign secrets keep this much until that does not fit either."""
NO_SWAP: Final[Mapping[str, int]] = {}


class VolumeBudget:
    """The space in the volume of one pod that takes every secret it is granted.

    This class owns all its fields. Other modules read the public ones, and change them only through its methods.
    """

    __slots__ = (
        "_assumed_bytes",
        "_changed",
        "_initial_foreign_bytes",
        "_is_failing",
        "_min_foreign_bytes",
        "_own_bytes",
        "_prefix",
        "_shrunk_at_ms",
        "_stated_bytes",
        "_stated_inodes",
        "has_unwritten",
        "index",
        "is_outdated",
        "is_swapping",
        "named",
        "outgrown",
        "planned_at_ms",
        "share",
        "unconfirmed_swaps",
    )

    def __init__(self, namespace: str, named: frozenset[str], size: int, inodes: int) -> None:
        """`size` (in bytes) and `inodes` describe the volume as HELLO states it, and are 0 if unknown."""
        self._prefix: Final = f"{namespace}/"
        self._stated_bytes: Final = size
        self._stated_inodes: Final = inodes
        self.named: Final = named
        """The secrets that the pod's variables and rendered files name. They are never foreign."""

        # The result of the last `compute_share`, which alone sets these fields.
        self.share = NO_SHARE
        """The foreign secrets that fit. No other foreign secret is sent to the pod."""
        self.outgrown: Collection[str] = ()
        """The secrets that do not fit only because the pod is in their canary. None of them is in `share`."""
        self._own_bytes = 0
        """The size of the pod's own and named secrets."""
        self._initial_foreign_bytes = 0
        """The most foreign data that the pod had at the start of a full pass. It never decreases."""

        # When the share was last planned. Only `begin_plan` sets these fields.
        self.index = 0
        """The log index as of which `share` was decided. It never decreases."""
        self.planned_at_ms = 0
        """When the last pass over the pod began."""

        # What has happened since. Events add to these fields, and `begin_plan` resets them.
        self.is_outdated = False
        """Whether another pass is needed for the foreign secrets. Never true once the stream has ended."""
        self._changed: set[str] | None = None
        """The foreign secrets to compare in the next pass, or None. Each was in the pod or in `share` when added."""
        self.has_unwritten = False
        """Whether a write has failed, so the next pass must take back the foreign versions not yet in the files."""

        # The swap in progress. `begin_swap` adds to these fields, and `end_swap` resets both.
        self.unconfirmed_swaps = NO_SWAP
        """The size of the old version of each own secret whose replacement or removal no receipt has confirmed."""
        self.is_swapping = False
        """Whether `share` leaves space for a swap. True whenever `unconfirmed_swaps` is not empty."""

        # The estimate after failed writes. Only `shrink`, `recover` and `record_successful_write` set these fields.
        self._assumed_bytes = 0
        """The size that the volume is assumed to have, or 0 if the stated size applies."""
        self._min_foreign_bytes = 0
        """What foreign secrets get in any case. At most MIN_FOREIGN_BYTES, and 0 if the sidecar stated a size."""
        self._shrunk_at_ms = 0
        """When `_assumed_bytes` was last reduced."""
        self._is_failing = False
        """Whether no write has succeeded since `_shrunk_at_ms`."""

    def is_foreign(self, name: str) -> bool:
        """Return whether a secret belongs to another namespace and is not named by the pod."""
        return not name.startswith(self._prefix) and name not in self.named

    @property
    def is_crowded(self) -> bool:
        """Whether some foreign secrets that the pod is granted do not fit."""
        return self.share.left_out.count > 0

    @property
    def limit_bytes(self) -> int:
        """The smaller of the stated and the assumed size of the volume, or UNLIMITED if neither is known."""
        return min(self._stated_bytes or UNLIMITED, self._assumed_bytes or UNLIMITED)

    @property
    def spare_bytes(self) -> int:
        """The unused space, which old versions may take during one swap."""
        return self.limit_bytes - self._own_bytes - self.share.bytes

    @property
    def may_recover(self) -> bool:
        """Whether an assumed size overrides a stated one, to which `recover` will return."""
        return bool(self._stated_bytes and self._assumed_bytes)

    def why_left_out(self, name: str) -> str | None:
        """Return why a secret that the pod is granted does not fit, or None if it does."""
        if not self.is_foreign(name) or name in self.share.admitted:
            return None
        return self.share.left_out.why or None

    # -- planning --------------------------------------------------------------------------------------------------

    def note_change(self, name: str, *, is_in_pod: bool) -> None:
        """Record that a foreign secret has changed.

        One that the pod lacks and has no space for is not recorded by name, because there may be 100 000.
        """
        self.is_outdated = True
        if is_in_pod or name in self.share.admitted:
            self._changed = self._changed or set()
            self._changed.add(name)

    def begin_plan(self, wall_ms: int, index: int) -> set[str]:
        """Start the planning of a pass, and return the foreign secrets that have changed since the last one."""
        changed = self._changed or set()
        self._changed = None
        self.is_outdated = self.has_unwritten = False
        self.planned_at_ms = wall_ms
        self.index = index
        return changed

    def compute_share(
        self,
        shares: Shares,
        serviceaccount: str,
        wall_ms: int,
        is_in_canary: Callable[[str], bool],
        *,
        swap_bytes: int = 0,
        initial_foreign_bytes: int = 0,
    ) -> None:
        """Decide which foreign secrets fit beside the pod's own, and store the result in `share` and `outgrown`.

        `is_in_canary(name)` returns whether the pod gets that secret's version on trial, which may be larger.
        `swap_bytes` stay free for old versions. `initial_foreign_bytes` is what the pod had when a full pass began.
        """
        namespace = self._prefix.removesuffix("/")
        self._initial_foreign_bytes = max(self._initial_foreign_bytes, initial_foreign_bytes)
        self.share = NO_SHARE
        self.is_outdated = False
        self.outgrown = ()
        growing = shares.growing_canaries(namespace, serviceaccount)
        on_trial = frozenset(filter(is_in_canary, growing))
        ranking = shares.ranking(namespace, serviceaccount, outside_canaries=growing - on_trial)
        if ranking is None:
            return
        own = shares.own_demand(namespace, serviceaccount, self.named, wall_ms)
        self._own_bytes = own.size.bytes
        fit = functools.partial(
            shares.fit,
            own=own,
            volume=Size(names.MAX_SECRETS, self.limit_bytes, self._stated_inodes or UNLIMITED),
            swap_bytes=swap_bytes,
            initial_foreign_bytes=self._initial_foreign_bytes,
            spare_slots=0 if self._stated_bytes else SPARE_SLOTS,
            min_bytes=self._min_foreign_bytes,
        )
        self.share = fit(ranking)
        # Find the secrets that would have fitted at their size from before the canary.
        if left_out_on_trial := on_trial.difference(self.share.admitted):
            without_canaries = shares.ranking(namespace, serviceaccount, outside_canaries=growing)
            if without_canaries:
                self.outgrown = left_out_on_trial.intersection(fit(without_canaries).admitted)

    def postpone(self, foreign_names: set[str]) -> None:
        """Leave these foreign secrets for the next pass. Call it at the end of planning."""
        self._changed = foreign_names
        self.is_outdated = True

    def close(self) -> None:
        """Make the current share final, because the stream has ended and no further pass will come."""
        self.is_outdated = False

    def has_same_result(self, other: VolumeBudget) -> bool:
        """Return whether two closed budgets of one namespace leave out the same secrets, for the same reasons."""
        return (self.named, self.share, self.outgrown) == (other.named, other.share, other.outgrown)

    # -- swaps -----------------------------------------------------------------------------------------------------

    def begin_swap(self, old_own_bytes: Mapping[str, int], largest_foreign_bytes: int) -> int:
        """Record the old versions that a pass replaces or removes, and return how many bytes must stay free for them.

        Own secrets change in one SYNC, so all their old versions count. Foreign secrets are replaced in as many SYNCs
        as it takes, so only the largest counts.
        """
        self.unconfirmed_swaps = {**old_own_bytes, **self.unconfirmed_swaps} or NO_SWAP
        swap_bytes = max(sum(self.unconfirmed_swaps.values()), largest_foreign_bytes)
        self.is_swapping = self.is_swapping or swap_bytes > 0
        return swap_bytes

    def end_swap(self) -> None:
        """Release the space of the old versions. If secrets were left out, some of them may fit now."""
        self.unconfirmed_swaps = NO_SWAP
        self.is_swapping = False
        self.is_outdated = self.is_outdated or self.is_crowded

    # -- the assumed size ------------------------------------------------------------------------------------------

    def record_successful_write(self) -> None:
        """Record that the files fit again, so that the next failure is not treated as a repeated one."""
        self._is_failing = False

    def shrink(self, placed_bytes: int, wanted_bytes: int, wall_ms: int) -> bool:
        """Assume a smaller volume, because it holds `placed_bytes` and could not hold `wanted_bytes`.

        Return False, and change nothing, if there is no foreign secret to remove or the last reduction is too recent.
        """
        if not self.share.admitted or 0 <= wall_ms - self._shrunk_at_ms < SHRINK_INTERVAL_MS:
            return False
        self._assumed_bytes = self._estimate_size(placed_bytes, wanted_bytes)
        self._min_foreign_bytes = 0 if self._stated_bytes else min(MIN_FOREIGN_BYTES, self.share.bytes // 4)
        self._shrunk_at_ms = wall_ms
        self._is_failing = True
        self.is_outdated = self.has_unwritten = True
        return True

    def _estimate_size(self, placed_bytes: int, wanted_bytes: int) -> int:
        """Return the size to assume after a failed write.

        A volume of unknown size is assumed to be the default one if that explains the failure. Otherwise foreign
        secrets keep between 1/4 and 7/8 of their space, and only 1/4 if the previous reduction did not help.
        """
        default = DEFAULT_VOLUME_BYTES
        if self.limit_bytes == UNLIMITED and placed_bytes <= default + default // 8 and wanted_bytes > default:
            return default - default // 64  # less the manifest's last pages and rendered files
        lowest = self._own_bytes + self.share.bytes // 4
        highest = self._own_bytes + self.share.bytes * 7 // 8
        return max(1, lowest if self._is_failing else min(max(placed_bytes, lowest), highest))

    def recover(self, wall_ms: int) -> bool:
        """Go back to the stated size if RECOVER_AFTER_MS have passed, and return whether that happened."""
        if not self.may_recover or 0 <= wall_ms - self._shrunk_at_ms < RECOVER_AFTER_MS:
            return False
        self._assumed_bytes = 0
        self.is_outdated = True
        return True
