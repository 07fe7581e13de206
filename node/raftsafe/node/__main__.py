"""The `safe-node` program: runs a store node, or one of the helper commands for identities, backups and certificates.

Before a node opens its data, it hardens the process: no core dumps, no debugger, and no swap if the limits allow that.
"""

import argparse
import asyncio
import contextlib
import ctypes
import json
import logging
import os
import resource
import signal
import sys
from collections.abc import Coroutine
from pathlib import Path
from typing import Any

import uvloop
lazy import msgspec

from raftsafe.model.errors import DOCS, HINT, LAST_AUDIT_LINES, NODE_ERROR, Fatal, Retry, SafeError, describe_unexpected
from raftsafe.node.base.clock import Clock, SystemClock
from raftsafe.runtime import unhandled
from raftsafe.sidecar.settings import swap

# Modules that need the `node` extra are imported lazily, so that `run_command` can report a missing package.
lazy from raftsafe.node import settings
lazy from raftsafe.node.app import App
lazy from raftsafe.node.audit import audit_log
lazy from raftsafe.node.audit.sink import AppendFile, Output, Stream
lazy from raftsafe.node.backup.reader import verify_file
lazy from raftsafe.node.crypto import encrypted_identity, identity, rings
lazy from raftsafe.node.crypto.certs import serving_certificate_json
lazy from raftsafe.node.crypto.identity import create_identity, describe
lazy from raftsafe.node.keys import identity_secret, kms
lazy from raftsafe.node.keys.kms_grpc import GrpcPlugin

PR_SET_DUMPABLE = 4
M_ARENA_MAX = -8
MCL_CURRENT = 1
MCL_FUTURE = 2
MCL_ONFAULT = 4
AUDIT_FLUSH_TIMEOUT_SECONDS = 2.0
"""How long the process waits at exit for the last audit lines to be written."""
MIN_OPEN_FILES = 11_000
"""Enough for the 10,000 sidecars that a node is designed for, and for its other files."""
EXIT_FATAL = 70  # EX_SOFTWARE
EXIT_TERMINATED = 128 + signal.SIGTERM
RESTART = -1  # not a real exit code: the process executes itself again
TERMINATION_LOG = Path("/dev/termination-log")


def harden() -> list[str]:
    """Keep memory from leaving this process through a core dump, ptrace or swap.

    Returns the protections that failed.
    """
    missing = []
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.prctl(PR_SET_DUMPABLE, 0, 0, 0, 0) != 0:
        missing.append("PR_SET_DUMPABLE")
    unlimited = resource.getrlimit(resource.RLIMIT_MEMLOCK)[0] == resource.RLIM_INFINITY
    # With a limit on locked memory, MCL_FUTURE would make allocations beyond it fail.
    is_locked = unlimited and libc.mlockall(MCL_CURRENT | MCL_FUTURE | MCL_ONFAULT) == 0
    if not is_locked and swap.can_be_swapped():
        missing.append(f"mlockall (RLIMIT_MEMLOCK), so memory can be written to swap: {swap.REMEDY}")
    return missing


def share_heap() -> None:
    """Make all threads share one malloc arena.

    One thread loads the store's state and another changes it. With separate arenas, glibc keeps the memory of every
    replaced state, which is over 1 GiB each time for a full store.
    """
    if (mallopt := getattr(ctypes.CDLL(None), "mallopt", None)) is not None:
        mallopt(M_ARENA_MAX, 1)


def open_files() -> int:
    """Raise the limit on open files to its maximum, and return it.

    Containers start with 1024, which systemd keeps low for programs that use select(2). Every connection needs a file
    descriptor, even an unauthenticated one.
    """
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    return hard_limit


def set_up_logging(level: str) -> None:
    """Send log lines to standard error."""
    logging.basicConfig(stream=sys.stderr, level=level, format="%(asctime)s %(levelname)s %(name)s %(message)s")


def set_up_audit(loaded: settings.Settings, clock: Clock) -> None:
    """Send audit lines to standard output, and to SAFE_AUDIT_FILE if it is set. Raises Fatal without a root key."""
    # Write to the descriptor: a stuck reader would block sys.stdout's lock, so the process could not exit.
    streams: dict[str, Stream] = {"standard output": Output(sys.stdout.fileno())}
    if loaded.audit_file is not None:
        streams["SAFE_AUDIT_FILE"] = AppendFile(loaded.audit_file)
    audit_log.install(loaded.name, identity.load(loaded.identity_dir).audit_key, streams, clock)


