"""What must hold in every walk. The oracles read the model's pods, and of the store only what a user is shown."""

import math
from collections import Counter
from dataclasses import dataclass, field

from raftsafe.model.canaries import Evidence, Waiver
from raftsafe.model.kube import rolling_update
from raftsafe.node.canaries.follow import WITNESS_SECONDS
from raftsafe.node.canaries.order import TOGETHER_MS
from raftsafe.node.store.verdict import Passed, Undone, Untried

from ...unit.node.canaries.cluster import OTHER, STEP_SECONDS
from ...unit.node.canaries.pods import LATE, OLD, RIGHT, WRONG
from ...unit.node.canaries.world import NAME

SECRETS = (NAME, OTHER)
MAX_QUIET_COMMITS = 8
"""While no pod changes, each first pod can still take its steps, and the version be released and settle."""
MAX_WAIT_SECONDS = 700
MAX_SHORTAGE_SECONDS = 16
"""How long a pod may wait for a canary although its workload has too few others."""
TURN_SECONDS = 16
"""What another team's held pod adds, as a third turn: its start, and several of the model's steps."""
LOSSES = ("kill", "sick", "sidecar", "unhealthy", "scale up", "scale down")
"""These leave a workload with fewer Ready pods than it wants."""
OUTAGES = ("no API server", "restart of the store")
"""While these last, nobody can tell a pod whether to wait."""


@dataclass
class Write:
    value: str
    version: int
    at: float
    is_paused: bool
    is_ended_by_user: bool = False
    ended_at: float | None = None


@dataclass
class Story:
    """What a walk has done."""

    writes: dict[str, Write] = field(default_factory=dict)
    events: set = field(default_factory=set)
    """Each event with its workload."""
    deployments: Counter = field(default_factory=Counter)
    release_at: float | None = None
    restart_seconds: float = 0.0
    """How long a plain restart of all workloads takes."""

    def has(self, *events, app=None):
        return any(event in events and app in (None, subject) for event, subject in self.events)


