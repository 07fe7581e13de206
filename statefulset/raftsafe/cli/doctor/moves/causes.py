"""Builds the findings about one object, so that those with one cause can be reported together. Pure."""

import re
from dataclasses import replace

from raftsafe.cli.doctor.finding import Finding, Level
from raftsafe.cli.doctor.moves.objects import Object
from raftsafe.control.injector import pods


def about(source: Object, check: str, level: Level, what: str, remedy: str = "", *, cause: str) -> Finding:
    """Return a finding. `cause` is the same for all objects that have this problem.

    A hook that is not run now cannot fail this deployment, but may fail a later rollback or uninstallation.
    """
    if source.is_idle_hook and level == "FAIL":
        level = "warn"
        what = f"{what}; this hook does not run now, but on {', '.join(sorted(source.hooks))}"
        cause += ", in a hook that does not run"
    return Finding(check, level, what, remedy, cause=cause, label=source.title)


def quoting(source: Object, level: Level, what: str, remedy: str = "", *, message: str) -> Finding:
    """Return a finding of `admission` whose cause is a message, apart from the names of the workload's own parts."""
    containers = list(pods.containers(source.template))
    names = {str(each[key]) for each in containers for key in ("name", "image") if each.get(key)}
    pod_name = rf"{re.escape(source.name)}(?:-[a-z0-9]+){{0,2}}"
    words = "|".join([*map(re.escape, sorted(names, key=len, reverse=True)), pod_name])
    own = re.compile(rf"(?<![\w./:-])(?:{words})(?![\w/-]|[.:]\w)")
    finding = about(source, "admission", level, what, remedy, cause=own.sub("NAME", message))
    named = [each for each in dict.fromkeys(own.findall(message)) if each in names and each != source.name]
    return replace(finding, label=f"{source.title} ({', '.join(named)})") if named else finding
