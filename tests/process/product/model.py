"""The store as the manual describes it (commands, api, canary, delivery, backup, raft). It imports no product code.

A state is a dict of immutable secrets. Each command is a function from a secret to the next one, or raises Refused.
"""

import dataclasses
from dataclasses import dataclass, replace
from itertools import pairwise

from . import limits

KEEP = "keep"
"""A bound of the window that a command does not name."""
ALWAYS = (None, None)
OWN_BYTES = 2000
"""At most this much is taken by the secrets in the namespace raftsafe."""


class Refused(Exception):
    """The argument is the code."""


@dataclass(frozen=True)
class Version:
    """`fields`: sorted (name, value). `past`: "tried" if it never passed its canary, "deleted" if the secret was deleted
    while all pods had it. `saved`: its grants, window and `always_canary` when a restore replaced it.
    `author`: the kind of its author. `verdict`: the outcome of its canary, with the cause or the waiver."""

    number: int
    fields: tuple
    past: str = ""
    saved: tuple | None = None
    author: str = "serviceaccount"
    verdict: str = ""


@dataclass(frozen=True)
class Canary:
    """Pods outside it have version `before`, with `window`. `pause`: "paused" or "resumed", if its write had one.
    `pods`: the first pods. In `wave` 2, all pods have its version."""

    before: int
    window: tuple
    wave: int = 1
    pods: frozenset = frozenset()
    undone: bool = False
    pause: str = ""


@dataclass(frozen=True)
class Secret:
    """`versions`: oldest first. `undecided`: nobody has set or revoked its grants. `born`: the step that created it."""

    versions: tuple
    grants: frozenset = frozenset()
    window: tuple = ALWAYS
    deleted: bool = False
    canary: Canary | None = None
    undecided: bool = False
    born: int = 0
    released: tuple | None = None
    """The fields that pods keep while the current version waits for an applier. Empty if they have none."""
    always_canary: bool | None = None
    verified: bool = dataclasses.field(default=False, compare=False)

    @property
    def current(self):
        return self.versions[-1]

    @property
    def trial(self):
        return self.canary if self.canary and not self.canary.undone else None

    def find(self, number):
        return next((one for one in self.versions if one.number == number), None)

    def settled(self):
        """(fields, window) of the pods outside a canary; None if they get nothing."""
        version, window = (
            (self.find(self.trial.before), self.trial.window) if self.trial else (self.current, self.window)
        )
        return None if self.deleted or version.past == "deleted" else (version.fields, window)


def account_of(pod):
    """Return the pod's namespace/serviceaccount, which is also its workload."""
    return f"demo/{limits.CHECKED[0]}" if can_prove({pod}) else pod


def can_prove(pods):
    return any(f"demo/{name}" in pods for name in limits.CHECKED)


def reaches(grants, pod):
    namespace, account = account_of(pod).split("/")
    return bool({f"{namespace}/{account}", f"{namespace}/*", f"*/{account}", "*/*"} & grants)


def is_wanted(name, pod):
    """The pods name no secret, so they get only those of their own namespace."""
    return name.split("/")[0] == pod.split("/")[0]


def is_open(window, now):
    return (window[0] is None or window[0] <= now) and (window[1] is None or now < window[1])


def delivered(secret, pod, now):
    """The fields that `pod` has, or None."""
    inside = secret.trial and (secret.trial.wave == 2 or pod in secret.trial.pods)
    due = (secret.current.fields, secret.window) if inside and not secret.deleted else secret.settled()
    if secret.released == ():
        return None
    return (secret.released or due[0]) if due and reaches(secret.grants, pod) and is_open(due[1], now) else None


def is_held_at_start(secret):
    """Whether a new pod with `hold=yes` waits for its check."""
    return bool(secret.trial) and secret.trial.wave == 2


def withdraws(secret, pod, now):
    """Whether `pod` loses the file that it has kept from a lost store, now that the new store has this secret."""
    settled = secret.settled()
    if not secret.find(1) or _has_lost_a_field(secret):
        return True
    return not settled or not is_open(settled[1], now) or not (secret.undecided or reaches(secret.grants, pod))


def _has_lost_a_field(secret):
    is_released = not secret.trial and secret.released is None
    versions = secret.versions if is_released else secret.versions[:-1]
    fields = [dict(one.fields).keys() for one in versions if one.past != "tried"]
    return any(earlier - later for earlier, later in pairwise(fields))


