"""The actions that the session (which decides) returns to the client (which does the I/O). Pure.

These are not dataclasses, because each dataclass would cost every pod another 7 KiB.
"""

from typing import NamedTuple

from raftsafe.sidecar.files.inventory import FilesUpdate
from raftsafe.sidecar.link.schedule import Dial
from raftsafe.sidecar.settings.environment import Node
from raftsafe.sidecar.wire import messages as m


class ResolveNodes(NamedTuple):
    """Resolve these names ahead of time, so that a failover does not have to wait for DNS."""

    nodes: tuple[Node, ...]


class Send(NamedTuple):
    """Send the message on the current stream. A Bye ends the stream."""

    message: m.ClientMessage


class DialCandidate(NamedTuple):
    """Connect to a candidate, then call Session.on_candidate_connected(), or on_candidate_answer() with None."""

    dial: Dial


class GreetCandidate(NamedTuple):
    """Send HELLO to the candidate, and pass its answer to Session.on_candidate_answer()."""

    hello: m.Hello


class SwitchToCandidate:
    """Make the candidate's stream the current one, and end the previous stream with a Bye."""


class CloseCandidate:
    """Cancel the dial to the candidate, or close its stream."""


class Close:
    """Close the current stream without calling Session.on_stream_lost()."""


class ReadToken:
    """Read the token file, and call Session.on_token_read()."""


class Wait(NamedTuple):
    """Call Session.on_timer() after a delay. This replaces the previous Wait."""

    seconds: float | None
    """None cancels the timer: the session then waits for another event."""


class Log(NamedTuple):
    """Write one line to the log."""

    text: str


class Exit(NamedTuple):
    """Log the message, and end the process."""

    code: int
    """0: done. 1: the pod was refused, or files are missing. 3: the store is unavailable."""
    message: str


Action = (
    Dial
    | FilesUpdate
    | ResolveNodes
    | DialCandidate
    | GreetCandidate
    | SwitchToCandidate
    | CloseCandidate
    | Send
    | Close
    | ReadToken
    | Wait
    | Log
    | Exit
)
