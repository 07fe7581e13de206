"""What the user wants to move to the store. Pure."""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass

from raftsafe.cli.doctor.moves import leftovers
from raftsafe.cli.doctor.moves.prediction import Workload
from raftsafe.control.injector.entrypoint import Entrypoint


@dataclass(frozen=True)
class Request:
    names: Collection[str]
    """The full names of the Secrets, such as `shop/db`."""
    read_entrypoint: Callable[[str], Entrypoint | None]
    """Returns what an image runs, or None if the image cannot be read."""
    stated: Mapping[str, Entrypoint]
    """What the user has given with --entrypoint, by image."""
    with_applier: Collection[str] = ()
    """Those of the names whose secret has an applier in the store."""

    def names_for(self, workload: Workload) -> set[str]:
        """Return the full names of the Secrets to replace in a workload."""
        names = workload.referenced.intersection(self.names)
        if leftovers.runs_database_image(workload.source):
            # An applier needs its database, so the database must be able to start without the applier's secret.
            return names.difference(self.with_applier)
        return names


def without_namespace(name: str) -> str:
    """Return `db` for both `shop/db` and `db`."""
    return name.rpartition("/")[2]
