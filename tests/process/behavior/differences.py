"""What differs between two commits for one input."""

import dataclasses
import re
from dataclasses import dataclass

from .admission import Verdict
from .pods import Case
from .scripts import Command, Script
from .store import Outcome


@dataclass(frozen=True)
class InStore:
    """The last command of `script` has different outcomes."""

    script: Script
    before: Outcome
    """The old store's outcome of the previous command."""
    old: Outcome
    new: Outcome

    @property
    def command(self) -> Command:
        return self.script[-1]

    @property
    def changed(self) -> list[str]:
        """The names of the parts of Outcome that differ."""
        names = (each.name for each in dataclasses.fields(Outcome) if each.compare)
        return [name for name in names if getattr(self.old, name) != getattr(self.new, name)]

    @property
    def is_only_in_history(self) -> bool:
        """Whether the stores only keep different older versions."""
        return self.changed == ["versions"] and self.old.versions[:1] == self.new.versions[:1]

    @property
    def title(self) -> str:
        return f"`safe {self.command.words[0]}` has another result: {', '.join(self.changed)}"

    def __str__(self) -> str:
        lines, shared = list(map(str, self.script)), self.old.files.items() & self.new.files.items()
        for side, outcome in (("old", self.old), ("new", self.new)):
            files = {path: text for path, text in outcome.files.items() if (path, text) not in shared}
            parts = vars(outcome) | {"files": files}
            lines += (f"{side} {name}: {parts[name]}" for name in self.changed)
            lines += [f"{side} message: {outcome.said.strip()}"] * ("code" in self.changed)
        return re.sub(" {100,}", lambda spaces: f"[{len(spaces[0])} spaces]", "\n".join(lines))


@dataclass(frozen=True)
class InAdmission:
    """The old commit gives a pod something that the new one does not."""

    case: Case
    old: Verdict
    new: Verdict

    @property
    def lost(self) -> list[str]:
        return sorted(self.old.properties - self.new.properties)

    @property
    def is_rejected(self) -> bool:
        return self.new.admitted < self.old.admitted

    @property
    def title(self) -> str:
        return f"a pod is {'rejected' if self.is_rejected else 'worse off'}: {self.case.group}"

    def __str__(self) -> str:
        result = f"new: {self.new.rejection}" if self.is_rejected else f"no longer true: {'; '.join(self.lost)}"
        return f"{self.case}\n{result}"


Difference = InStore | InAdmission
