"""Decides which field becomes which variable. Pure.

The syntax, the names and the precedence are those of `raftsafe.io/env` (sidecar/render/formats.py), with one exception:
a field that the user has given another name leaves its usual one to any other field. No error contains a value.

Without -n, the first secret's namespace takes the place of the pod's. Unlike a pod, the command accepts a wildcard over
another namespace's fields. The variables override those of the shell, as a pod's override those of its image. A value
must be UTF-8 without NUL bytes, and shorter than 128 KiB.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass

from raftsafe.cli.running.reserved import is_reserved
from raftsafe.client.errors import REFUSED, ClientError, usage
from raftsafe.control.injector.annotations import qualified_name
from raftsafe.sidecar.settings import keys, render_rules
from raftsafe.sidecar.settings.render_rules import ALL_FIELDS, RenderRule, Variable
from raftsafe.sidecar.wire.names import PLAIN_FIELD

Secrets = Mapping[str, Mapping[str, bytes]]
"""The revealed fields of each secret."""


@dataclass(frozen=True)
class Selection:
    """What the user has asked for."""

    items: Sequence[Variable]
    """Each has the full name of its secret."""
    namespace: str
    """Stands for the pod's namespace, which variable names omit."""

    @property
    def secrets(self) -> list[str]:
        return list(dict.fromkeys(item.secret for item in self.items))

    def fields_of(self, secret: str) -> list[str]:
        """Return the fields to reveal, or none if the whole secret is needed."""
        items = [item for item in self.items if item.secret == secret]
        if all(item.name for item in items):
            return sorted({item.field for item in items})
        return []


def select(words: Sequence[str], namespace: str | None) -> Selection:
    """Parse the arguments before `--`. Raises ClientError, which quotes none, because one may be a value."""
    # Without quotes, the shell splits `db:url as URL` into three words.
    text = ",".join(words).replace(",as,", " as ")
    items = [item for part in text.split(",") if part.strip() for item in _parse(part)]
    if not items or not all(word.strip() for word in words):
        raise usage("a secret's name is empty", "is a variable not set?")
    if namespace is None:
        if any("/" not in item.secret for item in items):
            raise usage("a secret has no namespace", "write NAMESPACE/NAME, or put -n NAMESPACE after `run`")
        namespace = items[0].secret.partition("/")[0]
    qualified = [item._replace(secret=qualified_name(item.secret, namespace)) for item in items]
    return Selection(list(dict.fromkeys(qualified)), namespace)


def _parse(text: str) -> Sequence[Variable]:
    try:
        rule = render_rules.parse_env(text)[render_rules.ALL_CONTAINERS]
    except ValueError, KeyError:
        hint = "write NAMESPACE/NAME, NAMESPACE/NAME:FIELD, 'NAMESPACE/NAME:FIELD as VARIABLE' or 'NAMESPACE/NAME:*'"
        raise usage("an argument before -- does not select a secret", hint) from None
    return rule.variables or [Variable(secret) for secret in rule.secrets]


def check_default_field(selection: Selection, secret: str, fields: Collection[str]) -> None:
    """Raise ClientError if `SECRET as NAME` selects nothing, because the secret has only these other fields."""
    if PLAIN_FIELD in fields:
        return
    for item in selection.items:
        if item.secret == secret and item.field == PLAIN_FIELD and item.name != PLAIN_FIELD:
            message = f"{secret} has no field named {PLAIN_FIELD}, which `as {item.name}` takes by default"
            hint = f"choose a field with '{secret}:FIELD as {item.name}'; its fields are: {', '.join(sorted(fields))}"
            raise ClientError(message, code="not_found", exit_code=REFUSED, hint=hint)


def assign(selection: Selection, secrets: Secrets) -> dict[str, bytes]:
    """Return the value of each variable. Raises ClientError."""
    for secret in selection.secrets:
        check_default_field(selection, secret, secrets[secret].keys())
    chosen = _named(selection)
    named_fields = {(item.secret, item.field) for item in chosen.values()}
    whole = list(_from_whole_secrets(selection, secrets))
    wildcards = list(_from_wildcards(selection, secrets))

    # The writer of a secret has chosen the remaining names.
    unnamed = [item for item in whole if (item.secret, item.field) not in named_fields and item.name not in chosen]
    taken = {*chosen, *(item.name for item in unnamed)}
    for item in wildcards:
        if (item.secret, item.field) not in named_fields and item.name not in taken:
            taken.add(item.name)
            unnamed.append(item)
    _refuse_unless_named(unnamed, taken)
    chosen |= {item.name: item for item in unnamed}

    # As in a pod, a renamed field also keeps its usual name, unless that name is why it had to be renamed.
    implicit = [*whole, *wildcards]
    for item in implicit:
        if item.name in chosen or is_reserved(item.name):
            continue
        if all(other == item for other in implicit if other.name == item.name):
            chosen[item.name] = item
    return {name: _value(item, secrets) for name, item in chosen.items()}


