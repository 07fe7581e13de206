"""Refuses a write that makes an applier lock applications out. Pure.

A secret that has such settings already is not judged again, so its other writes succeed.
"""

from raftsafe.model import shell, suspicious
from raftsafe.model.attributes import NONE, Attributes
from raftsafe.node.store.records import Record


def check(name: str, record: Record | None, change: Attributes) -> None:
    """Raise Rejected unless the secret may get this `change` of its attributes."""
    before = NONE if record is None else record.attributes
    after = change.over(before)
    if not after.applier:
        return
    if not after.overlap and (before.overlap or not before.applier):
        cause = "without an overlap, its applier would end a login that applications still use"
        remedy = "give the secret generated fields and an overlap, as with --generate FIELD=PATTERN --overlap DURATION"
        raise suspicious.refusal(name, cause, remedy)
    if record is None or record.deleted:
        return
    # An existing field keeps its value until the first rotation, but a missing one gets a random value at once.
    existing = {field for version in (record, record.settled()) for field, _ in version.fields} - before.reserved
    if invented := sorted(after.patterns.keys() - existing):
        cause = f"it has no field {invented[0]}, so its applier would take a random value for the login that is in use"
        add = f"safe patch {shell.names(name)} --field {invented[0]}"
        remedy = f"generate its fields ({', '.join(sorted(existing))}), or first add the value in use with `{add}`"
        raise suspicious.refusal(name, cause, remedy)