def merged_window(window, change):
    begin, end = (old if new == KEEP else new for old, new in zip(window, change, strict=True))
    if begin is not None and end is not None and end <= begin:
        raise Refused("invalid")
    return begin, end


def existing(secret, deleted_too=False):
    if secret is None:
        raise Refused("not_found")
    if secret.deleted and not deleted_too:
        raise Refused("deleted")
    return secret


def way_back(secret):
    """Return the last version before the settled one that all pods had with another value, or None."""
    settled = secret.find(secret.trial.before) if secret.trial else secret.current
    earlier = [one for one in secret.versions if one.number < settled.number and one.past != "tried"]
    return next((one for one in reversed(earlier) if one.fields != settled.fields or one.past == "deleted"), None)


def _next_version(secret, fields, kept=None, spared=None, **changes):
    """`secret` with a new current version, and without its canary. Other versions leave the history before `spared`."""
    settled = secret.trial.before if secret.trial else secret.current.number
    older = []
    for one in secret.versions:
        tried = one.past == "tried" or (secret.trial and one is secret.current)
        older.append(
            replace(one, past="tried" if tried else "deleted" if secret.deleted and one.number == settled else one.past)
        )
    surplus = max(0, len(older) - limits.HISTORY + bool(changes.get("canary")))  # with room for the canary's undo
    if spared in [one.number for one in older[:surplus]]:
        dropped = [one for one in older[:-1] if one.number not in (spared, kept)][:surplus]
        older = [one for one in older if one not in dropped]
    older = [one for one in older[: -limits.HISTORY] if one.number == kept] + older[-limits.HISTORY :]
    versions = (*older, Version(secret.current.number + 1, fields))
    return replace(secret, **{"versions": versions, "canary": None, "deleted": False, **changes})


def written_by(secret, author):
    return replace(secret, versions=(*secret.versions[:-1], replace(secret.current, author=author)))


def changes_between(older, newer):
    """What the history says about `newer` to a user who may reveal it."""
    old = dict(older.fields)
    new = dict(newer.fields)
    return {
        "base": older.number,
        "added": sorted(new.keys() - old.keys()),
        "changed": sorted(field for field in old.keys() & new.keys() if old[field] != new[field]),
        "removed": sorted(old.keys() - new.keys()),
        "perhaps_changed": [],
    }


def requires_canary(secret, now):
    if secret is None:
        return False
    end = (secret.trial.window if secret.trial else secret.window)[1]
    return _first_set(secret.always_canary, secret.verified) and (end is None or now < end)


def is_verified(name, secret):
    return name.startswith("demo/") and reaches(secret.grants, f"demo/{limits.CHECKED[0]}")


def _first_set(one, other):
    return other if one is None else one


def put(
    secret,
    fields,
    *,
    grants=None,
    window=ALWAYS,
    canary=False,
    pause=False,
    first=1,
    born=0,
    now=0,
    spares=None,
):
    """`first`: the version with which a new secret begins."""
    kept = ALWAYS if secret is None else secret.trial.window if secret.trial and not canary else secret.window
    window = merged_window(kept, window)
    if grants is not None and len(grants) > limits.GRANTS:
        raise Refused("too_large")
    if secret is None:
        return Secret((Version(first, fields),), grants or frozenset(), window, undecided=grants is None, born=born)
    trial, settled = None, secret.settled()
    is_settled = bool(settled) and settled[0] == fields
    keeps_way_back = not secret.trial if is_settled else canary  # a canary that is cancelled has made room already
    spared = way_back(secret) if keeps_way_back and not secret.deleted else spares
    is_newest = (fields, window) == (secret.current.fields, secret.window) and grants in (None, secret.grants)
    if canary and secret.trial and not secret.deleted and is_newest and (secret.trial.pause or not pause):
        return secret
    if canary and is_settled and is_open(settled[1], now) and is_open(window, now):
        canary = False
    if canary and secret.trial and not secret.deleted and secret.trial.pods:
        secret = undo(secret, "replaced")
    if canary and secret.trial:
        trial = Canary(secret.trial.before, secret.trial.window) if secret.deleted else secret.trial
    elif canary and (secret.canary or not secret.deleted):
        trial = Canary(secret.current.number, secret.window)
    trial = trial and replace(trial, pause="paused" if pause else "")
    secret = _next_version(
        secret, fields, trial and trial.before, spared and spared.number, window=window, canary=trial
    )
    return secret if grants is None else replace(secret, grants=grants, undecided=False)


