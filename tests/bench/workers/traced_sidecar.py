"""Runs the sidecar, and prints the time and its CPU time at the end of each step of its start.

It is passed to `python -c` in the sidecar's image. It imports nothing that the sidecar would not, and nothing earlier.
"""

import sys
import time


def mark(step):
    print(f"mark {step} {time.time()} {time.process_time()}", flush=True)


def mark_first_call(owner, method, step):
    original = getattr(owner, method)

    def marked(*arguments):
        setattr(owner, method, original)
        mark(step)
        return original(*arguments)

    setattr(owner, method, marked)


def on_audit_event(event, arguments):
    # The sidecar imports uvloop last, so its session is loaded by then.
    if event == "import" and arguments[0] == "uvloop":
        session = sys.modules["raftsafe.sidecar.session"].Session
        mark_first_call(session, "start", "imports")
        mark_first_call(session, "on_connected", "handshake")
        mark_first_call(session, "on_message", "review")
        mark_first_call(session, "on_written", "files")


if __name__ == "__main__":
    mark("interpreter")
    sys.addaudithook(on_audit_event)
    from raftsafe.sidecar.__main__ import main

    main()
