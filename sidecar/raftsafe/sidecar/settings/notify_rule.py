"""SAFE_NOTIFY and SAFE_VERIFY: how the application is notified of changed files, and how its health is checked then.

    SAFE_NOTIFY  signal HUP nginx      signal HUP /run/shared/app.pid      http POST http://127.0.0.1:8080/reload
                 optionally followed by: debounce=0.5 spread=0 timeout=5 retries=N first=no
                 restart               for an application that reads its files once; only debounce may follow
    SAFE_VERIFY  http GET http://127.0.0.1:8080/healthz
                 optionally followed by: within=30 delay=1 timeout=5 watch=SECONDS hold=no header=NAME:VALUE
                 container NAME        for an init container that tests the value; only watch may follow

An invalid value is never repaired. It raises a ValueError of one line, which quotes only that value.

To add a kind of notification, parse it here, send it in sidecar/notify/send.py before the HTTP fallback, and add what
it needs in the pod to control/injector/patch.py.
"""

import re
import socket
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final, NamedTuple

from raftsafe.sidecar.settings import duration, route

SIGNALS: Final = ("HUP", "INT", "QUIT", "TERM", "USR1", "USR2", "WINCH", "ALRM")
METHODS: Final = ("GET", "HEAD", "POST", "PUT", "PATCH", "DELETE")
_URL: Final = r"http://(\[[0-9a-f:.]+\]|[a-z0-9.]+)(?::([0-9]{1,5}))?(/[!-~]*)?"
_PROCESS: Final = r"[A-Za-z0-9._+:-]{1,64}"
_NUMBER: Final = r"[0-9]{1,4}(\.[0-9]{1,3})?"
_NOTIFY_RANGES_SECONDS: Final[Mapping[str, tuple[float, float]]] = {
    "debounce": (0.1, 60.0),
    "timeout": (0.1, 60.0),
    "spread": (0.0, 3600.0),
}
"""The lowest and highest value of each SAFE_NOTIFY option that is a duration."""
RESTART: Final = "restart"
RESTART_DUE: Final = "it has to be restarted"
"""The whole error of a notification until the pod is replaced. The node and safe-control look for it in receipts."""


class NotifyRule(NamedTuple):
    kind: str
    """"signal", "http" or "restart"."""
    what: str
    """The signal's name or the HTTP method. Empty for a restart."""
    target: str
    """A process name, the path of a pid file, or a URL. Empty for a restart."""
    debounce: float = 0.5
    """Seconds to wait for further changes."""
    timeout: float = 5.0
    """Seconds allowed for one HTTP request."""
    retries: int | None = None
    """Attempts after the first. None: a failed notification is retried until it succeeds."""
    first: bool = False
    """Whether to notify the application of the first complete set too."""
    spread: float = 0.0
    """Each pod waits a random time of up to this many seconds more."""


def parse(text: str) -> NotifyRule | None:
    """Parse SAFE_NOTIFY. Return None if it is empty or "none". Raises ValueError."""
    words = text.split()
    if not words or words == ["none"]:
        return None
    if words[0] == RESTART:
        return _parse_restart(words[1:])
    if len(words) < 3:
        raise ValueError(
            "must be 'signal NAME PROCESS', 'signal NAME /PID/FILE', 'http METHOD http://127.0.0.1:PORT/PATH' or "
            "'restart'"
        )
    kind, what, target = words[:3]
    what = what.upper().removeprefix("SIG") if kind == "signal" else what.upper()
    if kind == "signal":
        _check_signal(what, target)
    elif kind == "http":
        check_request(what, target)
    else:
        raise ValueError(f"{kind[:40]!r} is not signal, http or restart")
    return NotifyRule(kind, what, target, **parse_options(words[3:], _parse_notify_option))


def _parse_restart(words: list[str]) -> NotifyRule:
    """Parse the options of `restart`, which allows only `debounce`.

    The option `first` notifies the application of its first files, so it would restart every new pod again. `timeout`
    and `retries` do not apply, because the sidecar sends nothing to the application.
    """
    given = parse_options(words, _parse_notify_option)
    if given.keys() - {"debounce"}:
        raise ValueError("the only option of restart is debounce=SECONDS")
    return NotifyRule(RESTART, "", "", retries=0, **given)