def written(before, after, now, *, names_grants=True):
    """Return `after`, the result of a put, a patch or an apply, unless that has an effect which it does not name."""
    if before is None or after == before:
        return after
    if before.grants and after.grants and before.settled() and is_open(before.settled()[1], now):
        start = (after.trial.window if after.trial else after.window)[0]
        if start is not None and now < start:
            raise Refused("invalid")
    if after.current.number != before.current.number:
        end = after.window[1]
        if end is not None and end <= now and end in (before.window[1], before.trial and before.trial.window[1]):
            raise Refused("invalid")
        if before.deleted and before.grants and not names_grants:
            raise Refused("deleted")
    return after


def window_of_put(secret, window, now):
    """A put takes the bounds that it does not name from the version that all pods have, or else from the newest one."""
    if secret is None or secret.deleted:
        return merged_window(ALWAYS, window)
    settled = secret.settled()
    window = merged_window(settled[1] if settled and is_open(settled[1], now) else secret.window, window)
    if window[1] is not None and window[1] <= now:
        raise Refused("invalid")
    return window


def patch(secret, changes, window, canary=False, now=0, pause=False):
    """`changes`: field -> value, None to remove it."""
    merged_window(ALWAYS, window)  # a request that contradicts itself is refused before the secret is looked at
    secret = existing(secret)
    if not changes:
        own = merged_window(secret.window, window)
        trial = secret.trial and replace(secret.trial, window=merged_window(secret.trial.window, window))
        return replace(secret, window=own, canary=trial or secret.canary)
    if secret.trial:
        raise Refused("conflict")
    fields = dict(secret.current.fields)
    if any(value is None and field not in fields for field, value in changes.items()):
        raise Refused("not_found")
    fields = tuple(sorted((field, value) for field, value in (fields | changes).items() if value is not None))
    if not fields:
        raise Refused("invalid")
    return put(secret, fields, window=window, canary=canary, pause=pause, now=now)


def apply(secret, fields, grants, window, canary, pause, **new):
    """Return the new secret, and the word that the command prints for it."""
    lacks_pause = pause and secret and secret.trial and not secret.trial.pause
    if secret is None or secret.deleted or secret.current.fields != fields or lacks_pause:
        word = "created" if secret is None or secret.deleted else "updated"
        return put(secret, fields, grants=grants, window=window, canary=canary, pause=pause, **new), word
    if canary and secret.canary and secret.canary.undone:  # a revert ends the report of that undo
        return put(secret, fields, grants=grants, window=window, **new), "updated"
    after = secret
    if grants is not None:
        after = grant(revoke(after, after.grants - grants), grants - after.grants)
        after = replace(after, undecided=False)
    if any(new not in (KEEP, old) for old, new in zip(secret.window, window, strict=True)):
        after = patch(after, {}, window)
    return after, "unchanged" if after == secret else "changed"


def with_verdict(secret, verdict):
    return replace(secret, versions=(*secret.versions[:-1], replace(secret.current, verdict=verdict)))


def undo(secret, cause="user"):
    trial = existing(secret).trial
    if trial is None:
        raise Refused("conflict")
    before = secret.find(trial.before)
    changes = {
        "window": trial.window,
        "canary": replace(trial, undone=True, pause=""),
        "deleted": before.past == "deleted",
    }
    secret = with_verdict(secret, f"undone {cause}")
    return written_by(_next_version(secret, before.fields, **changes), "undo")


def is_paused(secret):
    return bool(secret.trial) and secret.trial.pause == "paused"


def resume(secret):
    if not is_paused(existing(secret)):
        raise Refused("conflict")
    return replace(secret, canary=replace(secret.canary, pause="resumed"))


def promote(secret, now):
    if existing(secret).trial is None or not is_open(secret.window, now):
        raise Refused("conflict")
    return ended(secret, "promoted")


def ended(secret, waiver):
    """Return the secret once all pods keep its version on trial. Only one that was released with a proof has passed."""
    has_passed = secret.trial.wave == 2 and can_prove(secret.trial.pods) and is_read(secret)
    return replace(with_verdict(secret, "passed" if has_passed else f"untried {waiver}"), canary=None)


