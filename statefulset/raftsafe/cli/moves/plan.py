"""Decides which annotations `safe move` adds to a release's values, and renders the chart to verify them. Pure."""

import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from raftsafe.cli.doctor.moves.prediction import REPLACE, Workload
from raftsafe.cli.doctor.moves.startup import ENTRYPOINT
from raftsafe.cli.moves import entrypoints as entrypoint_choice
from raftsafe.cli.moves import settings as chart_settings
from raftsafe.cli.moves import side_effects
from raftsafe.cli.moves.release import Release, Render
from raftsafe.cli.moves.request import Request, without_namespace
from raftsafe.cli.moves.settings import Reach, Setting
from raftsafe.cli.moves.values_file import nested
from raftsafe.control.injector import restarters
from raftsafe.control.injector.annotations import INJECT, PREFIX, REFERENCED, qualified_name
from raftsafe.model.kube.pods import as_not_replaced, list_items, listed_for_replacement, name_and_stamp, names_any

_SECRETS: Final = PREFIX + "secrets"
_NOTIFY: Final = PREFIX + "notify"
_ENV: Final = PREFIX + "env"
_RENDER: Final = PREFIX + "render"

Block = dict[str, str]
"""The annotations to write to one setting."""


@dataclass(frozen=True)
class Plan:
    """It may be carried out only if it has neither problems nor unknown images."""

    result: Release
    """The release with the blocks, or without them if the chart rejects them."""
    blocks: Mapping[Setting, Block]
    problems: Sequence[str]
    unknown_images: set[str] = field(default_factory=set)
    """Those whose entrypoint is needed, and was neither read nor stated."""
    is_rejected: bool = False
    """Whether the chart fails with the blocks, or renders other objects."""


def forward(release: Release, render: Render, request: Request) -> Plan:
    """Plan the move to the store."""
    candidates = chart_settings.candidates(release)
    reaches = chart_settings.probe(release, render, candidates)

    blocks = {}
    problems: list[str] = []
    unknown_images: set[str] = set()
    for setting in chart_settings.choose(release, reaches, request):
        workloads = reaches[setting].workloads
        current = _current_annotations(release, setting, workloads)
        blocks[setting] = _forward_block(current, workloads, request)
        problems += _describe_unlisted(workloads)

        entrypoints = entrypoint_choice.decide(current.get(ENTRYPOINT, ""), workloads, request)
        if entrypoints.annotation:
            blocks[setting][ENTRYPOINT] = entrypoints.annotation
        problems += entrypoints.problems
        unknown_images |= entrypoints.unknown_images

    result = _render_with(blocks, release, render)
    if result is None:
        problems.append(_describe_quoting(blocks, reaches, release, render) or _describe_rejection(blocks))
        return Plan(release, blocks, problems, unknown_images, is_rejected=True)

    problems += side_effects.describe(release, result, render)
    problems += _describe_unreached(result, reaches, request)
    return Plan(result, blocks, problems, unknown_images)


def _describe_unlisted(workloads: Sequence[Workload]) -> list[str]:
    """Return a problem for each workload that would lose its files, because it names no secret so far."""
    return [
        f"the pods of {each.source.title} would get only the moved Secrets; list their other secrets in {_SECRETS}"
        for each in workloads
        if each.asks and REPLACE not in each.annotations and not names_any(each.annotations)
    ]


def _describe_unreached(result: Release, reaches: Mapping[Setting, Reach], request: Request) -> list[str]:
    """Return a problem if any workload would still read one of the Secrets from Kubernetes."""
    titles = []
    for workload in result.workloads:
        not_replaced = request.names_for(workload) - workload.replaced
        # Only `helm test` runs a test's pod, so it does not hold up the move.
        if not_replaced and not workload.source.is_test:
            titles.append(workload.source.title)
    if not titles:
        return []

    pods = f"the pods of {', '.join(titles)}"
    overridden = describe_settings([setting for setting, reach in reaches.items() if reach.is_overridden])
    if overridden:
        cause = f"--set-json or --set replaces all of {overridden}, so the annotations do not reach {pods}"
        return [f"{cause}; set {overridden} in a values file instead"]
    subchart = min(result.unlisted_subcharts(), default=())
    example = _as_line((*subchart, "COMPONENT", "podAnnotations"), {})
    return [f"no setting was found that annotates {pods}; if there is one, add it to your values, as in `{example}`"]


def _describe_quoting(
    blocks: Mapping[Setting, Block], reaches: Mapping[Setting, Reach], release: Release, render: Render
) -> str:
    """Return a problem if the chart rejects only the entrypoints, as one does that writes `"{{ $value }}"`."""
    without_entrypoints = {}
    lines = []
    for setting, block in blocks.items():
        without_entrypoints[setting] = {key: text for key, text in block.items() if key != ENTRYPOINT}
        if ENTRYPOINT in block:
            plain = entrypoint_choice.as_plain_commands(block[ENTRYPOINT], reaches[setting].workloads)
            lines.append(f"`{_as_line(setting, {ENTRYPOINT: plain})}`")
    if not lines or _render_with(without_entrypoints, release, render) is None:
        return ""
    cause = "the chart does not escape the quotes in the entrypoint's annotation"
    return f"{cause}; use `quote` in its template, or add {' and '.join(lines)} to your values"


