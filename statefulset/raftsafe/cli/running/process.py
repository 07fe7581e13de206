"""Replaces this process with a program, which starts as if the user's shell had started it.

Python opens every descriptor with close-on-exec, so the program gets the caller's and none of ours. It does keep our
limit of 0 for core dumps, because a dump would put its variables on a disk.
"""

import errno
import os
import signal
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NoReturn

from raftsafe.client.errors import REFUSED, ClientError
from raftsafe.terminal import output

# The exit codes of a shell, and of env(1).
_CANNOT_RUN: Final = 126
_NOT_FOUND: Final = 127
_SHELL: Final = "/bin/sh"
_IGNORED_BY_PYTHON: Final = (signal.SIGPIPE, signal.SIGXFSZ)
"""An ignored signal stays ignored after an exec. Without SIGPIPE, `program | head` may never end."""


def become(command: Sequence[str], variables: Mapping[str, bytes]) -> NoReturn:
    """Run the command with these variables besides the caller's. Raises ClientError if it cannot be started."""
    environment = _callers_environment() | {name.encode(): value for name, value in variables.items()}
    output.flush()
    for number in _IGNORED_BY_PYTHON:
        signal.signal(number, signal.SIG_DFL)
    try:
        _search_and_execute(command, environment)
    except OSError as error:
        for number in _IGNORED_BY_PYTHON:
            signal.signal(number, signal.SIG_IGN)
        raise _failure(error, variables) from None


def _search_and_execute(command: Sequence[str], environment: dict[bytes, bytes]) -> NoReturn:
    """Do what execvp(3) does. Python's own version passes over a script without `#!`. Raises OSError."""
    program = command[0]
    paths = [program]
    if "/" not in program:
        directories = os.fsdecode(environment.get(b"PATH", os.defpath)).split(os.pathsep)
        paths = [os.path.join(directory or ".", program) for directory in directories]
    failure: OSError = FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
    for path in paths:
        try:
            os.execve(path, list(command), environment)  # noqa: S606 - the user's own command
        except FileNotFoundError, NotADirectoryError:
            continue
        except PermissionError as error:
            failure = error  # a later directory may have one that can be run
        except OSError as error:
            if error.errno != errno.ENOEXEC or _is_binary(path):
                raise
            os.execve(_SHELL, [_SHELL, "--", path, *command[1:]], environment)  # noqa: S606
    raise failure


def _is_binary(path: str) -> bool:
    """A shell must not interpret a program for another processor. Bash applies the same test."""
    with open(path, "rb") as file:
        return b"\0" in file.readline(80)


def _callers_environment() -> dict[bytes, bytes]:
    """In the C locale, Python sets LC_CTYPE at startup (PEP 538). Linux still knows what the caller had."""
    environment = dict(os.environb)
    try:
        original = Path("/proc/self/environ").read_bytes()
    except OSError:
        return environment
    environment.pop(b"LC_CTYPE", None)
    for entry in original.split(b"\0"):
        name, _, value = entry.partition(b"=")
        if name == b"LC_CTYPE":
            environment[name] = value
    return environment


def _failure(error: OSError, variables: Mapping[str, bytes]) -> ClientError:
    """The command is not quoted: its first word may be a misplaced PASSWORD=VALUE."""
    if error.errno == errno.E2BIG:
        largest = sorted(variables, key=lambda name: len(variables[name]), reverse=True)
        message = f"together, the variables are too large for this system; the largest are {', '.join(largest[:3])}"
        return ClientError(message, code="too_large", exit_code=REFUSED, hint="select fewer fields")
    exit_code = _NOT_FOUND if error.errno == errno.ENOENT else _CANNOT_RUN
    message = f"the command after -- cannot be started: {error.strerror}"
    hint = "its first word must be a program; for a line of shell, write -- sh -c '...'"
    return ClientError(message, code="usage", exit_code=exit_code, hint=hint)