def run_event_loop[Result](coroutine: Coroutine[Any, Any, Result]) -> Result:
    """Run a coroutine in a new event loop whose unhandled errors are logged without their messages."""
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.get_loop().set_exception_handler(unhandled.log_loop_error)
        return runner.run(coroutine)


async def serve() -> bool:
    """Run the node until it stops. Returns whether it must restart."""
    # Resolve the lazy import first. It takes long, and SIGTERM ends the process at once only until the handlers below
    # are installed.
    create_app = App
    share_heap()
    loaded = settings.load(os.environ)
    set_up_logging(loaded.log_level)
    clock = SystemClock()
    set_up_audit(loaded, clock)
    for protection in harden():
        logging.getLogger("node").warning("not available here: %s", protection)
    # A negative limit is RLIM_INFINITY.
    if 0 <= (files := open_files()) < MIN_OPEN_FILES:
        logging.getLogger("node").warning("the open file limit (ulimit -n) is %d: too low for 10 000 sidecars", files)
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(signal_number, stop.set)
    return await create_app(loaded, clock).run(stop)


def init_identity(options: argparse.Namespace) -> None:
    """Create the identity, which is the root key and the CAs, unless the folder already has one."""
    made = create_identity(options.folder, options.cluster)
    print(f"{'made' if made else 'kept'} {options.folder}", file=sys.stderr)


def show_identity(options: argparse.Namespace) -> None:
    print(json.dumps(describe(options.folder)))


def show_audit_key(options: argparse.Namespace) -> None:
    # This is the only key that is ever printed. It decrypts nothing, and `safe audit verify --audit-key` needs it.
    print(identity.load(options.folder).audit_key.hex())


def convert_identity(options: argparse.Namespace) -> None:
    """Encrypt or decrypt the identity Secret's data with a KMS plugin, from standard input to standard output."""

    async def converted(files: dict[str, bytes]) -> dict[str, bytes]:
        """Return the Secret's files, decrypted or encrypted as the command says.

        The identity's keys are its *rings*. When decrypting, plaintext rings that are a later revision than the
        encrypted copy take precedence. Without a plugin socket, the files are returned unchanged.
        """
        if options.action == "decrypt-identity":
            stored = encrypted_identity.read(files[encrypted_identity.FILE])
            if (plaintext_rings := identity_secret.rings_in(files)) and stored.label.precedes(plaintext_rings):
                return plaintext_rings.files()  # an old encrypted copy was applied after the KMS was turned off
            return await kms.decrypt(GrpcPlugin(options.socket), stored) if options.socket else files
        plugin = GrpcPlugin(options.socket)
        await plugin.status()
        new_rings = rings.read(files).with_kms(SystemClock().wall_ms(), ever_stored=False)
        encrypted = await kms.encrypt(plugin, new_rings.files(), encrypted_identity.Label.of(new_rings))
        return {encrypted_identity.FILE: encrypted.file()}

    harden()
    try:
        files = run_event_loop(converted(msgspec.json.decode(sys.stdin.buffer.read(2 << 20), type=dict[str, bytes])))
    except msgspec.DecodeError, KeyError:
        raise Fatal("standard input is not the data of an identity Secret, as JSON") from None
    sys.stdout.buffer.write(msgspec.json.encode(files))


def verify_backup(options: argparse.Namespace) -> None:
    """Verify a backup file without a store, and print its contents as JSON."""
    # `safe backup verify --recovery-key` passes the key on standard input, where other processes cannot see it.
    # It is 32 bytes in hexadecimal.
    print(json.dumps(msgspec.to_builtins(verify_file(options.file, bytes.fromhex(sys.stdin.read(64))))))


def serving_certificate(_: argparse.Namespace) -> None:
    """Read names and a CA as JSON, and print a serving certificate for them."""
    print(serving_certificate_json(sys.stdin.read(1 << 16)))


def permission_hint(error: OSError) -> str:
    """Return a hint for a permission error, or "". The kubelet does not apply fsGroup to hostPath volumes."""
    if not isinstance(error, PermissionError):
        return ""
    who = f"{os.getuid()}:{os.getgid()}"
    return (
        f"\n{HINT}this process runs as user {who} and needs write access there; "
        f"for a hostPath volume, chown {who} "
        "the directory on the host"
    )


