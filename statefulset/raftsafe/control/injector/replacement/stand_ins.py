"""Keeps the place of each replaced entry of `env` and `envFrom` while other webhooks change the pod. Pure.

A *stand-in* takes the entry's place, and gives the application nothing. A webhook that adds a default for a missing
variable therefore finds the name, and one that moves or copies the stand-in does the same to the reference.

A stand-in is an optional reference to the CA's ConfigMap, which the kubelet watches for the pod anyway. In `env`, it
names a key that does not exist; a literal would hide the image's value if the secret lacks an optional key. In
`envFrom`, it has a prefix whose variables the launcher removes.

A source's *anchor* says where its entry belongs if another webhook has removed its stand-in.
"""

import hashlib
import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from raftsafe.model.kube.documents import MutableDocument
from raftsafe.sidecar.settings.replacement import VariableSource

_CONFIG_MAP: Final = {"name": "raftsafe-ca", "optional": True}


class _Anchor(NamedTuple):
    """A place "before" or "after" the entry with one of the `labels`. A source stores it as text."""

    side: str
    label: str

    @classmethod
    def of(cls, source: VariableSource) -> _Anchor:
        side, _, label = source.anchor.partition(" ")
        return cls(side, label)

    def __str__(self) -> str:
        return f"{self.side} {self.label}"

    def precedes(self, name: str) -> bool:
        """Return whether this is the place before an entry with that name."""
        return self.side == "before" and self.label.rpartition(" ")[0] == name


def _tag(source: VariableSource) -> str:
    """Identify what a source refers to, in any container and namespace. The tag starts like a marker."""
    reference = f"{source.secret.partition('/')[2]} {source.key} {source.optional} {source.name}"
    return f"RAFTSAFE_KEEP_PLACE_{hashlib.sha256(reference.encode()).hexdigest()[:12]}_"


def tag_of(entry: MutableDocument) -> str:
    """Return the part of an entry in which a stand-in has its tag."""
    return entry.get("prefix") or ((entry.get("valueFrom") or {}).get("configMapKeyRef") or {}).get("key") or ""


def by_tag(sources: Iterable[VariableSource]) -> dict[str, VariableSource]:
    return {_tag(source): source for source in sources if source.secret}


def stand_in(source: VariableSource) -> MutableDocument:
    if source.key:
        return {"name": source.name, "valueFrom": {"configMapKeyRef": {**_CONFIG_MAP, "key": _tag(source)}}}
    return {"prefix": _tag(source), "configMapRef": dict(_CONFIG_MAP)}


def labels(entries: Sequence[MutableDocument]) -> list[str]:
    """Identify each entry by its name, and by how many earlier ones have that name."""
    found: list[str] = []
    seen: dict[str, int] = {}
    for entry in entries:
        name = (entry.get("configMapRef") or entry.get("secretRef") or entry).get("name", "")
        seen[name] = earlier = seen.get(name, -1) + 1
        found.append(f"{name} {earlier}")
    return found


def anchor(kept_labels: Sequence[str], preceding: int) -> str:
    """Return the anchor of a reference that follows this many of the labelled entries."""
    if preceding < len(kept_labels):
        return str(_Anchor("before", kept_labels[preceding]))
    return str(_Anchor("after", kept_labels[-1])) if kept_labels else ""


def restore(
    entries: Sequence[MutableDocument],
    own: Sequence[VariableSource],
    known: Mapping[str, VariableSource],
    first_position: int,
) -> list[MutableDocument]:
    """Return a list with its references again. `own` were replaced in this list, and `known` anywhere in the pod."""
    present = {known[tag_of(entry)] for entry in entries if tag_of(entry) in known}
    whole_secrets = {json.dumps(_reference(source), sort_keys=True) for source in present if not source.key}
    # A webhook that adds a whole Secret unless the container has it does not recognize the stand-in.
    entries = [
        entry for entry in entries if "secretRef" not in entry or json.dumps(entry, sort_keys=True) not in whole_secrets
    ]
    if lost := [source for source in own if known[_tag(source)] not in present]:
        entries = _insert_at_anchors(entries, lost, first_position)
    return [_resolve(entry, known[tag_of(entry)]) if tag_of(entry) in known else entry for entry in entries]


def _resolve(entry: MutableDocument, source: VariableSource) -> MutableDocument:
    return _reference(source._replace(name=entry["name"]) if source.key else source)


def _insert_at_anchors(
    kept: Sequence[MutableDocument], lost: Sequence[VariableSource], first_position: int
) -> list[MutableDocument]:
    """Return the list with each source's entry beside its anchor. Other webhooks may have shifted the positions."""
    anchored: dict[_Anchor, list[MutableDocument]] = {}
    for source in lost:
        anchored.setdefault(_Anchor.of(source), []).append(_reference(source))
    entries: list[MutableDocument] = []
    for label, entry in zip(labels(kept), kept, strict=True):
        entries += (*anchored.get(_Anchor("before", label), ()), entry, *anchored.get(_Anchor("after", label), ()))
    anchors = {_Anchor(side, label) for label in labels(kept) for side in ("before", "after")}
    for source in (source for source in lost if _Anchor.of(source) not in anchors):
        is_removed_by_name = source.key and _Anchor.of(source).precedes(source.name)
        if not is_removed_by_name:
            entries.insert(source.position - first_position, _reference(source))
    return entries


def _reference(source: VariableSource) -> MutableDocument:
    """Return the entry that a source was made from, without the fields that have their default."""
    reference = {"name": source.secret.partition("/")[2], **({"optional": True} if source.optional else {})}
    if source.key:
        return {"name": source.name, "valueFrom": {"secretKeyRef": {**reference, "key": source.key}}}
    return {"secretRef": reference, **({"prefix": source.name} if source.name else {})}
