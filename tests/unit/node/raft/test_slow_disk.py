"""A slow write is remembered for a while, unless a known fault explains it."""

from raftsafe.node.raft.slow_disk import REMEMBER_SECONDS, SlowDisk


def test_a_slow_write_is_logged_once_and_then_forgotten(caplog):
    disk = SlowDisk("safe-0", 1.0)
    disk.record(0.9, 10.0)
    assert disk.recent_ms(10.0) == 0
    disk.record(1.25, 12.0)
    disk.record(1.5, 14.0)
    assert disk.recent_ms(15.0) == 1500
    assert caplog.text.count("the disk of safe-0") == 1
    assert disk.recent_ms(15.0 + REMEMBER_SECONDS) == 0


def test_a_write_that_waited_for_free_space_is_not_slow():
    disk = SlowDisk("safe-0", 1.0)
    disk.note_trouble(19.0)
    disk.record(10.0, 20.0)
    assert disk.recent_ms(20.0) == 0
    disk.record(2.0, 23.0)
    assert disk.recent_ms(23.0) == 2000
