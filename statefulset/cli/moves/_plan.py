"""Decides which annotations `safe move` adds to a release's values, by rendering the chart with markers. Pure.

A *setting* is a place in the values, such as `worker.podAnnotations`, and a *block* is the annotations for one.
"""

from __future__ import annotations

import base64
import contextlib
import json
import re
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from statefulset import output
from statefulset.cli.input import manifest_files
from statefulset.cli.moves._values_file import Values, leaves, nested
from statefulset.doctor.moves import leftovers, references
from statefulset.doctor.moves.objects import Object, dig, dig_list
from statefulset.doctor.moves.prediction import REPLACE, Workload
from statefulset.doctor.moves.startup import ENTRYPOINT
from statefulset.injector import entrypoint, pods
from statefulset.injector.annotations import INJECT, PREFIX, REFERENCED, list_items, qualified_name
from statefulset.injector.entrypoint import ANY_CONTAINER, Entrypoint
from statefulset.injector.replacement import environment

_FOR_NEW_PODS: Final = {PREFIX + "secrets": REFERENCED, PREFIX + "notify": "restart"}
_IN_TEMPLATE: Final = re.compile(rb"\.Values\.([\w.]*[aA]nnotations)\b")
Setting = tuple[str, ...]
Block = dict[str, str]


class Release:
    """The output of a dry run with `-o json`. It contains secret values, so only names and paths may be printed."""

    def __init__(self, text: str) -> None:
        self.objects = manifest_files.parse(text, "Helm's output", "")
        self.document = json.loads(text)
        self.workloads = [Workload(each) for each in self.objects if each.template_path is not None]
        self.kinds = [each.kind for each in self.objects]
        self.values: Values = self.document.get("config") or {}
        # A field's path starts with its object's position, because some names are random.
        self.fields = leaves(
            [each.body | ({"data": each.rendering.values} if each.rendering else {}) for each in self.objects]
        )

    def secret(self, name: str) -> Object | None:
        """Return the Secret of this full name, if the chart writes it."""
        secrets = (each for each in self.objects if each.kind == "Secret" and not each.is_idle_hook)
        return next((each for each in secrets if references.written_by(each) == name), None)


Render = Callable[[Values], Release | None]
"""Renders the release with these additions to its values. Returns None if Helm fails."""


@dataclass(frozen=True)
class Request:
    names: Collection[str]
    read_entrypoint: Callable[[str], Entrypoint | None]
    stated: Mapping[str, Entrypoint]
    with_applier: Collection[str] = ()

    def names_for(self, workload: Workload) -> set[str]:
        """Return the Secrets to replace in a workload. A database must start without its applier, so it keeps those."""
        kept = self.with_applier if leftovers.runs_database_image(workload.source) else ()
        return workload.referenced.intersection(self.names).difference(kept)


@dataclass
class Plan:
    result: Release
    blocks: dict[Setting, Block] = field(default_factory=dict)
    problems: list[str] = field(default_factory=list)
    unknown_images: set[str] = field(default_factory=set)
    """Those whose entrypoint is needed, and was neither read nor stated."""


@dataclass(frozen=True)
class _Reach:
    workloads: Sequence[Workload]
    annotates_only_pods: bool


def forward(release: Release, render: Render, request: Request) -> Plan:
    plan = Plan(release)
    reach = _probe(release, render, _candidates(release))
    for setting in _choose(release, reach, request):
        workloads = reach[setting].workloads
        own = dig(release.values, *setting) or {}
        of_pods = {key: text for each in workloads for key, text in each.annotations.items()}
        present = {key: str(text or "") for key, text in own.items()} if REPLACE in own else of_pods
        entrypoints = _entrypoints(plan, present.get(ENTRYPOINT, ""), workloads, request)
        plan.blocks[setting] = _block(present, workloads, request) | ({ENTRYPOINT: entrypoints} if entrypoints else {})
    for each in _try(plan, render):
        if request.names_for(each) - each.replaced and not each.source.is_test:
            plan.problems.append(f"no setting of the chart annotates the pods of {each.source.title}")
    return plan


def _candidates(release: Release) -> list[Setting]:
    """Return each setting whose name ends in "annotations", unless a mapping would replace another value there."""
    sources = dig(release.document, "chart", "values") or {}, release.values
    paths = [path for values in sources for path in leaves(values, with_empty=True)]
    for file in dig_list(release.document, "chart", "templates"):
        paths += (
            tuple(each.decode().split(".")) for each in _IN_TEMPLATE.findall(base64.b64decode(file["data"] or ""))
        )
    found = {
        path[: end + 1] for path in paths for end, key in enumerate(path) if str(key).lower().endswith("annotations")
    }

    def takes_mapping(setting: Setting) -> bool:
        present = (dig(values, *setting[: end + 1]) for values in sources for end in range(len(setting)))
        return all(isinstance(each, dict) or each in (None, [], "") for each in present)

    return sorted(filter(takes_mapping, found))


def _probe(release: Release, render: Render, settings: Sequence[Setting]) -> dict[Setting, _Reach]:
    """Find the pods that each setting annotates. If the chart fails or renders other objects, try each half."""
    markers = {setting: f"{PREFIX}probe-{number}" for number, setting in enumerate(settings)}
    marked = render(nested({setting: {marker: "x"} for setting, marker in markers.items()}))
    if marked is None or marked.kinds != release.kinds:
        half = len(settings) // 2
        return _probe(release, render, settings[:half]) | _probe(release, render, settings[half:]) if half else {}
    pairs = list(zip(release.workloads, marked.workloads, strict=True))
    counts = Counter(path[-1] for path in marked.fields)
    reached = {key: [old for old, new in pairs if marker in new.annotations] for key, marker in markers.items()}
    return {key: _Reach(workloads, counts[markers[key]] == len(workloads)) for key, workloads in reached.items()}


