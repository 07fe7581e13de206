"""The two ways to install an older store with default options and backups, to upgrade it, and to roll it back.

The commands of the upgrade are those of docs/upgrading.md, or of the changelog's newest entry.
"""

import abc
import os
import re
import shlex
from pathlib import Path
from typing import Final

from ..lab import host, images
from ..lab.host import LabError
from ..lab.lab import Lab
from .documents import STORE
from .driver import said

OLD: Final = tuple(shlex.split(os.environ.get("RAFTSAFE_UPGRADE_FROM", "")))
"""The `safe` of the older version."""
SCHEDULE: Final = "17 3 * * *"
_OLD_INSTALL: Final = shlex.join([*OLD, "install", "--backup", SCHEDULE, *images.install_options(images.OLD_TAG)])
GUIDE: Final = (host.ROOT / "docs" / "upgrading.md").read_text("utf-8")
NEWEST_CHANGES: Final = (host.ROOT / "CHANGELOG.md").read_text("utf-8").split("\n## ")[1]


def block(page: str, text: str) -> str:
    """Return the one shell block of a page that contains `text`."""
    (found,) = (each for each in re.findall(r"```sh\n(.*?)\s*```", page, re.DOTALL) if text in each)
    return str(found)


class Installer(abc.ABC):
    """No method waits for the pods that it changes."""

    def __init__(self, lab: Lab, folder: Path) -> None:
        self.lab, self.folder = lab, folder

    @abc.abstractmethod
    def install_old(self) -> None: ...

    @abc.abstractmethod
    def upgrade(self, page: str) -> None: ...

    @abc.abstractmethod
    def roll_back(self) -> None: ...

    def shell(self, commands: str) -> str:
        """Run commands as the cluster's admin, with Helm 4 and the `safe` of this version."""
        said(f"$ {commands}")
        env = self.lab.env | {"HOME": str(self.folder), "SAFE_DEV_MEMORY": str(self.folder)}
        env["PATH"] = os.pathsep.join((str(host.HELM[4].parent), env["PATH"]))
        return host.run("env", "-C", self.folder, "bash", "-eo", "pipefail", "-c", commands, env=env)


class Kubectl(Installer):
    def install_old(self) -> None:
        self.shell(f"{_OLD_INSTALL} | kubectl apply -f -")

    def upgrade(self, page: str) -> None:
        self.shell(block(page, "safe install | kubectl apply"))

    def roll_back(self) -> None:
        self.install_old()


class Helm(Installer):
    def install_old(self) -> None:
        self.shell(f"{_OLD_INSTALL} --chart old-chart")
        self.shell(f"helm install raftsafe ./old-chart --namespace {STORE} --create-namespace")

    def upgrade(self, page: str) -> None:
        """The backups are an option of the old chart, which Helm does not remember. So it first names their flag."""
        commands = f"rm -rf raftsafe-chart\n{block(page, 'helm upgrade')}"
        try:
            self.shell(commands)
        except LabError as refusal:
            flags = re.findall(r"--set-json '[^']*'", str(refusal))
            if not flags:
                raise
            self.shell(" ".join([commands, *flags]))

    def roll_back(self) -> None:
        self.shell(f"helm rollback raftsafe -n {STORE}")
