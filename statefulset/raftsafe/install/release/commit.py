"""The commit that is released. Nothing that is not committed becomes part of a release."""

import dataclasses
import tomllib
from pathlib import Path
from typing import Final

from raftsafe.install.release.tools import run

REPOSITORY: Final = Path(__file__).parents[4]


@dataclasses.dataclass(frozen=True)
class Commit:
    hash: str
    version: str
    """The version in its pyproject.toml."""
    timestamp: int
    """Its commit time, in seconds since 1970. It replaces the current time in everything that is built."""

    @classmethod
    def read(cls, revision: str) -> Commit:
        """Look up a revision in the repository. Raise ReleaseError if it is not there."""
        commit_hash, timestamp = _git("log", "-1", "--no-show-signature", "--format=%H %ct", revision, "--").split()
        project = tomllib.loads(_git("show", f"{commit_hash}:pyproject.toml"))["project"]
        return cls(commit_hash, project["version"], int(timestamp))

    def export(self, directory: Path) -> Path:
        """Write the commit's files into a new directory, and return it."""
        archive = directory.with_suffix(".tar")
        _git("-c", "tar.umask=022", "archive", f"--output={archive}", self.hash)
        directory.mkdir()
        run("tar", "--extract", "--same-permissions", "--file", archive, "--directory", directory)
        return directory


def has_uncommitted_changes() -> bool:
    return bool(_git("status", "--porcelain"))


def _git(*arguments: str) -> str:
    return run("git", *arguments, cwd=REPOSITORY)
