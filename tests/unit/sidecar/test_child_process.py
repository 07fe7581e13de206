"""A child process returns a result or an error, and is never left running."""

import asyncio
import os
import re
import subprocess
import sys

import msgpack
import pytest

from raftsafe.sidecar import child_process
from raftsafe.sidecar.child_process import ChildError

from ...waiting import eventually

pytestmark = pytest.mark.extended


@pytest.fixture
def module(tmp_path, monkeypatch):
    def make(code):
        (tmp_path / "chore.py").write_text(code)
        monkeypatch.setenv("PYTHONPATH", str(tmp_path))
        return "chore"

    return make


async def test_run_returns_the_output_of_the_child(module):
    name = module("import sys\nsys.stdout.buffer.write(sys.stdin.buffer.read()[::-1])")
    assert await child_process.run(name, b"abc" * 100_000, 30.0) == b"cba" * 100_000


async def test_failed_child_reports_its_exit_status_but_not_its_output(module):
    for code, words in (
        ("raise SystemExit(3)", "code 3"),
        ("import os\nos.kill(os.getpid(), 9)", "signal 9"),
        ("import os, signal\nos.kill(os.getpid(), signal.SIGXCPU)", "too much time on the CPU"),
        ("", "code 0"),
    ):
        with pytest.raises(ChildError, match=words):
            await child_process.run(module(code), b"", 30.0)


async def test_child_is_killed_at_the_timeout(module, tmp_path, monkeypatch):
    path, loop = tmp_path / "pid", asyncio.get_running_loop()
    name = module(f"import os, time\nopen({str(path)!r}, 'w').write(str(os.getpid()))\ntime.sleep(600)")
    task = asyncio.create_task(child_process.run(name, b"", 500.0))
    await eventually(lambda: path.exists() and path.read_text())
    clock = loop.time
    monkeypatch.setattr(loop, "time", lambda: clock() + 500)
    with pytest.raises(ChildError, match="longer than 500 s"):
        await task
    await gone(int(path.read_text()))


async def test_child_is_killed_on_cancellation(module, tmp_path):
    path = tmp_path / "pid"
    name = module(f"import os, time\nopen({str(path)!r}, 'w').write(str(os.getpid()))\ntime.sleep(60)")
    task = asyncio.create_task(child_process.run(name, b"", 60.0))
    await eventually(lambda: path.exists() and path.read_text(), "the child has started", seconds=60)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    await gone(int(path.read_text()))


async def gone(pid):
    def is_gone():
        try:
            os.kill(pid, 0)
        except ProcessLookupError:
            return True
        return False

    await eventually(is_gone, "the child is not left behind", seconds=10)


FIFTY = {f"shop/s{n}": {"value": b"x" * 100} for n in range(50)}
LOOP = "{% for name, fields in secrets | dictsort %}{{ name }}={{ fields.value }}\n{% endfor %}"


@pytest.mark.parametrize(
    ("module", "request_"),
    [
        ("raftsafe.sidecar.render.template", ["shop", FIFTY, [["f", LOOP, list(FIFTY)]], []]),
        ("raftsafe.sidecar.notify.send", ["POST", "http://127.0.0.1:1/", 1.0]),
    ],
)
def test_child_process_fits_the_memory_budget(module, request_, tmp_path):
    """The injector leaves 25 MiB for it, of which about 10 MiB are the interpreter's files. Their size depends on the build
    of Python, and the sidecar shares them, so this limits the rest.

    The child reports its own peak, because ru_maxrss would count the parent's pages.
    """
    code = (
        f"import runpy, sys; runpy.run_module({module!r}, run_name='__main__');"
        "print(open('/proc/self/status').read(), file=sys.stderr)"
    )
    python = [sys.executable, "-P", "-X", f"pycache_prefix={tmp_path}", "-c"]
    env = {name: text for name, text in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    # The images include the byte code, and a child that had to compile it would need more memory.
    subprocess.run([*python, f"import runpy, pkgutil, http.client, jinja2.sandbox, {module}"], env=env, check=True)
    done = subprocess.run([*python, code], input=msgpack.packb(request_), capture_output=True, check=True)
    kibibytes = {name: int(amount) for name, amount in re.findall(r"(\w+):\s+(\d+) kB", done.stderr.decode())}
    assert done.stdout
    assert kibibytes["VmHWM"] - kibibytes["RssFile"] <= 15 << 10