def _named(selection: Selection) -> dict[str, Variable]:
    """Return the variables whose names the user has typed. Raises ClientError if one is typed for two fields."""
    named: dict[str, Variable] = {}
    for item in selection.items:
        if not item.name:
            continue
        first = named.setdefault(item.name, item)
        if first != item:
            message = f"{_source(first)} and {_source(item)} would both set the variable {item.name}"
            raise _refusal(message, f"rename one, as in '{_source(item)} as OTHER_NAME'")
    return named


def _from_whole_secrets(selection: Selection, secrets: Secrets) -> Iterator[Variable]:
    """Yield the variables of the secrets that are listed without a field."""
    whole = tuple(item.secret for item in selection.items if not item.field)
    rule = RenderRule("", render_rules.ENVIRON, whole)
    for secret in whole:
        fields = sorted(secrets[secret])
        for field in fields:
            path = keys.path(rule, secret, field, fields, selection.namespace)
            yield Variable(secret, field, keys.variable_name("_".join(path)))


def _from_wildcards(selection: Selection, secrets: Secrets) -> Iterator[Variable]:
    """Yield the variables of each `SECRET:*` by precedence: the own namespace first, and then later before earlier."""
    latest_first = [item.secret for item in reversed(selection.items) if item.field == ALL_FIELDS]
    own = [secret for secret in latest_first if secret.startswith(f"{selection.namespace}/")]
    foreign = [secret for secret in latest_first if secret not in own]
    for secret in (*own, *foreign):
        for field in sorted(secrets[secret]):
            yield Variable(secret, field, field)


def _refuse_unless_named(unnamed: Sequence[Variable], taken: Collection[str]) -> None:
    """Raise ClientError if a name is reserved, or is that of two fields. Its hint has all that the command lacks."""
    by_name: dict[str, list[Variable]] = {}
    for item in unnamed:
        by_name.setdefault(item.name, []).append(item)
    reserved = [item for item in unnamed if is_reserved(item.name)]
    problems = []
    if reserved:
        settings = ", ".join(f"{_source(item)} would set {item.name}" for item in reserved)
        problems.append(f"{settings}, which can control what a program runs, trusts or contacts")
    additions: list[Variable] = []
    names_in_use = set(taken)
    for name, items in by_name.items():
        # Of http_proxy and HTTP_PROXY, the field that is spelled like the variable keeps it.
        keeper, *others = sorted(items, key=lambda item: item.field != item.name)
        if is_reserved(name):
            additions.append(keeper)
        for other in others:
            problems.append(f"{_source(keeper)} and {_source(other)} would both set the variable {name}")
            free_name = _free_name(other.field, names_in_use)
            names_in_use.add(free_name)
            additions.append(other._replace(name=free_name))
    if not problems:
        return
    hint = f"add `{' '.join(map(_as_argument, additions))}`"
    if reserved:
        writable = " and ".join(dict.fromkeys(item.secret for item in reserved))
        hint = f"select only the fields that you need, or, if you trust everyone who may write {writable}, {hint}"
    raise _refusal("; ".join(problems), hint)


def _free_name(field: str, in_use: Collection[str]) -> str:
    name = field
    number = 1
    while name in in_use:
        number += 1
        name = f"{field}_{number}"
    return name


def _as_argument(item: Variable) -> str:
    if item.name == item.field:
        return f"'{_source(item)}'"
    return f"'{_source(item)} as {item.name}'"


def _value(item: Variable, secrets: Secrets) -> bytes:
    fields = secrets[item.secret]
    if item.field not in fields:
        hint = f"its fields are: {', '.join(sorted(fields))}"
        raise ClientError(f"{item.secret} has no field {item.field}", code="not_found", exit_code=REFUSED, hint=hint)
    value = fields[item.field]
    problem = _why_unfit(item.name, value)
    if problem:
        hint = f"select the other fields, and read this one with `safe get {item.secret} --reveal --field {item.field}`"
        raise _refusal(f"{_source(item)} cannot be the variable {item.name}: {problem}", hint)
    return value


def _why_unfit(name: str, value: bytes) -> str:
    if b"\0" in value:
        return "it has a NUL byte"
    if len(f"{name}=\0") + len(value) > render_rules.MAX_VARIABLE_BYTES:
        return f"it exceeds the limit of {render_rules.MAX_VARIABLE_BYTES >> 10} KiB"
    try:
        value.decode("utf-8")
    except UnicodeDecodeError:
        return "it is not UTF-8 text"
    return ""


def _source(item: Variable) -> str:
    return f"{item.secret}:{item.field}"


def _refusal(message: str, hint: str) -> ClientError:
    return ClientError(message, code="invalid", exit_code=REFUSED, hint=hint)
