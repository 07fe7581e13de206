"""Encodes commands for the log, and decodes them.

A command is a msgpack map: "op", then its columns by name. Defaults are left out, so equal commands are equal bytes.
The changes of a batch are such maps without the id, time and actor that they share with it. From level
RESTORED_TIMES, a restored put can have a time of its own.

A column is a field of the command, or one of its attributes (columns.py). Each has the storage level, or version of the
stored format, that introduced it. NONE is the value of `attributes` that clears all of them, and KEPT is the one that
changes none. An attribute that is UNSET stays unchanged, and is stored as KEEP.
"""

import operator
from typing import Annotated, Any, Final, Literal, get_args

import msgpack
import msgspec
from msgspec import UNSET, Meta, Struct

from raftsafe.model.attributes import KEPT, NONE
from raftsafe.model.basic import MAX_BATCH, MAX_GRANTS, Millis
from raftsafe.model.errors import Rejected, level_too_low
from raftsafe.model.levels import Level
from raftsafe.node.store.columns import (
    KEEP,
    RETIRED_KEY_BYTES,
    Stored,
    columns,
    invalid_field,
    nest_attributes,
    validate,
)
from raftsafe.node.store.commands import AddKey, Batch, Command, Origin, Part, PatchMeta, Put, with_author
from raftsafe.node.store.levels import NEWEST
from raftsafe.node.store.rotation import CLEANUP, Rotation
from raftsafe.sidecar.wire import names

MAX_COMMAND_BYTES: Final = 3 << 20
"""Enough for a put with the largest value (1.1 MiB) and 4096 of the longest grants (1.3 MiB)."""
MAX_EARLY_WRAPPED_BYTES: Final = 64
"""The size limit of a wrapped data key below level 3."""
KINDS: Final[dict[str, type[Command]]] = {kind.__struct_config__.tag: kind for kind in get_args(Command)}
_OPTIONAL_COLUMNS: Final = (
    *("purpose", "removes_applier", "defect", "author", "untouched", "no_canary"),
    *("if_index", "fallback", "withdraws", "released", "without_overlap", "keeps", "verdict", "is_implied"),
    "preserves",
)
"""Columns that a command can do without below their level. Without `purpose`, an edit of both versions restarts the
canary. Without `defect`, the leader undoes it. Without `keeps` and `preserves`, the history drops its oldest version.
Without `author`, `untouched` and `verdict`, the history says less. Without the others, an applier has fewer safeguards.
"""
_ORIGIN_KEYS: Final = Origin.__required_keys__


def _stored_fields(kind: type[Command], *omitted: str) -> dict[str, tuple[Any, ...]]:
    """Return the fields of a command by name, each as the (name, type, default) that `msgspec.defstruct` takes."""
    fields = msgspec.structs.fields(kind)
    return {field.name: (field.name, field.type, field.default) for field in fields if field.name not in omitted}


# A restore writes one batch of puts after the other. These two types are the stored form of such a batch, if its puts
# have no attributes. msgspec encodes and validates them in one pass, which takes a third of the time.
_PART_FIELDS: Final = _stored_fields(Put, "attributes", *_ORIGIN_KEYS)
_PART_VALUES: Final = operator.attrgetter(*_PART_FIELDS)
_FlatPart: Final[Any] = msgspec.defstruct(
    "FlatPart",
    [("op", Literal["put"]), *_PART_FIELDS.values(), ("t", Millis | None, None)],
    bases=(Stored,),
    omit_defaults=True,
)
_FlatParts: Final[Any] = Annotated[tuple[_FlatPart, ...], Meta(min_length=1, max_length=MAX_BATCH)]
_FlatBatch: Final[Any] = msgspec.defstruct(
    "FlatBatch",
    (_stored_fields(Batch) | {"changes": ("changes", _FlatParts)}).values(),
    bases=(Stored,),
    omit_defaults=True,
    tag_field="op",
    tag="batch",
)
_FLAT_DECODER: Final = msgspec.msgpack.Decoder(Put | _FlatBatch)


