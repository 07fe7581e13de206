"""An exception that nothing handles is logged without its message, in both server programs."""

import asyncio
import socket
import subprocess
import sys

import pytest
import uvloop

from raftsafe.runtime import unhandled

FAILURES = {
    "main thread": "fail()",
    "other thread": "thread = threading.Thread(target=fail); thread.start(); thread.join()",
}
PROGRAMS = {
    "safe-node": "from raftsafe.node import __main__ as program; program.run_command = work",
    "safe-control": (
        "from raftsafe.control import __main__ as program; sys.argv.append('run');"
        "sys.modules[program.ACTIONS['run']] = types.SimpleNamespace(run=work)"
    ),
}


@pytest.mark.parametrize("failure", FAILURES)
@pytest.mark.parametrize("program", PROGRAMS)
def test_unhandled_exception_is_logged_without_its_message(program, failure):
    script = f"""
import sys, threading, types
def fail():
    int("hunter" + "2")
def work(_):
    {FAILURES[failure]}
    return 0
{PROGRAMS[program]}
program.main()
"""
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=False)
    assert "hunter2" not in done.stderr
    assert "internal error: ValueError at <string>:4" in done.stderr
    assert done.returncode == (1 if failure == "main thread" else 0)


@pytest.mark.parametrize(("message", "is_logged"), [("Fatal error on SSL protocol", False), ("in a callback", True)])
def test_tls_data_on_a_closed_connection_is_no_internal_error(caplog, message, is_logged):
    async def write_after_close():
        ours, theirs = socket.socketpair()
        with theirs:
            transport, _ = await asyncio.get_running_loop().create_connection(asyncio.Protocol, sock=ours)
            transport.abort()
            await asyncio.sleep(0)
            transport.write(b"late")

    with pytest.raises(RuntimeError) as raised:
        uvloop.run(write_after_close())
    unhandled.log_loop_error(None, {"message": message, "exception": raised.value})
    assert ("internal error" in caplog.text) == is_logged