def _as_line(setting: Setting, block: Block) -> str:
    """Return a line of YAML that sets a setting."""
    text = json.dumps(block)
    for key in reversed(setting[1:]):
        text = f"{{{key}: {text}}}"
    return f"{setting[0]}: {text}"


def _current_annotations(release: Release, setting: Setting, workloads: Sequence[Workload]) -> dict[str, str]:
    """Return what a block builds on: the setting's annotations after an earlier move, and otherwise the pods'."""
    in_setting = chart_settings.annotations_in(release, setting)
    if REPLACE in in_setting:
        return {key: str(value or "") for key, value in in_setting.items()}
    on_pods: dict[str, str] = {}
    for workload in workloads:
        on_pods.update(workload.annotations)
    return on_pods


def _forward_block(current: Mapping[str, str], workloads: Sequence[Workload], request: Request) -> Block:
    """Return the block without its entrypoint."""
    names = {without_namespace(name) for workload in workloads for name in request.names_for(workload)}
    has_sidecar = any(workload.asks for workload in workloads)
    if has_sidecar:
        # These pods already use the store, and a new default would change how they are notified.
        block = {INJECT: "true", REPLACE: _list_with(current.get(REPLACE, ""), names)}
        if not current.get(_NOTIFY) and any(_would_miss_restart(workload, block) for workload in workloads):
            block[_NOTIFY] = "restart"
        return block
    return {
        INJECT: "true",
        # A move back leaves its list behind. It is ignored here, or all of its Secrets would move again.
        REPLACE: ", ".join(sorted(names)),
        _NOTIFY: current.get(_NOTIFY, "restart"),
    }


def _would_miss_restart(workload: Workload, block: Block) -> bool:
    """Return whether Reloader or Wave restarts the workload for a Secret that the block replaces."""
    source = workload.source
    pod = {"metadata": {"annotations": {**workload.annotations, **block}}, "spec": source.template["spec"]}
    return bool(restarters.mistake(source.kind, source.annotations, pod))


def _list_with(text: str, names: set[str]) -> str:
    """Return a list of Secrets with these names too."""
    listed = list_items(text)
    missing = names - {without_namespace(item) for item in listed_for_replacement(text)}
    if not missing:
        return text  # even a change of spacing in a pod template starts a rollout
    others = [item for item in listed if without_namespace(name_and_stamp(item)[0]) not in missing]
    return ", ".join([*others, *sorted(missing)])


def back(release: Release, render: Render, stamps: Mapping[str, str]) -> Plan:
    """Plan the move back to Kubernetes Secrets. `stamps` has the stamp of each one's values, by its full name."""
    blocks = {}
    for setting in chart_settings.candidates(release):
        current = chart_settings.annotations_in(release, setting)
        listed = list_items(str(current.get(REPLACE) or ""))
        leaving = {}
        for item in listed:
            name, _ = name_and_stamp(item)  # an earlier run may have written an older stamp
            if stamp := stamps.get(qualified_name(name, release.namespace)):
                leaving[item] = as_not_replaced(name, stamp)
        if leaving:
            blocks[setting] = _back_block(current, [leaving.get(item, item) for item in listed])

    result = _render_with(blocks, release, render)
    if result is None:
        return Plan(release, blocks, [_describe_rejection(blocks)], is_rejected=True)

    problems = side_effects.describe(release, result, render)
    for workload in result.workloads:
        if workload.replaced.intersection(stamps):
            problems.append(f"the annotations of {workload.source.title} do not come from a values file")
    return Plan(result, blocks, problems)


def _back_block(current: Mapping[str, Any], items: Sequence[str]) -> Block:
    """Return the block with these items in `replace-secrets`. The webhook requires a stamp for each that goes back.

    It overrides annotations, and removes none: with --reuse-values, Helm keeps a value that the file omits, and a null
    can end up in the rendered manifest.
    """
    may_use_other_secrets = (current.get(_SECRETS) or REFERENCED) != REFERENCED or _ENV in current or _RENDER in current
    text = ", ".join(items)
    if listed_for_replacement(text) or may_use_other_secrets:
        return {REPLACE: text}
    return {INJECT: "false", REPLACE: text}


def _render_with(blocks: Mapping[Setting, Block], release: Release, render: Render) -> Release | None:
    """Return None if the chart rejects the blocks: it fails, or renders other objects than the release has."""
    result = render(nested(blocks))
    if result is None or result.kinds != release.kinds:
        return None
    return result


def _describe_rejection(blocks: Mapping[Setting, Block]) -> str:
    return f"the chart fails or has other objects with {describe_settings(blocks)}"


def describe_settings(settings: Collection[Setting]) -> str:
    """Return a text such as "podAnnotations, worker.podAnnotations"."""
    return ", ".join(".".join(setting) for setting in settings)