def encode(command: Command, level: int = Level.FIRST) -> bytes:
    """Encode a command for a store at storage level `level`.

    Raises Retry if the command or one of its fields needs a higher level, because a member that does not know it would
    stop. Raises Rejected if the command breaks a limit, because every member would stop.
    """
    body: Struct | dict[str, Any]
    if level == NEWEST and _is_flat_put(command):
        body = command  # the common case: it is flat already, and no field is too new
    elif level == NEWEST and type(command) is Batch and all(map(_is_flat_put, command.changes)):
        flat_parts = tuple([_FlatPart("put", *_PART_VALUES(put), _own_time(put, command)) for put in command.changes])
        body = _FlatBatch(command.rid, command.t, command.actor, command.expect, flat_parts, command.exempt)
    else:
        body = _flatten(command, level)
        if isinstance(command, Batch):
            body["changes"] = tuple(_flatten_change(change, command, level) for change in command.changes)
    try:
        packed = msgspec.msgpack.encode(body)
    except UnicodeEncodeError, OverflowError:
        raise Rejected("the command has text that is not valid Unicode, or a number that is too large") from None
    if len(packed) > MAX_COMMAND_BYTES:
        if isinstance(command, Batch) and any(isinstance(put, Put) and put.author for put in command.changes):
            return encode(with_author(command, ""), level)  # no write is refused because of its author
        raise Rejected(
            f"the batch has more than {MAX_COMMAND_BYTES} bytes",
            code="too_large",
            hint="split it into several requests",
        )
    decode(packed)  # msgspec checks limits only when it decodes
    return packed


def decode(data: bytes) -> Command:
    """Decode and validate a command. Raises Rejected if `data` is not one.

    An unknown key is refused too: a node that ignored what another node obeys would silently diverge from it.
    """
    body: Any = None
    if len(data) <= MAX_COMMAND_BYTES:
        try:  # the fast paths for the common cases: a put without attributes is flat already
            flat = _FLAT_DECODER.decode(data)
            if type(flat) is not Put:
                return _from_flat_batch(flat)
            if flat.attributes is NONE:
                return flat
        except ValueError, RecursionError, msgspec.DecodeError:
            pass
        try:
            body = msgpack.unpackb(data, use_list=False, max_map_len=32, max_array_len=MAX_GRANTS)
        except ValueError, RecursionError, msgpack.UnpackException:
            body = None
    if not isinstance(body, dict):
        raise Rejected("the command is not a msgpack map of at most 3 MiB")
    return _build_command(body)


def _is_flat_put(command: Command) -> bool:
    """Return whether the command is a put without attributes, whose fields are its columns."""
    return type(command) is Put and command.attributes is NONE


def _own_time(change: Part, batch: Batch) -> int | None:
    """Return the time of a change, or None if it is that of its batch."""
    return None if change.t == batch.t else change.t


def _from_flat_batch(flat: Any) -> Batch:
    """Build a batch from its validated `_FlatBatch`. Raises Rejected."""
    rid = flat.rid
    t = flat.t
    actor = flat.actor
    changes = []
    for part in flat.changes:
        fields = msgspec.structs.asdict(part)
        del fields["op"], fields["t"]
        changes.append(Put(rid=rid, t=t if part.t is None else part.t, actor=actor, **fields))
    return Batch(rid=rid, t=t, actor=actor, expect=flat.expect, changes=tuple(changes), exempt=flat.exempt)


