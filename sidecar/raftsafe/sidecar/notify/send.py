"""Sends one notification: a signal to a process in the pod, or an HTTP request to the pod itself.

Errors are returned as one line of text, because receipts carry them to the store; "" means success. Only this pod can
be notified: the URL is validated again here, and no other host, proxy or DNS lookup is used. Processes of other
containers are visible if the pod has `shareProcessNamespace: true`
(https://kubernetes.io/docs/tasks/configure-pod-container/share-process-namespace/).

Each HTTP request runs as `python -m raftsafe.sidecar.notify.send`, because importing http.client would permanently cost
the sidecar 1.6 MiB. That process reads the method, the URL, the seconds and the fields of a Route, and writes its
Outcome. Both are msgpack arrays.

In a signal rule, `what` is the signal's name and `target` is a process name or a pid file. In an HTTP rule, they are
the method and the URL. `proc` is the mount point of procfs. A name matches a process's name, executable or script.
A pid file must be in a volume of the pod. A request has no body.
"""

import dataclasses
import errno
import os
import re
import signal
import sys
from collections.abc import Iterator
from typing import Final, NamedTuple
lazy import http.client

import msgpack

from raftsafe.sidecar.log import first_few
from raftsafe.sidecar.notify import listeners
from raftsafe.sidecar.settings.notify_rule import RESTART, RESTART_DUE, NotifyRule, VerifyRule, parse_loopback_url
from raftsafe.sidecar.settings.route import LOOPBACK, Route
from raftsafe.sidecar.wire.reasons import NotifyWords, is_absence
lazy from raftsafe.sidecar import child_process  # the child process must not load asyncio
lazy from raftsafe.sidecar.notify import http as http_client

PROCESS_OVERHEAD_SECONDS: Final = 2.0
"""Time for the child process to start and exit, in addition to the request's timeout."""
MAX_RESPONSE_BYTES: Final = 64 << 10
"""How much of a response body is read. Its content is ignored."""
NO_IPV6_ERRNOS: Final = (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT, errno.ENETUNREACH)
"""The errors of connecting to ::1 when IPv6 is disabled."""
_RECHECK_HEADER: Final = "Raftsafe-Recheck"
"""With this header, a healthy application asks for another health check after that many seconds."""
_MAX_RECHECK_SECONDS: Final = 3600
MAX_PID: Final = 1 << 22
_MAX_COMM_LENGTH: Final = 15
"""The kernel truncates a process's name to this length (proc(5))."""
_SECURITY_MODULE: Final = (
    f", because AppArmor or SELinux confines it and the sidecar differently{NotifyWords.REMEDY}set `appArmorProfile` "
    "(Unconfined if a container is privileged) or `seLinuxOptions` only in the pod's securityContext, or notify by http"
)
_INTERPRETER: Final = re.compile(r"-?(a|ba|da|k|z)?sh|busybox|(python|pypy|ruby|perl|php|node|nodejs|java)[0-9.]*")


class Outcome(NamedTuple):
    """The result of one attempt."""

    error: str
    """One line, or "" for success."""
    recheck_seconds: int = 0
    """When the application wants its next health check, or 0 for only after a change."""


async def send(rule: NotifyRule | VerifyRule, retried_error: str = "") -> str:
    """Notify or probe the application. Return "" for success, or the error in one line.

    `retried_error` is the error of the previous attempt to notify it of the same change, if there was one."""
    if rule.kind == "signal" and retried_error:
        return retry_signal(rule.what, rule.target, retried_error)
    if rule.kind == "signal":
        return send_signal(rule.what, rule.target)
    if rule.kind == RESTART:
        # The sidecar cannot restart its pod. It reports this text, and safe-control then replaces the pod.
        return RESTART_DUE
    return (await probe(rule)).error