def _check_signal(name: str, target: str) -> None:
    """Raise ValueError unless the signal is allowed, and the target is a process name or an absolute path."""
    if name not in SIGNALS:
        raise ValueError(f"signal {name[:40]!r} is not one of {', '.join(SIGNALS)}")
    if not (target.startswith("/") and "\0" not in target) and not re.fullmatch(_PROCESS, target):
        raise ValueError(f"{target[:100]!r} is not a process name or the absolute path of a pid file")


def check_request(method: str, url: str) -> None:
    """Raise ValueError unless the method is allowed, and the URL points to this pod."""
    if method not in METHODS:
        raise ValueError(f"method {method[:40]!r} is not one of {', '.join(METHODS)}")
    parse_loopback_url(url)


def parse_loopback_url(url: str) -> tuple[tuple[str, ...], int, str]:
    """Split a loopback URL into (addresses to try, port, path and query). Raises ValueError for any other URL.

    `localhost` is never resolved, so the request stays in the pod whatever DNS or /etc/hosts contain.
    """
    # The groups are the host, the optional port, and the optional path with its query.
    match = re.fullmatch(_URL, url)
    if match is None or not 0 < int(match[2] or 80) < 65536:
        raise ValueError(f"{url[:100]!r} is not a URL such as http://127.0.0.1:PORT/PATH")
    host = match[1]
    hosts = ("127.0.0.1", "::1") if host == "localhost" else (host.strip("[]"),)
    if not all(map(_is_loopback, hosts)):
        raise ValueError(f"{host!r} is not this pod: only localhost, 127.0.0.0/8 and [::1] are allowed")
    return hosts, int(match[2] or 80), match[3] or "/"


def _is_loopback(host: str) -> bool:
    """Return whether the host is the IP address ::1, or one in 127.0.0.0/8. A host name never is."""
    try:
        if ":" in host:
            return socket.inet_pton(socket.AF_INET6, host) == b"\0" * 15 + b"\1"
        return socket.inet_pton(socket.AF_INET, host)[0] == 127
    except OSError:
        return False


def parse_options(words: Iterable[str], parse_option: Callable[[str], tuple[str, Any]]) -> dict[str, Any]:
    """Parse `key=value` words with `parse_option`. Raises ValueError for an invalid or duplicate option."""
    parsed: dict[str, Any] = {}
    for word in words:
        key, value = parse_option(word)
        if key in parsed:
            raise ValueError("has a duplicate option")
        parsed[key] = value
    return parsed


def seconds(key: str, value: str, low: float, high: float) -> float:
    """Parses a number of seconds or a duration, and checks its range. Raises ValueError."""
    well_formed = re.fullmatch(_NUMBER, value) or duration.nanoseconds(value) is not None
    if not well_formed or not low <= duration.seconds(value) <= high:
        raise ValueError(f"{key} must be {low:g} to {high:g} seconds")
    return duration.seconds(value)


def _parse_notify_option(word: str) -> tuple[str, Any]:
    """Parse one `key=value` option of SAFE_NOTIFY. Raises ValueError."""
    key, _, value = word.partition("=")
    if key in _NOTIFY_RANGES_SECONDS:
        return key, seconds(key, value, *_NOTIFY_RANGES_SECONDS[key])
    if key == "retries" and re.fullmatch(r"[0-9]|10", value):
        return key, int(value)
    if key == "first" and value in ("yes", "no"):
        return key, value == "yes"
    known = ", ".join(f"{key}=SECONDS" for key in _NOTIFY_RANGES_SECONDS)
    raise ValueError(f"{word[:40]!r} is not {known}, retries=0..10 or first=yes|no")


