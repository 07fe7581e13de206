"""Provides secrets as environment variables (`raftsafe.io/env`). Pure.

A container's command is prefixed with a program that reads the variables from the sidecar's files and then executes the
command. No value is therefore in the pod's spec, which the API server, the kubelet and the runtime store.

A *rule* says which variables a container gets. The annotation may have one for each named container, and one for all
containers. The *targets* are the containers that get the files.

If several sources set one variable, the first in this order wins: a single field, the container's `env`, a whole
secret, a wildcard, the container's `envFrom`, and its image. Between two wildcards, the later one wins. A wildcard
therefore acts like a last entry of `envFrom`.

Probes and hooks get the values with which the container has started, from a copy that the launcher saves.

A container reads the values at each start. It cannot start if a value is not text, or exceeds Linux's limit of 128 KiB.
"""

import posixpath
import re
from collections.abc import Iterator, Set
from typing import Final

from raftsafe.control.injector import commands, pods
from raftsafe.control.injector.annotations import PREFIX, REPLACE_SECRETS, Options, PartMissing, PodDenied
from raftsafe.control.injector.pods import Container, Pod
from raftsafe.control.injector.prefixes import Prefixes
from raftsafe.control.injector.replacement import environment
from raftsafe.model.kube.documents import MutableDocument
from raftsafe.model.kube.pods import replacement_of
from raftsafe.sidecar.settings import render_rules
from raftsafe.sidecar.settings.render_rules import RenderRule

_NAME: Final = re.compile(r"[A-Z_][A-Z0-9_]*")
"""Matches the variable names that a field can get. A reference such as `$(date)` is meant for a shell."""
_SERVICE_VARIABLE: Final = re.compile(r".+_SERVICE_(HOST|PORT(_.+)?)|.+_PORT_[0-9]+_(TCP|UDP|SCTP)(_.+)?")
"""Variables that the kubelet adds itself."""
_COPY_DIRECTORY: Final = f"{pods.LAUNCHER_DIRECTORY}/env"
"""Where the launcher saves a container's variables; see install/images/safe-env.c, also for the marks in paths."""
HOOK_MARK: Final = "/."
_MAX_SUGGESTED_CONTAINERS: Final = 16


class ContainerRules:
    """Says which rule applies to each container of a pod. The pod and the annotation are read only once."""

    def __init__(self, pod: Pod, options: Options) -> None:
        self.by_container = _rules(options)
        self.is_injected = pods.sidecar(pod) is not None
        self._entrypoints = options.entrypoint
        self._path = options.path
        self._named = {
            rule.path: {item.name for item in rule.variables if item.name} for rule in self.by_container.values()
        }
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

    def named(self, container: Container) -> Set[str]:
        """Return the variables whose names the container's rule gives."""
        return self._named[rule.path] if (rule := self.of(container)) else frozenset()

    def has_wildcard(self, container: Container) -> bool:
        """Return whether a secret's fields decide the names of some of its variables."""
        rule = self.of(container)
        return rule is not None and (not rule.variables or len(rule.variables) > len(self.named(container)))

    def files_path(self, container: Container) -> str:
        """Return the directory in which a target sees the files. Raises PodDenied if it mounts only a part of them."""
        # A container may mount the volume itself. Otherwise it gets the usual mount.
        existing = [mount for mount in container.get("volumeMounts") or () if mount["name"] == pods.VOLUME]
        for mount in existing:
            sub_path = (mount.get("subPathExpr") or mount.get("subPath") or "").strip("/")
            if sub_path in ("", pods.FILES_DIRECTORY):
                return posixpath.normpath(posixpath.join(mount["mountPath"], "" if sub_path else pods.FILES_DIRECTORY))
        if existing:
            raise PodDenied(
                f"annotation {PREFIX}env: container {container['name']} mounts only part of the secrets volume; "
                "remove that mount, or mount `subPath: files` too"
            )
        return self._path


