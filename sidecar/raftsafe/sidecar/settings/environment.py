"""Reads and validates the sidecar's SAFE_* environment variables, once, before anything starts.

A sidecar runs in its users' pods, so each invalid setting raises a SettingsError of one line that names the variable.

The files of SAFE_CA_FILE and SAFE_TOKEN_FILE are read again for each connection. SAFE_TARGET is a subdirectory of its
volume, because applications reach the files through symbolic links, and in the volume's root Linux lets only a link's
owner follow it.

SAFE_REPLACE_RESTRICTED lists the containers whose file of replaced variables gets the permissions of SAFE_FILE_MODE.
"""

import socket
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from raftsafe.sidecar.settings import duration, notify_rule, render_rules, replacement
from raftsafe.sidecar.settings import route as routes
from raftsafe.sidecar.settings.notify_rule import ContainerRule, NotifyRule, VerifyRule
from raftsafe.sidecar.settings.render_rules import RenderRule
from raftsafe.sidecar.settings.replacement import Replacement
from raftsafe.sidecar.wire import names
lazy from raftsafe.sidecar.wire import messages  # `check` does not need it, and runs every second while a pod starts

ALLOW_DISK: Final = "write-plaintext-to-disk"
"""The only accepted value of SAFE_ALLOW_DISK. It spells out the consequence, so that nobody sets it unawares."""
MODES: Final = ("run", "init", "check")
MAX_NODES: Final = 64


class SettingsError(Exception):
    """A setting is invalid. The message is one line that names the variable and what it should be."""


class VariableError(SettingsError):
    """The value of one environment variable is invalid."""

    def __init__(self, variable: str, detail: str) -> None:
        super().__init__(variable + detail)
        self.variable = variable
        self.detail = detail
        """The text that follows the variable's name in the message. It starts with a space or a colon."""


class Node(NamedTuple):
    """One entry of SAFE_NODES. `host` may resolve to several addresses (a headless service)."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass(frozen=True, slots=True)
class Settings:
    mode: str
    target: str
    """The directory that the files are written to."""
    nodes: tuple[Node, ...] = ()
    ca_file: str = ""
    token_file: str = ""
    secrets: tuple[str, ...] = ()
    """The secrets to request. Empty means the granted ones of the pod's namespace, and those that `render` names."""
    pod: str = "unknown"
    deadline: float = 60.0
    """Seconds for which `init` or `check` waits for the first complete set."""
    file_mode: int = 0o444
    file_group: int | None = None
    """The group of the files. None leaves it to the directory, which the kubelet makes setgid for fsGroup."""
    render: tuple[RenderRule, ...] = ()
    notify: NotifyRule | None = None
    verify: VerifyRule | None = None
    """The request of `verify`. None also if an init container is the check."""
    check_container: str = ""
    """The init container that `verify` names, or "". It counts only with `notify: restart`, which runs it again."""
    allow_disk: bool = False
    max_staleness: float = 0.0
    """Seconds without a node after which the sidecar warns, or 0 for never."""
    followed: bool = False
    """Whether a sidecar container runs after this init container."""
    replaced: Replacement | None = None
    """What replaces the pod's Kubernetes Secrets, or None. `render` includes its rules."""
    restricted_containers: tuple[str, ...] = ()
    """From SAFE_REPLACE_RESTRICTED: the containers whose replaced variables get `file_mode` and `file_group`."""
    hidden_name: str = ""
    """From SAFE_REPLACE_HIDDEN_NAME: the name of the directory with each container's replaced variables."""
    holds: bool = False
    """Whether `verify` has `hold=yes`. The webhook passes that as SAFE_HOLD."""
    verify_route: routes.Route = routes.LOOPBACK
    watches_reads: bool = False
    """Whether a running pod has a `verify` request, and does not say in `notify` how it gets a new value."""
    conditional_secrets: tuple[str, ...] = ()
    """From SAFE_OPTIONAL_SECRETS: those of `secrets` that a template reads only under a condition."""

    @property
    def visible_directory(self) -> str:
        """The directory in which applications see the ordinary files."""
        return self.replaced.files if self.replaced else self.target

    @property
    def private_secrets(self) -> tuple[str, ...]:
        """The secrets that a container sees only through its references to a Kubernetes Secret."""
        return self.replaced.private if self.replaced else ()

    @property
    def optional_secrets(self) -> tuple[str, ...]:
        """The secrets that the pod uses if they are delivered, but does not wait for."""
        required = {name for rule in self.render for name in set(rule.secrets) - rule.optional_secrets}
        optional = {name for rule in self.render for name in rule.optional_secrets} - required
        private = (name for name in self.private_secrets if name in optional)
        return (*private, *(name for name in self.conditional_secrets if name not in required | optional))

    @property
    def excluded_secrets(self) -> tuple[str, ...]:
        """The private secrets that nothing in the pod refers to."""
        return self.replaced.excluded(name for rule in self.render for name in rule.secrets) if self.replaced else ()


