"""Generates the steps of a run from its seed. They do not depend on the state, so any subset is a valid run."""

import random
from typing import NamedTuple

from .model import KEEP

NAMES = ("demo/a", "demo/b", "demo/c", "pay/d", "pay/e")
GRANTS = ("demo/*", "demo/web", "demo/web-2", "demo/web-3", "*/web-4")
HOURS = (-2, -1, 1, 2, 3)
"""Bounds of windows, from the start of the run."""
KEYS = ("data", "root", "sealing", "peer-ca", "server-ca")
QUICK = {
    "put": 10, "canary": 10, "wave": 18, "undo": 5, "patch": 4, "window": 5, "apply": 6, "rollback": 9, "delete": 4,
    "undelete": 3, "purge": 3, "grant": 5, "revoke": 3, "backup": 4, "restore": 7, "quota": 4, "promote": 4,
    "pause": 6, "resume": 4, "always_canary": 4,
}  # fmt: skip
SLOW = ("rotate", "recover", "disaster", "kill", "expire", "replace", "flip", "generated", "hold")
"""They take seconds, so each comes once in a round."""
ROUND = 120


class Step(NamedTuple):
    what: str
    name: str
    options: dict


def drawn(seed: int, count: int) -> list[Step]:
    chance = random.Random(seed)
    kinds: list[str] = []
    while len(kinds) < count:
        some = chance.choices(list(QUICK), list(QUICK.values()), k=ROUND - len(SLOW))
        for kind in SLOW:
            some.insert(chance.randrange(ROUND // 6, len(some)), kind)
        kinds += some
    name, steps = NAMES[0], []
    for number, kind in enumerate(kinds[:count]):
        if chance.random() < 0.2:  # faults show when several commands meet in one secret
            name = chance.choices(NAMES, (4, 3, 1, 1, 1))[0]
        steps.append(Step(kind, name, _options(chance, kind, number)))
    return steps


def _options(chance: random.Random, kind: str, number: int) -> dict:
    def maybe(share, value, otherwise=None):
        return value if chance.random() < share else otherwise

    def window(share, unnamed):
        begin, end = chance.choice((*HOURS[:3], -1, None)), chance.choice((*HOURS[2:], None))
        return maybe(share, begin, unnamed), maybe(share, end, unnamed)

    def content():
        size = chance.choices((8, 3000, 9000), (6, 2, 1))[0]
        return {"tag": f"{number}.{chance.randrange(1000)}", "size": size, "fields": maybe(0.3, "xy", "x")}

    def grants():
        return maybe(0.6, GRANTS[:1], tuple(chance.sample(GRANTS, chance.randint(1, 3))))

    def declared():
        more = {"same": maybe(0.4, True), "canary": maybe(0.3, True), "grants": maybe(0.5, maybe(0.9, grants(), ()))}
        return content() | more | {"window": window(0.15, KEEP), "pause": number % 2 == 0}

    def put():
        options = content() | {"grants": maybe(0.5, grants()), "window": window(0.15, maybe(0.3, KEEP))}
        return options | {"same": number % 3 == 0, "no_canary": number % 4 == 0}

    def patch():
        options = content() | {"remove": maybe(0.2, chance.choice("xy")), "window": window(0.1, KEEP)}
        return options | {"canary": number % 2 == 0, "pause": number % 4 == 0}

    def part():
        return chance.choices((None, "demo/*", "pay/*", "name"), (5, 1, 1, 3))[0]

    def restore():
        more = {"meanwhile": maybe(0.3, chance.choice(("wave", "put"))), "undo": maybe(0.4, True)}
        return content() | more | {"age": chance.randrange(3), "replace": maybe(0.7, True), "part": part()}

    hours = chance.choice(HOURS)
    makers = {
        "put": put,
        "patch": patch,
        "always_canary": lambda: {"is_required": maybe(0.8, True, False)},
        "window": lambda: {"window": chance.choice(((hours, KEEP), (KEEP, hours), (None, None)))},
        "apply": lambda: {"own": declared(), "others": {name: declared() for name in chance.sample(NAMES, hours % 3)}},
        "rollback": lambda: {"back": maybe(0.3, chance.randrange(5)), "with_grants": maybe(0.2, True)},
        "grant": lambda: {"grant": chance.choice(GRANTS)},
        "restore": restore,
        "quota": lambda: {
            "default": maybe(0.3, True),
            "secrets": maybe(0.4, chance.choice((1, 2, "unlimited"))),
            "size": maybe(0.4, chance.choice((6000, 15_000, "unlimited"))),
        },
        "disaster": lambda: {"own": declared() | {"same": maybe(0.7, True), "grants": maybe(0.2, grants())}},
        "rotate": lambda: {"key": chance.choices(KEYS, (4, 4, 1, 1, 1))[0]},
        "flip": lambda: {"node": chance.randrange(3), "running": maybe(0.5, True), "place": chance.random()},
        "generated": lambda: {"node": chance.randrange(3), "key": chance.choice(KEYS[:2])},
        "kill": lambda: {"node": chance.randrange(3)},
    }
    like = {"canary": "put", "pause": "put", "revoke": "grant", "recover": "kill", "replace": "kill"}
    return makers.get(like.get(kind, kind), dict)()
