"""The step in which the leader may advance a canary. See node_main.py for the gate that holds it back otherwise."""

import contextlib
import time
from dataclasses import replace

from . import checks, model
from .commands import Commands
from .world import require, until

STANDSTILL_SECONDS = 0.8
"""Longer than the leader needs to admit more pods, or to end a canary."""
VERDICT = 3


class Canaries(Commands):
    def wave(self, name):
        """A canary gets its first pods, is released or ends. One that waits for a user does not move."""
        name = next((each for each in (name, *self.state) if each in self.state and self._can_advance(each)), None)
        if name is None:
            return
        secret, granted = self.state[name], self._granted(name)
        trial = secret.trial
        self.world.wait_connected()
        self.world.wait_applied()
        if trial.wave == 1 and _workloads(granted) - _workloads(trial.pods):
            self._admit_first_pods(name, granted)
        elif model.is_paused(secret):
            self._stand_still(name, "paused")
        elif model.is_blocked(secret, granted):
            self._stand_still(name, "blocked")
        elif trial.wave == 1 and granted - trial.pods:
            self._release(name)
        else:
            self._end(name, "resumed" if granted and model.is_read(secret) else "no_reader")

    def _granted(self, name):
        return {pod for pod in self.files if model.is_wanted(name, pod) and model.reaches(self.state[name].grants, pod)}

    def _can_advance(self, name):
        secret = self.state[name]
        if not secret.trial or secret.deleted or not model.is_open(secret.window, checks.now()):
            return False
        return secret.trial.pods <= self._granted(name)

    @contextlib.contextmanager
    def _gate(self, name, wave):
        """Let the canary advance up to `wave` during the block, and yield a function that reads it."""
        self.world.gate.write_text(f"{name} {self.state[name].current.number} wave {wave}")
        self.world.typed.append(f"# the canary of {name} may advance to wave {wave}")
        yield lambda: self.world.listed()[name]["canary"]
        self.world.gate.unlink()

    def _admit_first_pods(self, name, granted):
        secret = self.state[name]
        with self._gate(name, 1) as read:
            until(
                lambda: _workloads(_first_pods(read())) >= _workloads(granted),
                lambda: f"a first pod in each workload of {name}: {read()}",
            )
        canary = read()
        self.world.wait_applied()
        pods = _first_pods(canary) | secret.trial.pods | self.world.in_canary(name)
        require(len(pods) == len(_workloads(granted)), "withheld", f"the first pods of {name} are {sorted(pods)}")
        require(canary["is_blocked"] == model.is_blocked(secret, granted), "state", f"the canary of {name} is {canary}")
        self.seen["canary wave 1"] += 1
        self.settle({name: replace(secret, canary=replace(secret.trial, pods=pods))})

    def _stand_still(self, name, why):
        with self._gate(name, VERDICT):
            time.sleep(STANDSTILL_SECONDS)
        self.seen[f"canary stayed {why}"] += 1
        self.settle({})

    def _release(self, name):
        secret = self.state[name]
        with self._gate(name, 2) as read:
            until(lambda: read()["wave"] == 2, lambda: f"the release of {name}: {read()}")
        self.seen["canary wave 2"] += 1
        self.settle({name: replace(secret, canary=replace(secret.trial, wave=2))})

    def _end(self, name, waiver):
        with self._gate(name, VERDICT) as read:
            until(lambda: not read(), lambda: f"the verdict of {name}: {read()}")
        secret = model.ended(self.state[name], waiver)
        self.seen[f"canary {secret.current.verdict}"] += 1
        self.settle({name: secret}, [secret.current.fields])
        self._check_untried(name)


def _first_pods(canary):
    return frozenset(each["pod"] for each in canary["first_pods"] if each["pod"].startswith("demo/"))


def _workloads(pods):
    return set(map(model.account_of, pods))