def is_read(secret):
    """Whether pods that get all fields read what the version on trial writes. They are not known to read a new field."""
    before = dict(secret.find(secret.trial.before).fields)
    written = {name for name, value in secret.current.fields if before.get(name) != value}
    return not written or not written.isdisjoint(before)


def is_blocked(secret, granted):
    """Whether a canary waits for a user, because the `granted` pods only get the file."""
    return bool(granted) and is_read(secret) and not can_prove(granted) and not secret.trial.pause


def previous(secret, with_grants=False):
    """Return the version that a rollback restores by default."""
    older = [one for one in existing(secret, deleted_too=True).versions[:-1] if one.past != "tried"]
    if secret.canary:
        older = [one for one in older if one.number == secret.canary.before]
    if not older:
        raise Refused("not_found")
    chosen = older[-1]
    if chosen is secret.versions[-2] and chosen.number < secret.current.number - 1 and not secret.canary:
        raise Refused("not_found")  # a quota has removed the previous version
    if chosen.past == "deleted" and not secret.deleted:
        raise Refused("conflict")
    if chosen.fields == secret.current.fields and not (secret.trial or secret.deleted or with_grants):
        raise Refused("conflict")  # it would not go back
    return chosen.number


def rollback(secret, to, with_grants):
    held_back = secret is not None and secret.current.past == "tried"
    if held_back and to == secret.current.number and not with_grants:  # held back by a restore
        return replace(secret, deleted=False, versions=(*secret.versions[:-1], replace(secret.current, past="")))
    old = existing(secret).find(to)
    if old is secret.current:
        raise Refused("conflict")
    if old is None:
        raise Refused("not_found")
    spared = to
    if (secret.find(secret.trial.before) if secret.trial else secret.current).fields == old.fields:
        spared = (way_back(secret) or old).number
    if not with_grants:
        window = secret.trial.window if secret.trial else secret.window
        return _next_version(secret, old.fields, spared=spared, window=window)
    if old.saved is None:
        raise Refused("conflict")
    grants, window, always_canary = old.saved
    secret = replace(secret, always_canary=_first_set(secret.always_canary, always_canary))
    return _next_version(secret, old.fields, spared=spared, grants=grants, window=window, undecided=False)


def delete(secret):
    """In this model, only `--now` waits for an applier. The values that it replaces do not return after an undelete."""
    return replace(existing(secret), deleted=True, released=secret.released and ())


def undelete(secret):
    if not existing(secret, deleted_too=True).deleted or secret.current.past == "tried":
        raise Refused("conflict")
    return replace(secret, deleted=False)


def grant(secret, grants):
    if len(existing(secret).grants | grants) > limits.GRANTS:
        raise Refused("too_large")
    return replace(secret, grants=secret.grants | grants)


def revoke(secret, grants):
    taken = existing(secret, deleted_too=True).grants & grants
    return replace(secret, grants=secret.grants - taken, undecided=secret.undecided and not taken)


# -- restore ----------------------------------------------------------------------------------------------------------


def restore(saved, there, *, replacing, named, newcomer, **new):
    """Return the new secret, and the word that the command prints for it, if any. `saved` is the secret in the backup,
    and `named` says whether --secret named it."""
    saved = None if saved is None or saved.deleted else saved
    if saved is not None and there is not None and _is_same(saved, there):
        return there, "same"
    if saved is None or (saved.settled() is None and there is not None):
        if replacing and there is not None and not there.deleted:
            return delete(there), "removed"
        return there, "" if saved is None else "kept"
    if there is None or replacing or (there.deleted and named):
        after = replace(_restored(saved, there, **new), always_canary=saved.always_canary)
        return after, "restored" if there is None or there.deleted else "replaced"
    if not newcomer or there.deleted:
        return there, "kept"
    after = replace(there, always_canary=_first_set(there.always_canary, saved.always_canary))
    if there.undecided:
        after = grant(after, saved.grants)
        if not there.trial and there.window == ALWAYS and there.current.fields == saved.settled()[0]:
            after = replace(after, window=saved.settled()[1])
    return after, "kept" if after == there else "regranted"


