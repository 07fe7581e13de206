"""Checks what the lab needs from its host, and runs programs there."""

import functools
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

from .. import waiting

HERE: Final = Path(__file__).parent
ROOT: Final = HERE.parents[1]
CACHE: Final = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "raftsafe-lab")
_INSTALLER: Final = (HERE / "install").read_text()
_DEFAULT_KUBERNETES: Final = re.findall(r"^default_version=(.+)", _INSTALLER, re.M)[0]
KUBERNETES: Final = os.environ.get("RAFTSAFE_LAB_KUBERNETES") or _DEFAULT_KUBERNETES
"""The lab's minor version of Kubernetes, such as 1.30."""
KUBERNETES_PROGRAMS: Final = (
    CACHE / ("kubernetes" if KUBERNETES == _DEFAULT_KUBERNETES else f"kubernetes-versions/{KUBERNETES}") / "bin"
)
PATH: Final = f"{KUBERNETES_PROGRAMS}:{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin"
HELM: Final = {major: CACHE / f"helm{major}" / "bin" / "helm" for major in (3, 4)}
PATIENCE: Final = 600.0
"""Seconds for anything to happen. Only a failure uses them up."""
STOPPING: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
UNAVAILABLE: Final = 3
"""The exit code when this machine cannot run the lab."""


class LabError(Exception):
    """The lab did not do what it was asked to."""


class UnavailableError(LabError):
    """This machine cannot run the lab. Says nothing about raftsafe."""


def run(*command: str | Path, stdin: str = "", env: dict[str, str] | None = None) -> str:
    """Its standard output. Raises LabError unless it exits with 0."""
    words = [str(each) for each in command]
    variables = os.environ | {"PATH": PATH} | (env or {})
    done = subprocess.run(words, input=stdin, env=variables, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise LabError(f"{' '.join(words)}: exit code {done.returncode}\n{done.stdout[-3000:]}{done.stderr[-3000:]}")
    return done.stdout


until = functools.partial(waiting.until, seconds=PATIENCE, pause=0.5, ignore=LabError, error=LabError)


def missing_packages() -> list[str]:
    lists = "".join(re.findall(r"^(?:debian|conda)=\((.*?)\)", _INSTALLER, re.M | re.S))
    needs = (each.strip('"').split("=")[:2] for each in lists.split())
    return sorted({package for what, package in needs if not shutil.which(what, os.F_OK, PATH)})


def missing_rights() -> list[str]:
    """What no package can give."""
    if os.geteuid() != 0:
        return ["root"]
    found = []
    try:
        run("unshare", "--net", "--mount", "--uts", "--pid", "--fork", "--mount-proc", "true")
    except (LabError, OSError) as error:
        found.append(f"namespaces ({str(error).splitlines()[-1]})")
    if not os.access("/dev/loop-control", os.W_OK):
        found.append("loop devices (/dev/loop-control)")
    if not Path("/proc/sys/net/bridge").is_dir():
        found.append("the kernel module br_netfilter (`modprobe br_netfilter`)")
    if not os.access("/sys/fs/cgroup", os.W_OK):
        found.append("writable control groups (/sys/fs/cgroup)")
    return found


def available_memory() -> int:
    """In bytes."""
    return int(re.findall(r"MemAvailable: +(\d+) kB", Path("/proc/meminfo").read_text())[0]) << 10


def has_ipv6() -> bool:
    """Whether new interfaces get IPv6 addresses, and kube-proxy can translate them."""
    try:
        run("unshare", "--net", "ip6tables", "-t", "nat", "-N", "lab")
        return Path("/proc/sys/net/ipv6/conf/default/disable_ipv6").read_text().strip() == "0"
    except LabError, OSError:
        return False


def check(ipv6: bool = False) -> None:
    """Raises UnavailableError, which names everything that is missing."""
    found = missing_rights()
    if packages := missing_packages():
        found.append(f"the packages {', '.join(packages)} (`tests/lab/install`)")
    if ipv6 and not found and not has_ipv6():
        found.append("IPv6 (`sysctl net.ipv6.conf.default.disable_ipv6=0`) with NAT (`modprobe ip6table_nat`)")
    if found:
        raise UnavailableError(f"the lab needs {'; '.join(found)}")


def main(program: Callable[[], int]) -> int:
    """The exit code of a program that uses the lab. An interruption unwinds it, so that it removes the lab."""

    def interrupted(number: int, _: object) -> None:
        for each in STOPPING:
            signal.signal(each, signal.SIG_IGN)  # tox sends a second signal, which must not break the clean-up
        sys.exit(128 + number)

    for each in STOPPING:
        signal.signal(each, interrupted)
    try:
        return program()
    except LabError as error:
        print(error, file=sys.stderr)
        return UNAVAILABLE if isinstance(error, UnavailableError) else 1
