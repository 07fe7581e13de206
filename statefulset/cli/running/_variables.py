"""Decides which field becomes which variable. Pure.

The syntax and the names are those of `raftsafe.io/env`. A pod settles a collision by precedence, because it has to
start unattended. Here a user can correct the command, so a collision is refused. No error contains a value.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass

from sidecar.settings import _keys, render_rules
from sidecar.settings.render_rules import ALL_FIELDS, RenderRule, Variable
from sidecar.wire.names import PLAIN_FIELD
from statefulset.cli.running._reserved import is_reserved
from statefulset.client.errors import REFUSED, ClientError, usage
from statefulset.injector.annotations import qualified_name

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
    except (ValueError, KeyError):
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
    explicit = [item for item in selection.items if item.name]
    implicit = list(_implicit(selection, secrets))
    named_fields = {(item.secret, item.field) for item in explicit}
    unnamed = [item for item in implicit if (item.secret, item.field) not in named_fields]
    _refuse_reserved(unnamed)

    chosen: dict[str, Variable] = {}
    for item in (*explicit, *unnamed):
        first = chosen.setdefault(item.name, item)
        if first != item:
            message = f"{_source(first)} and {_source(item)} would both set the variable {item.name}"
            raise _refusal(message, f"rename one, as in '{_source(item)} as OTHER_NAME'")

    # As in a pod, a renamed field also keeps its usual name, unless that name is why it had to be renamed.
    for item in implicit:
        if item.name in chosen or is_reserved(item.name):
            continue
        if all(other == item for other in implicit if other.name == item.name):
            chosen[item.name] = item
    return {name: _value(item, secrets) for name, item in chosen.items()}


def _implicit(selection: Selection, secrets: Secrets) -> Iterator[Variable]:
    """Yield the variables whose names the writer of a secret has chosen."""
    whole = tuple(item.secret for item in selection.items if not item.field)
    rule = RenderRule("", render_rules.ENVIRON, whole)
    for item in selection.items:
        fields = sorted(secrets[item.secret])
        if item.field == ALL_FIELDS:
            yield from (Variable(item.secret, field, field) for field in fields)
        elif not item.field:
            for field in fields:
                path = _keys.path(rule, item.secret, field, fields, selection.namespace)
                yield Variable(item.secret, field, _keys.variable_name("_".join(path)))


def _refuse_reserved(items: Sequence[Variable]) -> None:
    reserved = [item for item in items if is_reserved(item.name)]
    if not reserved:
        return
    settings = ", ".join(f"{_source(item)} would set {item.name}" for item in reserved)
    first = reserved[0]
    raise _refusal(
        f"{settings}, which can control what a program runs, trusts or contacts",
        f"select only the fields that you need, or, if you trust everyone who may write {first.secret}, "
        f"add '{_source(first)} as {first.name}'",
    )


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
