"""SAFE_RENDER and SAFE_ENV: the rendered files that a pod requests.

    SAFE_RENDER  app.env=env:shop/db,shop/api; conf/app.yaml=yaml; nginx.conf=template:/etc/templates/nginx.conf.j2
                 or a JSON array: [{"path": "app.env", "format": "env", "secrets": ["shop/db"]}]
    SAFE_ENV     db, other/api                      variables for every container that has the files
                 web=db,other/api; worker=queue     variables for each of these containers
                 db:url as DATABASE_URL, mail:*     one field under a chosen name; all fields under their own names

A container's variables are a rendered file too, and ENV_PROGRAM (install/images/safe-env.c) passes them to its
command. An invalid value is never repaired. It raises a ValueError of one line, which quotes only that value.
"""

import json
import re
from collections.abc import Iterable
from typing import Any, Final, NamedTuple

from raftsafe.sidecar.settings import replacement
from raftsafe.sidecar.settings.replacement import Replacement, Variables, Volume
from raftsafe.sidecar.wire import names

TEMPLATE: Final = "template"
FORMATS: Final = ("env", "docker-env", "json", "yaml", "properties", TEMPLATE)
ENVIRON: Final = "environ"
"""The internal format of the files that hold the variables of SAFE_ENV."""
REPLACED: Final = "replaced"
"""The internal format of the files that hold a volume or the variables of SAFE_REPLACE."""
MAX_RULES: Final = 32
"""The rendered files that a pod may request. Every generation has to include each of them."""
MAX_TEMPLATE_CHARACTERS: Final = 256 << 10
MAX_VARIABLE_BYTES: Final = 128 << 10
"""Linux's limit for one `NAME=value` and its NUL when it starts a program (MAX_ARG_STRLEN, execve(2))."""
FILTERS: Final = ("sh", "json", "yaml", "properties", "b64encode", "b64decode", "fromjson", "percentencode", "bytes")
"""The filters that templates have in addition to those of Jinja2."""
MAX_DEPTH: Final = 4
"""The maximum number of components in a rendered file's path."""
ALL_FIELDS: Final = "*"
CONFIG_MAPS: Final = "/run/raftsafe/configmaps"
"""The template `configmap/NAME:KEY` is the file NAME/KEY in this directory, which the webhook mounts."""
_PATH_COMPONENT: Final = re.compile(r"\.?[A-Za-z0-9_-][A-Za-z0-9._-]{0,99}")
_KEYS: Final = frozenset({"path", "format", "secrets", "template", "template_file", "base64", "mode"})
NOT_IN_PLACE: Final = "is not in place"
"""Follows a missing secret's name in a render error. `safe doctor` looks for it in receipts."""


class Variable(NamedTuple):
    """One item of SAFE_ENV. Its repr is part of a stored checksum, so its name and fields must not change."""

    secret: str
    field: str = ""
    """One field, or ALL_FIELDS for all fields under their own names, or "" for all fields named as in `env`."""
    name: str = ""
    """The variable that a single field becomes."""


class RenderRule(NamedTuple):
    path: str
    format: str
    secrets: tuple[str, ...] = ()
    """The secrets to use, or empty for all. A name without a namespace is in the pod's namespace."""
    template: str = ""
    template_file: str = ""
    base64: bool = False
    """Whether a built-in format encodes every value as base64 (RFC 4648), for values that are not text."""
    mode: int | None = None
    """The file mode, or None for SAFE_FILE_MODE."""
    variables: tuple[Variable, ...] = ()
    """The items of SAFE_ENV if any of them has a field, and otherwise empty."""
    replaces: Volume | Variables = ()
    """What a file in the format REPLACED holds."""

    @property
    def optional_secrets(self) -> set[str]:
        """The secrets in `secrets` that the file can do without."""
        return replacement.optional_secrets(self.replaces)

    @property
    def title(self) -> str:
        """What messages call the file."""
        if not self.replaces:
            return self.path
        name = self.path.partition("-")[2]
        return f"the volume {name}" if isinstance(self.replaces, Volume) else f"the environment of container {name}"

    def __repr__(self) -> str:
        """Return the rule as text, without `variables` and `replaces` if they are empty.

        A checksum of this text is stored with the pod's files, and a different one renders the file again. Earlier
        releases did not have these fields, so the text must stay as they wrote it.
        """
        fields = self._asdict().items()
        shown = (f"{key}={value!r}" for key, value in fields if value or key not in ("variables", "replaces"))
        return f"RenderRule({', '.join(shown)})"


