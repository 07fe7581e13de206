"""The entry point of `safe-sidecar [run|init|check]`.

Each mode imports only what it needs: `check` runs while a pod starts, and must not load TLS or an event
loop. In the image, the script install/images/safe-sidecar implements `check`. Settings come from the environment,
because every process in the pod can read a command line.

`check` reports whether the first set is complete, `init` writes it and exits, and `run` keeps the files up to date.
"""

import gc
import os
import signal
import sys
import time
from typing import Final

lazy from raftsafe.sidecar import memory
lazy from raftsafe.sidecar.files import manifest
lazy from raftsafe.sidecar.settings import replacement, swap
lazy from raftsafe.sidecar.settings.environment import Settings, SettingsError, load
lazy from raftsafe.sidecar.settings.render_rules import ENVIRON

USAGE = (
    "usage: safe-sidecar [run|init|check]\n\n  run    receive secrets until stopped (the default, or SAFE_MODE)\n  "
    "init   receive them once and exit: 0 done, 1 refused, missing or stopped, 3 store unavailable\n  check  exit "
    "with 0 if the first complete set is in place, 1 if not; uses no network\n         (SAFE_CHECK_WAIT: seconds to "
    "wait for it, 0 if unset)\n\nSettings are SAFE_* environment variables; exit code 2 means that they are invalid.\n"
)
DOCS: Final = "docs"
"""The directory of the manual, which hints refer to."""
CHECK_INTERVAL_SECONDS: Final = 0.2
"""Interval at which `check` polls the volume while it waits."""


def _print_message(text: str) -> None:
    sys.stderr.write(f"safe-sidecar: {text}\n")


def _check(settings: Settings) -> int:
    """Wait up to the deadline for the first complete set of secrets. Return 0 if it is there, and 1 if not.

    It succeeds from that set on, whatever fails later, so it never takes a pod out of service.
    """
    gc.enable()
    deadline = time.monotonic() + settings.deadline
    while not _is_first_set_complete(settings.target):
        if time.monotonic() >= deadline:
            _print_message(
                "the first set of secrets is not in place yet; this container's log shows what it is waiting for"
            )
            return 1
        time.sleep(CHECK_INTERVAL_SECONDS)
    return 0


def _is_first_set_complete(target: str) -> bool:
    """Return whether the manifest of the current files, which `..data` links to, marks them as complete."""
    current = manifest.load(f"{target}/..data")
    return current is not None and current.complete


def _serve(settings: Settings) -> int:
    """Protect the process, prepare and lock the volume, and run the client. Return the exit code."""
    # These handlers apply until the event loop installs its own. PID 1 of a container ignores signals that it does not
    # handle, and with a low CPU limit the imports below take seconds.
    code_when_stopped = 1 if settings.mode == "init" else 0  # after 0, the kubelet would start the application
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(signal_number, lambda *_: os._exit(code_when_stopped))
    memory.block_inspection()
    if swap.can_be_swapped():
        _print_message(
            "this Kubernetes node has swap, and memory is not locked, so values may be written to it; "
            f"{swap.REMEDY} in raftsafe.io/resources; see {DOCS}/clusters.md#swap"
        )
    memory.limit_resolver_threads()
    memory.import_traceback_lightly()
    # These are not lazy, because they must be loaded after the lines above and before the objects are frozen.
    from raftsafe.sidecar import client
    from raftsafe.sidecar.files import volume

    # Exclude the imported objects from all later collections.
    gc.freeze()
    gc.enable()
    for directory in dict.fromkeys((settings.target, settings.visible_directory)):
        volume.prepare(directory, settings.allow_disk)
    if volume.are_symlinks_protected(settings.target):
        _print_message(
            f"SAFE_TARGET {settings.target} is the root of the volume, where only user {os.geteuid()} can follow "
            f"symlinks: an application that runs as another user needs a subdirectory (subPath); see "
            f"{DOCS}/reference/settings.md#without-the-webhook"
        )
    lock_descriptor = volume.lock(settings.target)
    try:
        volume.check_owner(settings.target)
        if settings.file_group is not None:
            volume.check_group(settings.target, settings.file_group)
        # A pod that gets secrets as environment variables needs the launcher, the program that sets them.
        if any(rule.format == ENVIRON for rule in settings.render):
            volume.place_launcher(settings.visible_directory)
        for container in settings.replaced.containers if settings.replaced else ():
            volume.place_launcher(replacement.variables_directory(settings.target, container))
        return client.run(settings)
    finally:
        os.close(lock_descriptor)


def run(arguments: list[str], environment: dict[str, str]) -> int:
    """Run the mode that the arguments select, and return the exit code."""
    if arguments in (["-h"], ["--help"]):
        sys.stdout.write(USAGE)
        return 0
    if arguments[1:] == [replacement.ARGUMENT]:
        arguments = arguments[:1]
    if len(arguments) > 1 or (arguments and arguments[0] not in ("run", "init", "check")):
        sys.stderr.write(USAGE)
        return 2
    try:
        settings = load(environment, arguments[0] if arguments else "")
        return _check(settings) if settings.mode == "check" else _serve(settings)
    except SettingsError as error:
        _print_message(str(error))
        return 2


def main() -> None:
    # Imports create little garbage, so collecting during them only delays the pod. They follow this line,
    # and each mode enables the collector when it has its modules.
    gc.disable()
    sys.exit(run(sys.argv[1:], dict(os.environ)))


if __name__ == "__main__":
    main()