def _parse_node(text: str) -> Node:
    """Parse `host:port` or `[IPv6 address]:port`."""
    host, colon, port = text.rpartition(":")
    host = host.removeprefix("[").removesuffix("]")
    if not host.isascii() or not host.isprintable():
        raise VariableError("SAFE_NODES", ": host names must be ASCII (xn--... for others)")
    if not colon or not host or not port.isascii() or not port.isdigit() or not 0 < int(port) < 65536:
        raise VariableError("SAFE_NODES", f": {text!r} is not host:port")
    return Node(host, int(port))


def _split_list(text: str) -> tuple[str, ...]:
    """Split a comma-separated list, and drop blank items and duplicates."""
    return tuple(dict.fromkeys(word for part in text.split(",") if (word := part.strip())))


def _parse_nodes(text: str) -> tuple[Node, ...]:
    nodes = tuple(map(_parse_node, _split_list(text)))
    if not 1 <= len(nodes) <= MAX_NODES:
        raise VariableError("SAFE_NODES", f" must list 1 to {MAX_NODES} nodes, as host:port,host:port")
    return nodes


def _read_secrets(env: Mapping[str, str], key: str) -> tuple[str, ...]:
    wanted = _split_list(env.get(key, ""))
    for name in wanted:
        if not names.is_secret(name):
            raise VariableError(key, f": {name!r} is not namespace/name")
    if len(wanted) > names.MAX_SECRETS:
        raise VariableError(key, f" lists {len(wanted)} secrets, the limit is {names.MAX_SECRETS}")
    return wanted


def _read_seconds(env: Mapping[str, str], key: str, default: float, low: float) -> float:
    """Parse the variable `key` as seconds or a duration, from `low` up to a year. Return `default` if it is unset."""
    try:
        seconds = duration.seconds(env[key]) if env.get(key) else default
    except ValueError:
        raise VariableError(key, " must be a number of seconds, or a duration such as 1m30s") from None
    if not low <= seconds <= 31_536_000:  # a year; also refuses nan and inf
        raise VariableError(key, f" must be {low:g} to 31536000 seconds")
    return seconds


def _parse_file_mode(text: str) -> int:
    try:
        return render_rules.file_mode(text)
    except ValueError as error:
        raise VariableError("SAFE_FILE_MODE", f" {error}") from None


def _parse_file_group(text: str) -> int | None:
    """Parse a group ID, which Kubernetes limits to 31 bits. Return None if the text is empty."""
    if text and (not text.isascii() or not text.isdigit() or int(text) >= 1 << 31):
        raise VariableError("SAFE_FILE_GROUP", " must be a numeric group ID")
    return int(text) if text else None


def _parse_render_rules(text: str, variables: str) -> tuple[RenderRule, ...]:
    """Parse SAFE_RENDER (`text`) and SAFE_ENV (`variables`) into one list of rendered files."""
    try:
        rules = render_rules.parse(text)
    except ValueError as error:
        raise VariableError("SAFE_RENDER", f": {error}") from None
    if not variables.strip():
        return rules
    try:
        rules += tuple(render_rules.parse_env(variables).values())
        render_rules.check_paths(rules)
    except ValueError as error:
        raise VariableError("SAFE_ENV", f": {error}") from None
    return rules


def _parse_replacement(text: str, rules: tuple[RenderRule, ...]) -> tuple[Replacement | None, tuple[RenderRule, ...]]:
    """Parse SAFE_REPLACE. Return it, and the pod's other `rules` followed by its own."""
    if not text:
        return None, rules
    try:
        replaced = replacement.parse(text)
        added = render_rules.replacement_rules(replaced)
    except ValueError as error:
        raise VariableError(replacement.VARIABLE, f": {error}") from None
    if taken := {rule.path.partition("/")[0] for rule in rules} & {rule.path for rule in added}:
        raise VariableError("SAFE_RENDER", f": the path {min(taken)} is reserved; choose another")
    return replaced, rules + added


def _read_hidden_name(env: Mapping[str, str]) -> str:
    name = env.get(replacement.HIDDEN_NAME_VARIABLE, "")
    if name and not names.is_namespace(name):
        raise VariableError(replacement.HIDDEN_NAME_VARIABLE, " is not what the webhook writes")
    return name


def _parse_notify(text: str) -> NotifyRule | None:
    try:
        return notify_rule.parse(text)
    except ValueError as error:
        raise VariableError("SAFE_NOTIFY", f": {error}") from None


def _parse_verify(text: str, holds: bool = False) -> VerifyRule | ContainerRule | None:
    try:
        return notify_rule.parse_verify(text, holds)
    except ValueError as error:
        raise VariableError("SAFE_VERIFY", f": {error}") from None


def _read_route(env: Mapping[str, str]) -> routes.Route:
    """Return the route of the check, with the headers of SAFE_VERIFY, which must have been validated."""
    try:
        route = routes.parse(env.get(routes.VARIABLE, ""), env.get(routes.ADDRESS_VARIABLE, ""))
    except ValueError as error:
        raise VariableError(routes.VARIABLE, f": {error}") from None
    _, headers = routes.split_headers(env.get("SAFE_VERIFY", "").split())
    return replace(route, headers=route.headers + headers)


