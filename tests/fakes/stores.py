"""Creates real stores at a chosen storage level."""

from raftsafe.node.store.levels import NEWEST, RELEASES
from raftsafe.node.store.records import Limits
from raftsafe.node.store.store import Store


def new_store(level: int = NEWEST, **limits: int) -> Store:
    """Return an empty store at `level`. No log entry raises it, so log indexes are the same at every level."""
    store = Store(Limits(**limits))
    store._state.level, store._state.release = level, RELEASES[level]
    return store
