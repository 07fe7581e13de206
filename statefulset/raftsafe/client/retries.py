"""Decides which server to try next, how long to wait for it, and when to give up. Pure.

A command must survive the failure of the leader, but still end early when waiting is pointless. Times are monotonic
seconds.
"""

from collections.abc import Sequence
from typing import Final, Literal, NamedTuple

from raftsafe.model.errors import TOO_MANY_REVIEWS, UNKNOWN_OUTCOME

CONNECT_SECONDS: Final = 1.0
"""The timeout for TCP and TLS. A reachable node needs milliseconds; an unreachable one must not use up the deadline."""
SLOW_CONNECT_SECONDS: Final = 4.0
"""The longer timeout after no server could be reached in time, because the network or this host may be slow."""
READ_SECONDS: Final = 6.0
"""The timeout for a response. A node ends every request itself after 5 seconds."""
_NODE_DEADLINE_SECONDS: Final = 5.0
"""That deadline of a node."""
BACKOFF_SECONDS: Final = (0.1, 1.0)
"""The first and the longest pause after all servers have failed. An election takes about half a second."""

TOKEN_TIME_CODES: Final = ("token_expired", "token_not_yet_valid")
"""The error codes that depend on the clock of the node that was asked."""
MAX_SINGLE_ADDRESS_ATTEMPTS: Final = 4
"""How often a single address is tried after such an error. A Service may route each connection to another node."""

Kind = Literal["unreachable", "lost", "untrusted", "answered", "untimely"]
"""The kinds of failure.

- unreachable: there was no connection.
- lost: the connection broke or timed out, so the outcome is unknown.
- untrusted: the server's certificate was not accepted.
- answered: the server sent a retryable status, such as 429, 500 or 503.
- untimely: the token is not valid according to that node's clock, which may be wrong.
"""


class Failure(NamedTuple):
    """Why an attempt on one server failed."""

    kind: Kind
    server: str
    message: str
    code: str = "unavailable"
    hint: str = ""
    request_id: str = ""
    retry_after: float = 0.0
    """The seconds that the server asked the client to wait."""
    no_kubelet: bool = False
    """Whether the API server could not get a port-forward from the kubelet of the pod's Kubernetes node."""
    subcode: str = ""
    connect_timeout: bool = False
    """Whether a direct connection timed out."""


def may_be_slow(results: Sequence[object]) -> bool:
    """Return whether no server was reached, and a longer connection timeout might have helped."""
    unreached = [result for result in results if isinstance(result, Failure) and result.kind == "unreachable"]
    return len(unreached) == len(results) and any(failure.connect_timeout for failure in unreached)


class Attempt(NamedTuple):
    """The decision to try a server, with the timeouts in seconds for the connection and for the response."""

    server: str
    connect: float
    read: float


class Wait(NamedTuple):
    """The decision to pause before the next round."""

    seconds: float


class Stop(NamedTuple):
    """The decision to give up."""

    failures: tuple[Failure, ...]
    """The last failure of each server."""
    unsure: bool = False
    """Whether a change may have been applied, because some attempt ended without a definite result."""

    def best(self) -> Failure:
        """Return the most informative failure: a response, else a lost connection, and so on."""
        order = ("answered", "lost", "untimely", "untrusted", "unreachable")
        return min(self.failures, key=lambda failure: order.index(failure.kind))


