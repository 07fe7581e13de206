"""application.py FILES SOCKETS NAME SECONDS: the application of one pod. It signs messages to its peers with the current
key, and verifies theirs with every key that it has. It reads its files at startup and on SIGHUP, and at no other time.

A signature is valid for SECONDS. On SIGTERM it writes its counts to SOCKETS/NAME.json.
"""

import contextlib
import hmac
import json
import os
import random
import signal
import socket
import struct
import sys
import time

SIGNALS = {signal.SIGHUP, signal.SIGTERM}
PAUSE = 0.2
HEAD = struct.Struct("d?")
"""When a message was signed, and whether its sender has a secret with overlap."""


def load(files):
    """Name -> key, all of one generation; empty before the first."""
    for _ in range(10):
        with contextlib.suppress(FileNotFoundError):
            folder = os.path.realpath(f"{files}/..data") + "/signing"
            keys = {}
            for name in os.listdir(folder):
                with open(f"{folder}/{name}", "rb") as file:
                    keys[name] = file.read()
            if folder == os.path.realpath(f"{files}/..data") + "/signing":
                return keys
    return {}


def main(files, sockets, name, valid):
    signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)
    with open(f"{sockets}/{name}.pid", "w") as file:
        file.write(str(os.getpid()))
    while not (keys := load(files)) and signal.SIGTERM not in signal.sigpending():
        time.sleep(0.05)
    own = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    own.bind(f"{sockets}/{name}.sock")
    counts, send_at = {}, 0.0
    while True:
        message, now = b"", time.monotonic()
        own.settimeout(max(0.001, send_at - now))
        with contextlib.suppress(TimeoutError):
            message = own.recv(64)
        now = time.monotonic()
        while pending := signal.sigtimedwait(SIGNALS, 0):
            if pending.si_signo == signal.SIGTERM:
                os.unlink(f"{sockets}/{name}.sock")
                with open(f"{sockets}/{name}.json", "w") as file:
                    return json.dump(counts, file)
            keys = load(files)
        overlap = len(keys) > 1
        if message and HEAD.unpack(head := message[: HEAD.size])[1] == overlap:
            good = message[HEAD.size :] in [hmac.digest(key, head, "sha256") for key in keys.values()]
            late = time.monotonic() - HEAD.unpack(head)[0] > valid
            what = f"{'with' if overlap else 'without'} {'expired' if late else 'accepted' if good else 'rejected'}"
            counts[what] = counts.get(what, 0) + 1
        if now >= send_at:
            head, send_at = HEAD.pack(now, overlap), now + PAUSE
            peer = random.choice([each for each in os.listdir(sockets) if each.endswith(".sock")])
            own.setblocking(False)
            with contextlib.suppress(OSError):  # it has just ended, or its queue is full
                own.sendto(head + hmac.digest(keys["key"], head, "sha256"), f"{sockets}/{peer}")


if __name__ == "__main__":
    main(*sys.argv[1:4], float(sys.argv[4]))