def _choose(release: Release, reach: Mapping[Setting, _Reach], request: Request) -> Iterator[Setting]:
    """Yield the settings that are in use, and then the best others until they cover all that they can."""
    left = wanted = set(filter(request.names_for, release.workloads))

    def preference(setting: Setting) -> tuple[int, ...]:
        workloads = reach[setting].workloads
        is_unambiguous = all(len(images) == 1 for images in _launched(workloads, request).values())
        covered = len(left.intersection(workloads))
        return is_unambiguous, reach[setting].annotates_only_pods, covered, -len(workloads), -len(setting)

    for setting in reach:
        if dig(release.values, *setting, REPLACE) is not None and wanted.intersection(reach[setting].workloads):
            left = left.difference(reach[setting].workloads)
            yield setting
    while useful := [each for each in reach if left.intersection(reach[each].workloads)]:
        yield (best := max(useful, key=preference))
        left = left.difference(reach[best].workloads)


def _block(present: Block, workloads: Sequence[Workload], request: Request) -> Block:
    """Return the annotations without the entrypoint. Pods that already use the store keep their other choices."""
    is_injected = any(each.asks for each in workloads)
    listed = present.get(REPLACE, "") if is_injected else ""
    wanted = {name.partition("/")[2] for each in workloads for name in request.names_for(each)}
    added = sorted(wanted - {item.rpartition("/")[2] for item in list_items(listed)})
    block = {INJECT: "true", REPLACE: ", ".join([*list_items(listed), *added]) if added else listed}
    return block if is_injected else block | {key: present.get(key, text) for key, text in _FOR_NEW_PODS.items()}


def _launched(workloads: Sequence[Workload], request: Request) -> dict[str, set[str]]:
    """Return the images of the containers that need an entrypoint, by the containers' names."""
    images: dict[str, set[str]] = {}
    for workload in workloads:
        replaced = {name.partition("/")[2]: name for name in request.names_for(workload) | workload.replaced}
        for container in pods.containers(workload.source.template):
            if not container.get("command") and environment.needs_launcher(container, replaced):
                images.setdefault(container["name"], set()).add(container.get("image") or "")
    return images


def _entrypoints(plan: Plan, earlier: str, workloads: Sequence[Workload], request: Request) -> str:
    """Return the annotation. It follows the images only while it has our own form, and not after the user's edit."""
    known = dict[str, Entrypoint]()
    changed = dict[str, Entrypoint]()
    with contextlib.suppress(ValueError):
        known = entrypoint.parse(earlier)
    for container, images in _launched(workloads, request).items():
        old = known.get(container) or known.get(ANY_CONTAINER)
        edited = old if earlier != _written(known) else None
        commands = {
            image: request.stated.get(image) or edited or request.read_entrypoint(image) or old for image in images
        }
        plan.unknown_images.update(image for image in images if not commands[image])
        if len(found := set(filter(None, commands.values()))) > 1:
            titles = ", ".join(each.source.title for each in workloads)
            plan.problems.append(f"{titles} share their annotations, but not the entrypoint of container {container}")
        changed.update((container, command) for command in found if command != old)
    if changed and known and earlier != _written(known) and changed.keys().isdisjoint(known):
        return f"{earlier}; {_written(changed)}"
    return _written(known | changed) if changed else earlier


def _written(commands: Mapping[str, Entrypoint]) -> str:
    texts = {name: " ".join(json.dumps(part or None) for part in commands[name]) for name in sorted(commands)}
    return "; ".join(f"{name}={text}" if name else text for name, text in texts.items())


def back(release: Release, render: Render, names: Collection[str]) -> Plan:
    """Plan the move back. No annotation is removed, because Helm keeps reused values, and can render a null."""
    plan = Plan(release)
    for setting in _candidates(release):
        own = dig(release.values, *setting) or {}
        listed = list_items(str(own.get(REPLACE) or ""))
        rest = [item for item in listed if qualified_name(item, release.document["namespace"]) not in names]
        if len(rest) < len(listed):
            uses_others = own.get(PREFIX + "secrets") != REFERENCED or own.keys() & {PREFIX + "env", PREFIX + "render"}
            plan.blocks[setting] = {REPLACE: ", ".join(rest)} if rest or uses_others else {INJECT: "false"}
    staying = [each.source.title for each in _try(plan, render) if not each.replaced.isdisjoint(names)]
    plan.problems += (f"the annotations of {title} do not come from a values file" for title in staying)
    return plan


def _try(plan: Plan, render: Render) -> Sequence[Workload]:
    """Render the plan, and return its workloads. Any other change is a problem, unless each rendering makes it."""
    before = plan.result
    after = render(nested(plan.blocks))
    if after is None or after.kinds != before.kinds:
        plan.problems.append(f"the chart fails or has other objects with {', '.join(map('.'.join, plan.blocks))}")
        return ()
    if changed := _differences(before, after):
        changed -= _differences(before, render({}) or before)
    for position in sorted({path[0] for path in changed}):
        paths = output.few(sorted(".".join(map(str, path[1:])) for path in changed if path[0] == position), 3)
        plan.problems.append(f"the annotations would also change {paths} in {before.objects[position].title}")
    plan.result = after
    return after.workloads


def _differences(one: Release, other: Release) -> set[tuple[Any, ...]]:
    """An annotation may change, as a checksum of the values does, but only ours may appear or get lost."""
    shared = one.fields.keys() & other.fields.keys()
    changed = {path for path in shared if one.fields[path] != other.fields[path] and path[-2] != "annotations"}
    return changed | {path for path in one.fields.keys() ^ other.fields.keys() if not str(path[-1]).startswith(PREFIX)}
