"""What must hold after every step. Each check compares the product with the model, or with a rule of its own."""

import functools
import json
import time

from raftsafe.client import merge
from raftsafe.client.connection import Connection
from raftsafe.client.http import Client
from raftsafe.model.api import routes

from . import model
from .world import PATIENCE, Violation, require, until

OWN = "raftsafe/"


def now():
    return time.time() * 1000


def window_of(found):
    return found["not_before_ms"], found["expires_ms"]


def store(world, state, changed):
    """The admin API shows the state of the model; of the `changed` secrets also every version's values. Returns
    the index of the last change."""
    listed = {name: one for name, one in world.listed().items() if not name.startswith(OWN)}
    require(listed.keys() == state.keys(), "state", f"the store has {sorted(listed)}, not {sorted(state)}")
    for name, secret in state.items():
        found, canary = listed[name], listed[name]["canary"]
        actual = found["version"], found["deleted"], set(found["grants"]), window_of(found)
        expected = secret.current.number, secret.deleted, set(secret.grants), secret.window
        require(actual == expected, "state", f"{name} has (version, deleted, grants, window) {actual}, not {expected}")
        actual = canary and (canary["state"] == "undone", canary["before"], canary["wave"], canary.get("pause", ""))
        expected = (own := secret.canary) and (own.undone, own.before, own.wave, own.pause)
        what = f"the canary of {name} is (undone, before, wave, pause)"
        require(actual == expected, "state", f"{what} {actual}, not {expected}")
        is_required = found.get("always_canary")
        require(is_required == secret.always_canary, "state", f"always_canary of {name} is {is_required}")
        if name in changed:
            _history(world, name, secret)
    return max((one["index"] for one in listed.values()), default=0)


def verified(world, state):
    """Return the verified secrets, once they include each that a checked pod gets. The fact outlasts a revoke."""

    def shown():
        found = {name for name, one in world.listed().items() if one["verified"]}
        require(all(name.startswith("demo/") for name in found), "state", f"another team's pod verifies one of {found}")
        return all(name in found for name, one in state.items() if model.is_verified(name, one)) and [found]

    return until(shown, "the secrets of the checked pods to be verified")[0]


def _history(world, name, secret):
    versions = world.get(f"secrets/{name}/history")["versions"][::-1]
    actual = [(one["version"], one["author"]["kind"]) for one in versions]
    expected = [(one.number, one.author) for one in secret.versions]
    require(actual == expected, "state", f"{name} keeps the versions {actual}, not {expected}")
    actual = [_verdict(one.get("verdict", {})) for one in versions]
    expected = [one.verdict for one in secret.versions]
    require(actual == expected, "state", f"the versions of {name} have the verdicts {actual}, not {expected}")
    for found, one in zip(versions[1:], secret.versions[1:], strict=True):
        previous = secret.find(one.number - 1)
        actual = found.get("changes")
        expected = previous and model.changes_between(previous, one)
        require(actual == expected, "state", f"version {one.number} of {name} has changed {actual}, not {expected}")
    for one in () if secret.deleted else secret.versions:
        require(
            world.fields(name, one.number) == one.fields, "state", f"version {one.number} of {name} has other values"
        )


def _verdict(found):
    """A write that asks for a canary and cannot have one, such as a first value, stores no verdict of its own."""
    if found.get("waiver") == "unknown":
        return ""
    return " ".join(filter(None, map(found.get, ("outcome", "cause", "waiver"))))


def pods(world, state, before, withheld, former):
    """All pods come to have what is due, and nothing else on the way. `before`: their files before this step.
    `withheld`: values that were deleted, undone or only tried, and that nobody has named since. `former`: files from a
    lost store, which stay until the new one replaces or withdraws them, or is restored; they are then taken out."""
    for pod, kept in former.items():
        for name in kept.keys() & state.keys():
            if model.withdraws(state[name], pod, now()):
                del kept[name]
        for name in kept.keys() & _due(state, pod).keys():
            world.wait_placed(pod, name)
            del kept[name]
    end = time.monotonic() + PATIENCE
    while True:
        files = world.files()
        due = {pod: former.get(pod, {}) | _due(state, pod) for pod in files}
        for pod, held in files.items():
            for name, fields in held.items() - before.get(pod, {}).items():
                secret, value = state.get(name), f"{pod} got {fields[0][1][:24]}"
                require(secret and model.reaches(secret.grants, pod), "grant", f"{value} without a grant")
                trying = secret.trial and fields == secret.current.fields and fields == due[pod].get(name)
                require(
                    trying or fields not in withheld, "withheld", f"{value}, which was deleted, undone or only tried"
                )
                require(fields == due[pod].get(name), "delivery", f"{value}, which is not due")
        if files == due:
            return files
        late = sorted((pod, name) for pod in files for name, _ in files[pod].items() ^ due[pod].items())
        require(time.monotonic() < end, "delivery", f"these do not have what is due: {late}")
        time.sleep(0.01)


