"""Parses a pod's `raftsafe.io/` labels and annotations into injection options. Pure.

An invalid or unknown annotation denies the pod with a message that names it. Otherwise the pod would start with missing
or wrong secrets, which is noticed much later.

The `_parse_` functions raise ValueError with a text that completes "annotation NAME must be".

Values are literal: `$$` and `$(NAME)` are not expanded. Commas, spaces or line breaks separate the items of a list.

`size` is rounded up to a multiple of 64Ki. If the user IDs of all containers exceed 65535, the default of `user` is
that of the first container, as on OpenShift.
"""

import difflib
import functools
import math
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, fields
from fractions import Fraction
from typing import Any, Final

from raftsafe.control.injector.entrypoint import Entrypoint
from raftsafe.control.injector.entrypoint import parse as parse_entrypoint
from raftsafe.model import quantity
from raftsafe.model.kube.pods import NOT_REPLACED, list_items, listed_as_not_replaced, listed_for_replacement
from raftsafe.sidecar.settings import notify_rule, render_rules, replacement
from raftsafe.sidecar.settings.render_rules import RenderRule
from raftsafe.sidecar.wire.names import is_secret

PREFIX: Final = "raftsafe.io/"
INJECT: Final = PREFIX + "inject"
STATUS: Final = PREFIX + "status"
SKIPPED: Final = "skipped"
"""The STATUS of a pod that needs no sidecar, because it requests no secret."""
REPLACE_SECRETS: Final = "replace-secrets"
REFERENCED: Final = "(referenced)"
"""In the annotation `secrets`, stands for the secrets that the pod refers to, even if it refers to none."""
MODES: Final = ("native", "init", "classic")
DEFAULT_PATH: Final = "/run/secrets/raftsafe"
DEFAULT_SIZE: Final = "16Mi"
"""The size of the tmpfs volume. It holds two copies of a few hundred ordinary secrets."""
DEFAULT_REQUESTS: Final[Mapping[str, str]] = {"cpu": "5m", "memory": "32Mi"}
_RESOURCES: Final = ("cpu", "memory", "ephemeral-storage")
MIN_SIZE_BYTES: Final = 64 << 10
"""The minimum volume size, and the multiple to which sizes are rounded up: the largest kernel page size. The kernel
rounds a volume up to whole pages, and the kubelet evicts a pod whose volume holds more than its limit.
"""
MAX_SIZE_BYTES: Final = 256 << 20
"""The maximum volume size. The files count toward the sidecar's memory, and configuration is never this large."""
_MAX_OBJECT_BYTES: Final = 3 << 20

MAX_QUANTITY: Final = 1 << 50
"""An upper bound that exceeds any resource of any Kubernetes node."""
_NOT_A_QUANTITY: Final = "a number of bytes, for example 16Mi"
_PATH = re.compile(r"/[A-Za-z0-9._/-]{1,200}")
_CONTAINER = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")


class PodDenied(Exception):
    """Denies the pod. The message is one line that says what is wrong and how to correct it."""


class PartMissing(PodDenied):
    """Denies the pod because it lacks a container or a mount. Another webhook may add that to a workload's pods."""


def check_growth(added_bytes: int, cause: str) -> None:
    """Raise PodDenied if text that injection repeats makes a pod larger than the API server would store."""
    if added_bytes > _MAX_OBJECT_BYTES:
        raise PodDenied(
            f"the pod is too large: {cause} would exceed the API server's limit of {_MAX_OBJECT_BYTES >> 20} MiB"
        )


class InvalidOption(PodDenied):
    """Denies the pod because one of the annotations in OPTIONS has an invalid value."""

    def __init__(self, name: str, expected: str) -> None:
        super().__init__(f"annotation {PREFIX}{name} must be {expected}")
        self.name = name
        """The annotation's name, without the prefix."""


