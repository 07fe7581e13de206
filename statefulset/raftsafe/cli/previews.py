"""Works out what `safe apply` would change in each secret, with a few requests for a whole file.

The store's dry run gives each secret's result, and the metadata shows which fields and grants differ. The store
compares values of the same size, if the user may read them. No value is revealed.
"""

import dataclasses
import enum
from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from raftsafe.cli import batches
from raftsafe.client import attributes
from raftsafe.client.decoding import to_json
from raftsafe.client.errors import Tolerating
from raftsafe.model import durations
from raftsafe.model.api import routes
from raftsafe.model.api.answers import Secret
from raftsafe.model.api.answers_changes import AppliedSecret
from raftsafe.model.api.requests import Declared
from raftsafe.model.attributes import NONE, RECIPE, WINDOW_KEPT, Attributes

if TYPE_CHECKING:
    from raftsafe.client.http import Client

PERHAPS_UPDATED: Final = "perhaps updated"


class FieldChange(enum.StrEnum):
    """What an apply would do to one field, in the order in which a preview lists them."""

    NEW = "new"
    CHANGED = "changed"
    GONE = "gone"
    PERHAPS_CHANGED = "perhaps changed"
    """The value has the same length as the stored one, which the user may not read."""
    SAME = "the same"


@dataclasses.dataclass(frozen=True)
class SecretPreview:
    """The preview of one secret. The field names are keys of `safe apply --dry-run --json`."""

    name: str
    result: str
    """The result that a real apply would report."""
    fields: Mapping[str, FieldChange]
    given: Sequence[str] = ()
    """The grants that would be added."""
    taken: Sequence[str] = ()
    """The grants that would be removed."""
    window: bool = False
    """The validity window would change."""
    rotation: Sequence[str] = ()
    """Descriptions of the changes to the rotation settings and the applier."""
    predicted: AppliedSecret | None = None
    """The entry from the store's dry run, if the store knows the result."""

    def as_json(self) -> dict[str, Any]:
        """Return the store's entry merged with this preview. `rotation` is omitted if it is empty."""
        own = {key: value for key, value in vars(self).items() if key != "predicted" and (value or key != "rotation")}
        return (to_json(self.predicted) if self.predicted else {}) | own


def build(
    client: Client,
    declared: Sequence[Declared],
    predicted: Sequence[AppliedSecret] | None,
    known: Mapping[str, Secret | None],
) -> list[SecretPreview]:
    """Return the preview of each secret, with the store's prediction if there is one. Raises ClientError.

    `known` has the stored secrets that have been read already, with None for a new one.
    """
    predictions = {each.name: each for each in predicted or ()}
    unclear = [secret for secret in declared if not _says_all(predictions.get(secret.name))]
    stored = dict(known)
    # A user may have permission to write but not to read. Without a prediction, nothing would be left to show.
    tolerated = ("forbidden",) if predictions else ()
    for secret in unclear:
        if secret.name not in stored:
            with Tolerating(*tolerated):
                stored[secret.name] = _read_optional(client, secret.name)
    # A different size proves a change, so only values of the stored size are compared.
    alike = {secret.name: fields for secret in unclear if (fields := _of_same_size(secret, stored.get(secret.name)))}
    same = batches.same_fields(client, alike)
    compared = {
        secret.name: _preview_by_comparison(secret, stored[secret.name], same.get(secret.name))
        for secret in unclear
        if secret.name in stored
    }
    if predicted is None:
        return list(compared.values())
    return [_with_prediction(secret, predictions[secret.name], compared.get(secret.name)) for secret in declared]


def _says_all(prediction: AppliedSecret | None) -> bool:
    """Return whether a secret is unchanged or new, as most of a large file are."""
    if prediction is None:
        return False
    return prediction.result == "unchanged" or (prediction.result, prediction.version) == ("created", 1)


def _read_optional(client: Client, name: str) -> Secret | None:
    with Tolerating("not_found"):
        return client.get(routes.GET_SECRET, name).data
    return None


def _sizes(stored: Secret | None) -> dict[str, int]:
    return {} if stored is None or stored.deleted else {field.name: field.size for field in stored.fields}


def _of_same_size(secret: Declared, stored: Secret | None) -> dict[str, bytes]:
    sizes = _sizes(stored)
    return {field: value for field, value in secret.fields.items() if sizes.get(field) == len(value)}


