"""Runs `safe` quickly, by forking a process that has already imported it.

Starting Python and importing `safe` takes twice as long as a typical command, and the tests run hundreds. Each run is a
separate process that calls the real `main`, with its own arguments, environment, standard streams and exit code. Tests
of startup, terminals and shells use `python -m raftsafe.cli` instead.
"""

import atexit
import contextlib
import functools
import gc
import importlib
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Mapping, Sequence
from pathlib import Path

UNUSED = ("dev", "chaos")
"""Commands that are never run through a fork."""


class Forking:
    """The process that forks. Call `stop` when done. It also exits when this process does.

    `program` runs this file, or its counterpart in another commit.
    """

    def __init__(self, program: Sequence[str] = (sys.executable, "-P", __file__)) -> None:
        self._control, theirs = socket.socketpair()
        with theirs:
            self._process = subprocess.Popen(
                [*program, str(theirs.fileno())],
                env={"PATH": os.environ["PATH"]}, cwd=Path(__file__).parents[2],
                stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, pass_fds=[theirs.fileno()],
            )  # fmt: skip

    def run(
        self, args: Sequence[str], stdin: bytes, env: Mapping[str, str], seconds: float = 120
    ) -> tuple[int, bytes, bytes]:
        """Return the exit code (negative for a signal), standard output and standard error. Raises TimeoutError."""
        ours, theirs = socket.socketpair()
        source, sink = os.pipe()
        with ours, tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as err:
            with theirs:
                socket.send_fds(self._control, [b"."], [source, out.fileno(), err.fileno(), theirs.fileno()])
            os.close(source)
            ours.settimeout(seconds)
            ours.sendall(json.dumps([list(args), dict(env)]).encode())
            ours.shutdown(socket.SHUT_WR)
            feeding = threading.Thread(target=_feed, args=(sink, stdin))
            feeding.start()
            with ours.makefile("r") as told:
                process = int(told.readline())
                try:
                    code = int(told.readline())
                except TimeoutError:
                    os.kill(process, signal.SIGKILL)
                    raise
                finally:
                    feeding.join(seconds)
            out.seek(0)
            err.seek(0)
            return code, out.read(), err.read()

    def stop(self) -> None:
        self._control.close()
        self._process.wait(30)


def _feed(sink: int, data: bytes) -> None:
    with contextlib.suppress(BrokenPipeError), open(sink, "wb") as file:  # the command exited without reading
        file.write(data)


@functools.cache
def forking() -> Forking:
    """Return the instance that all tests in this process share."""
    made = Forking()
    atexit.register(made.stop)
    return made


def _serve(control: socket.socket) -> list[str]:
    """Fork for each request. Returns only in the child that runs the command, with its arguments."""
    while True:
        data, files, _, _ = socket.recv_fds(control, 1, 4)
        if not data:
            os._exit(0)
        if os.fork() == 0:
            break
        for each in files:
            os.close(each)
    control.close()
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    answer = socket.socket(fileno=files[3])
    if process := os.fork():
        for each in files[:3]:
            os.close(each)
        answer.sendall(b"%d\n" % process)
        _, status = os.waitpid(process, 0)
        with contextlib.suppress(BrokenPipeError):  # the caller has stopped waiting, and killed the command
            answer.sendall(b"%d\n" % os.waitstatus_to_exitcode(status))
        os._exit(0)
    with answer, answer.makefile("r") as asked:
        args, env = json.loads(asked.read())
    for number, each in enumerate(files[:3]):
        os.dup2(each, number)
        os.close(each)
    os.environ.clear()
    os.environ.update(env)
    return list(args)


def main() -> None:
    from raftsafe.cli import __main__, group, run  # noqa: F401 - run: for what it imports

    for name, target in group.COMMANDS.items():
        if name not in UNUSED:
            importlib.import_module(target.partition(":")[0])
    importlib.import_module("raftsafe.client.http")
    importlib.import_module("raftsafe.kube.api")
    gc.freeze()  # otherwise each run collects the shared objects when it exits
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # reaps the intermediate processes
    sys.argv[1:] = _serve(socket.socket(fileno=int(sys.argv[1])))
    __main__.main()


if __name__ == "__main__":
    main()
