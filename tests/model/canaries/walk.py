"""One random walk: a random site, one or two writes, and random events until the canaries have ended."""

import random
import re
from collections import defaultdict

from raftsafe.model.api import requests
from raftsafe.model.attributes import Attributes
from raftsafe.node.api import always_canary
from raftsafe.node.store import commands

from .site import NAME, NEW, OTHER, App, Site, is_ready

MAX_STEPS = 900
MAX_QUIET_COMMITS = 8
"""While no pod changes, a canary can still pass its waves and enter its last stage."""
EVENTS = (
    *("leader", "deploy", "kill", "sick", "sidecar") * 2,
    *(
        "scale up",
        "scale down",
        "no API server",
        "no control",
        "no room",
        "budget",
        "paused Deployment",
        "scale to zero",
    ),
)
PROMISE = re.compile(r"one new pod(?: of (\w+) (\S+)/(\S+))? must pass verify")


class Walk:
    def __init__(self, seed, log=lambda line: None):
        self.random = random.Random(seed)
        self.log = log
        self.site = Site()
        self.said = {}
        """What the put has printed, by secret."""
        self.later = defaultdict(list)
        self.step = 0
        self.may_lose_right_value = False
        """A lasting change has left a workload unable to try a value."""
        self.holding = {}
        """The workloads that had a check and replicas at the write, by secret."""
        self.changed_before_begin = set()
        """The secrets whose canary had not begun when a workload's spec changed."""
        self.paused_at = {}
        self.quiet = None, 0

    def run(self):
        """Raises AssertionError."""
        self._build()
        self._plan()
        self._write(NAME)
        while self.step < MAX_STEPS and (self.step <= 30 or any(map(self.site.is_on_trial, self.said))):
            self._take_step()
            for name in self.said:
                self._check_hold(name)
                self._resume_in_time(name)
            self._check_commits()
        for name in self.said:
            self._check_outcome(name)

    def _take_step(self):
        """A put that waits takes steps too, so that anything can happen before the leader's first decision."""
        actions = self.later[self.step]
        while actions:
            actions.pop(0)()
        self.site.step()
        self._log_state()
        self.step += 1

    # -- the site and its events --

    def _build(self):
        pick = self.random.choice
        shape = pick([{}, {}, {}, {"kind": "StatefulSet"}, {"recreates": True}])
        self.web = App(self.site, "shop/web", pick([1, 2, 2, 3, 4]), "key", warm_up=pick([0, 0, 20]), **shape)
        if worker := pick(["", "plain", "plain", "refused"]):
            App(self.site, "shop/jobs", pick([1, 2]), "" if worker == "plain" else worker)
        if check := pick(["", "", "", "ok", "down"]):
            App(self.site, "guest/reports", pick([1, 2]), check)
        self.reloaders = [self.site.create(f"cache-{n}", "default", restart=False) for n in range(pick([0, 0, 1, 3]))]
        for pod in self.reloaders:
            pod.start()
        self.site.settle()
        obstacle = pick(["", "", "", "", "", "strict budget", "budget", "no permission", "unhealthy", "missing secret"])
        if obstacle.endswith("budget"):
            self.site.add_budget(self.web, allowed=int(obstacle == "budget" and len(self.web.pods) > 1))
        self.site.evictions_allowed = obstacle != "no permission"
        if obstacle == "unhealthy":
            for pod in self.web.pods:
                pod.sick_until = self.site.now + pick([20, 200])
        if obstacle == "missing secret":
            self.web.missing = ("shop/legacy",)
            self.later[40].append(lambda: setattr(self.web, "missing", ()))
        self.site.run(5)
        self.log(f"{[(app.full_name, app.spec['replicas'], app.check) for app in self.site.apps]} {shape} {obstacle}")

    def _plan(self):
        pick = self.random.choice
        if self.random.random() < 0.25:
            self.later[pick([0, 0, 1, 3, 25])].append(lambda: self._write(OTHER))
        for _ in range(pick([0, 1, 2, 2, 3, 4])):
            app = pick([self.web, self.web, *self.site.apps])
            event = pick(EVENTS)
            steps = self.random.randint(3, 30)
            when = self.random.randrange(pick([2, 4, 12, 40, 90]))
            self.later[when].append(lambda event=event, app=app, steps=steps: self._disturb(event, app, steps))

    def _write(self, name):
        if not self.site.api_is_up:
            return
        pause = self.random.random() < 0.3
        if self.random.random() < 0.4:
            self.site.wrong.add(name)
        is_marked = not pause and self.step % 2 == len(self.site.apps) % 2
        if is_marked:
            self.site.do(commands.PatchMeta, name=name, attributes=Attributes(always_canary=True))
        request = requests.Put(fields={"value": b"two"}, canary=not is_marked)
        request = always_canary.as_required(self.site.store.get(name), request)
        self.site.put(b"two", canary=request.canary, pause=pause, name=name)
        self.holding[name] = [app for app in self.site.apps if app.check and app.spec["replicas"]]
        self.said[name] = self.site.advice(name, self._take_step)
        self.log(f"put {name}, wrong: {name in self.site.wrong}, paused: {pause}\n{self.said[name]}")

    def _disturb(self, event, app, steps):
        site = self.site
        if not site.api_is_up and event not in ("leader", "sick"):
            return
        self.log(f"{self.step}: {event}, {app.name}, {steps} steps")
        if event == "leader":
            site.change_leader()
        elif event == "deploy":
            app.deploy()
        elif event == "kill" and app.pods:
            app.remove(self.random.choice(app.pods))
            app.reconcile()  # a real pod is listed as terminating until its successor exists
        elif event == "sick":
            # A pod with the new value that fails would rightly undo it.
            for pod in app.pods:
                if is_ready(pod) and NEW not in pod.started.values() and self.random.random() < 0.8:
                    pod.sick_until = site.now + 3 * steps
        elif event == "sidecar" and app.ready:
            app.ready[-1].sidecar_down_until = site.now + steps
        elif event.startswith("scale") or event == "budget":
            self._resize(event, app)
        else:
            self._interrupt(event, app, steps)

    def _interrupt(self, event, app, steps):
        site = self.site
        if event == "paused Deployment" and app.kind == "Deployment":
            self._note_change_of_spec()
            self._for_a_while(app.spec, "paused", True, steps)
        elif event == "no API server":
            self._for_a_while(vars(site), "api_is_up", False, min(steps, 12))
        elif event == "no control":
            self._for_a_while(vars(site), "control_is_up", False, steps)
        elif event == "no room":
            self._for_a_while(vars(app), "can_schedule", False, steps)

    def _resize(self, event, app):
        self._note_change_of_spec()
        replicas = app.spec["replicas"]
        if event == "budget":
            self.site.add_budget(app, allowed=0)
        else:
            app.spec["replicas"] = {"scale up": replicas + 1, "scale down": max(1, replicas - 1)}.get(event, 0)
        if event != "scale up":
            self.may_lose_right_value |= event == "scale to zero" or app.kind == "StatefulSet" or "strategy" in app.spec

    def _note_change_of_spec(self):
        for name in self.holding:
            record = self.site.store.get(name)
            if record.trying is not None and record.index == record.trying.index:
                self.changed_before_begin.add(name)

    def _for_a_while(self, settings, key, value, steps):
        settings[key] = value
        self.later[self.step + steps].append(lambda: settings.update({key: not value}))

    def _resume_in_time(self, name):
        """Act as a user who resumes a pause some time after it is complete, or gives up waiting for that."""
        record = self.site.store.get(name)
        if record.trying is None or not record.trying.is_paused:
            return
        pause = self.site.drivers[self.site.leader].pause(record)
        is_stuck = self.may_lose_right_value and self.step > 150
        if is_stuck or (pause is not None and pause.complete):
            self.paused_at.setdefault(name, self.step + self.random.choice([0, 10, 50]))
        if self.step >= self.paused_at.get(name, MAX_STEPS):
            self.log(f"{self.step}: resume {name}")
            self.site.do(commands.Resume, name=name)

    # -- the oracles --

    def _is_promised(self, name):
        """Whether the put has not said that some pod may get the value before a held one."""
        said = self.said[name]
        if "has not begun yet" in said and name in self.changed_before_begin:
            return []
        if match := PROMISE.search(said):
            return [app for app in self.site.apps if app.check and match[3] in (None, app.name)]
        if "despite the hold" in said or "cannot spare a pod" in said:
            return []
        return self.holding[name]

    def _check_hold(self, name):
        holders = self._is_promised(name)
        if not holders or any(name in pod.verified for app in holders for pod in app.created):
            return
        early = [pod.name for pod in self.reloaders if pod.sidecar.placed[name] == NEW]
        for app in self.site.apps:
            with_value = [pod for pod in app.pods if pod.started.get(name) == NEW]
            early += [pod.name for pod in with_value if app not in holders or is_ready(pod)]
        assert not early, f"{early} got {name} before a held pod had passed"

    def _check_commits(self):
        pods = [(pod.uid, pod.condition["status"], bool(pod.sidecar)) for pod in self.site.listed]
        if pods != self.quiet[0]:
            self.quiet = pods, self.site.store.index
        commits = self.site.store.index - self.quiet[1]
        assert commits <= MAX_QUIET_COMMITS * len(self.said), "a waiting canary keeps committing"

    def _check_outcome(self, name):
        site = self.site
        assert not site.is_on_trial(name), f"the canary of {name} never ends"
        holders = self._is_promised(name)
        if name in site.wrong:
            if self.web in holders and all(app.check != "ok" for app in holders):
                assert site.is_undone(name), f"the wrong value of {name} has passed"
        elif site.is_undone(name):
            # Without a hold, a pod can fail for either of two secrets, and the undo names the other one.
            is_unprotected = bool(site.wrong) and not all(self.web in self._is_promised(each) for each in self.said)
            was_warned = "can undo a right value" in self.said[name]
            why = site.store.get(name).canary.why
            assert self.may_lose_right_value or is_unprotected or was_warned, f"right value of {name} undone: {why}"

    def _log_state(self):
        state = [
            f"{pod.name}{list(getattr(pod, 'started', {}).values())}{'' if is_ready(pod) else '!'}"
            for pod in self.site.listed
        ]
        for name in self.said:
            record = self.site.store.get(name)
            first_pods = record.trying.first_pods if record.trying else ()
            state.append([(first.workload, first.evict, first.uid, first.outcome) for first in first_pods])
            state += [record.trying and (record.trying.wave, record.trying.restart_stage), record.skipped]
        if state != getattr(self, "_logged", None):
            self.log(f"{self.step}: {state}")
        self._logged = state
