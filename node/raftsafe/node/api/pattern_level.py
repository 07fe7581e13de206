"""Checks the patterns of a command against the store's level, before the command is proposed."""

from raftsafe.model import pattern_level
from raftsafe.node.store import commands
from raftsafe.node.store.store import Store


def check(store: Store, command: commands.Command) -> None:
    """Raise Retry if the command adds a pattern for generated values that an older member of the store may misread.

    Releases before 0.4.0 give `[^...]` and `base64:N` another meaning. The store's level shows whether such a member
    can exist.
    """
    for change in commands.parts_of(command):
        if isinstance(change, (commands.Put, commands.PatchMeta)) and change.attributes.generate:
            record = store.get(change.name)
            stored = {} if record is None else record.attributes.patterns
            pattern_level.check(change.name, change.attributes.patterns, stored, store.level)
