"""Provides secrets as environment variables (`raftsafe.io/env`). Pure.

A container's command is prefixed with a program that reads the variables from the sidecar's files and then executes the
command. No value is therefore in the pod's spec, which the API server, the kubelet and the runtime store.

A *rule* says which variables a container gets. The annotation may have one for each named container, and one for all
containers. The *targets* are the containers that get the files.

If several items set one variable, the first in this order wins: a single field, a whole secret, a wildcard, and a
wildcard from another namespace. Between two wildcards of the same kind, the later one wins. Each overrides a variable
of the container's spec. A wildcard from another namespace skips names that are well known to be dangerous.

A container reads the values at each start. It cannot start if a value is not text, or exceeds Linux's limit of 128 KiB.
"""

import re
from collections.abc import Iterator
from typing import Final

from raftsafe.control.injector import commands, pods, tools
from raftsafe.control.injector.annotations import PREFIX, REPLACE_SECRETS, Options, PodDenied
from raftsafe.control.injector.pods import Container, Pod
from raftsafe.control.injector.prefixes import Prefixes
from raftsafe.control.injector.replacement import environment
from raftsafe.sidecar.settings import render_rules
from raftsafe.sidecar.settings.render_rules import RenderRule

_NAME: Final = re.compile(r"[A-Z_][A-Z0-9_]*")
"""Matches the variable names that a field can get. A reference such as `$(date)` is meant for a shell."""
_SERVICE_VARIABLE: Final = re.compile(r".+_SERVICE_(HOST|PORT(_.+)?)|.+_PORT_[0-9]+_(TCP|UDP|SCTP)(_.+)?")
"""Variables that the kubelet adds itself."""
_SHELL_REFERENCE: Final = re.compile(r"\$\{?([A-Za-z_][A-Za-z0-9_]*)")
_ASSIGNMENT: Final = re.compile(r"\b(\w++)=(?![\"']?\$\{?\1\b)")
"""Matches where a script sets a variable, unless to its own value."""
_MAX_SUGGESTED_CONTAINERS: Final = 16


class ContainerRules:
    """Says which rule applies to each container of a pod. The pod and the annotation are read only once."""

    def __init__(self, pod: Pod, options: Options) -> None:
        self.by_container = _rules(options)
        self.is_injected = pods.sidecar(pod) is not None
        self._entrypoints = options.entrypoint
        self._applications = {container["name"] for container in pods.applications(pod)}

    def of(self, container: Container) -> RenderRule | None:
        """Return the container's own rule, or else the rule for every container, which excludes a service mesh's."""
        is_application = container["name"] in self._applications
        shared = self.by_container.get(render_rules.ALL_CONTAINERS) if is_application else None
        return self.by_container.get(container["name"], shared)

    def wraps(self, container: Container) -> bool:
        """Return whether the container has a rule that was meant for it.

        One without a command that was added after injection comes from another webhook or from `kubectl debug
        --copy-to`. Unless an annotation names it, the rule for every container was not meant for it.
        """
        is_named = container["name"] in self.by_container or container["name"] in self._entrypoints
        is_added_later = self.is_injected and not container.get("command") and not is_named
        return self.of(container) is not None and not is_added_later


def check(pod: Pod, options: Options) -> None:
    """Raise PodDenied if `env` names an unknown container, or one that has no command or cannot read the files."""
    rules = ContainerRules(pod, options)
    targets = pods.targets(pod, options.containers)
    missing = sorted(rules.by_container.keys() - {render_rules.ALL_CONTAINERS} - {target["name"] for target in targets})
    if missing and not options.is_for_chart:
        raise PodDenied(
            f"annotation {PREFIX}env: this pod has no container {', '.join(missing)} that receives the files; "
            f"{render_rules.NAMING_HINT}"
        )
    launched = list(filter(rules.wraps, targets))
    sidecar_user = pods.sidecar_user(pod, options)
    commands.check_unnamed_entrypoint(launched, options)
    for container in launched:
        if not rules.is_injected:
            _check_readable(pod, options, container, sidecar_user)
        if commands.has_command(container, options):
            continue
        text = commands.missing_command(container, "env")
        if container["name"] not in rules.by_container:
            with_command = [target["name"] for target in targets if target.get("command")] or ["NAME"]
            items = (item.strip() for item in re.split(r"[,;\n]", options.environment["SAFE_ENV"]))
            listed = ",".join(filter(None, items))
            suggestion = "; ".join(f"{name}={listed}" for name in with_command[:_MAX_SUGGESTED_CONTAINERS])
            text += f". If it needs no variables, name the containers that do: {PREFIX}env: {suggestion}"
        raise PodDenied(text)


def _check_readable(pod: Pod, options: Options, container: Container, sidecar_user: int) -> None:
    """Raise PodDenied if the container's user cannot read the file with its variables."""
    user = pods.user(pod, container)
    # 0o044 lets the group or other users read. Root and the sidecar's user can always read, and None is an unknown
    # user.
    if user not in (None, 0, sidecar_user) and not options.file_mode & 0o044:
        raise PodDenied(
            f"annotation {PREFIX}env: container {container['name']} runs as user {user} and cannot read its "
            f"variables: {PREFIX}file-mode allows only user {sidecar_user} to read them; use mode 0440 with an "
            f"fsGroup, or set {PREFIX}user"
        )