@dataclass(frozen=True)
class Options:
    mode: str = "native"
    path: str = DEFAULT_PATH
    size: str = DEFAULT_SIZE
    """The size of the secrets volume, as a Kubernetes quantity."""
    containers: tuple[str, ...] = ()
    """The containers that get the files at `path`. Empty means all."""
    user: int | None = None
    """The sidecar's user ID. None means that of the pod or of the image."""
    group: int | None = None
    """The sidecar's group ID, which no annotation sets. None means that of the pod or of the image."""
    replace_secrets: tuple[str, ...] = ()
    """The Kubernetes Secrets that the store's secrets of the same names stand in for."""
    entrypoint: Mapping[str, Entrypoint] = field(default_factory=dict)
    """The images' commands, by container."""
    requests: Mapping[str, str] = field(default_factory=dict)
    limits: Mapping[str, str] = field(default_factory=dict)
    environment: Mapping[str, str] = field(default_factory=dict)
    """The sidecar's SAFE_* variables, which `raftsafe.sidecar.settings` validates."""
    custom_image: bool = False
    """Whether the sidecar's image may contain templates, or run as another user."""
    bypass_mesh: bool = True
    policies: tuple[Mapping[str, Any], ...] | None = None
    """The namespace's LimitRanges and ResourceQuotas, or None if they are unknown."""
    only_referenced: bool = False
    """Whether the pod gets the secrets that it refers to, and none if `secrets` stays empty. needs.py decides that."""
    shared_secrets: tuple[str, ...] = ()
    """With `only_referenced`, the secrets that have files at `path` even if they replace a Secret."""

    @property
    def limits_secrets(self) -> bool:
        """Whether the pod gets only `secrets`, instead of all that its namespace grants it."""
        return self.only_referenced or bool(self.secrets)

    @property
    def has_replacement(self) -> bool:
        """Whether the pod's references to Secrets have been rewritten."""
        return replacement.VARIABLE in self.environment

    @property
    def restarts(self) -> bool:
        """Whether the pod has `notify: restart`, as written or as its `verify` implies."""
        return self.environment.get("SAFE_NOTIFY", "").split()[:1] == [notify_rule.RESTART]

    @property
    def holds(self) -> bool:
        """Whether `verify` has `hold=yes`, and a sidecar keeps running to act on it."""
        return "SAFE_HOLD" in self.environment and self.mode != "init"

    @property
    def is_for_chart(self) -> bool:
        """Whether the pod has an annotation for Helm charts, which put the same annotations on different pods."""
        return bool(self.replace_secrets or self.entrypoint)

    def has_files(self, container: str) -> bool:
        """Return whether the container with this name gets the files."""
        return not self.containers or container in self._container_names

    @functools.cached_property
    def _container_names(self) -> frozenset[str]:
        return frozenset(self.containers)

    @functools.cached_property
    def secrets(self) -> tuple[str, ...]:
        """The names of the requested secrets. Empty means those of its namespace, unless `only_referenced`."""
        return tuple(filter(None, self.environment.get("SAFE_SECRETS", "").split(",")))

    @functools.cached_property
    def rules(self) -> tuple[RenderRule, ...]:
        """The rules of the `render` annotation. Raises PodDenied if it is invalid."""
        try:
            return render_rules.parse(self.environment.get("SAFE_RENDER", ""))
        except ValueError as error:
            raise PodDenied(f"annotation {PREFIX}render: {error}") from None

    @property
    def file_mode(self) -> int:
        """The default permissions of the files. Raises PodDenied if the annotation is invalid."""
        try:
            return render_rules.file_mode(self.environment.get("SAFE_FILE_MODE") or "0444")
        except ValueError as error:
            raise PodDenied(f"annotation {PREFIX}file-mode: {error}") from None


def parse_quantity(text: str) -> Fraction:
    """Parse a quantity without a minus sign, such as 16Mi or 0. Raises ValueError."""
    if (amount := quantity.parse(text)) is None or amount.is_signed():
        raise ValueError(_NOT_A_QUANTITY)
    return Fraction(amount)


def parse_bytes(text: str) -> int:
    """Parse a positive quantity such as 16Mi into bytes. Raises ValueError."""
    if not 0 < (amount := parse_quantity(text)) <= MAX_QUANTITY:
        raise ValueError(_NOT_A_QUANTITY)
    return math.ceil(amount)


def _parse_mode(text: str) -> str:
    if text not in MODES:
        raise ValueError(f"one of {', '.join(MODES)}")
    return text