def _with_prediction(secret: Declared, prediction: AppliedSecret, compared: SecretPreview | None) -> SecretPreview:
    """Give the preview of one secret the store's result.

    The store predicts `unknown` if a stored value has the same size and the user may not read it.
    """
    fields = (*secret.fields, *secret.patterns)
    if prediction.result == "unchanged":
        entry = SecretPreview(secret.name, "", dict.fromkeys(fields, FieldChange.SAME))
    elif _says_all(prediction):
        entry = SecretPreview(secret.name, "", dict.fromkeys(fields, FieldChange.NEW), sorted(secret.grants or ()))
    else:
        entry = compared or SecretPreview(secret.name, "", {})
    if prediction.result == "unknown":
        return dataclasses.replace(entry, result=PERHAPS_UPDATED)
    return dataclasses.replace(entry, result=prediction.result, predicted=prediction)


def _preview_by_comparison(secret: Declared, stored: Secret | None, same: Collection[str] | None) -> SecretPreview:
    """Preview one secret. `same` are the fields with the stored value, or None if the values were not compared."""
    exists = stored is not None and not stored.deleted
    stored_sizes = _sizes(stored)
    fields = _compare_fields(secret.fields, stored_sizes, same)
    # A generated field, and its .next and .previous fields (`companions`), keep any value that they already have.
    fields |= {
        field: FieldChange.SAME if field in stored_sizes else FieldChange.NEW
        for field in (*secret.patterns, *secret.companions)
    }
    old_grants = set(stored.grants) if stored is not None else set()
    new_grants = old_grants if secret.grants is None else set(secret.grants)
    # `a.over(b)` is the attributes `b` with the change `a` applied, and NONE has no attribute set. An apply replaces
    # the rotation settings (RECIPE), and keeps the other attributes that it omits (WINDOW_KEPT).
    old_attributes = NONE if stored is None else stored.over(NONE)
    # A duration of equal length keeps its stored spelling, so that 720h is no change of 30d.
    declared_change = durations.spelled_like(secret.over(WINDOW_KEPT), old_attributes)
    new_attributes = old_attributes if stored is None else declared_change.over(old_attributes)
    settings_change = Attributes(
        **{
            name: getattr(new_attributes, name)
            for name in (*RECIPE, "applier", "always_canary")
            if getattr(new_attributes, name) != getattr(old_attributes, name)
        }
    )
    result = (
        _predict_result(
            set(fields.values()), metadata_changes=old_grants != new_grants or new_attributes != old_attributes
        )
        if exists
        else "created"
    )
    return SecretPreview(
        secret.name,
        result,
        fields,
        sorted(new_grants - old_grants),
        sorted(old_grants - new_grants),
        window=new_attributes.window != old_attributes.window,
        rotation=attributes.changes(settings_change),
    )


def _predict_result(field_changes: set[FieldChange], *, metadata_changes: bool) -> str:
    """Return the result for an existing secret. A change of only its grants or attributes creates no version."""
    if field_changes & {FieldChange.NEW, FieldChange.CHANGED, FieldChange.GONE}:
        return "updated"
    if FieldChange.PERHAPS_CHANGED in field_changes:
        return PERHAPS_UPDATED
    return "changed" if metadata_changes else "unchanged"


def _compare_fields(
    declared: Mapping[str, bytes], sizes: Mapping[str, int], same: Collection[str] | None
) -> dict[str, FieldChange]:
    """Return how each field would change from the stored ones, which have `sizes`, to the declared values."""
    changes = {}
    for field, value in declared.items():
        if field not in sizes:
            changes[field] = FieldChange.NEW
        elif sizes[field] != len(value):
            changes[field] = FieldChange.CHANGED
        elif same is None:
            changes[field] = FieldChange.PERHAPS_CHANGED
        else:
            changes[field] = FieldChange.SAME if field in same else FieldChange.CHANGED
    return changes | {field: FieldChange.GONE for field in sizes if field not in declared}


def describe(entry: SecretPreview) -> str:
    """Summarize a preview for the table, for example `password changed; user the same`."""
    parts = []
    for kind in FieldChange:
        if fields := [field for field, change in entry.fields.items() if change == kind]:
            parts.append(f"{', '.join(fields)} {kind}")
    parts += [f"granted to {', '.join(entry.given)}"] if entry.given else []
    parts += [f"revoked from {', '.join(entry.taken)}"] if entry.taken else []
    parts += ["validity window changed"] if entry.window else []
    return "; ".join((*parts, *entry.rotation))
