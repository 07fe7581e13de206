"""What every trouble declares, and the steps that a row takes it through."""

import abc
import contextlib
import functools
import re
from typing import Final

from ...lab import host
from .result import Cell
from .scene import Document, Scene, on

PATIENCE: Final = 300.0
until = functools.partial(host.until, seconds=PATIENCE, pause=1)


class Trouble(abc.ABC):
    name: str
    waiting: frozenset[Cell] = frozenset()
    """The checks that cannot pass while it lasts."""
    cause = r"\A\Z"
    """A pattern for doctor's first finding. By default, there must be none."""
    spares_store = True
    """No pod of the store may be replaced or restarted."""
    spares_pods = True
    """No running application may be restarted."""

    def __init__(self, scene: Scene) -> None:
        self.scene, self.store, self.lab = scene, scene.store, scene.lab
        self.machine = self.lab[self.store.machine(self.store.member("leader"))]
        """The machine of the leader, and by default of the twins."""
        self.undo = contextlib.ExitStack()
        """Closing it ends the trouble."""

    def prepare(self) -> None:  # noqa: B027
        """Do what must precede the twins' start."""

    def placement(self, role: str) -> Document:
        """Return additions to the pod spec of both twins with this role: running, restarted or new."""
        return on(self.machine.name)

    @abc.abstractmethod
    def begin(self) -> None:
        """Return once the trouble has taken hold."""

    @abc.abstractmethod
    def evidence(self) -> str:
        """Describe an observed effect of the trouble. Return "" if there is none yet."""

    def is_named(self, finding: str) -> bool:
        return bool(re.search(self.cause, finding))

    def can_connect(self, host: str, port: int) -> bool:
        """Return whether the running pod with a Secret can open this connection."""
        script = f"timeout 3 bash -c ': </dev/tcp/{host}/{port}' 2>/dev/null; echo $?"
        return self.scene.kubectl("exec", "deployment/running-plain", "--", "sh", "-c", script).strip() == "0"
