"""The launcher is copied from the image to the volume atomically."""

import stat

import pytest

from raftsafe.sidecar.files import volume
from raftsafe.sidecar.settings.environment import SettingsError


def test_launcher_is_executable_by_all_and_rewritten_only_if_it_differs(memory, monkeypatch):
    """A volume may have room for one alone."""
    source, placed = memory / "source", memory / "..safe-env"
    monkeypatch.setattr(volume, "LAUNCHER", str(source))
    source.write_bytes(b"one")
    volume.place_launcher(str(memory))
    assert placed.read_bytes() == b"one" and stat.S_IMODE(placed.stat().st_mode) == 0o555
    first = placed.stat().st_ino
    volume.place_launcher(str(memory))
    assert placed.stat().st_ino == first
    source.write_bytes(b"two")
    (memory / "..safe-env_tmp").write_bytes(b"of a process that was killed")
    volume.place_launcher(str(memory))
    assert placed.read_bytes() == b"two" and not (memory / "..safe-env_tmp").exists()


def test_missing_launcher_is_an_error(memory, monkeypatch):
    monkeypatch.setattr(volume, "LAUNCHER", str(memory / "none"))
    with pytest.raises(SettingsError, match=r"^SAFE_ENV: .*No such file"):
        volume.place_launcher(str(memory))
