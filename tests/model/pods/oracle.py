"""What docs/reference/pods.md and docs/reference/settings.md promise for a Case. It shares no code with the product."""

import json
import shlex

from .cases import FILE, GRANTED

OURS, VAULTS = "/run/secrets/raftsafe", "/vault/secrets"


def full(item):
    """Return the full name of the secret that a name, or an item of `env`, refers to."""
    name = item.split()[0].partition(":")[0]
    return name if "/" in name else f"shop/{name}"


def own_files(name):
    """Return the files that the manual's table of files specifies."""
    place = name.removeprefix("shop/") if name.startswith("shop/") else f"@{name}"
    return {place if field == "value" else f"{place}/{field}": text for field, text in GRANTED[name].items()}


def data(names, short):
    """The keys of a rendered file, nested."""
    out = {}
    for name in names:
        namespace, base = name.split("/")
        value = GRANTED[name].get("value", GRANTED[name])
        if short:
            return value if isinstance(value, dict) else {base: value}
        (out if namespace == "shop" else out.setdefault(namespace, {}))[base] = value
    return out


def variables(tree, prefix=""):
    found = {}
    for key, value in tree.items():
        found |= variables(value, f"{prefix}{key}_") if isinstance(value, dict) else {f"{prefix}{key}".upper(): value}
    return found


def parsed(kind, text):
    if kind == "json":
        return json.loads(text)
    return dict(each.split("=", 1) for each in shlex.split(text)) if kind == "env" else text


def meet(one, other):
    return f"{one}/".startswith(f"{other}/") or f"{other}/".startswith(f"{one}/")


class Oracle:
    def __init__(self, case, always_json=False):
        self.case, self.always_json = case, always_json
        self.loose = case.inject in ("True", "1")
        self.vault = case.inject == "true" or self.loose
        self.files = case.files if self.vault else {}
        self.mode = case.mode or ("init" if (case.inject, case.once) == ("true", "true") else "native")

    def places(self, container):
        """Return the paths at which it has files."""
        named = container == "web" or not self.case.only_web
        if not self.vault:
            return [OURS]
        return [VAULTS] * named

    def causes(self):
        """Return the reasons why the pod could not start, or would lack something. A denial must contain one of them."""
        case, stays = self.case, self.mode != "init"
        web_items = case.env.get("web") or case.env.get("", ())
        has_wildcard = any(each.endswith("*") or not {":", " "} & set(each) for each in web_items)
        side_reads = "" in case.env or "side" in case.env
        found = {
            "raftsafe.io/mode": self.mode == "classic" and case.job,
            "raftsafe.io/notify": case.notify and not stays,
            "raftsafe.io/verify": case.verify and not stays,
            "shareProcessNamespace": stays and case.notify.startswith("signal") and not case.shared,
            "so no signal is sent": stays and case.pid and not case.pid.works,
            "$(PASSWORD)": "$(PASSWORD)" in case.argument and has_wildcard,
            "is ambiguous": self.vault and case.once in ("true", "True") and stays and not case.mode,
            "writes only JSON": self.vault and self.always_json and case.default == "map",
            "cannot be written": self.vault_files()[1],
            "raftsafe.io/file-group": case.group == "8",
            "container side has no `command`": side_reads and self.places("side") and not case.side_command,
            "no container side": "side" in case.env and not self.places("side"),
            case.template.path: FILE in case.rules and not case.template.works,
            "raftsafe.io/render": any(rule.gives is None for rule in case.rules),
            "is not a valid secret name": "database/creds/team/app" in self.files.values(),
        }
        return [words for words, holds in found.items() if holds]

    def listed(self):
        """Return the secrets that the pod is limited to, ignoring its rendered files. Empty means no limit."""
        case = self.case
        names = {*map(full, case.secrets)} or set(self.files.values())
        return names and names | {full(name) for each in case.env.values() for name in each}

    def secrets(self):
        case = self.case
        names = self.listed() | {full(name) for each in case.env.values() for name in each}
        for rule in case.rules:
            names |= {*map(full, rule.secrets), *rule.reads}
        if not case.rules:
            names |= set(self.files.values())
        is_limited = names or any("'gone'" in rule.template for rule in case.rules)
        return sorted(names if is_limited else GRANTED)

    def waits(self):
        """Admission cannot read a template file, so it does not know that this one needs shop/db."""
        return FILE in self.case.rules and "shop/db" not in self.secrets()

    def vault_files(self):
        """(path -> (format, content) of those that are written, paths that cannot be written)."""
        case, written, refused = self.case, {}, []
        # What the pod has without Vault's files.
        kept = {*map(full, case.secrets)} or set(self.files.values())
        kept |= {full(name) for each in case.env.values() for name in each}
        for path, name in [*self.files.items(), *((path.lower(), name) for path, name in self.files.items())]:
            other = next((rule for rule in case.rules if meet(rule.path, path)), None)
            if other and other.path == path and name in map(full, other.secrets):
                continue
            unlisted = case.rules and self.listed() and name not in self.listed()
            if other or unlisted or (case.rules and f"shop/{path}" in kept):
                refused.append(path)
            elif name not in GRANTED:
                continue
            elif self.always_json or (case.default or ("json" if path.endswith(".json") else "map")) == "json":
                written[path] = "json", data([name], True)
            else:
                written[path] = "text", "".join(f"{field}: {text}\n" for field, text in GRANTED[name].items())
        return written, refused

    def folder(self):
        """Return (format, content) for the path of each expected file."""
        found = {}
        for rule in self.case.rules:
            tree = data([*map(full, rule.secrets)] or self.secrets(), len(rule.secrets) == 1)
            found[rule.path] = rule.format, {"json": tree, "env": variables(tree)}.get(rule.format, rule.gives)
        own = {path: ("text", text) for name in self.secrets() for path, text in own_files(name).items()}
        theirs = self.vault_files()[0]
        for layer in (theirs, own):  # the first has precedence
            found |= {path: each for path, each in layer.items() if not any(meet(path, other) for other in found)}
        return found

    def variables(self, container):
        items, found = self.case.env.get(container) or self.case.env.get("", ()), {}
        for item in (each for each in items if each.endswith(":*")):
            found |= GRANTED[full(item)]
        whole = [full(each) for each in items if ":" not in each and " " not in each]
        found |= variables(data(whole, len(whole) == 1))
        for words in (each.split() for each in items if " " in each or (":" in each and "*" not in each)):
            field = words[0].partition(":")[2] or "value"
            found[words[2] if words[1:] else field] = GRANTED[full(words[0])][field]
        return found if self.places(container) else {}

    def warnings(self):
        """Return the texts that must each appear in a warning."""
        case = self.case
        is_overridden = (case.inject, case.once) == ("true", "true") and self.mode != "init"
        return ["agent-pre-populate-only is ignored"] * is_overridden
