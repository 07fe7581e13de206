"""What the store should do with each command at level 8, written over a plain dict."""

import copy
from typing import Any

from msgspec import UNSET

from raftsafe.model.attributes import RECIPE
from raftsafe.model.levels import Level
from raftsafe.node.store import commands as c
from raftsafe.node.store.canary import MAX_PODS, Canary
from raftsafe.node.store.columns import columns
from raftsafe.node.store.records import STRING_OVERHEAD_BYTES, Limits
from raftsafe.node.store.rotation import Rotation
from raftsafe.node.store.store import Store

LIMITS = Limits(secrets=3, stored_bytes=1200, history=2, grants=2, tombstones=2, keys=2, sessions=12)
CANARY_COLUMNS = [column for column in columns(Canary) if column.level <= Level.SECRET_ROTATION]


def weigh(content: dict[str, Any]) -> int:
    return len(content["sealed"]) + sum(len(name) + STRING_OVERHEAD_BYTES for name, _ in content["fields"])


def weigh_all(secret: dict[str, Any]) -> int:
    contents = [secret["content"], *secret["old"].values()]
    patterns = [field + pattern for field, pattern in (secret["recipe"]["generate"] or {}).items()]
    return sum(map(weigh, contents)) + sum(len(text) + STRING_OVERHEAD_BYTES for text in (*secret["grants"], *patterns))


def with_recipe(recipe: dict[str, Any], command: c.Put | c.PatchMeta) -> dict[str, Any]:
    return recipe | {name: value for name in RECIPE if (value := getattr(command.attributes, name)) is not UNSET}


def is_valid(recipe: dict[str, Any]) -> bool:
    return bool(recipe["generate"]) or not any(recipe.values())


def rotation_for(recipe: dict[str, Any], rotation: Rotation | None, written: int) -> Rotation | None:
    """Only generated fields rotate, and only overlap has steps."""
    rotation = rotation or Rotation(written)
    if rotation.step and not recipe["overlap"]:
        rotation = Rotation(rotation.rotated_ms)
    return rotation if recipe["generate"] else None