async def probe(rule: NotifyRule | VerifyRule, route: Route = LOOPBACK) -> Outcome:
    """Send the HTTP request of a rule from a child process."""
    if route.is_optional and listeners.addresses(parse_loopback_url(rule.target)[1]) == []:
        return Outcome("")
    request: bytes = msgpack.packb([rule.what, rule.target, rule.timeout, *dataclasses.astuple(route)])
    seconds = rule.timeout + PROCESS_OVERHEAD_SECONDS
    try:
        answer = msgpack.unpackb(await child_process.run("raftsafe.sidecar.notify.send", request, seconds))
    except child_process.ChildError as error:
        return Outcome(f"{_describe(rule.what, rule.target, route)}: {error}")
    return Outcome(*answer)


# -- a signal ---------------------------------------------------------------------------------------------------------


class Check(NamedTuple):
    """What the sidecar can tell about the application without disturbing it."""

    is_running: bool
    """Whether its process, or its listening port, exists."""
    problem: str = ""
    """Why a signal would not reach it, and how to fix that."""


def send_signal(name: str, target: str, proc: str = "/proc") -> str:
    """Signal `target`, a process name or the absolute path of a pid file. Return "" for success, or the error."""
    pids = _find_pids(target, proc)
    if not pids and target.startswith("/"):
        return f"{target} does not contain a process ID"
    if not pids:
        return _not_found_error(target, proc)
    return _signal_all(name, target, pids, signal.Signals[f"SIG{name}"], proc)


def retry_signal(name: str, target: str, retried_error: str, proc: str = "/proc") -> str:
    """Signal `target` after a failed attempt, without harming the processes that retries can meet.

    No process is signalled until all can be, so that one of them does not get the signal with every retry. A process
    that did not exist at the previous attempt reads the current files by itself. It is signalled only if it has a
    handler, because the signal would otherwise terminate it while it starts."""
    pids = _find_pids(target, proc)
    # Signal 0 is not delivered. It only tests whether each process can be signalled.
    if error := _signal_all(name, target, pids, 0, proc):
        return error
    number = signal.Signals[f"SIG{name}"]
    # The previous attempt found no process, so these have started since.
    if pids and is_absence(retried_error):
        return _signal_all(name, target, [pid for pid in pids if _has_handler(pid, number, proc)], number, proc)
    return send_signal(name, target, proc)


def check_signal(name: str, target: str, proc: str = "/proc") -> Check:
    """Check with signal 0, which no process receives, whether the signal `name` would reach `target`."""
    pids = [pid for pid in _find_pids(target, proc) if os.path.exists(f"{proc}/{pid}")]
    if not pids:
        return Check(False, _not_found_error(target, proc))
    return Check(True, _signal_all(name, target, pids, 0, proc))


def _find_pids(target: str, proc: str) -> list[int]:
    """Return the processes that `target` stands for. A pid file never selects PID 1 or the sidecar itself."""
    if not target.startswith("/"):
        return find_root_processes(target, proc)
    pid = read_pid(target)
    return [pid] if pid > 1 and pid != os.getpid() else []


def _has_own_namespace() -> bool:
    """Whether the pod does not share its process namespace. If it does, PID 1 is its pause container."""
    return os.getpid() == 1


def _not_shared_error(target: str) -> str:
    """Return the error for a pod that does not share its process namespace, with the fix."""
    return (
        f"{NotifyWords.NO_PROCESS}{target} is visible, because the pod does not share its process namespace"
        f"{NotifyWords.REMEDY}add `shareProcessNamespace: true` to the pod's spec, and set the annotation "
        "`raftsafe.io/user` to the application's user ID if the sidecar's differs"
    )


def _not_found_error(target: str, proc: str) -> str:
    """Return the error for a target without a process, with the most likely fix."""
    if _has_own_namespace() or _is_only_process(proc):
        return _not_shared_error(target)
    if target.startswith("/"):
        process = f"with the ID in {target}"
        remedy = "the pid file that the application writes"
    else:
        process = target
        remedy = "the name that `ps` shows in the application's container"
    cause = f"{NotifyWords.NO_PROCESS}{process}{NotifyWords.NOT_RUNNING}"
    return f"{cause}{NotifyWords.REMEDY}change the annotation `raftsafe.io/notify` to {remedy}"


