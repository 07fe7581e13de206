"""The images of report.c, and its reports.

A report has a line for each fact: `argument HEX`, `variable HEX`, `file PATH MODE READABILITY HEX`, `path PATH STATE`,
`time PATH MODIFIED` or `privilege NAME: VALUE`.
"""

import dataclasses
import hashlib
import json
import tempfile
from pathlib import Path
from typing import Final, NamedTuple

from ...lab import images
from ...lab.lab import Lab

CODE: Final = Path(__file__).with_name("report.c").read_text()
PROGRAM: Final = "/bin/server"
IMAGE_VARIABLES: Final = ("FROM_IMAGE=the image's $(A)", "B=the image's")


class Image(NamedTuple):
    entrypoint: list[str] | None
    cmd: list[str] | None

    @property
    def name(self) -> str:
        digest = hashlib.sha256(json.dumps([CODE, PROGRAM, IMAGE_VARIABLES, self]).encode()).hexdigest()
        return f"localhost/raftsafe-lab/report:{digest[:12]}"


PLAIN: Final = Image([PROGRAM], None)
WITH_BOTH: Final = Image(["server", "$(A)", "two words; x=y"], ["default", "$$", "$(B)"])
"""Nothing expands the references in an image's command."""
CMD_ONLY: Final = Image(None, [PROGRAM, "--flag"])
IMAGES: Final = (PLAIN, WITH_BOTH, CMD_ONLY)


def load_images(lab: Lab) -> None:
    with tempfile.TemporaryDirectory(prefix="raftsafe-charts-") as folder:
        for image in (each for each in IMAGES if not lab.has_image(each.name)):
            config = ["--entrypoint", json.dumps(image.entrypoint or []), "--cmd", json.dumps(image.cmd or [])]
            config += [f"--env={variable}" for variable in IMAGE_VARIABLES]
            lab.load(images.static(Path(folder, "report.tar"), image.name, Path(PROGRAM).name, CODE, *config))


class File(NamedTuple):
    mode: str
    content: bytes | None
    """None if the process may not read it."""


@dataclasses.dataclass
class Report:
    arguments: list[bytes] = dataclasses.field(default_factory=list)
    environment: list[bytes] = dataclasses.field(default_factory=list)
    paths: dict[str, File | str] = dataclasses.field(default_factory=dict)
    privileges: list[str] = dataclasses.field(default_factory=list)
    times: dict[str, str] = dataclasses.field(default_factory=dict)
    modified: tuple[str, ...] = ()
    """Set by since()."""

    @classmethod
    def parse(cls, text: str) -> Report:
        report = cls()
        for kind, _, rest in (line.partition(" ") for line in text.splitlines()):
            if kind == "file":
                path, mode, readability, content = rest.split(" ")
                report.paths[path] = File(mode, bytes.fromhex(content) if readability == "readable" else None)
            elif kind == "path":
                path, _, state = rest.partition(" ")
                report.paths[path] = state
            elif kind == "time":
                path, _, modified = rest.partition(" ")
                report.times[path] = modified
            elif kind == "privilege":
                report.privileges.append(rest)
            else:
                {"argument": report.arguments, "variable": report.environment}[kind].append(bytes.fromhex(rest))
        return report

    def since(self, earlier: Report) -> Report:
        """Return this report, with the files whose modification time differs from that in an earlier one."""
        modified = tuple(path for path, time in self.times.items() if earlier.times.get(path) != time)
        return dataclasses.replace(self, modified=modified)

    def values(self, name: str) -> list[bytes]:
        """Return the values of this variable: one, unless the environment lacks or repeats it."""
        pairs = (each.partition(b"=") for each in self.environment)
        return [value for key, _, value in pairs if key.decode() == name]

    def content(self, path: str) -> bytes | None:
        found = self.paths.get(path)
        return found.content if isinstance(found, File) else None

    def facts(self) -> dict[str, object]:
        """Return everything that must be equal, by name. The order of the variables is not among it."""
        names = {each.partition(b"=")[0].decode() for each in self.environment}
        return {
            "arguments": self.arguments,
            **{f"${name}": self.values(name) for name in names},
            **self.paths,
            "privileges": self.privileges,
            **{f"the time of {path}": "new" for path in self.modified},
        }


def differences(kubelet: Report, store: Report) -> list[str]:
    expected, found = kubelet.facts(), store.facts()
    return [
        f"{name}: {expected.get(name)!r:.300} from the kubelet, but {found.get(name)!r:.300} from the store"
        for name in sorted({*expected, *found})
        if expected.get(name) != found.get(name)
    ]
