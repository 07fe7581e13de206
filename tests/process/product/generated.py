"""The step that takes a generated secret through a rotation, with a backup, a fault and a restore in the middle.

The model cannot know a new value, so it reads it back. It does know where each value must go next.
"""

import dataclasses

from . import model
from .operations import Operations
from .world import require, until

FIELDS = ("x.previous", "x", "x.next")


class Generating(Operations):
    def generated(self, name, node, key):
        """It begins with any secret, and purges it at the end, so that no other step meets a rotation."""
        self.quota(name, default=False, secrets="unlimited", size="unlimited")
        there = self.state.get(name)
        has_other_field = there and not there.deleted and "y" in dict(there.current.fields)  # the put would remove it
        if has_other_field or model.requires_canary(there, now=0):  # the model has no canaries of rotations
            self.purge(name)
        new, there = f"{name}:{'?' * 16}", self.state.get(name)
        grants = frozenset({"demo/*"}) | (there.grants if there else frozenset())
        words = ["put", name, "--generate", f"x={name}:[a-z]{{16}}", "--overlap", "1s"]
        words += ["--not-before", "never", "--expires", "never"]
        words += [word for grant in sorted(grants) for word in ("--for", grant)]
        options = {"grants": grants, **self.new(name)}
        if not self.change(name, words, lambda one: model.put(one, _fields(new, new, new), **options), named=True):
            return
        self.always_canary(name, is_required=False)
        current = self._row(name)[1]
        staged = self.change(name, ["rotate", name], lambda one: _stepped(one, current, current, new), named=True)
        if staged and self.backup():
            self.rotate(name, key)
            self.kill(name, node)
            self._next_step(name)
            self.restore(name, replace=True, part="name")
            self.backups.pop().file.unlink()
            while len(set(self._row(name))) > 1 and self._next_step(name):
                pass
            self.seen["generated"] += 1
            self._wait_for_applier(name, new, node)
        self.purge(name)

    def _wait_for_applier(self, name, new, node):
        """The applier has no pod, so even `--now` reaches no application until it is forced or removed.

        The wait outlasts a second write, a withdrawal and the loss of a node."""

        def waiting(secret):
            released = secret.released or secret.current.fields
            return dataclasses.replace(_stepped(secret, new, new, new), released=released)

        def refused(_secret):
            raise model.Refused("conflict")

        named = self.change(name, ["patch", name, "--applier", "demo/absent"], lambda one: one, free=True)
        if not named or not self.change(name, ["rotate", name, "--now"], waiting):
            return
        self.change(name, ["rotate", name], refused)
        self.change(name, ["rotate", name, "--now"], waiting)
        self.revoke(name, "demo/*")
        self.grant(name, "demo/*")
        self.kill(name, node)
        self.delete(name)
        self.undelete(name)
        release = ["rotate", name, "--force"] if node else ["patch", name, "--applier", "never"]
        self.change(name, release, lambda one: dataclasses.replace(one, released=None), named=True, free=True)
        self.seen["applier"] += 1

    def _row(self, name):
        return tuple(dict(self.state[name].current.fields)[field] for field in FIELDS)

    def _next_step(self, name):
        """Lets the leader take one. False if the store is too full for it."""
        _, current, upcoming = self._row(name)
        secret = model.written_by(_stepped(self.state[name], current, upcoming, upcoming), "rotation")
        self.world.gate.write_text(f"{name} version {self.state[name].current.number}")

        def ended():
            found = self.world.listed()[name]
            return (found["version"] == secret.current.number or found["rotation"]["failure"]) and found

        failure = until(ended, f"the rotation of {name} to advance")["rotation"]["failure"]
        self.world.gate.unlink()
        self.world.typed.append(f"# the rotation of {name} advances {failure}")
        require(not failure or not model.fits(self.state, name, secret, self.own), "result", failure)
        self.settle({} if failure else {name: secret}, [secret.current.fields])
        return not failure

    def learned(self, name, secret):
        """With the value that the store has drawn in place of the question marks."""
        if secret is None or not any(value.endswith("?") for _, value in secret.current.fields):
            return secret
        drawn = dict(self.world.fields(name, secret.current.number))["x.next"]
        require(
            all(drawn not in dict(one.fields).values() for one in secret.versions), "result", "an old value is back"
        )
        fields = tuple((field, drawn if value.endswith("?") else value) for field, value in secret.current.fields)
        return dataclasses.replace(
            secret, versions=(*secret.versions[:-1], model.Version(secret.current.number, fields))
        )


def _fields(*row):
    return tuple(sorted(zip(FIELDS, row, strict=True)))


def _stepped(secret, *row):
    return model.put(secret, _fields(*row), window=(model.KEEP, model.KEEP))
