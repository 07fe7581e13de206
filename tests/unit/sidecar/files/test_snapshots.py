"""What a program learns that watches its file's directory, or has opened it. The files and inotify are real."""

import contextlib
import ctypes
import errno
import itertools
import os
import struct

import pytest

from raftsafe.sidecar.files import snapshots, tree
from raftsafe.sidecar.files.generations import Generations, RenderedFile
from raftsafe.sidecar.files.inventory import FilesUpdate
from raftsafe.sidecar.files.mounted import MountedDirectories
from raftsafe.sidecar.files.tree import WriteError
from raftsafe.sidecar.settings.replacement import Replacement
from raftsafe.sidecar.wire.messages import Secret

from ....fakes.failing_os import Faulty, Full, calls

MODIFY, MOVED_TO, DELETE, DELETE_SELF, MOVE_SELF = 0x2, 0x80, 0x200, 0x400, 0x800
EVERY_CHANGE = 0xFCE
DONT_FOLLOW = 0x2000000
HEADER = struct.Struct("iIII")
PATHS = ["token", "db/password", "@other/key", "@other/mail/password", "app.env", "conf/deep/app.yaml"]
RENDERED = PATHS[-2:]
MANY = 2 * snapshots.MAX_SLOTS + 3
libc = ctypes.CDLL(None)


class Program:
    """Reloads its file as Viper does: when an event in its directory finds that the path leads elsewhere."""

    def __init__(self, path, flags):
        self._path = path
        self.descriptor = libc.inotify_init1(os.O_NONBLOCK)
        assert libc.inotify_add_watch(self.descriptor, bytes(path.parent), EVERY_CHANGE | flags) > 0
        self._resolved = path.resolve()
        self.value = path.read_bytes()
        self.events = []

    def catch_up(self):
        with contextlib.suppress(BlockingIOError):
            while data := os.read(self.descriptor, 65536):
                while data:
                    _, mask, _, size = HEADER.unpack_from(data)
                    self._on_event(mask, data[HEADER.size : HEADER.size + size].rstrip(b"\0").decode())
                    data = data[HEADER.size + size :]
        return self.value

    def _on_event(self, mask, name):
        assert not mask & (DELETE_SELF | MOVE_SELF), "the watch has ended"
        self.events.append((mask, name))
        if self._path.exists() and self._path.resolve() != self._resolved:
            self._resolved = self._path.resolve()
            self.value = self._path.read_bytes()


class Pod:
    def __init__(self, root, has_replaced_secrets):
        self._target = root / "all"
        self._target.mkdir()
        self.visible = root / "files" if has_replaced_secrets else self._target
        self._version = 0
        self.programs = []
        self.start_sidecar()
        for path in PATHS:
            self.put(path, b"first")

    def start_sidecar(self):
        replaced = Replacement(str(self.visible), (), {}, {})
        view = None if self.visible == self._target else MountedDirectories(str(self._target), replaced, None)
        self.files = Generations(str(self._target), view=view)
        self.files.recover()

    def change(self, path, value):
        """Return the arguments of a write that gives the file this value, or that withdraws it for None."""
        self._version += 1
        rendered = {each: RenderedFile(1) for each in self.files.manifest.rendered if each != path}
        changes = {}
        if path not in RENDERED:
            name = (path[1:] if path.startswith("@") else f"shop/{path}").removesuffix("/password")
            fields = {"user": value, "password": value} if path.endswith("/password") else {"value": value}
            changes[name] = value and Secret(name, self._version, self._version, fields)
        elif value:
            rendered[path] = RenderedFile(1, value)
        return FilesUpdate(changes, self._version, True, {}), "shop", rendered

    def put(self, path, value, sweep=True):
        self.files.apply(*self.change(path, value))
        if sweep:
            self.files.sweep()

    def watch(self, path, flags=0):
        self.programs.append(Program(self.visible / path, flags))
        return self.programs[-1]

    def values(self):
        return {path.read_bytes() for path in self._target.parent.rglob("*") if path.is_file()}


@pytest.fixture(params=[False, True], ids=["ordinary", "replaced"])
def pod(request, memory):
    made = Pod(memory, request.param)
    yield made
    for program in made.programs:
        os.close(program.descriptor)


@pytest.mark.parametrize("sweep", [True, False], ids=["slowly", "in a burst"])
@pytest.mark.parametrize("path", PATHS)
def test_program_sees_every_change_whenever_it_started(pod, path, sweep):
    for number in range(MANY):
        if number in (0, 1, snapshots.MAX_SLOTS + 1):
            pod.watch(path)
        pod.put(path, b"%d" % number, sweep)
        for program in pod.programs:
            program.events.clear()
            assert program.catch_up() == b"%d" % number
            assert (MOVED_TO, "..data") in program.events, "the event of the kubelet's swap"
            assert (DELETE, os.path.basename(path)) not in program.events, "Viper would stop watching"


