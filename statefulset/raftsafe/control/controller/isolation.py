"""Keeps a failure with one team's object from ending a task that serves all teams."""

import contextlib
import logging
import time
from collections.abc import Callable, Iterator
from typing import Final

from raftsafe.client.errors import UNAVAILABLE, ClientError
from raftsafe.kube.errors import ForbiddenError, ThrottledError, UnavailableError
from raftsafe.model.errors import describe_unexpected

log = logging.getLogger("safe-control")

_MAX_SECONDS_FAILING: Final = 5.0
"""How long a pass may wait for requests that fail. The Lease is renewed only between tasks."""


class Pass:
    """One run of a task over many objects, each of which is handled in its own `with step(...)`."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._seconds_failing = 0.0

    @contextlib.contextmanager
    def step(self, subject: str) -> Iterator[None]:
        """Log a failure of the block, so that the pass continues. The next pass tries the object again.

        Only an outage ends the pass: the store is unavailable, or the API server throttles requests or is slow to
        fail them. A quick server error may concern one namespace, as when one of its admission webhooks is down.
        """
        began = self._clock()
        try:
            yield
        except ThrottledError:
            raise
        except UnavailableError as error:
            self._seconds_failing += self._clock() - began
            if self._seconds_failing > _MAX_SECONDS_FAILING:
                raise
            log.warning("%s: %s", subject, error)
        except ForbiddenError as error:
            log.warning("%s: %s", subject, error)
        except ClientError as error:
            if error.exit_code == UNAVAILABLE:
                raise
            log.warning("%s: %s", subject, error.message)
        except Exception as error:
            log.error("%s could not be handled: internal error: %s", subject, describe_unexpected(error))
