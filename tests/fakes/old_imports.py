"""A program that imports moved modules as one written for a release does. It needs only raftsafe, so it runs anywhere."""

from __future__ import annotations

from node._old_paths import NEW_PATHS as NODE_PATHS
from statefulset._old_paths import NEW_PATHS as STATEFULSET_PATHS

NEW_PATHS = NODE_PATHS | STATEFULSET_PATHS
PARENTS = sorted({path.rpartition(".")[0] for path in NEW_PATHS})
IMPORT = "import {old}; module = {old}"
FROM_IMPORT = "from {parent} import {name} as module"
_CHECK = """
assert module is sys.modules["{new}"], "{old}"
assert module is sys.modules["{old}"], "{old}"
assert module.__name__ == module.__spec__.name == "{new}", "{old}"
"""


def program(parents: list[str] = PARENTS, statement: str = IMPORT) -> str:
    """Return source that fails unless `statement` gives the very same module for each old path in these packages."""
    steps = []
    for old, new in NEW_PATHS.items():
        parent, _, name = old.rpartition(".")
        if parent in parents:
            steps.append((statement + _CHECK).format(old=old, new=new, parent=parent, name=name))
    assert steps
    return "import sys\n" + "".join(steps)