def file_mode(text: str) -> int:
    """Parse an octal file mode, which must be within 0666 and readable by its owner. Raises ValueError."""
    if not re.fullmatch(r"[0-7]{1,5}", text):
        raise ValueError(f"{text[:40]!r} is not an octal number such as 0444")
    mode = int(text, 8)
    # Within 0666: a secret is never executable. The owner must be able to read, or the sidecar could not carry an
    # unchanged file over to the next generation.
    if mode & ~0o666 or not mode & 0o400:
        raise ValueError(f"{text!r} must be within 0666 and include 0400")
    return mode


def is_path(path: str) -> bool:
    """Return whether this is a relative path inside the mount. It cannot be one of the sidecar's own `..` names."""
    parts = path.split("/")
    return len(parts) <= MAX_DEPTH and all(_PATH_COMPONENT.fullmatch(part) and ".." not in part for part in parts)


def parse(text: str) -> tuple[RenderRule, ...]:
    """Parse SAFE_RENDER, in its short form or as a JSON array. Raises ValueError."""
    text = text.strip()
    if text.startswith("["):
        rules = tuple(map(_parse_json_rule, _parse_json_array(text)))
    else:
        rules = tuple(_parse_short_rule(word) for part in re.split(r"[;\n]", text) if (word := part.strip()))
    check_paths(rules)
    return rules


def unparse(rules: Iterable[RenderRule]) -> str:
    """Encode rules as the JSON that parse() reads."""
    bodies = (rule._asdict() | {"mode": f"{rule.mode:04o}" if rule.mode else ""} for rule in rules)
    return json.dumps([{key: value for key, value in body.items() if value} for body in bodies], ensure_ascii=False)


def check_paths(rules: tuple[RenderRule, ...]) -> None:
    """Raise ValueError if there are too many rules, or if their paths collide."""
    if len(rules) > MAX_RULES:
        raise ValueError(f"requests {len(rules)} files, the limit is {MAX_RULES}")
    paths = [rule.path for rule in rules]
    for path in paths:
        if paths.count(path) > 1 or any(other.startswith(path + "/") for other in paths):
            raise ValueError(f"{path!r} is listed twice, or is both a directory and a file")


def _parse_json_array(text: str) -> list[Any]:
    """Parse JSON text that starts with `[`. Raises ValueError."""
    try:
        entries = json.loads(text)
    except ValueError, RecursionError:
        raise ValueError("starts like JSON but is not valid JSON") from None
    assert isinstance(entries, list)
    return entries


def _parse_short_rule(text: str) -> RenderRule:
    """Parse one rule in the form `path=format` or `path=format:source`. Raises ValueError."""
    path, equals, rest = text.partition("=")
    kind, _, source = (part.strip() for part in rest.partition(":"))
    if not equals or not kind:
        raise ValueError(f"{text[:100]!r} is not path=format or path=format:source")
    if kind == TEMPLATE:
        return _validate_rule(RenderRule(path.strip(), kind, template_file=_template_path(source)))
    return _validate_rule(
        RenderRule(path.strip(), kind, tuple(word for part in source.split(",") if (word := part.strip())))
    )


def _parse_json_rule(body: Any) -> RenderRule:
    """Parse one entry of the JSON form. Raises ValueError."""
    if not isinstance(body, dict) or not body.keys() <= _KEYS:
        raise ValueError(f"an entry must be an object with keys from {', '.join(sorted(_KEYS))}")
    secrets = body.get("secrets", [])
    mode = body.get("mode", "")
    texts = [body.get(key, "") for key in ("path", "format", "template", "template_file")]
    if not all(isinstance(text, str) for text in (*texts, mode)) or not isinstance(body.get("base64", False), bool):
        raise ValueError("path, format, template, template_file and mode must be strings, and base64 true or false")
    if not isinstance(secrets, list) or not all(isinstance(name, str) for name in secrets):
        raise ValueError("secrets must be a list of names")
    path, kind, template, template_file = texts
    parsed_mode = file_mode(mode) if mode else None
    template_path = _template_path(template_file)
    return _validate_rule(
        RenderRule(path, kind, tuple(secrets), template, template_path, body.get("base64", False), parsed_mode)
    )