_VERIFY_RANGES_SECONDS: Final[Mapping[str, tuple[float, float]]] = {
    "within": (1.0, 3600.0),
    "delay": (0.0, 600.0),
    "timeout": (0.1, 60.0),
    "watch": (0.0, 3600.0),
}
"""The lowest and highest value of each SAFE_VERIFY option."""
CONTAINER: Final = "container"
_CONTAINER_NAME: Final = r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?"
RECHECK_SECONDS: Final = 5.0
"""Interval between the probes of an unhealthy application. Rotations wait for it, but each probe starts a process."""
HOLD_TIMEOUT_SECONDS: Final = 15.0
"""The default `timeout` in a pod that holds. Its check calls a provider, and no request waits for the answer."""


class VerifyRule(NamedTuple):
    """The HTTP request that checks the application's health after a change."""

    kind: str
    """Always "http"."""
    what: str
    """The HTTP method."""
    target: str
    """The URL."""
    within: float = 30.0
    """Seconds after a notification within which the application must be healthy."""
    delay: float = 1.0
    """Seconds before the first check."""
    timeout: float = 5.0
    """Seconds allowed for one request."""
    watch: float | None = None
    """Seconds for which a canary watches its first pod, or None for the default. Only the store reads it."""


class ContainerRule(NamedTuple):
    """Names the init container that tests a value. Kubernetes runs it, and the store reads its exit code."""

    name: str
    watch: float | None = None


def parse_verify(text: str, holds: bool = False) -> VerifyRule | ContainerRule | None:
    """Parse SAFE_VERIFY. Return None if it is empty or "none". `holds` is whether the pod does. Raises ValueError."""
    words = text.split()
    if not words or words == ["none"]:
        return None
    if words[0] == CONTAINER:
        return _parse_container(words[1:])
    if len(words) < 3 or words[0] != "http":
        raise ValueError(
            "must be 'http METHOD http://127.0.0.1:PORT/PATH', 'container NAME' or, in the annotation, ':PORT/PATH'"
        )
    kind = words[0]
    what = words[1].upper()
    target = words[2]
    check_request(what, target)
    options = _parse_verify_options(words[3:])
    options.pop("hold", None)  # see asks_for_hold()
    if holds:
        options.setdefault("timeout", HOLD_TIMEOUT_SECONDS)
    rule = VerifyRule(kind, what, target, **options)
    if rule.delay >= rule.within:
        raise ValueError(
            f"delay={rule.delay:g} leaves no time for a check: it must be less than within={rule.within:g}"
        )
    return rule


def _parse_container(words: list[str]) -> ContainerRule:
    if not words or not re.fullmatch(_CONTAINER_NAME, words[0]):
        raise ValueError("container must be followed by the name of an init container")
    name, *options = words
    if not all(option.startswith("watch=") for option in options):
        raise ValueError("the only option of container is watch=SECONDS")
    return ContainerRule(name, **parse_options(options, _parse_verify_option))


def asks_for_hold(text: str) -> bool:
    """Return whether a verify rule has `hold=yes`. Raises ValueError."""
    if not isinstance(parse_verify(text), VerifyRule):
        return False
    return bool(_parse_verify_options(text.split()[3:]).get("hold"))


def _parse_verify_options(words: list[str]) -> dict[str, Any]:
    """Parse the options of SAFE_VERIFY. Headers are only validated, because they belong to the route."""
    others, _ = route.split_headers(words)
    return parse_options(others, _parse_verify_option)


def _parse_verify_option(word: str) -> tuple[str, float]:
    """Parse one `key=value` option of SAFE_VERIFY. Raises ValueError."""
    key, _, value = word.partition("=")
    if key == "hold":
        if value not in ("yes", "no"):
            raise ValueError("hold must be yes or no")
        return key, value == "yes"
    if key not in _VERIFY_RANGES_SECONDS:
        known = "within=SECONDS, delay=SECONDS, timeout=SECONDS, watch=SECONDS, header=NAME:VALUE or hold=yes"
        raise ValueError(f"{word[:40]!r} is not {known}")
    return key, seconds(key, value, *_VERIFY_RANGES_SECONDS[key])
