"""Parses times (a timestamp, a date, a duration such as 30d, or `never`), and the options for a secret's attributes.

A time without a zone is refused: it would depend on where the command runs. A date is a whole day in UTC.

`RECIPE` has the attributes that are rotation settings.
"""

import time
from collections.abc import Callable
from typing import Any, Final

import click
import msgspec

from raftsafe.cli import option_forms, options
from raftsafe.client import attributes, timestamps
from raftsafe.model import durations
from raftsafe.model.attributes import KEPT, RECIPE, Attributes
from raftsafe.sidecar.settings import duration

NEVER: Final = "never"
"""The word that clears a time or another attribute."""
_MAX_DURATION_NANOSECONDS: Final = durations.MAX_COUNT * duration.UNITS["w"]
FORMAT_HINT: Final = "use 2027-01-31, 2027-01-31T12:00:00Z, a duration from now such as 30d or 1h30m, or never"
_HELP: Final = {
    "not_before_ms": "Deliver it from this time: RFC 3339, a date (its start in UTC), a duration (2h), or never.",
    "expires_ms": "Deliver it until this time: RFC 3339, a date (its end in UTC), a duration (30d), or never.",
    "rotate_every": "Let the store generate the fields of --generate, and rotate them this often: 30d, or never for "
    "only on demand.",
    "overlap": "Rotate without a gap: add FIELD.next and FIELD.previous, and keep the old value this long after all "
    "pods use the new one, such as 1h.",
    "applier": "Give each new version to this workload first, and to the others once its verify has confirmed it, or "
    "never. Default: unchanged.",
    "always_canary": "yes: try every new value in a canary, also if workloads have only probes. no: try none, even if "
    "a workload has `raftsafe.io/verify`. Without a value, it means yes. Default: unchanged.",
}
_METAVARS: Final = {"applier": "NAMESPACE/SERVICEACCOUNT", "always_canary": "[yes|no]"}


def is_duration(text: str) -> bool:
    return duration.nanoseconds(text) is not None


def parse(text: str, now: float, *, end: bool = False) -> int | None:
    """Parse a time into milliseconds since the epoch, or None for `never`. Raises ValueError, which does not quote the
    text.

    A duration counts from `now`, in seconds since the epoch. A date means the start of that day, or its end with `end`.
    """
    if text == NEVER:
        return None
    nanoseconds = duration.nanoseconds(text)
    if nanoseconds is not None and nanoseconds <= _MAX_DURATION_NANOSECONDS:
        return round((now + nanoseconds / duration.SECOND) * 1000)
    ms = attributes.parse_time(text, end=end)
    if ms is None or ms < 0:
        raise ValueError(FORMAT_HINT)
    return ms


def parse_attribute(name: str, text: str, now: float) -> Any:
    """Parse the value of an attribute; None for `never`. Raises ValueError, which does not quote the text.

    An attribute is a point in time, a duration, or a value that is validated against its type in `Attributes`.
    """
    if name == "always_canary":
        return _parse_switch(text)
    if attributes.is_time(name) or text == NEVER:
        return parse(text, now, end=attributes.is_end(name))
    if name in durations.ATTRIBUTES:
        try:
            return durations.to_stored(text)
        except ValueError as error:
            raise ValueError(f"{error}, or never") from None
    try:
        return getattr(msgspec.convert({name: text}, Attributes, strict=False), name)
    except msgspec.ValidationError:
        raise ValueError(f"expected {_METAVARS.get(name, 'another value')}, or never") from None


def _parse_switch(text: str) -> bool:
    """Raises ValueError."""
    is_on = option_forms.SWITCH_WORDS.get(text.lower())
    if is_on is None:
        raise ValueError("expected yes or no")
    return is_on


def option_error(text: str, expected: str) -> click.BadParameter:
    """Build the error for an option whose time was refused. It says what is `expected`, unless the zone is at fault."""
    if timestamps.lacks_zone(text):
        return click.BadParameter(f"the time has no time zone; {timestamps.ZONE_HINT}")
    return click.BadParameter(expected)


def _collect_attribute(ctx: click.Context, param: click.Parameter, text: str | None) -> None:
    """Parse one attribute option, and merge it into the command's `change` parameter.

    `change` starts as KEPT, which changes no attribute.
    """
    change = ctx.params.setdefault("change", KEPT)
    name = str(param.name)
    if text is None:
        return
    try:
        value = parse_attribute(name, text, time.time())
    except ValueError as error:
        if attributes.is_time(name):
            raise option_error(text, f"expected a time: {FORMAT_HINT}") from None
        raise click.BadParameter(str(error)) from None
    ctx.params["change"] = msgspec.structs.replace(change, **{name: value})


def _attribute_option(name: str, word: str) -> Callable[[Any], Any]:
    """Return the option --WORD, which sets the attribute `name`."""
    metavar = "TIME" if attributes.is_time(name) else "DURATION" if name in RECIPE else _METAVARS.get(name, "VALUE")
    text = _HELP.get(name, "Set this attribute of the secret; never clears it.")
    return click.option(f"--{word}", name, metavar=metavar, help=text, expose_value=False, callback=_collect_attribute)


attribute_options = options.combine(*(_attribute_option(name, word) for name, word in attributes.OPTION_NAMES.items()))
"""One option for each attribute. The command gets them together, as the argument `change`."""
time_options = options.combine(
    *(_attribute_option(name, word) for name, word in attributes.OPTION_NAMES.items() if name != "applier")
)
"""The same without --applier, for a command that declares that option itself."""
