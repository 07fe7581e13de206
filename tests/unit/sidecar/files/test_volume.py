"""The volume must be in memory, and have only one writer."""

import os

import pytest

from raftsafe.sidecar.files import volume
from raftsafe.sidecar.settings.environment import SettingsError
from raftsafe.sidecar.settings.mounts import file_system


def test_file_system_distinguishes_memory_from_disk(memory):
    assert file_system(str(memory)) == "tmpfs"
    assert file_system("/proc") == "proc"


def test_file_system_is_matched_by_device_number(memory, tmp_path):
    device = os.stat(memory).st_dev
    line = f"36 35 {os.major(device)}:{os.minor(device)} / /other\\040place rw,noatime master:1 - ramfs none rw\n"
    mounts = tmp_path / "mountinfo"
    mounts.write_text("broken line\n36 35 0:9999 / /x rw - ext4 none rw\n" + line)
    assert file_system(str(memory), str(mounts)) == "ramfs"
    mounts.write_text("")
    assert file_system(str(memory), str(mounts)) == ""


def test_missing_directory_in_memory_is_created(memory):
    volume.prepare(str(memory / "a" / "b"), allow_disk=False)
    assert (memory / "a" / "b").is_dir()


def test_created_directory_is_readable_by_others_and_keeps_setgid(memory):
    memory.chmod(0o3777)  # as the kubelet makes a volume in memory for fsGroup
    before = os.umask(0o077)
    try:
        volume.prepare(str(memory / "files"), allow_disk=False)
    finally:
        os.umask(before)
    assert (memory / "files").stat().st_mode & 0o7777 == 0o2755


@pytest.mark.parametrize(
    ("mode", "mine", "setting", "owner_only"),
    [
        (0o1777, False, "1\n", True),
        (0o1777, False, "0\n", False),
        (0o1777, True, "1\n", False),
        (0o0777, False, "1\n", False),
        (0o1755, False, "1\n", False),
        (0o1777, False, None, False),
    ],
)
def test_protected_symlinks_are_detected(memory, tmp_path, monkeypatch, mode, mine, setting, owner_only):
    memory.chmod(mode)
    if setting is not None:
        (tmp_path / "protected_symlinks").write_text(setting)
    monkeypatch.setattr(os, "geteuid", lambda: memory.stat().st_uid + (not mine))
    assert volume.are_symlinks_protected(str(memory), str(tmp_path / "protected_symlinks")) is owner_only


def test_directory_on_disk_is_refused_and_not_modified():
    with pytest.raises(SettingsError, match="not in memory"):
        volume.prepare("/proc/raftsafe-test", allow_disk=False)


def test_directory_on_disk_is_accepted_with_allow_disk(tmp_path):
    volume.prepare(str(tmp_path / "x"), allow_disk=True)
    assert (tmp_path / "x").is_dir()


def test_target_that_is_a_file_is_refused(memory):
    (memory / "f").write_text("")
    for path in (memory / "f", memory / "f" / "g"):
        with pytest.raises(SettingsError):
            volume.prepare(str(path), allow_disk=True)


def test_group_check_leaves_no_file(memory):
    (memory / "..status.json_tmp").write_text("of a process that was killed")
    volume.check_group(str(memory), os.getgid())
    assert list(memory.iterdir()) == []


def test_group_that_cannot_be_set_is_an_error(memory, monkeypatch):
    def refuse(descriptor, owner, group):
        raise PermissionError(1, "Operation not permitted")

    monkeypatch.setattr(os, "fchown", refuse)
    with pytest.raises(SettingsError, match=r"SAFE_FILE_GROUP 4242 .*Operation not permitted.*supplementalGroups"):
        volume.check_group(str(memory), 4242)
    assert list(memory.iterdir()) == []


def test_generations_of_another_user_are_refused(memory, monkeypatch):
    (memory / "..g7").mkdir()
    (memory / "..g8").symlink_to("/etc")
    (memory / "theirs").mkdir()
    volume.check_owner(str(memory))
    asked = []
    monkeypatch.setattr(os, "access", lambda path, _: asked.append(path))
    with pytest.raises(SettingsError, match=rf"written by user {os.getuid()}, .*runAsUser"):
        volume.check_owner(str(memory))
    assert asked == [str(memory / "..g7")]


def test_lock_admits_only_one_writer(memory):
    held = volume.lock(str(memory))
    with pytest.raises(SettingsError, match="another"):
        volume.lock(str(memory))
    os.close(held)
    os.close(volume.lock(str(memory)))
    assert list(memory.iterdir()) == []
