"""Reports what the API server's dry runs hold against a moved pod, but not against its twin. Pure.

A policy's message can quote anything in the pod's spec. Only values whose names suggest a credential are hidden.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Final

from raftsafe.cli.doctor.facts import Unknown
from raftsafe.cli.doctor.finding import Finding, few
from raftsafe.cli.doctor.moves import renderings
from raftsafe.cli.doctor.moves.causes import about, quoting
from raftsafe.cli.doctor.moves.objects import Object, dig_list
from raftsafe.cli.doctor.moves.prediction import Workload
from raftsafe.cli.doctor.moves.scene import Scene, Trial
from raftsafe.control.injector.admission import DENIAL, MAX_WARNING_CHARS, MORE_WARNINGS
from raftsafe.control.injector.sizing.resources import YIELDS

_MAX_QUOTED_CHARS: Final = 600
_POSITION: Final = re.compile(r"\[[0-9]+\]")
"""In the path of a field. Injection moves containers, variables and volumes."""
_SIGNS: Final = {"Namespace": "violate[s]? PodSecurity", "LimitRange": "per (Container|Pod) is|LimitRange"}
"""How the messages of the admission plugins that do not name their object are recognized."""


def judge(scene: Scene, workloads: Sequence[Workload]) -> Iterator[Finding]:
    """Report denials and warnings, and the workloads for which only the prediction speaks."""
    unproven: dict[str, list[str]] = {}
    for workload in workloads:
        if (trial := scene.trials.get(workload.source)) is None:
            continue
        if isinstance(trial, Trial):
            yield from _denial(scene, workload, trial)
            yield from _warnings(scene, workload, trial)
        if why := _why_unproven(scene, workload, trial):
            unproven.setdefault(why, []).append(workload.source.title)
    for why, titles in unproven.items():
        yield Finding("admission", "skipped", f"only predicted for {few(list(dict.fromkeys(titles)))}, because {why}")


def _why_unproven(scene: Scene, workload: Workload, trial: Trial | Unknown) -> str:
    if isinstance(trial, Unknown):
        return f"no dry run is possible: {trial.why}"
    if trial.moved.denial and trial.twin.denial:
        denial = quoted(scene, workload.source, trial.moved.denial)
        return f"the API server denies your dry run even without raftsafe: {denial}"
    if policies := scene.new_policies_for(workload.source):
        return f"a dry run does not see what the input changes in {few([_name(each) for each in policies])}"
    return ""


def _denial(scene: Scene, workload: Workload, trial: Trial) -> Iterator[Finding]:
    place = workload.source.at()
    denial = trial.moved.denial
    if denial and not trial.twin.denial:
        message = quoted(scene, workload.source, denial)
        what = f"{place}: the API server denies its pods, but not without raftsafe: {message}"
        if policy := _changed_author(scene, workload, denial):
            remedy = f"the input changes {_name(policy)}; apply that first, and check again"
            yield quoting(workload.source, "warn", what, remedy, message=_POSITION.sub("", message))
        else:
            yield quoting(workload.source, "FAIL", what, _remedy(scene, denial), message=_POSITION.sub("", message))
    elif workload.options and trial.moved.charge and not trial.moved.has_sidecar:
        what = f"{place} gets no sidecar: the API server admits its pods without calling the webhook"
        yield about(workload.source, "admission", "FAIL", what, "run `safe doctor`", cause="the webhook is not called")


def _remedy(scene: Scene, denial: str) -> str:
    if DENIAL in denial:
        return "correct the pod template"
    if "failed calling webhook" in denial:
        return "run `safe doctor`, and check again"
    image = f", whose image is {scene.injector.image}" if scene.injector.image else ""
    return f"have the policy allow raftsafe's sidecar{image}"


def _warnings(scene: Scene, workload: Workload, trial: Trial) -> Iterator[Finding]:
    shared = {_POSITION.sub("", each) for each in trial.twin.warnings}
    for warning in trial.moved.warnings:
        if warning.startswith(YIELDS):  # the old pods still use the quota, so it is counted separately
            continue
        # A denial ends admission, so a denied twin has not met every policy.
        may_be_shared = bool(trial.twin.denial) and "raftsafe" not in warning
        if may_be_shared or _POSITION.sub("", warning) in shared or _is_predicted(workload, warning):
            continue
        if not _changed_author(scene, workload, warning):
            what = f"{workload.source.at()}: the API server warns of its pods, but not without raftsafe"
            message = quoted(scene, workload.source, warning)
            yield quoting(workload.source, "warn", f"{what}: {message}", message=_POSITION.sub("", message))


def _is_predicted(workload: Workload, warning: str) -> bool:
    """Return whether the prediction has this warning of the webhook, which shortens each and counts the last ones."""
    if warning.endswith(MORE_WARNINGS):
        return bool(workload.warnings)
    return any(_one_line(each[:MAX_WARNING_CHARS]) == _one_line(warning) for each in workload.warnings)


def _changed_author(scene: Scene, workload: Workload, message: str) -> Object | None:
    """Return the policy that a message comes from, if the input changes it."""
    for policy in scene.new_policies_for(workload.source):
        hooks = dig_list(policy.body, "webhooks")
        names = [policy.name, *(hook.get("name") for hook in hooks if isinstance(hook, dict))]
        words = "|".join(rf"(?<![\w.-]){re.escape(str(name))}(?![\w-])" for name in names)
        if re.search(_SIGNS.get(policy.kind, words), message):
            return policy
    return None


def _name(policy: Object) -> str:
    return f"{policy.kind} {policy.name}"


def quoted(scene: Scene, source: Object, message: str) -> str:
    """Make a policy's message fit to print. It can quote anything in the pod, such as a password in a variable."""
    line = _one_line(renderings.without_values(scene, source, message)).replace("`", "'")
    # Backticks set it off from our own words, and keep it on one line, where it can be searched for.
    return f"`{line[:_MAX_QUOTED_CHARS]}{'...' if len(line) > _MAX_QUOTED_CHARS else ''}`"


def _one_line(text: str) -> str:
    return " ".join("".join(char if char.isprintable() else " " for char in text).split())