def _flatten(command: Command, level: int) -> dict[str, Any]:
    """Return the map of a command's columns, without defaults. Raises Retry if it needs a level above `level`."""
    body: dict[str, Any] = {"op": command.__struct_config__.tag}
    required_level = command.since
    for name, get, default, column_level in columns(type(command)):
        value = get(command)
        if value is default:
            continue
        # A put works without these columns, so they are left out instead of making it wait for the level.
        if column_level > level and name in _OPTIONAL_COLUMNS:
            continue
        if column_level > level and (value is UNSET or value is None):
            continue  # no record has an attribute above the store's level, so there is none to keep or clear
        body[name] = _stored_value(value, level)
        if column_level > required_level:  # noqa: PLR1730  # max() costs more, and this runs for each write
            required_level = column_level
    if isinstance(command, AddKey) and (
        len(command.wrapped) > MAX_EARLY_WRAPPED_BYTES or len(command.wrapped) == RETIRED_KEY_BYTES
    ):
        required_level = Level.KEY_ROTATION  # it carries a date, or is retired already
    # The column is older than this value of it, which needs a later level.
    if isinstance(command, Put) and command.rotation is not None and command.rotation.step == CLEANUP:
        required_level = Level.CHANGE_RULES
    _require_level(required_level, level)
    if level < Level.NAMES and isinstance(command, Put):
        _check_level_1_fields(command)
    return body


def _stored_value(value: object, level: int) -> object:
    """Return the stored form of a column. A rotation omits its last two fields if unset, or too new for `level`."""
    if isinstance(value, Rotation) and (level < Level.EVIDENCE or not (value.spare_unused_ms or value.forced)):
        return msgspec.structs.astuple(value)[:-2]
    return KEEP if value is UNSET else value


def _flatten_change(change: Part, batch: Batch, level: int) -> dict[str, Any]:
    """Return the map of a change, without what it shares with its batch. Raises Retry if it needs a higher level."""
    body = {key: value for key, value in _flatten(change, level).items() if key not in _ORIGIN_KEYS}
    if (own_time := _own_time(change, batch)) is not None:
        _require_level(Level.RESTORED_TIMES, level)
        body["t"] = own_time
    return body


def _require_level(required_level: int, level: int) -> None:
    """Raise Retry if the store's level is below the required one."""
    if required_level > level:
        hint = "`safe status` shows when the level rises, or what blocks it"
        raise level_too_low(f"this feature waits for level {required_level}, and the store is at level {level}", hint)


def _check_level_1_fields(command: Put) -> None:
    """Raise Retry for a field name that the nodes of release 0.1.0 (level 1) would not accept."""
    for name, _ in command.fields:
        if names.is_field(name) and not names.is_first_field(name):
            raise level_too_low(
                f"the store cannot hold the field {name} below level {Level.NAMES}: its name does not start with a "
                "letter or digit, or contains '..'",
                hint="rename it, or try again later: `safe status` shows when the level rises, or what blocks it",
            )


def _build_command(body: dict[str, Any]) -> Command:
    """Validate the map of a command's columns, and build the command. Raises Rejected, without quoting any value."""
    op = body.get("op")
    kind = KINDS.get(op) if isinstance(op, str) else None
    if kind is None:
        raise Rejected("the command has an op that this version does not support")
    if kind is Batch and isinstance(changes := body.get("changes"), tuple):
        body["changes"] = tuple(_build_change(part, body) for part in changes)
    try:
        if kind is Put or kind is PatchMeta:
            nest_attributes(body, NONE if kind is Put else KEPT)
        return validate(body, kind)
    except msgspec.ValidationError as error:
        field = invalid_field(error)
    # This is raised outside the `except` block, so that msgspec's error, which quotes the input, is not chained to it.
    raise Rejected(f"{field} of the {op} command is not valid" if field else f"the {op} command has the wrong keys")


def _build_change(part: Any, batch: dict[str, Any]) -> Command:
    """Build one change of a batch, with the parts of the batch's origin that it lacks. Raises Rejected."""
    if not isinstance(part, dict) or "rid" in part or "actor" in part or part.get("op") == batch["op"]:
        raise Rejected("the batch has a change that cannot be batched")
    return _build_command({key: batch[key] for key in _ORIGIN_KEYS if key in batch} | part)
