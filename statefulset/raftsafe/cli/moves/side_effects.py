"""Finds what a plan would change in a release, other than our annotations. Pure.

A template can use a setting for anything. For example, it may drop its default annotations once the setting has any.
"""

from raftsafe.cli.moves.release import Release, Render
from raftsafe.cli.moves.values_file import LeafPath
from raftsafe.control.injector.annotations import PREFIX
from raftsafe.terminal import output


def describe(before: Release, after: Release, render: Render) -> list[str]:
    """Return a problem for each object that changes. It names fields, and never their values."""
    changed = _changed_fields(before, after)
    if changed:
        # Functions such as `randAlphaNum` and `now` change a field in every rendering, also without the plan.
        before_again = render({}) or before
        changed -= _changed_fields(before, before_again)

    fields_by_position: dict[int, list[str]] = {}
    for position, *keys in changed:
        dotted_path = ".".join(map(str, keys))
        fields_by_position.setdefault(position, []).append(dotted_path)

    problems = []
    for position, fields in sorted(fields_by_position.items()):
        examples = output.few(sorted(fields), 3)
        problems.append(f"the annotations would also change {examples} in {before.objects[position].title}")
    return problems


def _changed_fields(before: Release, after: Release) -> set[LeafPath]:
    changed = set()
    for path in before.fields_that_differ(after):
        # Any annotation's text may change, because charts restart their pods by annotating them with a checksum.
        is_in_both = path in before.fields and path in after.fields
        may_be_checksum = is_in_both and path[-2] == "annotations"
        if not may_be_checksum and not is_our_annotation(path):
            changed.add(path)
    return changed


def is_our_annotation(path: LeafPath) -> bool:
    return str(path[-1]).startswith(PREFIX)