def _template_path(source: str) -> str:
    """Convert `configmap/NAME:KEY` to the path at which it is mounted. Return any other source unchanged."""
    if not source.lower().startswith("configmap"):
        return source
    # `name` keeps its leading slash, which separates it from CONFIG_MAPS in the path.
    name, _, key = source[len("configmap") :].partition(":")
    if not config_map(path := f"{CONFIG_MAPS}{name}/{key}") or "/" in key or not key:
        raise ValueError(f"{source[:100]!r} is not configmap/NAME:KEY")
    return path


def config_map(path: str) -> tuple[str, str] | None:
    """Return the ConfigMap name and key that a template path refers to, or None for any other path.

    They must follow the rules for a secret's name and field.
    """
    name, _, key = path.removeprefix(f"{CONFIG_MAPS}/").partition("/")
    # is_secret() needs a namespace, for which `own` is a placeholder.
    is_valid = path.startswith(f"{CONFIG_MAPS}/") and names.is_secret(f"own/{name}") and names.is_field(key)
    return (name, key) if is_valid else None


def _validate_rule(rule: RenderRule) -> RenderRule:
    """Validate a rule, and return it. Raises ValueError."""
    if not is_path(rule.path):
        raise ValueError(f"{rule.path[:100]!r} is not a path inside the mount, such as app.env or conf/app.yaml")
    if rule.format not in FORMATS:
        raise ValueError(f"{rule.path}: format {rule.format[:40]!r} is not one of {', '.join(FORMATS)}")
    checked_names(rule)
    if rule.format == TEMPLATE:
        _check_template(rule)
    elif rule.template or rule.template_file:
        raise ValueError(f"{rule.path}: a template requires format {TEMPLATE}")
    return rule


def checked_names(rule: RenderRule) -> RenderRule:
    """Validate the secret names in a rule, and return the rule. Raises ValueError."""
    for name in rule.secrets:
        # is_secret() needs a namespace, for which `own` is a placeholder.
        if not names.is_secret(name if "/" in name else f"own/{name}"):
            raise ValueError(f"{rule.path}: {name[:100]!r} is not namespace/name or a secret name")
    return rule


def _check_template(rule: RenderRule) -> None:
    """Raise ValueError unless a template rule has exactly one valid source, and does not set `base64`."""
    if bool(rule.template) == bool(rule.template_file):
        raise ValueError(f"{rule.path}: a template is either inline text or the path of a file, not both")
    if rule.template_file and (not rule.template_file.startswith("/") or "\0" in rule.template_file):
        raise ValueError(f"{rule.path}: {rule.template_file[:100]!r} is not an absolute path or configmap/NAME:KEY")
    if len(rule.template) > MAX_TEMPLATE_CHARACTERS:
        raise ValueError(f"{rule.path}: the template has more than {MAX_TEMPLATE_CHARACTERS} characters")
    if re.search(r"[\ud800-\udfff]", rule.template + rule.template_file):
        raise ValueError(f"{rule.path}: the template has an escape such as \\ud800 that is not a character")
    if rule.base64:
        raise ValueError(
            f"{rule.path}: base64 applies only to the other formats; in a template, use the filter b64encode"
        )


ENV_PROGRAM: Final = "..safe-env"
"""The file name of the launcher in the pod's volume."""
ALL_CONTAINERS: Final = ""
"""The container name that stands for every container."""
NAMING_HINT: Final = "to name a variable, write SECRET:FIELD as NAME"
_CONTAINER: Final = r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?"


