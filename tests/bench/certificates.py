"""Measures the CPU time that checking certificates adds to a write: python -m tests.bench.certificates

On a busy host with 2 cores, it measured 9 µs for a password, 1.7 ms for 1 MiB of random bytes, 1 ms for an RSA pair,
and 51 ms for a trust store of 150 certificates.
"""

import asyncio
import os
import time

from raftsafe.node.certificates import checks, comparison

from ..fakes.certificates import NOW_MS, issue

ROUNDS = 50


async def main() -> None:
    pair, roots = issue("web", kind="rsa"), b"".join(issue(f"root {number}", ca=True).crt for number in range(150))
    cases = {
        "a password": {"value": b"x" * 32},
        "1 MiB of random bytes": {"value": os.urandom(1 << 20)},
        "an RSA certificate and its key": {"tls.crt": pair.crt, "tls.key": pair.key},
        "a trust store of 150 certificates": {"ca.crt": roots},
    }
    for name, fields in cases.items():
        started = time.process_time()
        for _ in range(ROUNDS):
            await checks.check(fields, fields, comparison.Times(NOW_MS, NOW_MS))
        print(f"{name}: {(time.process_time() - started) / ROUNDS * 1000:.3f} ms")


if __name__ == "__main__":
    asyncio.run(main())
