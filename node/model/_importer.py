"""Imports a moved module by its released path, for node/_old_paths.py and statefulset/_old_paths.py."""

from __future__ import annotations

import sys

TYPE_CHECKING = False  # `safe --version` does not import typing
if TYPE_CHECKING:
    from importlib.machinery import ModuleSpec
    from types import ModuleType


class _OldPathImporter:
    """Finds and loads the old paths. It is the last finder, so Python asks it only for a module that has no file."""

    def __init__(self, new_paths: dict[str, str]) -> None:
        self._new_paths = new_paths

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if name not in self._new_paths:
            return None
        from importlib.machinery import ModuleSpec

        # This class is no subclass of importlib.abc.Loader, whose import would slow down every command.
        return ModuleSpec(name, self)  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        from importlib import import_module

        module = import_module(self._new_paths[spec.name])
        spec.loader_state = module.__spec__
        return module

    def exec_module(self, module: ModuleType) -> None:
        """Give the module its own spec back, which Python has just replaced with that of the old path."""
        assert module.__spec__
        module.__spec__ = module.__spec__.loader_state


def serve_old_paths(new_paths: dict[str, str]) -> None:
    """Make each key of `new_paths` import the same module as its value."""
    sys.meta_path.append(_OldPathImporter(new_paths))