def parse_arguments() -> argparse.Namespace:
    """Parse the command line. The result's `run` is the function that carries out the command."""
    parser = argparse.ArgumentParser(
        prog="safe-node",
        description="Runs one node of a raftsafe cluster. Settings come from SAFE_* variables; "
        f"see {DOCS}/reference/settings.md.",
    )
    parser.set_defaults(run=lambda _: run_event_loop(serve()))
    actions = parser.add_subparsers(dest="action")
    identity = actions.add_parser("init-identity", help="create the root key and CAs, once")
    identity.add_argument("folder", type=Path)
    identity.add_argument("--cluster", default="raftsafe")
    identity.set_defaults(run=init_identity)
    shown = actions.add_parser("show-identity", help="validate an identity and print its ID as JSON")
    shown.add_argument("folder", type=Path)
    shown.set_defaults(run=show_identity)
    verifying = actions.add_parser("audit-key", help="print the key that verifies the audit chain; it decrypts nothing")
    verifying.add_argument("folder", type=Path)
    verifying.set_defaults(run=show_audit_key)
    for action, what in (("encrypt-identity", "a new identity"), ("decrypt-identity", "an identity")):
        about = f"for `safe-control identity`: pass {what} through a KMS plugin; reads and writes Secret data as JSON"
        converting = actions.add_parser(action, help=about)
        converting.add_argument("socket", type=Path, nargs="?" if action == "decrypt-identity" else None)
        converting.set_defaults(run=convert_identity)
    backup = actions.add_parser(
        "verify-backup", help="for `safe backup verify --recovery-key`: read a backup and write its contents as JSON"
    )
    backup.add_argument("file", type=Path)
    backup.set_defaults(run=verify_backup)
    serving = actions.add_parser("serving-certificate", help="read names and a CA, and write a certificate, as JSON")
    serving.set_defaults(run=serving_certificate)
    return parser.parse_args()


def report_failure(cause: str) -> None:
    """Report why the process exits, on standard error and as the container's termination message.

    The termination message is needed because, in the container's log, audit lines may follow the cause and hide it.
    """
    print(f"{NODE_ERROR}{cause}", file=sys.stderr)
    with contextlib.suppress(OSError), TERMINATION_LOG.open("r+", encoding="utf-8") as file:
        file.write(f"{NODE_ERROR}{cause}\n")


def run_command(options: argparse.Namespace) -> int:
    """Run the command, report any error, and return the exit code."""
    try:
        # Only `serve` returns a value: True if the node must restart.
        return RESTART if options.run(options) else 0
    except SafeError as error:
        hint = f"\n{HINT}{error.hint}" if error.hint else ""
        report_failure(f"{error.message}{hint}")
        if isinstance(error, Retry) and options.run is convert_identity:
            # This tells `safe-control identity` that another attempt may succeed.
            return os.EX_TEMPFAIL
        return EXIT_FATAL if isinstance(error, Fatal) else 1
    except ModuleNotFoundError as missing:
        # Without the extra, only the sidecar's two dependencies are installed.
        package = (missing.name or "").partition(".")[0]
        report_failure(f"the {package} package is missing; install raftsafe[node]")
    except OSError as error:
        report_failure(f"{error}{permission_hint(error)}")
    except Exception as error:  # Python's own traceback would end with the message, which may quote a secret value
        report_failure(f"internal error: {describe_unexpected(error)}")
    return 1


def main() -> None:
    """Run the command, flush the audit log, and exit or restart."""
    # This handler applies until the event loop installs its own. PID 1 of a container ignores unhandled signals, so a
    # pod that is deleted in its first seconds would run for its whole grace period.
    signal.signal(signal.SIGTERM, lambda *_: os._exit(EXIT_TERMINATED))
    unhandled.install_hooks()
    code = run_command(parse_arguments())
    has_audit_log = "raftsafe.node.audit.audit_log" in sys.modules  # not loaded unless a node ran
    if has_audit_log and not audit_log.uninstall(AUDIT_FLUSH_TIMEOUT_SECONDS):
        print(f"{NODE_ERROR}the {LAST_AUDIT_LINES} could not be written", file=sys.stderr)
    sys.stdout.flush()
    sys.stderr.flush()
    if code == RESTART:  # exec keeps the process ID, so that the restart does not look like a crash
        os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])  # noqa: S606  # the original command line
    # Not sys.exit: a thread that is blocked on a hung disk must not keep the process from exiting.
    os._exit(code)


if __name__ == "__main__":
    main()