def _signal_all(name: str, target: str, pids: list[int], number: int, proc: str) -> str:
    """Send the signal `number` to each process. Return the first error, which quotes `name` and `target`, or ""."""
    results = [_signal_process(pid, number, proc) for pid in pids]
    # An exec probe can have the application's name, and may have exited by now. That matters only if all have.
    results = [result for result in results if result != os.strerror(errno.ESRCH)] or results
    failures = [error for error in results if error]
    return f"{name} to {target}: {failures[0]}" if failures else ""


def _signal_process(pid: int, number: int, proc: str) -> str:
    """Send a signal to one process. Return the error, or ""."""
    try:
        os.kill(pid, number)
    except PermissionError as error:
        # The kernel's own check of the user fails with EPERM, and that of a security module with EACCES.
        if error.errno == errno.EACCES:
            return f"{error.strerror}{_SECURITY_MODULE}"
        return f"{error.strerror}{_explain_other_user(pid, proc)}"
    except OSError as error:
        return str(error.strerror)
    return ""


def _explain_other_user(pid: int, proc: str) -> str:
    """Explain a denied signal by the process's real user ID, which kill(2) compares. Return "" if that is no cause."""
    user = _read_status(pid, "Uid", proc)
    if not user or int(user) == os.geteuid():
        return ""
    return (
        f", because it runs as user {user} and the sidecar as user {os.geteuid()}"
        f'{NotifyWords.REMEDY}add the annotation `raftsafe.io/user: "{user}"`'
    )


def _has_handler(pid: int, number: int, proc: str) -> bool:
    """Whether the process catches the signal, or blocks it in order to wait for it."""
    # These are hexadecimal masks of the caught and the blocked signals, in which bit 0 is signal 1.
    masks = (int(_read_status(pid, key, proc) or "0", 16) for key in ("SigCgt", "SigBlk"))
    return any(mask & (1 << (number - 1)) for mask in masks)


def _read_status(pid: int, key: str, proc: str) -> str:
    """Return the first value of a line of /proc/PID/status, or "" if it cannot be read."""
    try:
        with open(f"{proc}/{pid}/status", encoding="utf-8", errors="replace") as file:
            return next((line.split()[1] for line in file if line.startswith(f"{key}:")), "")
    except OSError:
        return ""


