"""Ask the kernel to kill this process when its parent dies, and then execute a program.

Usage: python -I -S die_with_parent.py PARENT_PID PROGRAM ARGUMENT...

`safe dev` can be killed with SIGKILL, and its nodes must not keep running and hold ports. The request survives exec.
`preexec_fn` could make the request too, but it can deadlock in a program with threads. This script imports nothing from
raftsafe, because it runs for every process and must start in milliseconds.
"""

import ctypes
import os
import sys

PR_SET_PDEATHSIG = 1
SIGKILL = 9


def main() -> None:
    parent = int(sys.argv[1])
    command = sys.argv[2:]
    if ctypes.CDLL(None, use_errno=True).prctl(PR_SET_PDEATHSIG, SIGKILL, 0, 0, 0) != 0:
        sys.exit(f"prctl: {os.strerror(ctypes.get_errno())}")
    if os.getppid() != parent:
        os._exit(1)  # the parent died before the request
    try:
        os.execv(command[0], command)  # noqa: S606
    except OSError as error:
        sys.exit(f"{command[0]}: {error.strerror}")


if __name__ == "__main__":
    main()
