"""Generates scripts of `safe` commands about one secret. They do not depend on the state, so any part of one is valid.

There are only a few values and grants, so that they repeat as they do in a pipeline.
"""

import json
import random
import shlex
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

NAME: Final = "demo/db"
BACKUP: Final = "BACKUP"
"""Stands for the path of the script's backup. Each store has its own."""
GRANTS: Final = ("demo/web", "demo/*", "demo/job")
WINDOWS: Final = ("--expires 2099-01-01", "--expires never", "--not-before 2098-01-01", "--not-before 2020-01-01")
WEIGHTS: Final = {
    "put": 16, "patch": 6, "apply": 5, "rollback": 9, "rollback to": 4, "undo": 2, "promote": 2, "delete": 2,
    "undelete": 2, "purge": 1, "grant": 2, "revoke": 2, "window": 2, "restore": 3, "read": 4,
}  # fmt: skip
LENGTH: Final = 12


@dataclass(frozen=True)
class Command:
    line: str
    """The arguments of `safe`, none of which has a space."""
    stdin: str = ""

    @property
    def words(self) -> list[str]:
        return self.line.split()

    def applies_without_canary(self, fields: dict[str, str]) -> bool:
        """Return whether this is an apply that declares these fields, and asks for no canary."""
        declared = json.loads(self.stdin)["secrets"][NAME] if self.words[0] == "apply" else {}
        return declared.get("fields") == fields and not declared.get("canary")

    def __str__(self) -> str:
        pipe = f"printf {shlex.quote(self.stdin)} | " if self.stdin else ""
        return f"{pipe}safe {shlex.join(self.words)}"


Script = tuple[Command, ...]


def scripts(seed: int, count: int) -> Iterator[Script]:
    """Yield what pipelines commonly do, and then `count` random scripts."""
    first, rollback = _put("retired", "--for demo/*"), Command(f"rollback {NAME}")
    right, trial = _put("right"), _put("wrong", "--canary")
    yield first, right, rollback, rollback
    yield first, right, right, rollback
    yield first, trial, Command(f"rollout undo {NAME}"), trial, Command(f"rollout promote {NAME}"), rollback
    yield first, trial, trial, rollback
    yield first, trial, Command(f"patch {NAME} --field user", "joe")
    reverted_file = {"secrets": {NAME: {"value": first.stdin, "canary": True}}}
    yield first, trial, Command("apply -f -", json.dumps(reverted_file))
    without_canary = {"secrets": {NAME: {"value": first.stdin}}}
    yield first, trial, Command(f"rollout undo {NAME}"), Command("apply -f -", json.dumps(without_canary))
    yield first, trial, Command("apply -f -", json.dumps({"secrets": {NAME: {"fields": {"value": trial.stdin}}}}))
    yield first, *[right] * 11, rollback  # more versions than the history keeps
    large_first, large = (Command(each.line, each.stdin.ljust(2000)) for each in (first, right))
    yield Command("quota set demo --bytes 5500"), large_first, large, large, rollback  # room for two versions
    dice = random.Random(seed)
    for _ in range(count):
        kinds = dice.choices(list(WEIGHTS), list(WEIGHTS.values()), k=LENGTH - 1)
        if "restore" in kinds:
            kinds.insert(dice.randint(0, kinds.index("restore")), "save")
        yield _put("a", f"--for {dice.choice(GRANTS)}"), *(_random_command(dice, kind) for kind in kinds)


def _put(value: str, options: str = "") -> Command:
    return Command(f"put {NAME} {options}", value)


def _random_command(dice: random.Random, kind: str) -> Command:
    def maybe(chance: float, text: str) -> str:
        return text if dice.random() < chance else ""

    value, grant, window = dice.choice("aabbc"), dice.choice(GRANTS), dice.choice(WINDOWS)
    version, canary = dice.randint(1, 4), maybe(0.2, "--canary")
    condition = maybe(0.1, f"--if-version {version}")
    declared = {"fields": {"value": value}, "canary": bool(canary), **({"for": [grant]} if dice.random() < 0.4 else {})}
    reads = [
        f"get {NAME}", f"get {NAME} --reveal", f"get {NAME} --reveal --version {version}", f"history {NAME} --pods",
        f"rollout status {NAME}", f"explain demo/web {NAME}", "list -n demo",
    ]  # fmt: skip
    patches = [
        Command(f"patch {NAME} --field {dice.choice(('value', 'user'))} {canary} {condition}", value),
        Command(f"patch {NAME} --remove {dice.choice(('value', 'user'))}"),
    ]
    return {
        "put": _put(value, f"{canary} {condition} {maybe(0.2, f'--for {grant}')} {maybe(0.1, window)}"),
        "patch": dice.choices(patches, (4, 1))[0],
        "apply": Command("apply -f -", json.dumps({"secrets": {NAME: declared}})),
        "rollback": Command(f"rollback {NAME} {maybe(0.1, '--with-grants')} {condition}"),
        "rollback to": Command(f"rollback {NAME} --to {version}"),
        "undo": Command(f"rollout undo {NAME}"),
        "promote": Command(f"rollout promote {NAME}"),
        "delete": Command(f"delete {NAME} {maybe(0.3, '--ignore-not-found')}"),
        "undelete": Command(f"undelete {NAME}"),
        "purge": Command(f"purge {NAME} --yes"),
        "grant": Command(f"grant {NAME} {grant}"),
        "revoke": Command(f"revoke {NAME} {grant}"),
        "window": Command(f"patch {NAME} {window}"),
        "save": Command(f"backup save {BACKUP}"),
        "restore": Command(f"backup restore {BACKUP} --secret {NAME} --yes {maybe(0.7, '--replace')}"),
        "read": Command(dice.choice(reads)),
    }[kind]
