import asyncio
from pathlib import Path

from raftsafe.node.base.clock import SystemClock
from raftsafe.node.raft.files import Folder, wait_until_unlocked

from .trio import Trio


async def test_node_waits_for_an_earlier_process_to_release_the_directory(trio: Trio) -> None:
    """As after `kubectl delete pod --force` on one machine: the new pod comes while the old process hands over."""
    earlier = Folder(trio.folder / "safe-0")
    starting = asyncio.create_task(trio.start("safe-0"))
    await asyncio.sleep(0.5)
    assert not starting.done()
    earlier.release()
    await asyncio.wait_for(starting, 20)
    await trio.start("safe-1")
    await trio.start("safe-2")
    await trio.leader()


async def test_wait_for_a_locked_directory_times_out(tmp_path: Path) -> None:
    holder = Folder(tmp_path / "data")
    assert not await wait_until_unlocked(tmp_path / "data", SystemClock(), 0.3)
    holder.release()
    assert await wait_until_unlocked(tmp_path / "data", SystemClock(), 0.0)
    Folder(tmp_path / "data").release()  # looking has left no lock behind


async def test_missing_directory_counts_as_unlocked(tmp_path: Path) -> None:
    assert await wait_until_unlocked(tmp_path / "none", SystemClock(), 0.0)
    assert not (tmp_path / "none").exists()