def _parse_path(text: str) -> str:
    parts = text.rstrip("/").split("/")[1:]
    if not _PATH.fullmatch(text) or any(part in ("", ".", "..") for part in parts):
        raise ValueError(f"an absolute path such as {DEFAULT_PATH}, without '..'")
    return text.rstrip("/")


def _parse_size(text: str) -> str:
    """Validate a volume size, and round it up to a multiple of MIN_SIZE_BYTES."""
    if not MIN_SIZE_BYTES <= parse_bytes(text) <= MAX_SIZE_BYTES:
        raise ValueError(
            "between 64Ki and 256Mi: the files are in memory, and two copies exist briefly during an update"
        )
    multiples, remainder = divmod(parse_bytes(text), MIN_SIZE_BYTES)
    return str((multiples + 1) * MIN_SIZE_BYTES) if remainder else text


def _parse_containers(text: str) -> tuple[str, ...]:
    names = tuple(dict.fromkeys(list_items(text)))
    if not names or not all(_CONTAINER.fullmatch(name) for name in names):
        raise ValueError("names of this pod's containers, separated by commas")
    return names


def _parse_secret_names(text: str) -> tuple[str, ...]:
    names = tuple(dict.fromkeys(listed_for_replacement(text)))
    # is_secret() needs a namespace, for which `own` is a placeholder.
    if not all(is_secret(f"own/{name}") for name in names):
        raise ValueError("names of Secrets in the pod's namespace, separated by commas")
    if not set(names).isdisjoint(listed_as_not_replaced(text)):
        raise ValueError(f"a list that has each name either with or without `{NOT_REPLACED}`")
    return names


def _parse_user(text: str) -> int:
    if not text.isascii() or not text.isdigit() or int(text) > (1 << 31) - 1:
        raise ValueError("a numeric user ID")
    return int(text)


def _parse_boolean(text: str) -> bool:
    if text not in ("true", "false"):
        raise ValueError('"true" or "false"')
    return text == "true"


def _parse_resources(text: str) -> dict[str, str]:
    """Parse a list such as `requests.cpu=5m,limits.memory=96Mi` into a mapping with those keys."""
    amounts: dict[str, str] = {}
    for item in list_items("=".join(map(str.strip, text.split("=")))):
        key, equals, value = item.partition("=")
        kind, _, resource = key.partition(".")
        try:
            known = bool(equals) and kind in ("requests", "limits") and resource in _RESOURCES
            valid = known and parse_quantity(value) <= MAX_QUANTITY
        except ValueError:
            valid = False
        if not valid:
            raise ValueError("for example requests.cpu=5m,requests.memory=32Mi,limits.memory=96Mi")
        amounts[key] = value
    return amounts


OPTIONS: Final[Mapping[str, Callable[[str], object]]] = {
    "mode": _parse_mode,
    "path": _parse_path,
    "size": _parse_size,
    "containers": _parse_containers,
    "user": _parse_user,
    "resources": _parse_resources,
    "bypass-mesh": _parse_boolean,
    REPLACE_SECRETS: _parse_secret_names,
    "entrypoint": parse_entrypoint,
}
"""The parser of each annotation that shapes the pod, by its name after the prefix. A parser raises ValueError with a
text that completes "annotation NAME must be".
"""

VARIABLES: Final[Mapping[str, str]] = {
    "secrets": "SAFE_SECRETS",
    "file-mode": "SAFE_FILE_MODE",
    "file-group": "SAFE_FILE_GROUP",
    "render": "SAFE_RENDER",
    "env": "SAFE_ENV",
    "notify": "SAFE_NOTIFY",
    "verify": "SAFE_VERIFY",
    "deadline": "SAFE_DEADLINE",
    "max-staleness": "SAFE_MAX_STALENESS",
}
"""The sidecar's variable for each annotation that is passed on to it. `raftsafe.sidecar.settings` validates these."""

KNOWN: Final = frozenset({"inject", "status", *OPTIONS, *VARIABLES})


def asks_for_injection(labels: Mapping[str, str], annotations: Mapping[str, str]) -> bool:
    """Return whether the pod asks for injection. The annotation overrides the label. Raises PodDenied for a value other
    than "true" or "false".
    """
    value = annotations.get(INJECT, labels.get(INJECT))
    if value not in (None, "true", "false"):
        raise PodDenied(f'{INJECT} must be "true" or "false", not {value[:40]!r}')
    return value == "true"


