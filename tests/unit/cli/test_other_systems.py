"""`safe` in a Python from which the names and paths that only Linux has are removed, as on macOS."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow

WITHOUT_LINUX = r"""
import ctypes, fcntl, os, re, resource, select, signal, socket, sys, sysconfig, time, urllib.request

for module, pattern in {
    os: "memfd_.*|MFD_.*|pidfd_.*|eventfd.*|O_(TMPFILE|PATH|DIRECT|NOATIME)|pipe2|fdatasync|posix_fa.*|POSIX_FADV.*"
        "|sched_[gs]et[a-z]+|.*xattr|[gs]etres[ug]id|getrandom|splice|copy_file_range|waitid|unshare|setns",
    signal: "pidfd_.*|sigtimedwait|sigwaitinfo|SIGRT.*|SIGPWR",
    socket: "SO_PEERCRED|SOCK_(CLOEXEC|NONBLOCK)|TCP_(INFO|KEEPIDLE|USER_TIMEOUT|QUICKACK|CORK)|MSG_MORE",
    fcntl: "F_.ETPIPE_SZ|F_.*SEAL.*|F_OFD_.*",
    select: "epoll|EPOLL.*|POLLRDHUP",
    resource: "prlimit|RUSAGE_THREAD",
    time: "CLOCK_BOOTTIME",
}.items():
    for name in filter(re.compile(pattern).fullmatch, dir(module)):
        delattr(module, name)

def hide(event, args):
    if event in ("open", "os.listdir", "os.scandir") and str(args[0]).startswith(("/proc", "/sys")):
        raise FileNotFoundError(2, "No such file or directory")
    if event == "ctypes.dlsym" and args[1] in ("prctl", "malloc_trim", "mallopt", "inotify_init1"):
        raise AttributeError(args[1])

sys.addaudithook(hide)
sysconfig.get_config_vars()  # it and urllib.request would look for modules that only macOS has
sys.platform = "darwin"
"""
MAIN = "from raftsafe.cli.__main__ import main; main()"


def without_linux(safe, *args: str, script: str = MAIN) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", WITHOUT_LINUX + script, *args]
    return subprocess.run(command, input="x", env=safe.env, capture_output=True, text=True, timeout=60, check=False)


def test_commands_work(safe) -> None:
    for line, expected in [("put a/b", "a/b"), ("list", "a/b"), ("status", "safe-0"), ("install", "StatefulSet")]:
        done = without_linux(safe, *line.split())
        assert done.returncode == 0 and expected in done.stdout, done.stderr


def test_every_module_of_the_commands_can_be_imported(safe) -> None:
    script = """
import importlib, pkgutil
import raftsafe.node.__main__, raftsafe.node.backup.reader  # for `safe backup verify --recovery-key`
for name in ("raftsafe.cli", "raftsafe.client", "raftsafe.kube", "raftsafe.terminal", "raftsafe.dev.chaos"):
    for module in pkgutil.walk_packages(importlib.import_module(name).__path__, f"{name}."):
        print(importlib.import_module(module.name).__name__)
"""
    done = without_linux(safe, script=script)
    assert done.returncode == 0 and "raftsafe.kube.forward" in done.stdout, done.stderr


@pytest.mark.parametrize("command", ["dev", "chaos local"])
@pytest.mark.parametrize("setup", ["", "sys.modules['trustme'] = None; "], ids=["dev extra", "cli extra"])
def test_local_clusters_say_in_one_line_that_they_require_linux(safe, command, setup) -> None:
    done = without_linux(safe, *command.split(), script=setup + MAIN)
    (line,) = done.stderr.splitlines()
    assert done.returncode == 2 and f"`safe {command}` requires Linux" in line