class Model:
    """The store's rules over plain dicts. A response is an error code or ("ok", name, version, index)."""

    def __init__(self) -> None:
        self.secrets: dict[str, dict[str, Any]] = {}
        self.keys: dict[int, bytes] = {}
        self.purged: list[tuple[str, int]] = []
        self.floor = 0
        self.answers: dict[bytes, tuple[int, Any]] = {}
        self.index = 0

    def do(self, index: int, command: c.Command) -> Any:
        known = self.answers.get(command.rid)
        if known is not None and known[0] > index - LIMITS.sessions:
            return known[1]
        self.index = index
        answer = self.first(index, command)
        self.answers[command.rid] = (index, answer)
        return answer

    def first(self, index: int, command: c.Command) -> Any:
        if isinstance(command, c.AddKey):
            if command.generation in self.keys:
                return "conflict"
            if len(self.keys) == LIMITS.keys:
                return "too_large"
            self.keys[command.generation] = command.wrapped
            return ("ok", "", command.generation, index)
        if isinstance(command, c.Batch):
            return self.batch(index, command)
        before = copy.deepcopy(self.secrets.get(command.name))
        if isinstance(command, c.Put):
            refusal = self.put(command)
        elif before is None:
            return "not_found"
        else:
            refusal = getattr(self, command.__struct_config__.tag)(self.secrets[command.name], command)
        after = self.secrets.get(command.name)
        if (
            refusal is None
            and after is not None
            and command.__struct_config__.tag != "undo"
            and self.grew(before, after)
        ):
            refusal = "too_large"
        if refusal is not None:
            self.restore(command.name, before)
            return refusal
        if after is None:
            return ("ok", command.name, before["version"], index)
        if before is None or before != after or isinstance(command, c.Put):
            after["index"], after["updated"] = index, command.t
        if isinstance(command, c.NoteRotation):
            after["index"], after["updated"] = index, before["updated"]
        return ("ok", command.name, after["version"], after["index"])

    def batch(self, index: int, command: c.Batch) -> Any:
        """Apply the changes one by one, or restore the previous state if one fails."""
        if any(self.secrets.get(name, {"index": 0})["index"] != expected for name, expected in command.expect):
            return "conflict"
        before = copy.deepcopy(self.secrets)
        for change in command.changes:
            answer = self.first(index, change)
            if isinstance(answer, str):
                self.secrets = before
                return answer
        return ("ok", "", 0, index)

    def grew(self, before: dict[str, Any] | None, after: dict[str, Any]) -> bool:
        more = weigh_all(after) > (0 if before is None else weigh_all(before))
        return more and sum(map(weigh_all, self.secrets.values())) > LIMITS.stored_bytes

    def restore(self, name: str, before: dict[str, Any] | None) -> None:
        if before is None:
            self.secrets.pop(name, None)
        else:
            self.secrets[name] = before

    def put(self, command: c.Put) -> str | None:
        secret = self.secrets.get(command.name)
        exists = secret is not None and not secret["deleted"]
        if command.if_version is not None and command.if_version != (secret["version"] if exists and secret else 0):
            return "conflict"
        if secret is None:
            if len(self.secrets) == LIMITS.secrets:
                return "too_large"
            version = dict(self.purged).get(command.name, self.floor)
            secret = {"version": version, "created": command.t, "old": {}, "grants": set(), "window": (None, None)}
            secret |= {"canary": None, "gone": set(), "recipe": dict.fromkeys(RECIPE), "rotation": None}
        if command.grants is not None:
            if len(command.grants) > LIMITS.grants:
                return "too_large"
            secret["grants"] = set(command.grants)
        content = {
            "sealed": command.sealed,
            "fields": command.fields,
            "id": command.write_id,
            "key": command.generation,
        }
        recipe = with_recipe(secret["recipe"], command)
        asked = (command.attributes.not_before_ms, command.attributes.expires_ms)
        window = tuple(old if new is UNSET else new for old, new in zip(secret["window"], asked, strict=True))
        running = self.running(secret)
        if command.canary and exists and running and running["wave"] == 3:
            self.go_back(secret, command.t, "")
            running = None
        if secret.get("deleted"):
            secret["gone"].add(running["before"] if running else secret["version"])
        canary = self.canary(secret, command) if command.canary and (exists or secret["canary"]) else None
        self.renew(secret, content, command.t, canary)
        if (None not in window and window[1] <= window[0]) or not is_valid(recipe):
            return "invalid"
        secret |= {"deleted": False, "window": window, "recipe": recipe}
        secret["rotation"] = rotation_for(recipe, command.rotation, command.t)
        self.secrets[command.name] = secret
        return None

    def canary(self, secret: dict[str, Any], command: c.Put) -> dict[str, Any]:
        """Pods that already have a newer version than the others get the newest. After a deletion, no pod has one."""
        version, running = secret["version"], self.running(secret)
        again = {"version": version + 1, "index": self.index, "since_ms": command.t}
        if running and not secret["deleted"]:
            return running | again
        begin, end = secret["window"]
        again |= secret["recipe"] | {"rotation": secret["rotation"]}
        if running:
            version, begin, end = running["before"], running["not_before_ms"], running["expires_ms"]
            again |= {name: running[name] for name in RECIPE}
            again["rotation"] = rotation_for(running, running["rotation"], secret["old"][version]["written"])
        waves = {"wave": 1, "pods": (), "bound": 0, "second": 0, "third": 0, "undone": False, "why": ""}
        return {"before": version, "not_before_ms": begin, "expires_ms": end, **waves, **again}

    def running(self, secret: dict[str, Any]) -> Any:
        return None if secret["canary"] is None or secret["canary"]["undone"] else secret["canary"]

    def renew(self, secret: dict[str, Any], content: dict[str, Any], t: int, canary: Any = None) -> None:
        if "content" in secret:
            secret["old"][secret["version"]] = secret["content"]
            for version in sorted(secret["old"])[: -LIMITS.history]:
                if canary is None or version != canary["before"]:
                    del secret["old"][version]
                    secret["gone"].discard(version)
        secret["version"] += 1
        secret |= {"content": content | {"written": t}, "canary": canary}

    def patch_meta(self, secret: dict[str, Any], command: c.PatchMeta) -> str | None:
        if secret["deleted"]:
            return "deleted"
        if command.if_version not in (None, secret["version"]):
            return "conflict"
        asked = (command.attributes.not_before_ms, command.attributes.expires_ms)
        begin, end = (old if new is UNSET else new for old, new in zip(secret["window"], asked, strict=True))
        if begin is not None and end is not None and end <= begin:
            return "invalid"
        secret["window"], secret["recipe"] = (begin, end), with_recipe(secret["recipe"], command)
        secret["rotation"] = rotation_for(secret["recipe"], secret["rotation"], secret["content"]["written"])
        if not is_valid(secret["recipe"]):
            return "invalid"
        if canary := self.running(secret):
            named = {"not_before_ms": command.attributes.not_before_ms, "expires_ms": command.attributes.expires_ms}
            secret["canary"] = canary | {bound: at for bound, at in named.items() if at is not UNSET}
            secret["canary"] = with_recipe(secret["canary"], command)
            if not is_valid({name: secret["canary"][name] for name in RECIPE}):
                return "invalid"
            begin, end = (secret["canary"][bound] for bound in named)
            if begin is not None and end is not None and end <= begin:
                return "invalid"
        return None

    def admit(self, secret: dict[str, Any], command: c.Admit) -> str | None:
        if secret["deleted"]:
            return "deleted"
        canary = self.running(secret)
        if not canary or command.index != secret["index"] or command.wave < canary["wave"]:
            return "conflict"
        canary = canary | {"wave": command.wave, "since_ms": command.t}
        if command.wave == 1:
            if len(canary["pods"]) == MAX_PODS:
                return "conflict"
            canary["pods"] += ((command.pod, self.index),)
        elif command.wave == 2:
            canary |= {"second": self.index, "bound": command.bound}
        else:
            canary["third"] = self.index
        secret["canary"] = canary if command.wave < 4 else None
        return None

    def note_rotation(self, secret: dict[str, Any], command: c.NoteRotation) -> str | None:
        if secret["deleted"]:
            return "deleted"
        if command.index != secret["index"] or not secret["rotation"]:
            return "conflict"
        secret["rotation"] = rotation_for(secret["recipe"], command.rotation, 0)
        return None

    def undo(self, secret: dict[str, Any], command: c.Undo) -> str | None:
        if secret["deleted"]:
            return "deleted"
        canary = self.running(secret)
        if not canary or command.if_version not in (None, secret["version"]):
            return "conflict"
        self.go_back(secret, command.t, command.why)
        return None

    def go_back(self, secret: dict[str, Any], t: int, why: str) -> None:
        canary = secret["canary"]
        secret["deleted"], written = canary["before"] in secret["gone"], secret["old"][canary["before"]]["written"]
        self.renew(secret, secret["old"][canary["before"]], t)
        secret["recipe"] = {name: canary[name] for name in RECIPE}
        rotation, tried = canary["rotation"], secret["rotation"]
        if rotation and tried and (rotation.step, rotation.rotated_ms) != (tried.step, tried.rotated_ms):
            retry = t + (1000 if canary["rotate_every"] else 0)
            rotation = Rotation(rotation.rotated_ms, failure="its canary was undone", retry_ms=retry)
        secret["rotation"] = rotation_for(secret["recipe"], rotation, written)
        secret["window"] = (canary["not_before_ms"], canary["expires_ms"])
        secret["canary"] = canary | {"since_ms": t, "undone": True, "why": why, "rotation": None}

    def delete(self, secret: dict[str, Any], command: c.Delete) -> str | None:
        if secret["deleted"]:
            return "deleted"
        if command.if_version not in (None, secret["version"]):
            return "conflict"
        secret["deleted"] = True
        return None

    def undelete(self, secret: dict[str, Any], _: c.Undelete) -> str | None:
        if not secret["deleted"]:
            return "conflict"
        secret["deleted"] = False
        return None

    def purge(self, secret: dict[str, Any], command: c.Purge) -> str | None:
        if command.if_version not in (None, secret["version"]):
            return "conflict"
        del self.secrets[command.name]
        self.purged.append((command.name, secret["version"]))
        return None

    def grant(self, secret: dict[str, Any], command: c.Grant) -> str | None:
        if secret["deleted"]:
            return "deleted"
        secret["grants"] |= set(command.grants)
        return "too_large" if len(secret["grants"]) > LIMITS.grants else None

    def revoke(self, secret: dict[str, Any], command: c.Revoke) -> str | None:
        secret["grants"] -= set(command.grants)
        return None

    def rollback(self, secret: dict[str, Any], command: c.Rollback) -> str | None:
        if secret["deleted"]:
            return "deleted"
        if command.if_version not in (None, secret["version"]) or command.to == secret["version"]:
            return "conflict"
        if command.to not in secret["old"]:
            return "not_found"
        self.renew(secret, secret["old"][command.to], command.t)
        secret["rotation"] = rotation_for(secret["recipe"], None, command.t)
        return None

    def forget(self) -> None:
        """Keep tombstones for names without a record. Beyond the limit, drop the oldest ones and raise the floor
        instead."""
        self.purged = [(name, version) for name, version in self.purged if name not in self.secrets]
        while len(self.purged) > LIMITS.tombstones:
            self.floor = max(self.floor, self.purged.pop(0)[1])


def content_of(one: Any) -> dict[str, Any]:
    found = {"sealed": one.sealed, "fields": one.fields, "id": one.write_id, "key": one.generation}
    return found | {"written": one.created_ms}


def shown(store: Store) -> dict[str, dict[str, Any]]:
    """Return the store's state in the model's representation."""
    out = {}
    for record in store.list(limit=1000):
        out[record.name] = {
            "version": record.version,
            "created": record.created_ms,
            "updated": record.updated_ms,
            "old": {old.version: content_of(old) for old in record.history},
            "grants": set(record.grants),
            "content": content_of(record.content()),
            "recipe": {name: getattr(record.attributes, name) for name in RECIPE},
            "rotation": record.rotation,
            "deleted": record.deleted,
            "gone": {old.version for old in record.history if old.mark == "deleted"},
            "window": (record.attributes.not_before_ms, record.attributes.expires_ms),
            "index": record.index,
            "canary": None if record.canary is None else {one.name: one.get(record.canary) for one in CANARY_COLUMNS},
        }
    return out