def parse_env(text: str) -> dict[str, RenderRule]:
    """Parse SAFE_ENV. Map each container, or ALL_CONTAINERS, to the rule for its variables. Raises ValueError."""
    wanted: dict[str, list[Variable]] = {}
    for part in filter(None, map(str.strip, re.split(r"[;\n]", text))):
        # Without `=`, the container is "", which is ALL_CONTAINERS.
        container, equals, listed = part.rpartition("=")
        if equals and not re.fullmatch(_CONTAINER, container := container.strip()):
            raise ValueError(f"{container[:100]!r} is not a container name; {NAMING_HINT}")
        variables = [_parse_variable(word) for item in listed.split(",") if (word := item.strip())]
        if not variables:
            raise ValueError(f"{part[:100]!r} does not name a secret")
        wanted.setdefault(container, []).extend(variables)
    if ALL_CONTAINERS in wanted and len(wanted) > 1:
        raise ValueError(
            "mixes secrets for all containers with secrets for single ones: write CONTAINER=SECRET for each"
        )
    return {container: _env_rule(container, tuple(dict.fromkeys(items))) for container, items in wanted.items()}


def _parse_variable(text: str) -> Variable:
    """Parse one item: `SECRET`, `SECRET:*`, `SECRET:FIELD`, or `SECRET[:FIELD] as NAME`. Raises ValueError."""
    source, *renamed = re.split(r"(?<!\s)\s+as\s+", text, maxsplit=1)
    secret, colon, field = source.partition(":")
    if not colon and not renamed:
        return Variable(secret)
    if field == ALL_FIELDS and not renamed:
        return Variable(secret, field)
    # `SECRET as NAME` means the secret's default field, `value`.
    field = field if colon else names.PLAIN_FIELD
    name = renamed[0] if renamed else field
    if not names.is_field(field) or not names.is_field(name):
        raise ValueError(
            f"{text[:100]!r} is not SECRET:*, SECRET:FIELD or SECRET:FIELD as NAME, with a field and a name of "
            "letters, digits and ._-"
        )
    return Variable(secret, field, name)


def _env_rule(container: str, items: tuple[Variable, ...]) -> RenderRule:
    """Build the rule for the file that holds a container's variables. Raises ValueError for a duplicate variable."""
    variable_names: set[str] = set()
    for name in filter(None, (item.name for item in items)):
        if name in variable_names:
            raise ValueError(f"two fields would set the variable {name}; {NAMING_HINT}")
        variable_names.add(name)
    path = f".environ-{container}" if container else ".environ"
    secrets = tuple(dict.fromkeys(item.secret for item in items))
    # If no item has a field, `secrets` says everything, and the checksum of the rule stays the same.
    variables = items if any(item.field for item in items) else ()
    return checked_names(RenderRule(path, ENVIRON, secrets, variables=variables))


def check_foreign_fields(rule: RenderRule, own_namespace: str) -> None:
    """Raise ValueError if a rule of SAFE_ENV lets another namespace choose the names of variables.

    Many variables make a program run code, and no list of them is complete. The fields of several whole secrets are
    safe, because their variables start with the namespace and the secret's name.
    """
    items = rule.variables or [Variable(secret) for secret in rule.secrets]
    whole = [item.secret for item in items if not item.field]
    wildcards = [item.secret for item in items if item.field == ALL_FIELDS]
    for secret in wildcards + (whole if len(whole) == 1 else []):
        if "/" in secret and not secret.startswith(f"{own_namespace}/"):
            raise ValueError(
                f"whoever writes {secret} in its namespace could set any variable, and so run code in this pod; list "
                f"each field, as in `{secret}:FIELD as NAME`"
            )


def volume_path(volume: str) -> str:
    """Return the path of the rendered file that holds a replaced volume."""
    return f".volume-{volume}"


def variables_path(container: str) -> str:
    """Return the path of the rendered file that holds a container's replaced variables."""
    return f".variables-{container}"


def replacement_rules(replaced: Replacement) -> tuple[RenderRule, ...]:
    """Return a rule for each volume and each container of SAFE_REPLACE."""
    parts: dict[str, Volume | Variables] = {volume_path(name): volume for name, volume in replaced.volumes.items()}
    parts |= {variables_path(name): sources for name, sources in replaced.containers.items()}
    return tuple(_replacement_rule(path, part) for path, part in parts.items())


def _replacement_rule(path: str, part: Volume | Variables) -> RenderRule:
    secrets = tuple(dict.fromkeys(source.secret for source in replacement.references(part)))
    if not secrets:
        raise ValueError(f"{path} has no secret")
    return RenderRule(path, REPLACED, secrets, mode=0o400, replaces=part)