class Retries:
    """Plans the attempts of one call: each server in turn, starting at `first`, in rounds until the deadline.

    It gives up early if every reachable server reports no_quorum, is untrusted, or rejects the token's validity period.
    Unless it is `patient`, as for changes, it also gives up if no server is reachable.
    """

    def __init__(self, servers: tuple[str, ...], first: int, now: float, timeout: float, *, patient: bool) -> None:
        self._servers = servers[first:] + servers[:first]
        self._deadline = now + timeout
        self._patient = patient
        self._next = 0
        """The position in `_servers` of the server to try next."""
        self._round: list[Failure] = []
        """The failures of the current round."""
        self._last: dict[str, Failure] = {}
        """The failure to report for each server."""
        self._pause = BACKOFF_SECONDS[0]
        """The seconds to wait after the current round. It doubles with each round, up to a limit."""
        self._connect = CONNECT_SECONDS
        """The connection timeout for the current round, in seconds."""
        self._unsure = False
        """Whether a change may have been applied, because some attempt ended without a definite result."""
        self._token_time_errors = 0
        """How many attempts failed because the token was not valid according to the node's clock."""
        self._hurried = False
        """Whether the latest attempt had less than the normal connection timeout."""
        self._ends_before_node = False
        """Whether the latest attempt had less time than a node may take to answer."""
        self._has_continued_reviews = False
        """Whether a node has had its second chance to review the permissions of a batch."""

    def record(self, failure: Failure) -> None:
        """Record that the latest attempt failed."""
        self._token_time_errors += failure.kind == "untimely"
        if (
            failure.kind == "untimely"
            and len(self._servers) == 1
            and self._token_time_errors < MAX_SINGLE_ADDRESS_ATTEMPTS
        ):
            self._next = 0  # try the same address again: a Service may route it to a node with a correct clock
        self._round.append(failure)
        # An attempt with little time left may fail only for that reason, so it does not replace an earlier failure.
        if not self._may_be_for_lack_of_time(failure):
            self._last[failure.server] = failure
        self._unsure |= failure.kind == "lost" or failure.subcode == UNKNOWN_OUTCOME

    def _may_be_for_lack_of_time(self, failure: Failure) -> bool:
        """Return whether the server's earlier failure says more than this one, whose attempt had little time."""
        earlier = self._last.get(failure.server)
        if earlier is None:
            return False
        if self._hurried:
            return failure.kind in ("lost", "unreachable")
        # A node names the cause of a wait, such as slow disks, only at its own deadline.
        return self._ends_before_node and failure.kind == "lost" and earlier.kind == "answered"

    def next(self, now: float) -> Attempt | Wait | Stop:
        """Return the next step: try a server, pause between rounds, or give up.

        If a round reaches no server and a connection timed out, the next round uses the longer connection timeout. An
        attempt gets at least 0.05 seconds, even at the deadline.
        """
        seconds_left = self._deadline - now
        if self._round and self._round[-1].subcode == TOO_MANY_REVIEWS:
            return self._continue_reviews(seconds_left)
        # A round tries each server once, and this one is over.
        if self._next == len(self._servers):
            needs_slow_round = self._connect == CONNECT_SECONDS and may_be_slow(self._round)
            if (self._is_retry_pointless() and not needs_slow_round) or seconds_left <= 0:
                return Stop(tuple(self._last.values()), self._unsure)
            self._connect = SLOW_CONNECT_SECONDS if needs_slow_round else CONNECT_SECONDS
            retry_after = max((failure.retry_after for failure in self._round), default=0.0)
            pause = min(max(self._pause, retry_after), BACKOFF_SECONDS[1], seconds_left)
            self._pause = min(self._pause * 2, BACKOFF_SECONDS[1])
            self._next = 0
            self._round = []
            return Wait(pause)
        # `_last` has each server's last failure, so at least one attempt is always made.
        if seconds_left <= 0 and self._last:
            return Stop(tuple(self._last.values()), self._unsure)
        server = self._servers[self._next]
        self._next += 1
        # Half of what is left, so that a server which accepts and then hangs leaves time for the others.
        attempt_seconds = seconds_left / 2 if len(self._servers) > 1 else seconds_left
        self._hurried = attempt_seconds < CONNECT_SECONDS
        self._ends_before_node = attempt_seconds < _NODE_DEADLINE_SECONDS
        return Attempt(
            server,
            min(self._connect, max(CONNECT_SECONDS, attempt_seconds), max(seconds_left, 0.05)),
            max(0.05, min(READ_SECONDS, attempt_seconds)),
        )

    def _continue_reviews(self, seconds_left: float) -> Attempt | Stop:
        """Ask the same node once more, at once. Another node would start over, and so would this one after a pause."""
        if self._has_continued_reviews or seconds_left < _NODE_DEADLINE_SECONDS:
            return Stop((self._round[-1],), self._unsure)
        self._has_continued_reviews = True
        return Attempt(self._servers[self._next - 1], self._connect, min(READ_SECONDS, seconds_left))

    def _is_retry_pointless(self) -> bool:
        """Return whether this round's failures show that another round would not help.

        That is so if every server that could be reached rejected the token's validity period or was not trusted, or if
        every server that accepted the token reported no_quorum. If none could be reached, it is so unless the call is
        `patient`.
        """
        kinds = {failure.kind for failure in self._round}
        if "untimely" in kinds and kinds <= {"untimely", "untrusted", "unreachable"}:
            return True
        answered = [failure for failure in self._round if failure.kind == "answered"]
        if answered and kinds <= {"answered", "unreachable", "untimely"}:
            return all(failure.code == "no_quorum" for failure in answered)
        if kinds <= {"untrusted", "unreachable"}:
            return "untrusted" in kinds or not self._patient
        return False