def warnings(pod: Pod, options: Options) -> Iterator[str]:
    """Yield a warning wherever a container seems to expect a variable or a capability that it does not get."""
    rules = ContainerRules(pod, options)
    yield from _capability_warnings(pod, options, rules)
    named = {rule.path: _named_variables(rule) for rule in rules.by_container.values()}
    for container in pods.targets(pod, options.containers):
        if (rule := rules.of(container)) is None or not commands.has_command(container, options):
            continue
        if unexpanded := sorted(_unexpanded_references(container, named[rule.path])):
            yield (
                f"{PREFIX}env: {', '.join(f'$({name})' for name in unexpanded)} in container {container['name']} gets "
                "no value from a secret: the kubelet expands it before the container starts; let a shell expand $NAME"
            )
        if unset := sorted(named[rule.path] & _probe_variables(pod, container)):
            yield (
                f"{PREFIX}env: a probe or hook of container {container['name']} reads {', '.join(unset)}, which only "
                f"the container's command gets from the secret; read its file, or use {PREFIX}{REPLACE_SECRETS}"
            )


def _named_variables(rule: RenderRule) -> set[str]:
    """Return the variables that the rule names. Those of a whole secret are unknown here."""
    return {variable.name for variable in rule.variables if variable.name}


def _unexpanded_references(container: Container, named: set[str]) -> set[str]:
    """Return the variables that the container references as `$(NAME)`, and that its rule names or may be meant to set.

    The kubelet expands references before the container has its secrets.
    """
    referenced = {name for text in pods.expanded_texts(container) for name in pods.references(text)}
    unexpanded = referenced & named
    # Any other name that looks like a variable, and that nothing else can provide, is probably meant for a secret too.
    prefixes = Prefixes(source.get("prefix") or "" for source in container.get("envFrom") or ())
    return unexpanded | {
        name
        for name in referenced - {entry["name"] for entry in container.get("env") or ()}
        if _NAME.fullmatch(name) and not _SERVICE_VARIABLE.fullmatch(name) and not prefixes.of(name)
    }


def _probe_variables(pod: Pod, container: Container) -> set[str]:
    """Return the variables that a shell in one of the container's probes or hooks would read."""
    scripts = [" ".join(action["command"]) for action in pods.exec_actions(container)]
    scripts += tools.exec_commands(pod, container).values()
    # A script may set the variable itself, for example from the secret's file.
    unassigned = (set(_SHELL_REFERENCE.findall(script)).difference(_ASSIGNMENT.findall(script)) for script in scripts)
    return set().union(*unassigned)


def wrap_command(
    pod: Pod, container: Container, options: Options, files_path: str, rules: ContainerRules | None = None
) -> list[str]:
    """Return the container's command, prefixed with the program that loads its variables, or [] for no change.

    `files_path` is where the container sees the files, or "" if it does not. Call `check` first. Raises PodDenied.
    """
    rules = rules or ContainerRules(pod, options)
    rule = rules.of(container) if rules.wraps(container) else None
    if rule is None or (command := commands.command_of(container, options)) is None:
        return []
    # The launcher for replaced Secrets stays first, so that this one overrides its variables.
    first = len(pods.START_LAUNCHER) if command[:1] == [pods.START_LAUNCHER[0]] else 0
    # A command that has the program was wrapped in an earlier review. Another webhook may have prefixed it since.
    searched = command[first:] if options.is_for_chart else command[:1]
    if any(word.endswith(f"/{render_rules.ENV_PROGRAM}") for word in searched):
        return []
    if not files_path:
        raise PodDenied(
            f"annotation {PREFIX}env: container {container['name']} mounts only part of the secrets volume; remove "
            "that mount, or mount `subPath: files` too"
        )
    launcher = (pods.escape(f"{files_path}/{name}") for name in (render_rules.ENV_PROGRAM, rule.path))
    # The original command is not escaped, so the kubelet expands it as it would without injection.
    return [*command[:first], *launcher, *command[first:]]


def _rules(options: Options) -> dict[str, RenderRule]:
    """Return the rules of the `env` annotation, by container name."""
    return render_rules.parse_env(options.environment.get("SAFE_ENV", ""))


def _capability_warnings(pod: Pod, options: Options, rules: ContainerRules) -> Iterator[str]:
    """Warn about each container whose program cannot get its file capabilities behind the launcher.

    Starting the launcher empties the permitted set of a user other than root, and with no_new_privs, no later program
    gains any (capabilities(7)). Such a container adds a capability only for a file that has it.
    """
    with_rule = {container["name"] for container in pods.targets(pod, options.containers) if rules.of(container)}
    replaced = {name: name for name in options.replace_secrets}
    for container in pods.containers(pod):
        context = container.get("securityContext") or {}
        added = (context.get("capabilities") or {}).get("add") or []
        is_lost = added and context.get("allowPrivilegeEscalation") is False and pods.user(pod, container) != 0
        if is_lost and (container["name"] in with_rule or environment.needs_launcher(container, replaced)):
            yield (
                f"container {container['name']} gets secrets as variables, so unless it runs as root, its program "
                f"loses file capabilities such as {str(added[0])[:30]}; if it needs them, mount the secrets as files "
                "or set allowPrivilegeEscalation: true"
            )
