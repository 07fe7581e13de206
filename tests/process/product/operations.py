"""The steps that concern the whole store: backup, restore, keys, dead nodes and lost disks."""

import json
import shutil
import time
from typing import NamedTuple

import msgspec

from raftsafe.client.decoding import to_json
from raftsafe.kube.transport.http import Upload
from raftsafe.model.api import queries, routes

from ...fakes.statuses import statuses
from . import checks, model
from .canaries import Canaries
from .checks import OWN
from .model import Refused
from .world import require, until

KEY = f"{OWN}recovery-key"
WORDS = ("restored", "replaced", "regranted", "removed", "skipped", "kept")


class Backup(NamedTuple):
    """`store`: how many stores were lost before it was taken; `root`: how many root keys were retired; `heir_of`:
    its own store, and the lost ones that were restored into that."""

    file: object
    state: dict
    clock: int
    store: int
    root: int
    heir_of: set
    quotas: dict


class Operations(Canaries):
    """`spare`: an empty store with keys of its own."""

    def __init__(self, world, spare):
        super().__init__(world)
        self.spare = spare
        self.backups = []
        self.store, self.root = 0, 0
        self.heir_of = {0}
        self.key = world.folders.path / "recovery.key"
        self.must("backup", "keygen", self.key)
        self.own = 1
        self.settle({})

    def must(self, *words):
        code, out, err = self.world.type(*words)
        require(code == 0, "result", f"exit code {code}: {out}{err}")
        return out + err

    def _count_own(self):
        self.own = sum(name.startswith(OWN) for name in self.world.listed())

    def backup(self, _name=""):
        """Every backup that verifies restores completely into an empty store, and each value keeps its age."""
        if KEY not in self.world.listed():  # a restore had no room for it
            return False
        file = self.world.folders.path / f"{len(self.backups)}.backup"
        said = self.must("backup", "save", file, "--verify")
        self.clock += 1
        self.backups.append(
            Backup(file, dict(self.state), self.clock, self.store, self.root, set(self.heir_of), self.quotas)
        )
        self._count_own()
        for name, secret in self.state.items():
            require(
                not secret.trial or secret.deleted or name in said, "result", f"nothing says that {name} is on trial"
            )
        for name in self.spare.listed().keys() - {KEY}:  # the store refuses to lose that
            self.spare.api.change("POST", f"/v1/secrets/{name}/purge")
        found = self._restore(self.spare, file, ["--recovery-key", self.key])
        require(not found["skipped"], "backup", f"a restore into an empty store skips {found['skipped']}")
        there = {name: one for name, one in self.spare.listed().items() if not name.startswith(OWN)}
        saved = {name: one for name, one in self.state.items() if not one.deleted}
        require(there.keys() == saved.keys(), "backup", f"an empty store gets {sorted(there)}, not {sorted(saved)}")
        for name, secret in saved.items():
            self._compare_restored(name, secret, there[name])
        self.seen["backup" + " with a canary" * any(one.trial for one in saved.values())] += 1
        self.settle({})
        return True

    def _compare_restored(self, name, secret, found):
        require(found["deleted"] == (secret.settled() is None), "withheld", f"{name} is restored as {found}")
        require(found.get("always_canary") == secret.always_canary, "backup", f"{name} is restored as {found}")
        if found["deleted"]:
            return
        actual = self.spare.fields(name, found["version"]), checks.window_of(found)
        require(
            actual == secret.settled() and set(found["grants"]) == secret.grants,
            "backup",
            f"{name} is restored as {found}",
        )
        if secret.trial:
            kept = len(self.spare.get(f"secrets/{name}/history")["versions"]) > 1
            require(
                kept and self.spare.fields(name, found["version"] - 1) == secret.current.fields,
                "backup",
                f"the version of {name} on trial is lost",
            )
        else:
            before, after = self.world.written_ms(name), self.spare.written_ms(name)
            require(after == before, "backup", f"{name} was written at {before}, and is restored as of {after}")

    def _restore(self, world, file, options):
        """Word -> names, after the dry run has said the same."""
        results = []
        for more in ("--dry-run", "--yes"):
            code, out, err = world.type("backup", "restore", file, *options, "--json", more)
            results.append((self.code_of(code, err), out and _outcome(json.loads(out))))
        require(results[0] == results[1], "dry run", f"the dry run says {results[0]}, the real one {results[1]}")
        code, found = results[1]
        require(found or code == "not_found", "backup", f"the restore ends with {code}")
        require(not found or bool(code) == bool(found["skipped"]), "result", f"it ends with {code!r} after {found}")
        return found

    def restore(self, name, age=0, replace=False, part=None, meanwhile=None, undo=False, **content):
        if not self.backups:
            self.backup()
            return
        backup = self.backups[-1 - age % len(self.backups)]
        part = name if part == "name" else part
        options = ["--replace"] * bool(replace) + ["--recovery-key", self.key] * (backup.root != self.root)
        options += [] if part is None else ["--secret", part] if part == name else ["--namespace", part[:-2]]
        names = [
            each for each in sorted({*backup.state, *self.state}) if part in (None, each, each.split("/")[0] + "/*")
        ]
        changed = None
        if meanwhile and replace and part is None and backup.root == self.root:
            found, changed = self._restore_late(backup, name, meanwhile, content)
            names = sorted({*names, *self.state})
        else:
            found = self._restore(self.world, backup.file, options)
        known = any(
            (replace and each in self.state) or (each in backup.state and not backup.state[each].deleted)
            for each in names
        )
        require(bool(found) == (part is None or known), "result", f"the restore of {part} ends with {found}")
        before = dict(self.state)
        self._restored(backup, names if found else [], found, bool(replace), part, changed)
        if undo and found and (replaced := [each for each in found["replaced"] if not before[each].trial]):
            self._undo_restore(replaced[0], before[replaced[0]])

    def _restore_late(self, backup, name, meanwhile, content):
        """Something happens between the plan and the yes. (outcome, the secret that somebody changed)."""
        data = backup.file.read_bytes()

        def sent(**params):
            query = msgspec.convert(params, queries.RestoreQuery, strict=False)
            return to_json(self.world.api.upload(routes.RESTORE, Upload(len(data), lambda: iter([data])), query))

        plan, old = sent(replace="true", dry_run="true"), self.state.get(name)
        self.world.typed.append(f"# the plan of restore {backup.file.name} --replace is shown")
        self.put(name, **content) if meanwhile == "put" else self.wave(name)
        self.world.typed.append("# and confirmed")
        found = sent(replace="true", as_of=str(plan["as_of"]), **{"partial": "true"} if "skipped" in plan else {})
        self.seen[f"restore after a {meanwhile}"] += 1
        return _outcome(found), name if meanwhile == "put" and self.state.get(name) != old else None

    def _restored(self, backup, names, found, replace, part, changed):
        state, named, own = dict(self.state), [], self.own
        for name in names:
            there = state.get(name)
            newcomer = backup.store not in self.heir_of and there and there.born > backup.clock
            said = next((word for word in WORDS if name in found[word]), "")
            try:
                secret, word = model.restore(
                    backup.state.get(name),
                    there,
                    replacing=replace,
                    named=part == name,
                    newcomer=newcomer,
                    **self.new(name),
                )
                fits = secret == there or word == "removed" or model.fits(state, name, secret, own)
            except Refused:
                secret, word, fits = there, "skipped", False
            word = "" if word == "same" else word
            allowed = {"skipped"} if name == changed or fits is False else {word} if fits else {word, "skipped"}
            require(said in allowed, "result", f"it calls {name} {said or 'the same'}, not {sorted(allowed)}")
            self.seen[f"restore {said or 'same'}"] += 1
            if said in ("restored", "replaced", "regranted", "removed"):
                state[name] = secret
                named += [secret.settled()[0]] if said in ("restored", "replaced") and secret.settled() else []
        if found and part is None and backup.store not in self.heir_of:
            self.quotas = backup.quotas | self.quotas
        if found and part is None and backup.store not in self.heir_of and not self._lacks(backup, state, found):
            self.heir_of |= backup.heir_of
            self.former = {}
        self._count_own()
        self.settle({name: one for name, one in state.items() if one != self.state.get(name)}, named)

    @staticmethod
    def _lacks(backup, state, found):
        return any(
            name not in state and name in backup.state and backup.state[name].grants for name in found["skipped"]
        )

    def _undo_restore(self, name, before):
        """As the manual says."""
        replaced = self.state[name]
        self.withheld.discard(before.current.fields)
        self.rollback(name, with_grants=True)
        after = self.state[name]
        if after != replaced:
            actual, expected = ((one.current.fields, one.grants, one.window) for one in (after, before))
            require(actual == expected, "grant", f"the undo of the restore leaves {name} otherwise than it was")
            self.seen["restore undone"] += 1

    def disaster(self, name, own):
        """All disks are lost. A SafeSecret may be quicker than the restore, and pods keep their files meanwhile."""
        if not self.backup():
            return
        world, saved = self.world, self.state
        world.wipe(*world.names)
        world.typed.append("# all disks are lost")
        world.revive()
        self.state, self.purged, self.own, self.index = {}, {}, 0, 0
        self.quotas = {}
        self.store += 1
        self.heir_of = {self.store}
        self.former = {pod: dict(held) for pod, held in self.files.items()}
        self.apply(name, own, like={each: one for each, one in saved.items() if one.settled() and not one.trial})
        self.restore(name)
        self.seen["disaster"] += 1

    def recover(self, _name, node):
        world = self.world
        world.revive()
        ages, had_key = self._ages(), KEY in world.listed()
        world.wipe(*(name for name in world.names if name != world.names[node]))
        world.typed.append(f"# all disks but that of {world.names[node]} are lost")
        until(
            lambda: getattr(world.ask(routes.SURVIVOR).get(world.names[node]), "lost", False), "the loss to be noticed"
        )
        if had_key:
            self.must("backup", "save", world.folders.path / f"last-{len(world.typed)}", "--local")
        self.must("recover", "--yes")
        world.revive()
        require(
            self._ages() == ages, "state", f"the keys were made at {ages}, and after the recovery at {self._ages()}"
        )
        self.seen["recover"] += 1
        self.former = {}
        self.settle({})
        checks.store(world, self.state, self.state)

    def _ages(self):
        return {one["kind"]: (one["id"], one["made_ms"]) for one in self.world.get("keys")["keys"]}

    def kill(self, _name, node):
        """It stays dead until a step needs all nodes."""
        self.world.revive()
        self.world.kill(self.world.names[node])
        self.world.typed.append(f"# {self.world.names[node]} dies")
        self.world.leader()
        self.seen["dead node"] += 1
        self.settle({})

    def replace(self, _name, node):
        """A member gets a new disk, and its old one turns up while the new one is away.

        The disks are only renamed. A move to another file system would copy them, and a copy joins as a new member.
        """
        world, name = self.world, self.world.names[node]
        world.revive()
        folder = world.folders.node_data(name)
        old, new = folder.with_name("old-disk"), folder.with_name("new-disk")
        world.kill(name)
        folder.rename(old)
        world.wipe(name)
        world.revive()
        # A learner is ready too, while the old disk may still be the voter.
        until(lambda: not any(one["learners"] for one in statuses(world).values()), "the new disk to become a voter")
        member = statuses(world)[name]["member"]
        world.kill(name)
        world.typed.append(f"# {name} is replaced, and its old disk comes back")
        folder.rename(new)
        old.rename(folder)
        world.restart(name)
        world.node(name).should_run = False
        until(lambda: name not in world.running(), "the replaced member to stop")
        shutil.rmtree(folder)
        new.rename(folder)
        world.revive()
        require(statuses(world)[name]["member"] == member, "state", f"the replacement of {name} was displaced")
        self.seen["replace"] += 1
        self.settle({})
        checks.store(world, self.state, self.state)

    def flip(self, _name, node, running, place):
        """A running node repairs its file; one that starts on it rejoins. Then it has what the others have."""
        world, name = self.world, self.world.names[node]
        world.revive()
        until(lambda: not statuses(world)[name]["disk"]["repairing"], "an earlier repair")
        if not running:
            world.kill(name)
        began = time.time() * 1000
        file = until(lambda: _unless_gone(lambda: world.flip(name, place)), "a file that stays")
        if not running:
            world.restart(name)

        def repaired():
            disk = world.status().get(name, {}).get("disk")
            # Before it is noticed, the file may also be dropped like any other.
            return disk and not disk["repairing"] and (disk["damage_ms"] >= int(began) or not file.exists())

        until(repaired, f"{name} to repair {file.name}")
        world.revive()
        world.kill(name)  # it starts from the repaired files
        world.revive()
        require(not statuses(world)[name]["disk"]["damage"], "state", f"the files of {name} are still damaged")
        self.seen["flipped bit" + " under a running node" * bool(running)] += 1
        checks.store(world, self.state, self.state)
        self.settle({})

    def rotate(self, _name, key):
        world = self.world
        world.revive()
        before = self._ages()
        self.must("keys", "rotate", key)
        actions = ["rotate"] if key == "sealing" else ["rotate", "retire"]  # old sealing keys are kept
        if "retire" in actions:
            until(lambda: world.type("keys", "retire", key)[0] == 0, f"the old {key} key to be retired")
        require(self._ages()[key][0] != before[key][0], "result", f"the {key} key is the same")

        def audited():
            lines = [set(map(str, line.values())) for line in world.audit()]
            return all(any({key, action} <= line for line in lines) for action in actions)

        until(audited, f"audit lines that name the {key} key")
        self.root += key == "root"
        self.seen[f"rotate {key}"] += 1
        checks.store(world, self.state, self.state)
        self.settle({})


def _unless_gone(act):
    try:
        return act()
    except FileNotFoundError:
        return None


def _outcome(found):
    return {word: [name for name in found.get(f"{word}_names", ()) if not name.startswith(OWN)] for word in WORDS} | {
        "skipped": found.get("skipped_names", [])
    }
