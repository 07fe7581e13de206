"""Replaces the `os` module for the sidecar's file code, to make one call fail or the volume fill up."""

import errno
import os

from raftsafe.sidecar.files import generations as files_module
from raftsafe.sidecar.files import snapshots
from raftsafe.sidecar.files import tree as tree_module


def calls(monkeypatch, through):
    """Make the sidecar's file code use these calls."""
    for module in (files_module, snapshots, tree_module):
        monkeypatch.setattr(module, "os", through)


class Faulty:
    """The real system calls, except that the modifying call number `at` fails with the errno `number`."""

    CALLS = ("open", "write", "mkdir", "symlink", "link", "rename", "chmod", "fchmod")

    def __init__(self, at, number, names=CALLS):
        self.left, self.number, self.names = at, number, names

    def __getattr__(self, name):
        real = getattr(os, name)
        if name not in self.names:
            return real

        def call(*arguments, **named):
            self.left -= 1
            if self.left == 0:
                raise OSError(self.number, os.strerror(self.number))
            return real(*arguments, **named)

        return call


class Full:
    """The real system calls on a volume with `room` free pages, and no limit on names. Removing a file frees its
    pages."""

    def __init__(self, room=0):
        self.room = room

    def __getattr__(self, name):
        return getattr(os, name)

    def write(self, descriptor, data):
        if self.room <= 0:
            raise OSError(errno.ENOSPC, "No space left on device")
        self.room -= 1
        return os.write(descriptor, data)

    def unlink(self, path):
        self.room += _pages(path)
        os.unlink(path)

    def rename(self, old, new):
        self.room += os.path.lexists(new) and _pages(new)
        os.rename(old, new)


def _pages(path):
    """Return the pages that only this name holds."""
    found = os.lstat(path)
    return found.st_nlink == 1 and found.st_size > 0 and not os.path.islink(path)
