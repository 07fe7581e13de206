"""Finds the imports, calls and unpackings that work with one source tree and fail with another, without running either."""

from __future__ import annotations

import ast
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import griffe

_CHANGED_VALUES: Final = {"ATTRIBUTE_CHANGED_VALUE", "PARAMETER_CHANGED_DEFAULT"}
"""The kinds of griffe's findings after which every call still works."""
_NAMED_TUPLE: Final = "typing.NamedTuple"
_BASES_WITH_FIELDS: Final = {_NAMED_TUPLE, "msgspec.Struct"}


def breaks(old: Path, new: Path, packages: Sequence[str], new_paths: Mapping[str, str] | None = None) -> list[str]:
    """Return one line for each incompatible change of `packages` between two directories.

    `new_paths` has the present path of each moved module, by the old path that still imports it.
    """
    found: set[str] = set()
    for before, after in zip(_load(old, packages), _load(new, packages), strict=True):
        _add_old_paths(after, new_paths or {})
        breakages = griffe.find_breaking_changes(before, after)
        breakages = (breakage for breakage in breakages if not _is_moved_base(breakage, new_paths or {}))
        found.update(_describe(breakage) for breakage in breakages if breakage.kind.name not in _CHANGED_VALUES)
        found.update(_changed_tuples(before, after))
    return sorted(found)


def _load(folder: Path, packages: Sequence[str]) -> list[griffe.Object | griffe.Alias]:
    extensions = griffe.load_extensions(_PublicNames(), _Constructors())
    loader = griffe.GriffeLoader(search_paths=[folder], extensions=extensions, allow_inspection=False)
    return [loader.load(package, try_relative_path=False) for package in packages]


def _add_old_paths(package: griffe.Object | griffe.Alias, new_paths: Mapping[str, str]) -> None:
    modules = package.modules_collection
    for old_path, new_path in new_paths.items():
        parent, _, name = old_path.rpartition(".")
        modules[parent].members[name] = modules[new_path]


def _is_moved_base(breakage: griffe.Breakage, new_paths: Mapping[str, str]) -> bool:
    """Return whether a class still has its base, in a moved module. griffe compares only the paths of bases."""
    if breakage.kind.name != "CLASS_REMOVED_BASE":
        return False
    [base] = breakage.old_value
    module, _, name = base.canonical_path.rpartition(".")
    return module in new_paths and f"{new_paths[module]}.{name}" in {each.canonical_path for each in breakage.obj.bases}


def _describe(breakage: griffe.Breakage) -> str:
    subject = breakage.old_value or breakage.new_value
    parameter = f"({subject.name})" if isinstance(subject, griffe.Parameter) else ""
    return f"{breakage.obj.path}{parameter}: {breakage.kind.value}"


def _changed_tuples(before: griffe.Object | griffe.Alias, after: griffe.Object | griffe.Alias) -> Iterator[str]:
    """Describe each public named tuple whose items differ. Even a new last field with a default breaks `a, b = value`."""
    for name, old in before.members.items():
        new = after.members.get(name)
        if new is None or not (isinstance(old, griffe.Module) or old.is_public):
            continue
        if (items := _items(old)) is not None and (now := _items(new)) != items:
            result = "is no named tuple" if now is None else f"unpacks as ({', '.join(now)})"
            yield f"{old.path}: Unpacked as ({', '.join(items)}), and now {result}"
        if isinstance(old, griffe.Module | griffe.Class) and _target(new):
            yield from _changed_tuples(old, new)


def _target(member: griffe.Object | griffe.Alias) -> griffe.Object | None:
    """Follow re-exports. Return None for a name from a package that is not compared."""
    try:
        return member.final_target if isinstance(member, griffe.Alias) else member
    except griffe.AliasResolutionError, griffe.CyclicAliasError:
        return None


def _items(member: griffe.Object | griffe.Alias) -> list[str] | None:
    """Return the fields of a named tuple or of a subclass of one, and None for anything else."""
    cls = _target(member)
    if isinstance(cls, griffe.Class):
        for each in (cls, *cls.mro()):
            if any(base.canonical_path == _NAMED_TUPLE for base in each.bases):
                attributes = (field for field in each.members.values() if isinstance(field, griffe.Attribute))
                return [field.name for field in attributes if field.annotation and "property" not in field.labels]
    return None


class _PublicNames(griffe.Extension):
    """Makes public what a module defines or re-exports without a leading underscore, even if `__all__` omits it."""

    def on_alias_instance(self, *, node: Any, alias: griffe.Alias, **_: Any) -> None:
        if isinstance(node, ast.ImportFrom) and any(each.name == each.asname == alias.name for each in node.names):
            alias.public = not alias.is_private

    def on_module_members(self, *, mod: griffe.Module, **_: Any) -> None:
        for name, member in list(mod.members.items()):
            if member.is_alias:
                continue
            if member.is_attribute and isinstance(member.value, griffe.ExprName | griffe.ExprAttribute):
                # `name = module.name` is a re-export, so compare its target.
                mod.set_member(name, griffe.Alias(name, member.value.canonical_path))
            mod.members[name].public = not name.startswith("_")


class _Constructors(griffe.Extension):
    """Presents named tuples and msgspec structs as dataclasses, so that griffe derives their `__init__` too."""

    def on_package(self, *, pkg: griffe.Module, **_: Any) -> None:
        for cls in _classes(pkg):
            if any(base.canonical_path in _BASES_WITH_FIELDS for each in (cls, *cls.mro()) for base in each.bases):
                options = [griffe.ExprKeyword(name, value) for name, value in cls.keywords.items()]
                call = griffe.ExprCall(griffe.ExprName("dataclasses.dataclass"), options)
                cls.decorators.append(griffe.Decorator(call, lineno=None, endlineno=None))


def _classes(parent: griffe.Object) -> Iterator[griffe.Class]:
    for member in parent.members.values():
        if isinstance(member, griffe.Class):
            yield member
        if isinstance(member, griffe.Class | griffe.Module):
            yield from _classes(member)