def _due(state, pod):
    wanted = {name: one for name, one in state.items() if model.is_wanted(name, pod)}
    return {name: fields for name, one in wanted.items() if (fields := model.delivered(one, pod, now()))}


def audit(world, name, old, new, since):
    """The audit lines after the index `since` show how `old` became `new`."""

    def lines():
        """In the order of the log, whichever node has written them."""
        return sorted((one for one in world.audit() if _is_change(one, name, since)), key=lambda one: one["index"])

    until(
        lambda: not _unexplained(lines(), old, new),
        lambda: f"a line about {name} shows {_unexplained(lines(), old, new)}: {lines()}",
        pause=0.01,
        error=functools.partial(Violation, "audit"),
    )


def deliveries(world, files, had):
    """Each value that has been in a pod has a line of its own. Adds `files` to `had`."""
    for pod, held in files.items():
        for name, fields in held.items():
            had.setdefault((pod, name), set()).add(fields)

    def logged():
        world.audit()
        return all(world.sent[key] >= len(values) for key, values in had.items())

    until(logged, "an audit line for each delivery")


def exposure(world, state, had):
    """A secret is to be rotated as long as it has a field whose value the pod ever had, by whatever way it came back."""
    logs = [world.folders.logs / f"{name}.log" for name in world.names]
    code, out, err = world.type("audit", "exposure", "--pod", "demo/web", "--json", *logs)
    require(code == 0, "exposure", err)
    found = json.loads(out)
    require(not found["store_not_checked"], "exposure", found["store_not_checked"])
    for name, secret in state.items():
        known = {value for fields in had.get(("demo/web", name), ()) for _, value in fields}
        live = (*secret.current.fields, *(secret.settled() or [()])[0])
        if not secret.deleted and known & {value for _, value in live}:
            require(name in found["rotate"], "exposure", f"demo/web has had a current value of {name}")


def _is_change(line, name, since):
    read = line["event"] == "admin.secret.value" or line.get("dry_run")
    return line.get("secret") == name and line.get("result") == "ok" and not read and (line["index"] or 0) > since


def _unexplained(lines, old, new):
    if not lines:
        return "that it changed"
    said = {key: value for line in lines for key, value in line.items() if value is not None or key.endswith("_ms")}
    events = {line["event"].rpartition(".")[2] for line in lines} | {said.get("restore")}
    if new is None:
        return "" if "purge" in events else "the purge"
    if old is not None and old.current.number == new.current.number and old.deleted != new.deleted:
        return (
            ""
            if events & ({"delete", "removed"} if new.deleted else {"undelete", "rollback"})
            else "the deletion or its undoing"
        )
    if old is not None and model.is_paused(old) and new.trial and new.trial.pause == "resumed":
        return "" if said.get("resumed") else "the resume"
    if old is None or old.current.number != new.current.number:
        if said.get("version") != new.current.number:
            return "the new version"
        if events & {"put", "patch", "apply"} and said.get("fields") != [field for field, _ in new.current.fields]:
            return "the names of its fields"
        if "rollback" in events and not ((source := old.find(said.get("to"))) and source.fields == new.current.fields):
            return "which version came back"
    if (
        new.always_canary
        and not new.deleted  # a restore describes only the settings of a version that pods get
        and not (old and old.always_canary)
        and "rollback" not in events
        and not said.get("always_canary")
    ):
        return "that it requires a canary"
    grants = set(said.get("grants_set", old.grants if old else ()))
    if (grants | set(said.get("grants_added", ()))) - set(said.get("grants_removed", ())) != new.grants:
        return "the new grants"
    window = {"not_before_ms": None, "expires_ms": None}
    if old is not None:  # the window on trial is discarded with its canary
        discarded = said.get("in_progress", {}).get("canary") == "cancelled" and not new.trial
        window = dict(zip(window, old.trial.window if discarded else old.window, strict=True))
    return "" if window_of(window | said) == new.window else "the new window"


def privacy(world, state):
    """An editor of the namespace pay counts the same pods as an admin, and learns no name of one."""
    world.issuer.api.add_user("token-of-pat", "pat")
    world.issuer.api.bind("raftsafe-editor", "pat", "pay")
    (file := world.folders.tokens / "pat").write_text("token-of-pat")

    def rollout(client, name):
        found = world.ask(routes.ROLLOUT, name, client)
        return found and merge.rollout(list(found.values()))

    def agree(name):
        ours, whole = rollout(pat, name), rollout(world.api, name)
        require(not ours or "demo" not in json.dumps(ours.as_json()), "privacy", f"{name} names a pod of demo")
        return ours and whole and (ours.current, len(ours.pods)) == (whole.current, len(whole.pods))

    with Client(Connection(world.servers(), world.folders.ca_file, file), PATIENCE) as pat:
        for name in (name for name, one in state.items() if name.startswith("pay/") and not one.deleted):
            until(lambda name=name: agree(name), f"the same counts of {name} for its team")
