"""Logs the exceptions that nothing has handled, for `safe-node` and `safe-control`.

The default handlers of Python and asyncio print an exception's message and a callback's arguments, which may hold a
secret value. These handlers log only the exception's type and location.
"""

import logging
import sys
import threading
from typing import Any

from raftsafe.model.errors import describe_unexpected

log = logging.getLogger("node")


def install_hooks() -> None:
    """Replace the handlers for an exception that ends the main thread or any other thread."""
    sys.excepthook = lambda _type, error, _traceback: _log_error(error)
    threading.excepthook = _log_thread_error


def log_loop_error(_loop: object, context: dict[str, Any]) -> None:
    """Log an error of a callback or task. Pass this to an event loop's `set_exception_handler`."""
    if _is_closed_tls_connection(context):
        return
    if (error := context.get("exception")) is not None:
        _log_error(error)
    else:  # the message is then a fixed text, such as "Task was destroyed but it is pending!"
        log.error("internal error: %s", context["message"])


def _is_closed_tls_connection(context: dict[str, Any]) -> bool:
    """Return whether uvloop has tried to answer TLS data on a connection that was closed meanwhile. That is harmless,
    and happens on a busy machine.
    """
    error = context.get("exception")
    is_closed = isinstance(error, RuntimeError) and str(error).endswith("the handler is closed")
    return is_closed and context.get("message") == "Fatal error on SSL protocol"


def _log_thread_error(ended: threading.ExceptHookArgs) -> None:
    if ended.exc_value is not None and not isinstance(ended.exc_value, SystemExit):
        _log_error(ended.exc_value)


def _log_error(error: BaseException) -> None:
    log.error("internal error: %s", describe_unexpected(error))
