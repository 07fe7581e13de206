"""The steps that change secrets. Each runs a command, and compares its output with the model's prediction."""

import dataclasses
import datetime
import json
import re
import time
from collections import Counter

from . import checks, model
from .model import KEEP, Refused
from .world import require


class Commands:
    """`state`: the model. `seen`: how often each outcome was met."""

    def __init__(self, world):
        self.world = world
        self.state = {}
        self.purged = {}
        self.quotas = {}
        self.withheld = set()
        self.files = {}
        self.own = 0
        self.index = 0  # of the last change that was checked
        self.former = {}
        self.had = {}  # (pod, secret) -> every value that it has had
        self.clock = 0
        self.seen = Counter()
        self.start_ms = int(time.time()) * 1000

    # -- after every command ----------------------------------------------------------------------------------------

    def settle(self, changes, named=()):
        """Takes `changes` (name -> secret, None if purged) into the model, and checks everything. `named`: values
        that the command asked for, so that all pods may get them."""
        old = dict(self.state)
        for name, secret in changes.items():
            if secret is None:
                self.purged[name] = self.state.pop(name).current.number
            else:
                self.state[name] = secret
            self._withhold(old.get(name), secret)
        self.withheld -= set(named)
        changed = [name for name in changes if old.get(name) != changes[name]]
        self.files = checks.pods(self.world, self.state, self.files, self.withheld, self.former)
        checks.deliveries(self.world, self.files, self.had)
        since, self.index = self.index, checks.store(self.world, self.state, changed)
        for name in changed:
            checks.audit(self.world, name, old.get(name), changes[name], since)
        verified = checks.verified(self.world, self.state)
        self.state |= {name: dataclasses.replace(one, verified=name in verified) for name, one in self.state.items()}
        self._check_quotas()
        self.world.forget_audit()

    def _withhold(self, old, new):
        if old is not None and (new is None or new.deleted) and old.settled():
            self.withheld.add(old.settled()[0])
        if new is not None and new.trial and (new.settled() or [None])[0] != new.current.fields:
            self.withheld.add(new.current.fields)

    def change(self, name, words, predict, stdin=None, named=False, free=False):
        """Types one command about one secret. `free`: the store's limits do not apply. Returns its text if it worked."""
        try:
            secret = predict(self.state.get(name))
            fits = free or model.fits(self.state, name, secret, self.own)
            codes = {True: {""}, False: {"too_large"}, None: {"", "too_large"}}[fits]
            codes = codes if free else self._within_quotas(codes, self.state | {name: secret})
        except Refused as refused:
            secret, codes = None, {refused.args[0], *self._also(name, refused.args[0], words[0])}
        code, out, err = self.world.type(*words, stdin=stdin)
        actual = self.code_of(code, err)
        require(actual in codes, "result", f"it ends with {actual or 'success'}, not {sorted(codes)}: {out}{err}")
        self.seen[f"{words[0]} {actual or 'ok'}"] += 1
        if actual:
            self.settle({})
            return None
        if said := re.search(r"at version (\d+)", out):
            if words[0] == "rollback" and self._is_repeat_at_quota(name, secret, int(said[1])):
                secret = self.state[name]
            require(int(said[1]) == secret.current.number, "result", f"it names another version: {out}")
        secret = self.learned(name, secret)
        settled = secret and secret.settled()
        self.settle({name: secret} if free else self._pruned({name: secret}), [settled[0]] if named and settled else [])
        return out + err

    def _is_repeat_at_quota(self, name, after, version):
        """A rollback to the same value writes no version if a quota has no room for one."""
        before = self.state[name]
        is_same = version == before.current.number and after.current.fields == before.current.fields
        return is_same and not model.grows_within_quotas(self.quotas, self.state, self.state | {name: after})

    def learned(self, _name, secret):
        """With what only the store can know: see generated.py."""
        return secret

    def _pruned(self, changes):
        """At a quota, the store decides how many of the oldest versions go: the model does not know their exact size."""
        if model.grows_within_quotas(self.quotas, self.state, self.state | changes):
            return changes
        for name in model.rotated(self.state, changes):
            whole, found = changes[name], self.world.get(f"secrets/{name}/history")["versions"]
            left, way_back = {one["version"] for one in found}, model.way_back(whole)
            spared = left & {way_back and way_back.number}
            oldest = min(left - spared - {whole.trial and whole.trial.before})
            changes = changes | {name: model.pruned(whole, {*spared, *range(oldest, whole.current.number)})}
            self.seen["pruned"] += changes[name] != whole
        return changes

    def _within_quotas(self, codes, after):
        within = model.within_quotas(self.quotas, self.state, after)
        self.seen["over a quota"] += within is False
        return codes if within else codes | {"too_large"} if within is None else codes - {""} | {"too_large"}

    def _also(self, name, code, command):
        """Of two reasons to refuse, the manual does not say which is given."""
        if command == "put" or (command == "patch" and code == "invalid"):
            return {"invalid": {"usage", "invalid", "too_large"}, "deleted": {"invalid", "too_large"}}.get(
                code, {"invalid"}
            )
        return {"usage"} if command == "patch" else set()

    @staticmethod
    def code_of(code, err):
        found = re.search(r'^safe: .*\((\w+)\)$|"code": "(\w+)"', err, re.MULTILINE)
        require(bool(code) == bool(found) and code in (0, 1, 2), "result", f"exit code {code} with: {err}")
        return (found[1] or found[2]) if found else ""

    # -- arguments --------------------------------------------------------------------------------------------------

    def new(self, name):
        self.clock += 1
        return {"first": self.purged.get(name, 0) + 1, "born": self.clock, "now": checks.now()}

    def window(self, hours):
        return tuple(self.start_ms + bound * 3_600_000 if isinstance(bound, int) else bound for bound in hours)

    @staticmethod
    def bounds(window):
        """Key -> text, of the bounds that are named."""
        return {key: _text(ms) for key, ms in zip(("not-before", "expires"), window, strict=True) if ms != KEEP}

    def window_options(self, window):
        return [word for key, text in self.bounds(window).items() for word in (f"--{key}", text)]

    @staticmethod
    def fields(name, tag, size, fields):
        return tuple((field, f"{name}:{tag}:{field}:" + "-" * size) for field in fields)

    # -- steps ------------------------------------------------------------------------------------------------------

    def put(
        self, name, grants=None, window=model.ALWAYS, canary=False, pause=False, same=False, no_canary=False, **content
    ):
        """`same`: it repeats the newest value, as a CI job does."""
        fields, window, there = self.fields(name, **content), self.window(window), self.state.get(name)
        if same and there and not there.deleted and there.released is None:
            fields = there.current.fields
            self.seen["repeated put"] += 1
        grants = grants and frozenset(grants) | (there.grants if there else frozenset())  # --for must name them all
        words = ["put", name, "--from-json", "-", *self.window_options(window)]
        words += ["--canary"] * canary + ["--pause"] * pause
        words += [word for grant in sorted(grants or ()) for word in ("--for", grant)]
        if model.requires_canary(there, checks.now()) and not canary:
            words += ["--no-canary"] * no_canary
            canary = not no_canary
            self.seen["put with --no-canary" if no_canary else "put that gets a canary"] += 1
        options = {"grants": grants, "canary": canary, "pause": pause, **self.new(name)}

        def written(one):
            after = model.put(one, fields, window=model.window_of_put(one, window, options["now"]), **options)
            after = model.written(one, after, options["now"], names_grants=bool(grants))
            return model.with_verdict(after, "untried no_canary") if "--no-canary" in words else after

        said = self.change(name, words, written, dict(fields), named=not canary)
        if said and canary:
            tried = bool(self.state[name].trial)
            is_skipped = "--canary" in words and not tried
            require(("no canary:" in said) == is_skipped, "result", f"it does not say who gets it: {said}")
            self.seen["canary " + ("begun" if tried else "untried")] += 1

    def canary(self, name, **options):
        self.put(name, canary=True, **options)

    def pause(self, name, **options):
        """The leader gets two turns: to admit the first pods, and to leave it at that."""
        self.put(name, canary=True, pause=True, **options)
        for _ in range(2):
            if name in self.state and model.is_paused(self.state[name]):
                self.wave(name)

    def patch(self, name, remove, window, canary=False, pause=False, **content):
        changes = dict(self.fields(name, **content)[-1:])
        remove, window = None if remove in changes else remove, self.window(window)
        words = ["patch", name, "--from-json", "-", *self.window_options(window), *["--remove", remove] * bool(remove)]
        every = changes | ({remove: None} if remove else {})
        words += ["--canary"] * canary + ["--pause"] * pause
        canary = canary or model.requires_canary(self.state.get(name), checks.now())
        now = checks.now()

        def patched(one):
            return model.written(one, model.patch(one, every, window, canary, now, pause), now)

        said = self.change(name, words, patched, changes)
        self.seen["patch with a canary"] += bool(said and canary)

    def always_canary(self, name, is_required):
        def changed(one):
            return dataclasses.replace(model.existing(one), always_canary=is_required)

        self.change(name, ["patch", name, "--always-canary", "yes" if is_required else "no"], changed, free=True)

    def window_step(self, name, window):
        window = self.window(window)

        def patched(one):
            return model.written(one, model.patch(one, {}, window), checks.now())

        words = ["patch", name, *self.window_options(window), "--allow-suspicious"]  # its end may be in the past
        self.change(name, words, patched, free=True)

    def expire(self, name):
        """Time alone takes a secret away."""
        end = (int(time.time()) + 2) * 1000
        words = ["patch", name, "--expires", _text(end), "--allow-suspicious"]  # a slow command arrives after that time
        self.change(name, words, lambda one: model.patch(one, {}, (KEEP, end)), free=True)
        time.sleep(max(0, end / 1000 - time.time()))
        self.settle({})

    def undo(self, name):
        said = self.change(name, ["rollout", "undo", name], model.undo, free=True)
        require(not said or ("deleted" in said) == self.state[name].deleted, "result", f"it is not so: {said}")

    def resume(self, name):
        """Prefers a secret whose canary is paused."""
        paused = (each for each in (name, *self.state) if each in self.state and model.is_paused(self.state[each]))
        name = next(paused, name)
        self.seen["canary resumed"] += bool(self.change(name, ["rollout", "resume", name], model.resume, free=True))

    def promote(self, name):
        """Prefers a secret that has a canary."""
        name = next((each for each in (name, *self.state) if each in self.state and self.state[each].trial), name)
        there = self.state.get(name)
        words = ["rollout", "promote", name]
        if self.change(name, words, lambda one: model.promote(one, checks.now()), named=True, free=True):
            self._check_untried(name)
            self.seen[f"canary promoted in wave {there.trial.wave}"] += 1

    def _check_untried(self, name):
        shown = self.world.listed()[name]
        is_untried = self.state[name].current.verdict != "passed"
        require(shown.get("untried", False) == is_untried, "result", f"after its canary, {name} is {shown}")

    def rollback(self, name, back=None, with_grants=False):
        there = self.state.get(name)
        to = None if back is None else max(1, there.current.number - back) if there else 1
        words = ["rollback", name, *["--to", to] * bool(to), *["--with-grants"] * bool(with_grants)]
        self.change(
            name,
            words,
            lambda one: model.rollback(one, to or model.previous(one, with_grants), with_grants),
            named=bool(to),
        )

    def delete(self, name):
        self.change(name, ["delete", name], model.delete, free=True)

    def undelete(self, name):
        self.change(name, ["undelete", name], model.undelete, named=True, free=True)

    def purge(self, name):
        self.change(name, ["purge", name, "--yes"], lambda one: model.existing(one, True) and None, free=True)

    def grant(self, name, grant):
        there = self.state.get(name)
        free = there is not None and grant in there.grants
        self.change(name, ["grant", name, grant], lambda one: model.grant(one, {grant}), free=free)

    def revoke(self, name, grant):
        there = self.state.get(name)
        grant = grant if there is None or grant in there.grants else min(there.grants, default=grant)

        def revoked(one):
            if grant not in model.existing(one, deleted_too=True).grants:
                raise Refused("not_granted")
            return model.revoke(one, {grant})

        self.change(name, ["revoke", name, grant], revoked, free=True)

    def quota(self, name, default, secrets, size):
        """Without a limit, it removes them."""
        scope = "*" if default else name.split("/")[0]
        given = {resource: limit for resource, limit in (("secrets", secrets), ("bytes", size)) if limit}
        options = [word for resource, limit in given.items() for word in (f"--{resource}", limit)]
        code, _, err = self.world.type(
            "quota", "set" if given else "unset", "--default" if default else scope, *options
        )
        require(code == 0, "result", f"exit code {code}: {err}")
        self.quotas = {key: limit for key, limit in self.quotas.items() if given or key[0] != scope}
        self.quotas |= {(scope, resource): limit for resource, limit in given.items()}
        self.settle({})

    def _check_quotas(self):
        shown = {one["namespace"]: one for one in self.world.get("quotas")["namespaces"]}
        for namespace in {name.split("/")[0] for name in (*self.state, *(scope for scope, _ in self.quotas))} - {"*"}:
            for resource, (least, most) in model.held(self.state, namespace).items():
                found, limit = shown[namespace][resource], model.quota(self.quotas, namespace, resource)
                require(least <= found["used"] <= most and found["limit"] == limit, "state", f"{namespace} has {found}")

    def apply(self, name, own, others=None, like=None):
        """`like`: the state whose values count as the same."""
        file, state, words, codes = {}, dict(self.state), {}, {""}
        for each, options in {**(others or {}), name: own}.items():
            there, window = (like or self.state).get(each), self.window(options["window"])
            fields = self.fields(each, options["tag"], options["size"], options["fields"])
            fields = there.current.fields if there and options["same"] else fields
            grants = None if options["grants"] is None else frozenset(options["grants"])
            file[each] = {"fields": dict(fields), "canary": bool(options["canary"]), **self.bounds(window)}
            pause = bool(options["canary"] and options["pause"])
            file[each] |= {"pause": True} if pause else {}
            file[each] |= {} if grants is None else {"for": sorted(grants)}
            canary = options["canary"] or model.requires_canary(state.get(each), checks.now())
            try:
                secret, words[each] = model.apply(
                    state.get(each), fields, grants, window, canary, pause, **self.new(each)
                )
                secret = model.written(state.get(each), secret, checks.now(), names_grants=grants is not None)
            except Refused as refused:
                codes = codes - {""} | {refused.args[0], "usage"}
                continue
            fits = secret == state.get(each) or model.fits(state, each, secret, self.own)
            codes = codes if fits else codes | {"too_large"} if fits is None else codes - {""} | {"too_large"}
            state[each] = secret
        codes = self._within_quotas(codes, state)
        dry, real = (self._applied(file, *more) for more in (["--dry-run"], []))
        require(dry == real, "dry run", f"the dry run says {dry}, the real one {real}")
        require(real[0] in codes, "result", f"it ends with {real[0] or 'success'}, not {sorted(codes)}")
        require(real[0] or real[1] == words, "result", f"it says {real[1]}, not {words}")
        self.seen[f"apply {real[0] or 'ok'}"] += 1
        changes = {} if real[0] else {each: state[each] for each in file}
        written = [one for each, one in changes.items() if words[each] in ("created", "updated") and not one.trial]
        self.settle(self._pruned(changes), [one.current.fields for one in written])

    def _applied(self, file, *more):
        code, out, err = self.world.type("apply", "-f", "-", "--json", *more, stdin={"secrets": file})
        return self.code_of(code, err), not code and {one["name"]: one["result"] for one in json.loads(out)["secrets"]}


def _text(ms):
    return "never" if ms is None else datetime.datetime.fromtimestamp(ms // 1000, datetime.UTC).strftime("%FT%TZ")
