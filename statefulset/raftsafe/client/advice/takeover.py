"""Describes the changes that end a login while an applier takes it over, or while a team gives rotation up. Pure."""

from collections.abc import Collection, Sequence
from typing import Final

from raftsafe.model import shell
from raftsafe.model.api.answers import Secret
from raftsafe.model.attributes import NONE, Attributes
from raftsafe.terminal import output

_MAX_NAMED: Final = 10


def describe_invented(stored: Secret | None, change: Attributes, generated: Collection[str]) -> str:
    """Describe the `generated` fields that an existing secret lacks, if the write leaves it with an applier. Else "".

    An existing field keeps its value until the first rotation. A missing one gets a random value at once, which the
    applier cannot tell from the login that applications use.
    """
    if stored is None or stored.deleted or not change.over(stored.over(NONE)).applier:
        return ""
    existing = sorted({field.name for field in stored.fields} - stored.reserved)
    invented = sorted(set(generated).difference(existing))
    if not invented:
        return ""
    command = ["safe", "patch", stored.name]
    for field in invented:
        command += ["--field", field]
    add = shell.quoted(*command)
    return (
        f"{stored.name} has no field {' or '.join(invented)}, only {output.few(existing, _MAX_NAMED)}; a missing field "
        "gets a random value, which the applier takes for the current login, so it may end the real one; generate the "
        f"existing fields instead, or first add the values that are in use: {add}"
    )


def describe_lone_applier(before: Secret | None, change: Attributes, grants: Sequence[str] | None) -> str:
    """Describe what goes on after a change that revokes a secret from all but its applier. Else return "".

    `grants` are those after the change, or None if it keeps them.
    """
    if before is None or before.deleted or grants is None:
        return ""
    after = change.over(before.over(NONE))
    name = before.name
    if not after.applier:
        return ""
    is_alone = set(grants) == {after.applier}
    had_others = any(grant != after.applier for grant in before.grants)
    if not (is_alone and had_others):
        return ""
    effect = "the applier still resets the login to this secret's values, and `safe rotate` ends it"
    if after.rotate_every:
        effect = "its schedule still runs, and the next rotation ends the login wherever a copy of it is used"
    if before.applying or (before.rotation and before.rotation.step != "idle"):
        effect = "a change is in progress, which ends the old login wherever a copy of it is used"
    return (
        f"only the applier {after.applier} is granted {name}, but {effect}; to give rotation up, run "
        f"`safe patch {name} --rotate-every never`, wait until `safe get {name}` shows `step: idle`, copy the current "
        "values, and delete the applier (docs/databases.md)"
    )