def read_options(annotations: Mapping[str, str], namespace: str) -> Options:
    """Parse the annotations of a pod in `namespace`. Raises PodDenied with a message that names the annotation."""
    values = {key.removeprefix(PREFIX): value for key, value in annotations.items() if key.startswith(PREFIX)}
    _reject_unknown(values)
    if replaced := list_items(values.get(REPLACE_SECRETS, "")):
        values[REPLACE_SECRETS] = ",".join(item.removeprefix(f"{namespace}/") or item for item in replaced)
    parsed: dict[str, object] = {}
    for name, parse in OPTIONS.items():
        if name in values:
            try:
                parsed[name.replace("-", "_")] = parse(values[name].strip())
            except ValueError as error:
                raise InvalidOption(name, str(error)) from None
    environment = _sidecar_environment(values, namespace)
    if REFERENCED in list_items(values.get("secrets", "")):
        parsed |= {"only_referenced": True, "shared_secrets": _full_names(values["secrets"], namespace)}
    resources = parsed.pop("resources", {})
    assert isinstance(resources, dict)
    # Split keys such as "requests.cpu" into the two fields `requests` and `limits` of Options.
    for kind in ("requests", "limits"):
        parsed[kind] = {key.partition(".")[2]: text for key, text in resources.items() if key.startswith(kind)}
    assert parsed.keys() <= {option.name for option in fields(Options)}
    return Options(environment=environment, **parsed)  # type: ignore[arg-type]  # each parser returns its field's type


def _reject_unknown(values: Mapping[str, str]) -> None:
    """Raise PodDenied, with a suggestion, for the first unknown annotation. The names in `values` have no prefix."""
    for name in values:
        if name not in KNOWN:
            similar = difflib.get_close_matches(name, KNOWN, 1)
            hint = f"did you mean {PREFIX}{similar[0]}?" if similar else f"valid names: {', '.join(sorted(KNOWN))}"
            raise PodDenied(f"annotation {PREFIX}{name} is unknown; {hint}")


def _sidecar_environment(values: Mapping[str, str], namespace: str) -> dict[str, str]:
    """Return the SAFE_* variables that the annotations set, with full names in SAFE_SECRETS. Raises PodDenied."""
    environment = {variable: values[name] for name, variable in VARIABLES.items() if values.get(name, "").strip()}
    for name, variable in VARIABLES.items():
        if "\0" in environment.get(variable, ""):
            raise PodDenied(
                f"annotation {PREFIX}{name} has a NUL character, which an environment variable cannot contain"
            )
    if "SAFE_SECRETS" in environment:
        listed = ",".join((environment["SAFE_SECRETS"], *env_secrets(environment.get("SAFE_ENV", ""))))
        environment["SAFE_SECRETS"] = ",".join(_full_names(listed, namespace))
    if "hold=" in environment.get("SAFE_VERIFY", ""):
        environment |= _hold_variables(environment["SAFE_VERIFY"])
    return environment


def _hold_variables(verify: str) -> dict[str, str]:
    """Move the option `hold` to a variable of its own, which is where the sidecar reads it. Raises PodDenied."""
    try:
        holds = notify_rule.asks_for_hold(verify)
    except ValueError as error:
        raise PodDenied(f"annotation {PREFIX}verify: {error}") from None
    variables = {"SAFE_VERIFY": " ".join(word for word in verify.split() if not word.startswith("hold="))}
    if holds:
        variables["SAFE_HOLD"] = "true"
    return variables


def _full_names(listed: str, namespace: str) -> tuple[str, ...]:
    return tuple(qualified_name(item, namespace) for item in list_items(listed) if item != REFERENCED)


def env_secrets(text: str) -> list[str]:
    """Return the secrets that the `env` annotation uses, so that they need not be listed twice. Raises PodDenied."""
    try:
        return [name for rule in render_rules.parse_env(text).values() for name in rule.secrets]
    except ValueError as error:
        raise PodDenied(f"annotation {PREFIX}env: {error}") from None


def qualified_name(name: str, namespace: str) -> str:
    """Return a secret's full name, adding `namespace` if the name has none."""
    return name if "/" in name else f"{namespace}/{name}"