def _is_same(saved, there):
    if there.deleted:
        return (
            saved.settled() is None and there.current.past == "tried" and there.current.fields == saved.current.fields
        )
    same_current = (saved.current.fields, saved.window) == (there.current.fields, there.window)
    if (saved.grants, saved.always_canary) != (there.grants, there.always_canary):
        return False
    if there.trial:
        return bool(saved.trial) and same_current and saved.settled() == there.settled()
    return same_current or saved.settled() == there.settled()


def _restored(saved, there, **new):
    if there is not None:
        windows = {there.trial.before: there.trial.window} if there.trial else {}
        windows[there.current.number] = there.window
        versions = [
            replace(one, saved=(there.grants, windows[one.number], there.always_canary))
            if one.number in windows
            else one
            for one in there.versions
        ]
        there = replace(there, versions=tuple(versions))
        settled = [each.settled() for each in (saved, there)]
        if all(settled) and settled[0][0] == settled[1][0] and not (there.deleted or there.trial):
            new = new | {"spares": way_back(there)}
    if saved.trial:
        there = written_by(put(there, saved.current.fields, grants=saved.grants, **new), saved.current.author)
        there = replace(there, versions=(*there.versions[:-1], replace(there.current, past="tried")), deleted=True)
    if saved.settled() is None:
        return there
    original = saved.find(saved.trial.before) if saved.trial else saved.current
    there = put(there, original.fields, grants=saved.grants, window=saved.settled()[1], **new)
    return written_by(there, original.author)


# -- limits -----------------------------------------------------------------------------------------------------------


def weight(secret):
    """(least, most) bytes: the manual does not say how much the encryption adds."""
    if secret is None:
        return 0, 0
    grants = [*secret.grants, *(each for one in secret.versions if one.saved for each in one.saved[0])]
    fields = [each for one in secret.versions for each in one.fields]
    least = sum(len(field) + 64 + len(value) for field, value in fields) + sum(len(each) + 64 for each in grants)
    return least, least + 80 * len(secret.versions) + 100 * len(fields)


def fits(state, name, secret, own):
    """Whether the store takes `secret`; None if that is too close to call. `own`: how many raftsafe/ has."""
    if name not in state and len(state) + own >= limits.SECRETS:
        return False
    (old_least, old_most), (least, most) = weight(state.get(name)), weight(secret)
    others = [weight(one) for other, one in state.items() if other != name]
    if most <= old_least or most + sum(one[1] for one in others) + OWN_BYTES <= limits.STORED_BYTES:
        return True
    if least > old_most and least + sum(one[0] for one in others) > limits.STORED_BYTES:
        return False
    return None


def quota(quotas, namespace, resource):
    """None: unlimited. `quotas`: (namespace or "*", resource) -> limit."""
    limit = quotas.get((namespace, resource), quotas.get(("*", resource)))
    return None if limit == "unlimited" else limit


def held(state, namespace):
    """Return (least, most) for each resource that is in use."""
    weights = [weight(one) for name, one in state.items() if one and name.startswith(f"{namespace}/")]
    return {"secrets": (len(weights),) * 2, "bytes": (sum(one[0] for one in weights), sum(one[1] for one in weights))}


def rotated(before, after):
    return [
        name
        for name, one in after.items()
        if one and before.get(name) and one.current.number != before[name].current.number
    ]


def pruned(secret, kept=()):
    """Return the secret with only these older versions, and the one that undoing its canary would restore."""
    needed = {*kept, secret.current.number, secret.trial and secret.trial.before}
    return replace(secret, versions=tuple(one for one in secret.versions if one.number in needed))


def within_quotas(quotas, before, after):
    """Return whether it fits, if necessary without the older versions of rotated secrets, or None if that is too close
    to call."""
    if grows_within_quotas(quotas, before, after):
        return True
    bare = grows_within_quotas(quotas, before, after | {name: pruned(after[name]) for name in rotated(before, after)})
    return None if bare and not grows_within_quotas(quotas, {}, before) else bare


def grows_within_quotas(quotas, before, after):
    """Whether no namespace grows beyond a limit; None if that is too close to call."""
    verdicts = set()
    for namespace in {name.split("/")[0] for name in after if after[name] != before.get(name)}:
        old, new = held(before, namespace), held(after, namespace)
        for resource, (least, most) in new.items():
            limit = quota(quotas, namespace, resource)
            if limit is not None and most > max(limit, old[resource][0]):
                verdicts.add(False if least > max(limit, old[resource][1]) else None)
    return False if False in verdicts else None if verdicts else True