@pytest.mark.parametrize("path", PATHS)
def test_program_sees_a_withdrawal_and_a_return_across_restarts_of_the_sidecar(pod, path):
    program = pod.watch(path)
    for value in (b"second", b"third"):
        pod.put(path, value + b" revoked")
        program.catch_up()
        program.events.clear()
        pod.put(path, None)
        program.catch_up()
        assert (MOVED_TO, "..data") in program.events
        assert not (pod.visible / path).exists() and value + b" revoked" not in pod.values()
        pod.start_sidecar()
        program.catch_up()
        pod.put(path, value)
        assert program.catch_up() == value


@pytest.mark.parametrize("path", PATHS)
def test_program_that_follows_no_link_sees_every_change(pod, path):
    """Python's watchdog watches like that."""
    program = pod.watch(path, DONT_FOLLOW)
    for value in (b"second", b"third", None, b"fourth", b"fifth"):
        program.events.clear()
        pod.put(path, value)
        assert program.catch_up() == value or value is None
        assert {MODIFY, MOVED_TO} & {mask for mask, _ in program.events}


def test_program_hears_nothing_of_other_secrets(pod):
    program = pod.watch("db/password")
    for path in ("token", "@other/mail/password", "conf/deep/app.yaml"):
        pod.put(path, b"second")
    assert (program.catch_up(), program.events) == (b"first", [])


def test_program_hears_of_a_removal_on_a_full_volume(pod, monkeypatch):
    program = pod.watch("db/password")
    pod.put("db/password", b"revoked")
    program.catch_up()
    program.events.clear()
    calls(monkeypatch, Full(-9))
    pod.files.remove(*pod.change("db/password", None))
    program.catch_up()
    assert (MOVED_TO, "..data") in program.events and b"revoked" not in pod.values()


def test_program_sees_a_change_that_a_crash_has_interrupted(pod):
    program = pod.watch("db/password")
    for crash_after in range(16):
        steps = pod.files.steps(*pod.change("db/password", b"%d" % crash_after))
        for _ in itertools.islice(steps, crash_after):
            program.catch_up()
        pod.start_sidecar()
        assert program.catch_up() == (pod.visible / "db/password").read_bytes()
        assert pod.values() & {b"%d" % each for each in range(16)} <= {program.value}
    assert program.value == b"15"


def test_directory_that_was_opened_or_resolved_once_shows_no_later_version(pod):
    resolved = (pod.visible / "db").resolve()
    opened = os.open(pod.visible / "db", os.O_RDONLY)
    try:
        pod.put("db/password", b"second", sweep=False)
        assert {path.name: path.read_bytes() for path in resolved.iterdir()} == {"user": b"first", "password": b"first"}
        for number in range(snapshots.MAX_SLOTS - 2):
            pod.put("db/password", b"%d" % number)
            assert not (resolved / "password").exists() and not os.access("password", os.F_OK, dir_fd=opened)
    finally:
        os.close(opened)


@pytest.mark.parametrize(("seconds", "expected"), [(0, 2), (60, snapshots.MAX_SLOTS)])
def test_directories_of_a_secret_are_bounded_and_list_only_its_fields(pod, monkeypatch, seconds, expected):
    monkeypatch.setattr(snapshots, "REUSE_AFTER_SECONDS", seconds)
    directories = set()
    for number in range(MANY):
        fields = {f"field{number}": b"value"}
        pod.files.apply(FilesUpdate({"shop/new": Secret("shop/new", number + 1, 1, fields)}, 1, True, {}), "shop")
        pod.files.sweep()
        assert os.listdir(pod.visible / "new") == list(fields)
        directories.add((pod.visible / "new").resolve())
    assert len(directories) == expected


def test_failed_write_leaves_no_value_and_no_unreadable_directory(pod, monkeypatch):
    for at in range(1, 9):
        calls(monkeypatch, Faulty(at, errno.EIO, ("chmod", "rename")))
        with contextlib.suppress(WriteError):
            pod.put(f"new{at}/password", b"tried %d" % at)
        calls(monkeypatch, os)
        assert (b"tried %d" % at in pod.values()) == (pod.visible / f"new{at}/password").exists()
        pod.put(f"new{at}/password", b"second")
        slot = (pod.visible / f"new{at}").resolve()
        assert {each.stat().st_mode & 0o777 for each in (slot, slot.parent)} == {0o755}


def test_sidecar_takes_over_the_layout_without_slots(pod):
    for link in [each for each in (pod.visible / "..data").iterdir() if each.is_symlink()]:
        slot = link.resolve()
        link.unlink()
        slot.rename(link)
    assert tree.remove(f"{pod.visible}/{tree.SLOTS}")
    pod.start_sidecar()
    assert {(pod.visible / path).read_bytes() for path in PATHS} == {b"first"}
    pod.put("token", b"second")
    program = pod.watch("db/password")
    for value in (b"third", b"fourth"):
        pod.put("db/password", value)
        assert program.catch_up() == value
    assert (pod.visible / "@other/mail/user").read_bytes() == b"first"
