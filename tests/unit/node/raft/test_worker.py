"""The thread for blocking work: ordering, errors, and shutdown without waiting."""

import asyncio
import subprocess
import sys
import threading

import pytest

from raftsafe.node.raft.worker import Worker


async def test_work_is_done_in_order_and_reported_on_the_loop():
    worker, here, seen = Worker("w"), threading.get_ident(), []
    finished = asyncio.get_running_loop().create_future()

    def work(number):
        assert threading.get_ident() != here
        if number == 2:
            raise OSError("no room")
        return number * 10

    def done(result, error):
        assert threading.get_ident() == here
        seen.append((result, type(error)))
        if len(seen) == 4:
            finished.set_result(None)

    for number in range(4):
        worker.submit(work, number, done=done)
    await finished
    assert seen == [(0, type(None)), (10, type(None)), (None, OSError), (30, type(None))]
    worker.close()


async def test_call_returns_the_result_or_raises_the_error_of_the_work():
    worker = Worker("w")
    assert await worker.call(int, "7") == 7
    with pytest.raises(ValueError, match="invalid literal"):
        await worker.call(int, "x")
    began, go_on = threading.Event(), threading.Event()
    given_up = asyncio.ensure_future(worker.call(lambda: (began.set(), go_on.wait(10))))
    await asyncio.to_thread(began.wait, 10)
    given_up.cancel()
    go_on.set()
    assert await worker.call(int, "8") == 8  # a caller that has gone is no harm to the next one
    worker.close()


def test_hung_worker_does_not_keep_the_process_alive():
    program = """
import asyncio, threading
from raftsafe.node.raft.worker import Worker
async def main():
    Worker("w").submit(threading.Event().wait, done=lambda *_: None)
asyncio.run(main())
print("gone")
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=True)
    assert done.stdout == "gone\n"
