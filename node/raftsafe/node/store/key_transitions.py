"""Decides what the commands about data keys do; see transitions.py. A retired key is stored as a short placeholder.

To seal a value is to encrypt it, and a write ID identifies one ciphertext. The results carry a generation or a count in
place of a secret's version.
"""

from typing import Any

from msgspec.structs import replace

from raftsafe.node.store import commands as c
from raftsafe.node.store.columns import RETIRED_KEY_BYTES
from raftsafe.node.store.outcomes import Outcome, encode_success, refusal
from raftsafe.node.store.records import Limits, Record
from raftsafe.node.store.state import State, View


def add_key(state: State, command: c.AddKey, index: int, limits: Limits) -> Outcome:
    """Add a data key. Raises Rejected if its generation exists, or if the store has too many keys."""
    if command.generation in state.keys:
        message = f"the data key of generation {command.generation} is there already"
        raise refusal("conflict", message, "use the one that is there")
    if len(state.keys) >= limits.keys:
        message = f"there are {limits.keys} data keys already"
        raise refusal("too_large", message, "rotate less often: every old key is kept")
    return Outcome(encode_success("", command.generation, index), key=(command.generation, command.wrapped))


def check_not_retired(state: View, generation: int) -> None:
    """Raise Rejected if the data key is retired, because a value encrypted with it could never be decrypted."""
    if len(state.keys.get(generation, b"")) == RETIRED_KEY_BYTES:
        message = f"the value was sealed with the data key of generation {generation}, which has been retired since"
        raise refusal("conflict", message, "send it again")


def replace_key(state: State, command: c.ReplaceKey, index: int) -> Outcome:
    """Rewrap or retire a data key. Raises Rejected if it has changed, or would be retired while newest or in use."""
    generation = command.generation
    if state.keys.get(generation) != command.was:
        message = f"the data key of generation {generation} is not what it was"
        raise refusal("conflict", message, "look at it again")
    newest_live = max(
        (number for number, wrapped in state.keys.items() if len(wrapped) != RETIRED_KEY_BYTES), default=0
    )
    if len(command.wrapped) == RETIRED_KEY_BYTES and (generation == newest_live or state.uses_key(generation)):
        message = f"the data key of generation {generation} is in use"
        raise refusal("conflict", message, "seal everything with a newer one first")
    return Outcome(encode_success("", generation, index), key=(generation, command.wrapped))


def reseal(state: State, command: c.Reseal, index: int) -> Outcome:
    """Replace the ciphertext of each listed version, current or older. The result counts the replaced ones.

    A version that is gone, or whose write ID has changed since the command was built, is skipped.
    """
    check_not_retired(state, command.generation)
    if command.generation not in state.keys:
        raise refusal("not_found", f"there is no data key of generation {command.generation}", "add it first")
    records: dict[str, Record] = {}
    replaced_count = 0
    for name, version, expected_write_id, write_id, sealed in command.values:
        record = records.get(name) or state.get(name)
        content: dict[str, Any] = {"generation": command.generation, "write_id": write_id, "sealed": sealed}
        if record is None:
            continue
        if (record.version, record.write_id) == (version, expected_write_id):
            records[name] = replace(record, **content)
        elif (old := record.find(version)) is not None and old.write_id == expected_write_id:
            new = replace(old, **content)
            history = tuple(new if entry is old else entry for entry in record.history)
            records[name] = replace(record, history=history)
        else:
            continue
        replaced_count += 1
    return Outcome(encode_success("", replaced_count, index), unannounced=tuple(records.values()))