def check(pod: Pod, options: Options) -> None:
    """Raise PodDenied if `env` names an unknown container, or one that has no command or cannot read the files."""
    rules = ContainerRules(pod, options)
    targets = pods.targets(pod, options.containers)
    missing = sorted(rules.by_container.keys() - {render_rules.ALL_CONTAINERS} - {target["name"] for target in targets})
    if missing and not options.is_for_chart:
        raise PartMissing(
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


def mistakes(pod: Pod, options: Options, namespace: str) -> Iterator[str]:
    """Yield each rule that trusts another namespace, and each reference that cannot get a secret's value."""
    rules = ContainerRules(pod, options)
    for rule in rules.by_container.values():
        try:
            render_rules.check_foreign_fields(rule, namespace)
        except ValueError as error:
            yield f"annotation {PREFIX}env: {error}"
    replaced = replacement_of(options.environment) if rules.by_container else None
    for container in filter(rules.wraps, pods.targets(pod, options.containers)):
        prefixes = [source.get("prefix") or "" for source in container.get("envFrom") or ()]
        sources = replaced.containers.get(container["name"], ()) if replaced else ()
        prefixes += (source.name for source in sources if source.secret and not source.key)
        if unexpanded := _unexpanded_references(container, rules, Prefixes(prefixes)):
            name = min(unexpanded)[:100]
            yield (
                f"annotation {PREFIX}env: $({name}) in container {container['name']} gets no value from a secret, "
                f"because the kubelet expands it before the container starts; let a shell expand ${name}, or use a "
                f"secretKeyRef with {PREFIX}{REPLACE_SECRETS}. If the text is meant literally, write $$({name})"
            )


def _unexpanded_references(container: Container, rules: ContainerRules, prefixes: Prefixes) -> set[str]:
    """Return the variables that the container references as `$(NAME)`, and that its rule names or may be meant to set.

    `prefixes` are those of its `envFrom`.
    """
    referenced = {name for text in pods.expanded_texts(container) for name in pods.references(text)}
    unexpanded = referenced & rules.named(container)
    if not rules.has_wildcard(container):
        return unexpanded
    # Any other name that looks like a variable, and that nothing else can provide, is meant for a secret too.
    return unexpanded | {
        name
        for name in referenced - {entry["name"] for entry in container.get("env") or ()}
        if _NAME.fullmatch(name) and not _SERVICE_VARIABLE.fullmatch(name) and not prefixes.of(name)
    }


def launcher(container: Container, rules: ContainerRules, mark: str = "") -> list[str]:
    """Return the words that give a command of the container its variables, or [] if it has none. They are not escaped.

    `mark` tells the launcher what kind of command follows. Raises PodDenied.
    """
    if (rule := rules.of(container)) is None or not rules.wraps(container):
        return []
    files_path = rules.files_path(container)
    return [f"{files_path}/{render_rules.ENV_PROGRAM}", f"{files_path}{mark}/{rule.path}"]


def changed_fields(container: Container, options: Options, rules: ContainerRules) -> Container:
    """Return the fields that a target needs for its variables, with their new values.

    Its `volumeMounts` are only those to add. Call `check` first. Raises PodDenied.
    """
    if not rules.wraps(container) or (command := commands.command_of(container, options)) is None:
        return {}
    wanted = pods.deep_copy(container)
    # The original command is not escaped, so the kubelet expands it as it would without injection.
    wanted["command"] = _with_launcher(command, list(map(pods.escape, launcher(container, rules))))
    for kind in (*pods.PROBES, *pods.HOOKS):
        for action in pods.exec_actions(wanted, [kind]):
            words = launcher(container, rules, "/./." if kind == "livenessProbe" else HOOK_MARK)
            is_expanded = kind in pods.PROBES
            action["command"] = _with_launcher(action["command"], [*map(pods.escape, words)] if is_expanded else words)
    if rules.has_wildcard(container):
        _list_own_variables(wanted, rules.named(container))
    changed = {key: value for key, value in wanted.items() if container.get(key) != value}
    has_copy = any(mount["mountPath"] == _COPY_DIRECTORY for mount in container.get("volumeMounts") or ())
    if not has_copy:  # even without a probe, because the pod's spec does not show the hooks of Velero's Schedules
        # The kubelet creates this directory, and every user can write to it.
        mount = {"name": pods.VOLUME, "mountPath": _COPY_DIRECTORY, "subPath": f"started/{container['name']}"}
        changed["volumeMounts"] = [mount]
    return changed


def _with_launcher(command: list[str], launcher: list[str]) -> list[str]:
    # The launcher for replaced Secrets stays first, so that this one sees its variables.
    first = len(pods.START_LAUNCHER) if command[:1] == [pods.START_LAUNCHER[0]] else 0
    # A command that has the program was wrapped in an earlier review. Another webhook may have prefixed it since.
    if any(word.endswith(f"/{render_rules.ENV_PROGRAM}") for word in command[first:]):
        return command
    return [*command[:first], *launcher, *command[first:]]


def _list_own_variables(container: MutableDocument, named: Set[str]) -> None:
    """Tell the launcher which variables the container's `env` sets. It cannot tell them from those of the image."""
    entries = container.get("env") or []
    names = {entry["name"] for entry in entries if not environment.is_marker(entry["name"])} - named
    if names:
        listed = {"name": pods.OWN_VARIABLES, "value": pods.escape("".join(f"{name}=" for name in sorted(names)))}
        container["env"] = [*(entry for entry in entries if entry["name"] != pods.OWN_VARIABLES), listed]


def _rules(options: Options) -> dict[str, RenderRule]:
    """Return the rules of the `env` annotation, by container name."""
    return render_rules.parse_env(options.environment.get("SAFE_ENV", ""))


def warnings(pod: Pod, options: Options) -> Iterator[str]:
    """Warn about each container whose program cannot get its file capabilities behind the launcher.

    Starting the launcher empties the permitted set of a user other than root, and with no_new_privs, no later program
    gains any (capabilities(7)). Such a container adds a capability only for a file that has it.
    """
    rules = ContainerRules(pod, options)
    with_rule = {container["name"] for container in pods.targets(pod, options.containers) if rules.of(container)}
    replaced = replacement_of(options.environment)
    launched = with_rule.union(replaced.containers if replaced else ())
    for container in pods.containers(pod):
        context = container.get("securityContext") or {}
        added = (context.get("capabilities") or {}).get("add") or []
        is_lost = added and context.get("allowPrivilegeEscalation") is False and pods.user(pod, container) != 0
        if is_lost and container["name"] in launched:
            yield (
                f"container {container['name']} gets secrets as variables, so unless it runs as root, its program "
                f"loses file capabilities such as {str(added[0])[:30]}; if it needs them, mount the secrets as files "
                "or set allowPrivilegeEscalation: true"
            )