def _read_flag(env: Mapping[str, str], key: str) -> bool:
    if env.get(key, "") not in ("", "true", "false"):
        raise VariableError(key, " must be true or false")
    return env.get(key) == "true"


def _read_hold(env: Mapping[str, str]) -> bool:
    rule = env.get("SAFE_VERIFY", "")
    has_request = isinstance(_parse_verify(rule), VerifyRule)
    holds = _read_flag(env, "SAFE_HOLD") or notify_rule.asks_for_hold(rule)
    if holds and not has_request:
        raise VariableError("SAFE_HOLD", " needs SAFE_VERIFY, the request that ends the hold")
    return holds


def _check_pod_name(text: str) -> str:
    """Check that the pod's name is valid in a HELLO message."""
    if len(text) > messages.MAX_WORD or not text.isascii() or not text.isprintable():
        raise VariableError("SAFE_POD", f" must be at most {messages.MAX_WORD} printable ASCII characters")
    return text


def _read_target(env: Mapping[str, str]) -> str:
    target = env.get("SAFE_TARGET", "")
    if not target.startswith("/") or "\0" in target:
        raise VariableError("SAFE_TARGET", " must be the absolute path of the directory to write to")
    return target


def _read_required_path(env: Mapping[str, str], key: str) -> str:
    path = env.get(key, "")
    if not path or "\0" in path:
        raise VariableError(key, " is not set")
    return path


def load(env: Mapping[str, str], mode: str = "") -> Settings:
    """Build the settings from SAFE_* variables. `mode`, from the command line, overrides SAFE_MODE.

    Raises SettingsError. `check` only reads the volume, so it requires only SAFE_TARGET. Its deadline is
    SAFE_CHECK_WAIT, because SAFE_DEADLINE applies to `init`.
    """
    mode = mode or env.get("SAFE_MODE") or "run"
    if mode not in MODES:
        raise SettingsError(f"mode {mode!r} is not one of {', '.join(MODES)}")
    target = _read_target(env)
    if mode == "check":
        return Settings(mode=mode, target=target, deadline=_read_seconds(env, "SAFE_CHECK_WAIT", 0.0, 0.0))
    allow = env.get("SAFE_ALLOW_DISK", "")
    if allow not in ("", ALLOW_DISK):
        raise VariableError("SAFE_ALLOW_DISK", f" must be unset or exactly {ALLOW_DISK}")
    # The webhook of 0.11.0 sets this for a pod that mounts a second directory, which this sidecar would leave empty.
    if _read_flag(env, "SAFE_PLAIN_VIEW"):
        raise VariableError(
            "SAFE_PLAIN_VIEW",
            ' is not supported: write the annotation vault.hashicorp.com/agent-inject as "true", or remove it, and '
            "recreate the pod",
        )
    rules = _parse_render_rules(env.get("SAFE_RENDER", ""), env.get("SAFE_ENV", ""))
    replaced, rules = _parse_replacement(env.get(replacement.VARIABLE, ""), rules)
    holds = _read_hold(env)
    verify = _parse_verify(env.get("SAFE_VERIFY", ""), holds)
    notify = _parse_notify(env.get("SAFE_NOTIFY", ""))
    restarts = notify is not None and notify.kind == notify_rule.RESTART
    return Settings(
        mode=mode,
        target=target,
        nodes=_parse_nodes(env.get("SAFE_NODES", "")),
        ca_file=_read_required_path(env, "SAFE_CA_FILE"),
        token_file=_read_required_path(env, "SAFE_TOKEN_FILE"),
        secrets=_read_secrets(env, "SAFE_SECRETS"),
        conditional_secrets=_read_secrets(env, "SAFE_OPTIONAL_SECRETS"),
        pod=_check_pod_name(env.get("SAFE_POD") or socket.gethostname() or "unknown"),
        deadline=_read_seconds(env, "SAFE_DEADLINE", 60.0, 0.1),
        file_mode=_parse_file_mode(env.get("SAFE_FILE_MODE") or "0444"),
        file_group=_parse_file_group(env.get("SAFE_FILE_GROUP", "")),
        render=rules,
        notify=notify,
        verify=verify if isinstance(verify, VerifyRule) else None,
        check_container=verify.name if isinstance(verify, ContainerRule) and restarts else "",
        allow_disk=allow == ALLOW_DISK,
        max_staleness=_read_seconds(env, "SAFE_MAX_STALENESS", 0.0, 0.0),
        followed=_read_flag(env, "SAFE_SIDECAR_FOLLOWS"),
        replaced=replaced,
        restricted_containers=_split_list(env.get(replacement.RESTRICTED_VARIABLE, "")),
        hidden_name=_read_hidden_name(env),
        holds=holds,
        verify_route=_read_route(env),
        watches_reads=mode == "run" and isinstance(verify, VerifyRule) and not env.get("SAFE_NOTIFY", "").strip(),
    )