def read_pid(path: str) -> int:
    """Return the process ID in a pid file, or 0 if the file is missing or invalid."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)  # the application may have put a FIFO there
        try:
            text = os.read(descriptor, 32).strip()
        finally:
            os.close(descriptor)
    except OSError:
        return 0
    return int(text) if text.isdigit() and int(text) <= MAX_PID else 0


def find_root_processes(name: str, proc: str = "/proc") -> list[int]:
    """Return the processes with this name whose parent has another name: a master process, but not its workers.

    A script that was passed to an interpreter, directly or by `#!/usr/bin/env`, counts only if no process has the name
    itself. The sidecar is never included.
    """
    matches = list(_processes_named(name, proc))
    exact_matches = {pid: parent for pid, parent, is_argument in matches if not is_argument}
    parent_by_pid = exact_matches or {pid: parent for pid, parent, _ in matches}
    return sorted(pid for pid, parent in parent_by_pid.items() if parent not in parent_by_pid and pid != os.getpid())


def _processes_named(name: str, proc: str) -> Iterator[tuple[int, int, bool]]:
    """Yield (pid, parent pid, whether only an interpreter's argument matches) for each live process with this name.

    The name may be that of the process, its program or its script. This runs on the event loop, and takes about 15
    microseconds for each process in the pod.
    """
    for entry in os.listdir(proc):
        if not entry.isdigit():
            continue
        try:
            # The format is "pid (name) state parent ...", and the name may itself contain parentheses.
            head, _, rest = _read_start(f"{proc}/{entry}/stat").rpartition(")")
            state, parent = rest.split()[:2]
            comm = head.partition("(")[2]
            program, runs_named_script = _read_command(f"{proc}/{entry}", name)
        except OSError, ValueError:
            continue
        # The kernel's name for the process (`comm`) is truncated. A longer name therefore matches it only if the script
        # on the command line has the full name.
        is_exact = program == name or (
            comm == name[:_MAX_COMM_LENGTH] and (runs_named_script or len(name) <= _MAX_COMM_LENGTH)
        )
        # Z and X are the states of a process that has exited.
        if state not in "ZX" and (is_exact or (runs_named_script and _INTERPRETER.fullmatch(program))):
            yield int(entry), int(parent), not is_exact


def _read_command(process_directory: str, name: str) -> tuple[str, bool]:
    """Return the base name of a process's argv[0], and whether its first non-option argument is a file called `name`.

    Some programs replace argv[0] with a title, such as "nginx: master process". Its first word counts, without the
    colon.
    """
    first, *others = _read_start(f"{process_directory}/cmdline").split("\0")
    script = next((other for other in others if not other.startswith("-")), "")
    return first.partition(" ")[0].rstrip(":").rpartition("/")[2], script.rpartition("/")[2] == name


def _read_start(path: str) -> str:
    """Return the first page of a file in procfs. A file object would cost several times as much. Raises OSError."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        return os.read(descriptor, 4096).decode("utf-8", "replace")
    finally:
        os.close(descriptor)


def _is_only_process(proc: str) -> bool:
    """Return whether the sidecar is the only visible process."""
    return not any(entry.isdigit() and int(entry) != os.getpid() for entry in os.listdir(proc))


# -- an HTTP request, in a process of its own -------------------------------------------------------------------------


def http_request(method: str, url: str, seconds: float, route: Route = LOOPBACK) -> Outcome:
    hosts, port, path = parse_loopback_url(url)
    if route.address:
        hosts = (route.address,)
    request = _describe(method, url, route)
    was_refused = False
    for host in hosts:
        try:
            response = http_client.exchange(method, host, port, path, route, seconds, MAX_RESPONSE_BYTES)
        except ConnectionRefusedError:
            was_refused = True
            continue
        except (OSError, http.client.HTTPException) as error:
            # 127.0.0.1 refused the connection and IPv6 is disabled, so report the refusal.
            if was_refused and getattr(error, "errno", None) in NO_IPV6_ERRNOS:
                break
            cause = "timed out" if isinstance(error, TimeoutError) else getattr(error, "strerror", None)
            return Outcome(f"{request}: {cause or type(error).__name__}")
        if not 200 <= response.status < 300:
            return Outcome(f"{request}{NotifyWords.ANSWERED}{response.status}")
        recheck = response.getheader(_RECHECK_HEADER, "").strip()
        return Outcome("", min(int(recheck), _MAX_RECHECK_SECONDS) if re.fullmatch("[0-9]{1,9}", recheck) else 0)
    elsewhere = http_client.other_addresses(hosts, port)
    if elsewhere:
        request += f" (the application listens only on {first_few(elsewhere)})"
    return Outcome(request + NotifyWords.REFUSED)  # store nodes recognize a refusal by the end of the text


def _describe(method: str, url: str, route: Route) -> str:
    """Name a request as its annotation does. Without the pod's address, the errors of all pods read the same."""
    if not route.address:
        return f"{method} {url}"
    _, port, path = parse_loopback_url(url)
    return f"{method} :{port}{path}"


def main() -> None:
    """Send the HTTP request that stdin describes, and write the result to stdout."""
    method, url, seconds, *route = msgpack.unpackb(sys.stdin.buffer.read(), use_list=False)
    sys.stdout.buffer.write(msgpack.packb(http_request(method, url, seconds, Route(*route))))
    sys.stdout.buffer.flush()


if __name__ == "__main__":
    main()
