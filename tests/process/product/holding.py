"""The step in which pods with `hold=yes` start before, during and after a canary, while their check cannot pass."""

import contextlib
import shutil

from ...fakes.held import Application, is_ready
from . import checks, model
from .generated import Generating
from .world import files_in, require, until

POD = "held"


class Holding(Generating):
    def hold(self, name):
        """It begins with any secret, and purges it at the end, so that no other step meets these pods."""
        name = name if model.is_wanted(name, f"demo/{POD}") else "demo/a"  # no pod would try another namespace's canary
        self.quota(name, default=False, secrets="unlimited", size="unlimited")
        self.purge(name)
        self.put(name, grants=("demo/*",), tag=f"settled.{self.index}", size=8, fields="x")
        if name not in self.state:  # the store is full
            return
        for ending in ("verify", "undo", "promote"):
            self.canary(name, tag=f"{ending}.{self.index}", size=8, fields="x")
            if not self.state[name].trial:
                break
            with self._new_pod(name):
                pass
            while self.state[name].trial.wave < 2:
                self.wave(name)
            with self._new_pod(name) as (mount, application):
                self._end_hold(name, ending, mount, application)
            self.seen[f"hold and {ending}"] += 1
        with self._new_pod(name):
            pass
        self.purge(name)

    def _end_hold(self, name, ending, mount, application):
        if ending == "promote":
            self.promote(name)
            until(lambda: is_ready(mount), "the promotion to end the hold")
            return
        if ending == "undo":
            self.undo(name)
            self._wait_for_value(name, mount)
            require(not is_ready(mount), "hold", "an undo has made the pod Ready without its check")
        application.status = 200
        application.listen()
        until(lambda: is_ready(mount), "the check to end the hold")
        if ending == "verify":
            self.undo(name)
            self._wait_for_value(name, mount)
            require(is_ready(mount), "hold", "a pod that was Ready is held again")

    @contextlib.contextmanager
    def _new_pod(self, name):
        """Start a pod whose application does not listen yet, and compare its readiness with the model."""
        world = self.world
        world.wait_applied()
        with contextlib.closing(Application()) as application:
            world.add_workload(POD, settings=application.settings() | {"SAFE_SECRETS": name})
            workload = world.workloads.pop(POD)  # the other checks expect each pod to take all its secrets
            world.typed.append("# a pod with hold=yes starts")
            self._wait_for_value(name, workload.mount)
            if model.is_held_at_start(self.state[name]):
                require(not is_ready(workload.mount), "hold", "a pod is Ready with a value that it has not verified")
                until(lambda: "held, and so not Ready" in self._status(name), "the status to name the hold")
            else:
                until(lambda: is_ready(workload.mount), "a pod with the settled value to be Ready")
            yield workload.mount, application
            world.workloads[POD] = workload
            world.end_workload(POD)
            shutil.rmtree(workload.mount)

    def _status(self, name):
        _, out, err = self.world.type("rollout", "status", name)
        return out + err

    def _wait_for_value(self, name, mount):
        due = model.delivered(self.state[name], f"demo/{POD}", checks.now())
        until(lambda: files_in(mount).get(name) == due, f"the pod with hold=yes to get what is due of {name}")
