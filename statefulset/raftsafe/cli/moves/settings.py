"""Finds the settings through which a chart annotates its pods, and chooses among them. Pure.

Helm has no standard for this: `podAnnotations` is only a convention, and a template may do anything with a value. So we
put a different marker into each likely setting, render the chart, and see where the markers appear.
"""

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from raftsafe.cli.doctor.moves.objects import dig
from raftsafe.cli.doctor.moves.prediction import REPLACE, Workload
from raftsafe.cli.moves import entrypoints
from raftsafe.cli.moves.release import Release, Render
from raftsafe.cli.moves.request import Request
from raftsafe.cli.moves.values_file import Values, leaves, nested
from raftsafe.control.injector.annotations import PREFIX

_SETTING_IN_TEMPLATE: Final = re.compile(rb"\.Values\.([\w.]*[aA]nnotations)\b")

Setting = tuple[str, ...]
"""A path in the values, such as ("worker", "podAnnotations")."""


@dataclass(frozen=True)
class Reach:
    """Where a setting's annotations appear."""

    workloads: Sequence[Workload]
    """Those whose pods get them."""
    annotates_only_pods: bool
    """False for a setting such as `commonAnnotations`, which annotates other objects too."""
    is_overridden: bool
    """Whether an option such as --set-json replaces the whole setting, so that no values file can add to it."""


def annotations_in(release: Release, setting: Setting) -> dict[str, Any]:
    """Return what the user's values have in a setting."""
    return dig(release.values, *setting) or {}


def candidates(release: Release) -> list[Setting]:
    """Return each setting whose name ends in "annotations", and that can take a mapping."""
    paths = [*leaves(release.defaults, with_empty=True), *leaves(release.values, with_empty=True)]
    # A template can read a setting that has no default.
    for template in release.templates():
        for dotted_path in _SETTING_IN_TEMPLATE.findall(template):
            paths.append(tuple(dotted_path.decode().split(".")))
    # Helm's output has neither the defaults nor the templates of these, so try the conventional name.
    for subchart in release.unlisted_subcharts():
        paths.append((*subchart, "podAnnotations"))

    settings = set()
    for path in paths:
        for prefix in _prefixes(path):
            if str(prefix[-1]).lower().endswith("annotations"):
                settings.add(prefix)
    return sorted(
        setting
        for setting in settings
        if _takes_mapping(release.defaults, setting) and _takes_mapping(release.values, setting)
    )


def _prefixes(path: Setting) -> list[Setting]:
    """Return `a`, `a.b` and `a.b.c` for the path `a.b.c`."""
    return [path[:length] for length in range(1, len(path) + 1)]


def _takes_mapping(values: Values, setting: Setting) -> bool:
    """Helm merges only mappings. Ours would replace a list or a string at the setting, or on the way to it."""
    for prefix in _prefixes(setting):
        value = dig(values, *prefix)
        is_empty = value in (None, [], "")
        if not is_empty and not isinstance(value, dict):
            return False
    return True


def probe(release: Release, render: Render, settings: Sequence[Setting]) -> dict[Setting, Reach]:
    """Find each setting's reach. A setting is left out if it makes the chart fail, or render other objects."""
    markers = {setting: f"{PREFIX}probe-{number}" for number, setting in enumerate(settings)}
    blocks = {setting: {marker: "x"} for setting, marker in markers.items()}
    marked = render(nested(blocks))
    if marked is not None and marked.kinds == release.kinds:
        return _locate_markers(release, marked, markers)

    # At least one setting is at fault. Each rendering runs Helm, so try halves instead of single settings.
    if len(settings) <= 1:
        return {}
    middle = len(settings) // 2
    first_half = probe(release, render, settings[:middle])
    second_half = probe(release, render, settings[middle:])
    return first_half | second_half


def _locate_markers(release: Release, marked: Release, markers: Mapping[Setting, str]) -> dict[Setting, Reach]:
    """`marked` is the release as it is rendered with the markers. Its workloads are in the same order."""
    pairs = list(zip(release.workloads, marked.workloads, strict=True))
    occurrences = Counter(path[-1] for path in marked.fields)
    reaches = {}
    for setting, marker in markers.items():
        workloads = [workload for workload, with_markers in pairs if marker in with_markers.annotations]
        reaches[setting] = Reach(
            workloads,
            annotates_only_pods=occurrences[marker] == len(workloads),
            is_overridden=marker not in annotations_in(marked, setting),
        )
    return reaches


def choose(release: Release, reaches: Mapping[Setting, Reach], request: Request) -> list[Setting]:
    """Return the settings that are in use, and then the best others until they cover all that they can."""
    moving = {workload for workload in release.workloads if request.names_for(workload)}
    uncovered = set(moving)
    chosen = []

    # The chart may let a setting that is in use override any other, so it must be kept up to date.
    for setting, reach in reaches.items():
        is_in_use = annotations_in(release, setting).get(REPLACE) is not None
        if is_in_use and moving.intersection(reach.workloads):
            chosen.append(setting)
            uncovered.difference_update(reach.workloads)

    while True:
        useful = [setting for setting, reach in reaches.items() if uncovered.intersection(reach.workloads)]
        if not useful:
            return chosen
        best = max(useful, key=lambda setting: _score(setting, reaches[setting], uncovered, request))
        chosen.append(best)
        uncovered.difference_update(reaches[best].workloads)


def _score(setting: Setting, reach: Reach, uncovered: set[Workload], request: Request) -> tuple[int, ...]:
    """A higher score is better. Each part matters only if the earlier ones are equal."""
    images_by_container = entrypoints.images_by_container(reach.workloads, request)
    has_one_image_per_container = all(len(images) == 1 for images in images_by_container.values())
    return (
        has_one_image_per_container,  # a block holds only one entrypoint for each container name
        reach.annotates_only_pods,
        len(uncovered.intersection(reach.workloads)),  # more workloads that need the block
        -len(reach.workloads),  # fewer that do not
        -len(setting),  # a shorter path
    )
