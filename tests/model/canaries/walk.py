"""One random walk: a random site, one or two writes, and random events until the canaries have ended."""

import random
from collections import defaultdict

from raftsafe.model.api import requests
from raftsafe.model.attributes import Attributes
from raftsafe.model.levels import Level
from raftsafe.node.api import always_canary
from raftsafe.node.store import commands

from ...unit.node.canaries.apps import SHAPES, App
from ...unit.node.canaries.cluster import OTHER, STEP_SECONDS, Cluster
from ...unit.node.canaries.pods import LATE, OLD, RIGHT, WRONG
from ...unit.node.canaries.world import NAME
from .oracles import Oracles, Story, Write

MAX_STEPS = 1200
PATIENCE_STEPS = 20
"""How long a user leaves a blocked canary alone once nothing else is going to happen."""
EVENTS = (
    *("deploy", "kill", "sick", "sidecar") * 2,
    *("scale up", "scale down", "scale to zero", "paused Deployment", "no room", "cut off"),
    *("no API server", "no control", "no controllers", "restart of the store"),
)


class Walk:
    def __init__(self, seed, log=None):
        self.random = random.Random(seed)
        self.log = log or (lambda line: None)
        self.is_logged = log is not None
        self.site = Cluster(self.random.choice([Level.PLANS - 1, Level.PLANS]))
        self.tester = {0: "web", 1: "jobs"}.get(seed % 5)
        """The workload whose check is an init container, if any."""
        self.story = Story()
        self.later = defaultdict(list)
        self.step = 0
        self.leader_changes = self.random.choice([0, 0.02, 0.2, 1])
        """The chance of one in each step."""
        self.acts_at = {}
        """When the user resumes or ends a canary that waits, by secret."""
        self.logged = None

    def run(self):
        """Raises AssertionError."""
        self._build()
        oracles = Oracles(self.site, self.web, self.story)
        self._plan()
        while any(self.later.values()) or any(self.site.secret(name).trying for name in self.story.writes):
            assert self.step < MAX_STEPS, "a canary never ends"
            for action in self.later.pop(self.step, ()):
                action()
            if self.random.random() < self.leader_changes:
                self.site.change_leader()
            self.site.step()
            self._log_state()
            oracles.after_step()
            for name in self.story.writes:
                self._act_as_user(name, oracles)
            self.step += 1
        self.site.restarts_allowed = True
        oracles.at_end()

    # -- the site --

    def _build(self):
        pick, site = self.random.choice, self.site
        both = {"secrets": (NAME, OTHER)}
        shape = pick(["rolling"] * 4 + list(SHAPES))
        settings = {"start_seconds": pick([4, 4, 20]), "watch": pick([None, None, None, 0])}
        settings["symptom"] = pick(["", "", "", "unready", "crash"])
        settings["container_seconds"] = 4 if self.tester == "web" else 0
        self.web = App(site, "web", pick([1, 2, 2, 3, 4, 8]), check="key", **settings, **SHAPES[shape], **both)
        if worker := pick(["", "plain", "plain", "plain", "refused"]):
            checked = {"check": "" if worker == "plain" else worker}
            if worker == "plain" and self.tester == "jobs":
                checked = {"check": "key", "container_seconds": 4}
            App(site, "jobs", pick([1, 2]), **checked, **SHAPES[pick(["rolling"] * 4 + list(SHAPES))], **both)
        if check := pick(["", "", "", "ok", "down"]):
            App(site, "guest/reports", pick([1, 2]), check=check, **both)
        if self.random.random() < 0.15:
            App(site, "api", pick([1, 2]), check="ok", **both)
        if replicas := pick([0, 0, 1, 3]):
            App(site, "cache", replicas, notify="http", **both)
        self._roll_out()
        restarted_at = site.now
        for app in site.apps:
            app.restart(site.now)
        self._roll_out()
        self.story.restart_seconds = site.now - restarted_at
        site.run(20)
        for app in site.apps:
            app.restarts = 0
        self._add_obstacle(pick([""] * 9 + ["revoked"] * 3 + ["no permission", "unhealthy", "missing secret"]))
        self.log(f"level {site.store.level}, web {settings}, revoked: {site.is_old_key_revoked}, {self.story}")
        self.log(f"{[(app.full_name, app.spec, app.template.check) for app in site.apps]}")

    def _roll_out(self):
        self.site.until(lambda: all(app.is_rolled_out for app in self.site.apps), 600)

    def _add_obstacle(self, obstacle):
        site = self.site
        if obstacle == "revoked":
            site.is_old_key_revoked = True
        elif obstacle:
            self.story.events.add((obstacle, self.web))
        if obstacle == "no permission":
            self._for_a_while(site, "restarts_allowed", False, self.random.choice([20, 200]))
        elif obstacle == "unhealthy":
            for pod in self.web.pods:
                pod.sick_until = site.now + self.random.choice([20, 200])
        elif obstacle == "missing secret":
            self._for_a_while(self.web, "missing", ("shop/legacy",), 60)
        site.run(10)

    def _plan(self):
        pick = self.random.choice
        first = 3
        self.later[first].append(lambda: self._write(NAME))
        if self.random.random() < 0.25 and not self.site.is_old_key_revoked:
            self.later[first + pick([0, 0, 1, 3, 8, 25, 60])].append(lambda: self._write(OTHER))
        if self.random.random() < 0.25:
            self.later[first + pick([-3, -2, -1, 0, 0, 1, 5])].append(self._release)
        if self.site.store.level < Level.PLANS and self.random.random() < 0.5:
            self.later[self.random.randrange(70)].append(lambda: self.site.raise_level(Level.PLANS))
        for _ in range(pick([0, 0, 1, 2, 2, 3, 4])):
            event = pick(EVENTS), pick([self.web, self.web, *self.site.apps]), self.random.randint(3, 45)
            when = first + self.random.randrange(pick([2, 4, 12, 40, 90]))
            self.later[when].append(lambda event=event: self._disturb(*event))

    # -- users --

    def _write(self, name):
        site = self.site
        value = self.random.choice([RIGHT, RIGHT, RIGHT, WRONG, WRONG, LATE])
        pause = self.random.random() < 0.2
        is_marked = not pause and self.random.random() < 0.3
        if is_marked:
            site.do(commands.PatchMeta, name=name, attributes=Attributes(always_canary=True))
        request = requests.Put(fields={"value": value.encode()}, canary=not is_marked)
        is_added = always_canary.lacks_canary(site.secret(name), request, wall_ms=0)  # no value expires
        site.put(value, name, canary=request.canary or is_added, pause=pause)
        self.story.writes[name] = Write(value, site.secret(name).version, site.now, pause)
        self.log(f"{self.step}: put {name} {value}, paused: {pause}")

    def _release(self):
        self.log(f"{self.step}: release")
        self.story.release_at = self.site.now
        for app in self.site.apps:
            if app.namespace == "shop" and app.template.restarts:
                app.deploy()

    def _act_as_user(self, name, oracles):
        """Resume a pause some time after it is complete, and end a canary that stays blocked."""
        site = self.site
        canary = site.secret(name).trying
        is_offered = site.offered(name) is not None
        is_stuck = site.outcome(name) == "blocked" and not site.plan(name).behind and not any(self.later.values())
        if not (is_offered or is_stuck):
            self.acts_at.pop(name, None)
            return
        delay = self.random.choice([0, 10, 50]) if canary.is_paused else PATIENCE_STEPS
        if self.step < self.acts_at.setdefault(name, self.step + delay):
            return
        del self.acts_at[name]
        if canary.is_paused:
            self.log(f"{self.step}: resume {name}")
            site.resume(name)
            return
        oracles.while_blocked(name)
        self.log(f"{self.step}: the user ends {name}")
        self.story.writes[name].is_ended_by_user = True
        (site.promote if self.story.writes[name].value == RIGHT else site.undo)(name)

    # -- events --

    def _disturb(self, event, app, steps):
        site = self.site
        if not site.api_is_up and event not in ("sick", "restart of the store"):
            return
        self.log(f"{self.step}: {event}, {app.name}, {steps} steps")
        self.story.events.add((event, app))
        if event == "deploy":
            self.story.deployments[app] += 1
            app.deploy()
        elif event == "kill" and app.pods:
            self.random.choice(app.pods).delete()
        elif event == "sick":
            # A pod with the new value that fails would rightly undo it, and one that reloads may be about to get it.
            for pod in app.ready if app.template.restarts else ():
                if {value for _, value in pod.seen} == {OLD} and self.random.random() < 0.8:
                    pod.sick_until = site.now + STEP_SECONDS * steps
        elif event == "sidecar" and app.ready:
            app.ready[-1].sidecar_down_until = site.now + steps
        elif event.startswith("scale"):
            app.change(replicas={"scale up": app.replicas + 1, "scale down": max(1, app.replicas - 1)}.get(event, 0))
        elif event == "restart of the store":
            site.restart_store()
        else:
            self._interrupt(event, app, steps)

    def _interrupt(self, event, app, steps):
        site = self.site
        if event == "paused Deployment" and app.kind == "Deployment":
            app.change(paused=True)
            self.later[self.step + steps].append(lambda: app.change(paused=False))
        elif event == "no API server":
            self._for_a_while(site, "api_is_up", False, min(steps, 20))
        elif event == "no control":
            self._for_a_while(site, "control_is_up", False, steps)
        elif event == "no controllers":
            self._for_a_while(site, "controllers_are_up", False, steps)
        elif event == "no room":
            self._for_a_while(app, "can_schedule", False, steps)
        elif event == "cut off" and app.pods:
            self._for_a_while(self.random.choice(app.pods), "is_cut_off", True, steps)

    def _for_a_while(self, owner, attribute, value, steps):
        if (before := getattr(owner, attribute)) != value:
            setattr(owner, attribute, value)
            self.later[self.step + steps].append(lambda: setattr(owner, attribute, before))

    def _log_state(self):
        if not self.is_logged:
            return
        lines = [str(self.site.pods)]
        for name in self.story.writes:
            plan = self.site.plan(name)
            marks = {"released": plan.released_ms, "blocked": plan.is_blocked, "behind": plan.behind}
            lines.append(f"{name} {self.site.verdict(name) or [mark for mark, is_set in marks.items() if is_set]}")
            for each in plan.participants:
                facts = (
                    each.step,
                    each.pod,
                    each.obstacle,
                    each.restart_generation,
                    each.old,
                    "failing" * each.is_failing,
                )
                lines.append(f"  {each.workload} {' '.join(map(str, filter(None, facts)))}")
        if lines != self.logged:
            changed = [line for line in lines if line not in (self.logged or ())]
            self.log(f"{self.step}: " + "\n    ".join(changed))
        self.logged = lines
