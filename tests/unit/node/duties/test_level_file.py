"""A flipped bit in the level file is not a newer version."""

import pytest

from raftsafe.node.duties import level_file
from raftsafe.node.store.levels import RELEASES


@pytest.mark.extended
def test_no_flipped_bit_stops_a_node_and_each_is_repaired(tmp_path):
    for level, release in RELEASES.items():
        healthy = f"{level} {release}\n".encode()
        for bit in range(8 * len(healthy)):
            flipped = int.from_bytes(healthy, "big") ^ 1 << bit
            (tmp_path / "level").write_bytes(flipped.to_bytes(len(healthy), "big"))
            level_file.check(tmp_path)
            said = level_file.verify(tmp_path, level, release)
            # A flip that gives another level of the same release looks like a file that is merely outdated.
            other = flipped.to_bytes(len(healthy), "big") in [
                f"{each} {RELEASES[each]}\n".encode() for each in RELEASES
            ]
            assert (tmp_path / "level").read_bytes() == healthy and bool(said) != other


def test_file_left_outdated_by_a_full_volume_is_not_damage(tmp_path):
    assert level_file.verify(tmp_path, 4, "0.2.0") == level_file.verify(tmp_path, 5, "0.3.0") == ""
    assert (tmp_path / "level").read_text() == "5 0.3.0\n"