class Oracles:
    """`web` is the workload whose check tests the key."""

    def __init__(self, site, web, story):
        self.site = site
        self.web = web
        self.story = story
        self.quiet = None, 0
        self.fewest_wanted = {app: app.least_available for app in site.apps}
        self.short_since = {}
        self.with_files = {pod for pod in site.pods if pod.files}
        self.old_images = {(name, app, app.template.image) for name in SECRETS for app in site.apps}
        """The images that have had a reason to start with an old key."""
        self.was_idle = set()
        """The secrets and workloads whose new pods had no reason to wait in the step before."""
        self.cured_at = None
        """Since when every request succeeds, after the old key was revoked."""
        self.have_been_down = {app for app in site.apps if site.is_old_key_revoked and app is web}
        """The workloads whose old pods have served nobody. More of those would not help."""
        self.was_web_unknown = False
        """It had no pod at all when a canary began, so that nothing showed that it uses the secret."""

    def after_step(self):
        for name, write in self.story.writes.items():
            is_planned = any(each.workload == self.web.full_name for each in self.site.plan(name).participants)
            self.was_web_unknown |= write.ended_at is None and not (is_planned or self.web.listed)
            if write.ended_at is None:
                self._check_hold(name, write)
                self._check_spread(name, write)
            if write.ended_at is None and not self.site.secret(name).trying:
                write.ended_at = self.site.now
                self._check_verdict(name, write)
        self._check_images()
        self._check_commits()
        self._check_waits()
        for app in self.site.apps:
            self._check_availability(app)
        if self.cured_at is None and self.web.ready and not any(pod.has_bad_key for pod in self.web.ready):
            self.cured_at = self.site.now

    def while_blocked(self, name):
        assert self.site.gaps(name), f"{name} is blocked without a named obstacle"
        is_stuck_anyway = self.web.kind == "StatefulSet" and any(not pod.is_ready for pod in self.web.pods)
        assert is_stuck_anyway or self._lacks_web, f"{name} stays blocked without a reason: {self.site.gaps(name)}"

    def at_end(self):
        site = self.site
        expected = {name: OLD if site.outcome(name) == "undone" else w.value for name, w in self.story.writes.items()}
        is_cured = not site.is_old_key_revoked or OLD not in expected.values()
        if is_cured and set(expected.values()) <= {OLD, RIGHT} and not self._has_users_verdict:
            site.until(lambda: all(app.runs_with(v, name) for app in site.apps for name, v in expected.items()), 900)
        site.step()
        assert not any(pod.is_waiting for app in site.apps for pod in app.pods), "a pod waits after the end"
        self._check_cost()

    # -- circumstances --

    @property
    def _lacks_web(self):
        """Whether its check cannot judge, because it has no pod."""
        return self.was_web_unknown or self.story.has("scale to zero", app=self.web)

    @property
    def _has_users_verdict(self):
        return any(write.is_ended_by_user for write in self.story.writes.values())

    @property
    def _may_skip_watch(self):
        """Whether the user has turned the watch off, or the old value may have served nobody."""
        is_ailing = self.story.has("sick", "sidecar", "kill", "unhealthy", app=self.web)
        return self.web.template.watch == 0 or self.site.is_old_key_revoked or is_ailing or self._lacks_web

    # -- safety --

    def _check_hold(self, name, write):
        if self._lacks_web or write.is_ended_by_user:
            return
        # A worker that tests the key too can vouch for it while the old pods of `web` fail.
        testers = (pod for app in self.site.apps if app.template.check == "key" for pod in app.created)
        if any(pod.verified.get(name) == write.version for pod in testers):
            return
        for pod in self.site.pods:
            is_held = pod.app.namespace == "shop" and pod.template.holds
            is_held &= not pod.is_ready or pod.verified.get(name) == write.version
            assert is_held or not pod.has(write.value, name), f"{pod} got {name} before the held pod had passed"

    def _check_spread(self, name, write):
        """A pod that a deployment or another canary is replacing keeps the value while the next first pod gets it."""
        is_limited = write.value == WRONG or (write.value == LATE and not self._may_skip_watch)
        canary = self.site.secret(name).trying
        if canary is None or self._lacks_web or not (is_limited or canary.is_paused):
            return
        for app in self.site.apps:
            having = [pod for pod in app.pods if pod.has(write.value, name)]
            most = len(self.story.writes) + self.story.deployments[app] + ((self.story.release_at or 0) > write.at)
            assert len(having) <= most, f"{write.value} has reached {having}"

    def _check_verdict(self, name, write):
        verdict = self.site.verdict(name)
        assert verdict is not None, f"{name} has no verdict"
        if write.is_ended_by_user:
            return
        if isinstance(verdict, Undone):
            assert write.value != RIGHT or self._may_lose(write), f"the right value of {name} was undone: {verdict}"
            return
        assert write.value != WRONG or self._lacks_web, f"the wrong value of {name} has passed"
        assert write.value != LATE or self._may_skip_watch, f"the late crash of {name} has passed"
        if isinstance(verdict, Untried):
            is_resumed = write.is_paused and verdict.waiver in (Waiver.RESUMED, Waiver.UNKNOWN)
            assert is_resumed or not any(app.pods for app in self.site.apps), f"{name} has settled untried"
        if isinstance(verdict, Passed):
            for proof in verdict.proofs:
                (app,) = (app for app in self.site.apps if app.full_name == proof.workload)
                tried = app.reached(write.value, name)
                assert tried, f"{proof} is invented"
                assert proof.evidence is not Evidence.CHECK or any(pod.told for pod in tried), f"{proof} is invented"

    def _may_lose(self, write):
        """Return whether a right value was tried beside a wrong one, or only where the check fails with any value."""
        for other in self.story.writes.values():
            is_together = abs(other.at - write.at) * 1000 <= TOGETHER_MS
            has_settled = any(pod.has(other.value, name) for pod in self.site.pods for name in self._settled())
            if other.value != RIGHT and (is_together or has_settled):
                return True
        # A release, or another canary's restart, can stop such a workload's old pods before the leader has seen them.
        broken = [app for app in self.site.apps if app.template.check in ("down", "refused")]
        is_replaced = (self.story.release_at is not None or self.story.has("deploy", "kill", app=app) for app in broken)
        follows_other = any(other.at < write.at for other in self.story.writes.values())
        is_between_pods = follows_other and any(app.kind == "StatefulSet" and app.replicas == 1 for app in broken)
        return bool(broken) and (self._lacks_web or any(is_replaced) or is_between_pods)

    def _settled(self):
        return [name for name in self.story.writes if self.site.outcome(name) in ("passed", "untried")]

    def _check_images(self):
        site = self.site
        idle = {(name, app) for name in SECRETS for app in site.apps if self._is_idle(name, app)}
        for pod in site.pods:
            if pod.files and pod.template.restarts and pod not in self.with_files:
                self.with_files.add(pod)
                for name in SECRETS:
                    self._check_image(pod, name, is_idle=(name, pod.app) in idle | self.was_idle)
        self.was_idle = idle

    def _check_image(self, pod, name, *, is_idle):
        if not pod.has(OLD, name):
            return
        app = pod.app
        # These controllers replace a lost pod from the newest template, and it must not stay away.
        replaces_lost_pod = app.kind != "Deployment" and (
            self.story.has(*LOSSES, app=app) or app in self.have_been_down
        )
        is_old_template = pod.template.image != app.template.image  # a later release has replaced it
        if is_idle or replaces_lost_pod or is_old_template:
            self.old_images.add((name, app, pod.template.image))
        assert (name, app, pod.template.image) in self.old_images, f"the new image of {pod} has the old key of {name}"

    def _is_idle(self, name, app):
        site = self.site
        canary, plan = site.secret(name).trying, site.plan(name)
        if canary is None or self.story.has(*OUTAGES):
            return True
        return canary.is_paused or plan.is_blocked or bool(plan.behind) or app.name in site.gaps(name)

    # -- availability --

    def _check_availability(self, app):
        site, story = self.site, self.story
        least = self.fewest_wanted[app] = min(self.fewest_wanted[app], app.least_available)
        is_disturbed = story.has(*LOSSES, app=app)
        is_harmed = any(write.value == LATE for write in story.writes.values()) or site.is_old_key_revoked
        # For a further template, a parallel StatefulSet stops its highest pod although a lower one is not Ready.
        is_parallel = app.spec.get("podManagementPolicy") == "Parallel"
        is_overtaken = is_parallel and story.has("deploy", app=app)
        if not (is_disturbed or is_harmed or is_overtaken or self._lacks_web):
            assert len(app.ready) >= least, f"{app.name} has fewer Ready pods than its strategy allows: {app.pods}"

        if app.pods and all(site.now < pod.sick_until or pod.unwell for pod in app.pods):
            self.have_been_down.add(app)
        if app in self.have_been_down:
            return
        waiting = [pod for pod in app.pods if pod.is_waiting]
        is_short = bool(waiting) and len(app.pods) - len(waiting) < least and not story.has(*OUTAGES, "no controllers")
        since = self.short_since[app] = min(self.short_since.get(app, math.inf), site.now) if is_short else math.inf
        assert site.now - since <= MAX_SHORTAGE_SECONDS, f"{app.name} has too few pods, and {waiting} waits"

    def _check_waits(self):
        for pod in self.site.pods:
            has_waited = pod.is_waiting and self.site.now - pod.created_at
            assert has_waited <= MAX_WAIT_SECONDS, f"{pod} waits forever"

    def _check_commits(self):
        site = self.site
        state = [(pod.uid, pod.is_ready, pod.is_connected, pod.unwell) for pod in site.pods]
        state += [app.generation for app in site.apps]
        if state != self.quiet[0]:
            self.quiet = state, site.store.index
        commits = site.store.index - self.quiet[1]
        assert commits <= MAX_QUIET_COMMITS * max(1, len(self.story.writes)), "a waiting canary keeps committing"

    # -- cost --

    def _check_cost(self):
        site, story = self.site, self.story
        write, *others = story.writes.values()
        if others or story.events or write.value != RIGHT or write.is_paused or site.outcome() != "passed":
            return
        # Any other release causes a rollout of its own.
        has_timely_release = story.release_at is not None and write.at - STEP_SECONDS <= story.release_at <= write.at
        if story.release_at is not None and not has_timely_release:
            return
        # An init container cannot be asked whether the old key still works, so the watch is kept.
        if site.is_old_key_revoked and not self.web.template.container_seconds:
            seconds = (self.cured_at or site.now) - write.at
            assert seconds <= story.restart_seconds + 30, f"the outage has lasted {seconds} s"
        if any(app.template.check in ("down", "refused") for app in site.apps):
            return
        seconds = write.ended_at - write.at - TURN_SECONDS * any(app.namespace == "guest" for app in site.apps)
        # A plain restart starts several pods at once, and so does not pay for the start of a first one. Neither
        # does it stop and start a single pod beforehand.
        update = rolling_update.first_step(self.web.kind, self.web.document())
        if update.started > 1 or update.spares_no_pod:
            seconds -= self.web.template.start_seconds
        if update.spares_no_pod:
            seconds -= WITNESS_SECONDS + self.web.grace_seconds
        # In a plain restart, an init container skips its test.
        tested = (app for app in site.apps if app.template.container_seconds)
        seconds -= sum(app.replicas * (app.template.container_seconds + STEP_SECONDS) for app in tested)
        assert seconds <= story.restart_seconds + 120, f"a right key has taken {seconds} s"
        for app in site.apps:
            is_released = has_timely_release and app.namespace == "shop"
            expected = int(app.template.restarts and not is_released)
            assert app.restarts == expected, f"{app.name} was restarted {app.restarts} times"
