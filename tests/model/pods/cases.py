"""Pods with random combinations of annotations. A Case holds the user's intent, and `pod()` turns it into a manifest."""

import json
import random
from dataclasses import dataclass
from typing import NamedTuple

V = "vault.hashicorp.com/"
GRANTED = {
    "shop/db": {"password": "pa$$word", "user": "app"},
    "shop/mail": {"value": "token"},
    "shop/odbc": {"pwd": "blue", "uid": "sa"},
    "other/api": {"value": "key"},
}
TEMPLATE = "file {{ secret('db', 'user') }} $$"
"""The key `site.j2` of every ConfigMap, and that file on every persistent volume."""


class Rule(NamedTuple):
    """A rendered file. `reads`: the secrets that its template needs; `gives`: its text, None if it never renders."""

    path: str
    format: str
    secrets: tuple[str, ...] = ()
    template: str = ""
    reads: tuple[str, ...] = ()
    gives: str | None = ""


class Mount(NamedTuple):
    """How the container `web` has the file at `path`. `mount` None: in its image, or in no container. `works`: it is there when the
    sidecar needs it."""

    path: str
    mount: dict | None
    volume: dict | None = None
    works: bool = True


def _template(text, gives, reads=("shop/db",), secrets=()):
    return Rule("out.txt", "template", secrets, text, reads, gives)


FILE = Rule("site.conf", "template", gives="file app $$")
RULES = [
    Rule("app.env", "env", ("db",)),
    Rule("odbc.env", "env", ("odbc",)),
    Rule("conf/app.json", "json", ("mail", "other/api")),
    Rule("db.json", "json", ("db",)),
    Rule("db", "json", ("db",)),
    Rule("mail.txt", "json", ("odbc",)),
    Rule("all.json", "json"),
    FILE,
    FILE,
    FILE,
]
TEMPLATES = [
    _template("{{ secret('db', 'password')|replace('$', '$$') }}", "pa$$$$word"),
    _template("$(SAFE_NODES) $$(SAFE_TARGET) $(NONE) $ $$$ {{ secret('mail') }}$", "$(SAFE_NODES) $$(SAFE_TARGET) $(NONE) $ $$$ token$", ("shop/mail",)),
    _template("{{ secrets['other/api'].value }} {{ true|json }}", "key true", ("other/api",)),
    _template("{{ secret('db', 'user') }}", "app", secrets=("db",)),
    _template("{% if false %}{{ secret('gone')|none }}{{ missing }}{% endif %}ok", "ok", ()),
    _template("{% set a = 'x' %}{{ a }}{{ b|default('y') }}{% for c in [] %}{{ d }}{% endfor %}", "xy", ()),
    _template("{{ secret('mail') }}", None, secrets=("db",)),
    _template("{{ .Data.password }}", None),
    _template("{{ password }}", None),
    _template("{{ secret('mail')|b64enc }}", None),
    _template("x" * (128 << 10), None),
]  # fmt: skip
MAP = {"configMap": {"name": "templates"}}
EMPTY = {"emptyDir": {}}
TEMPLATE_MOUNTS = [
    Mount("/etc/templates/site.j2", {"mountPath": "/etc/templates"}, MAP),
    Mount("/etc/templates//site.j2", {"mountPath": "/etc/templates/"}, {"projected": {"sources": [MAP]}}),
    Mount("/etc/app.j2", {"mountPath": "/etc/app.j2", "subPath": "site.j2"}, MAP),
    Mount("/etc/site.j2", {"mountPath": "/etc"}, MAP),
    Mount("/usr/lib/site.j2", {"mountPath": "/usr/lib"}, MAP),
    Mount("/t$$/site.j2", {"mountPath": "/t$$"}, MAP),
    Mount("/t/a/b.j2", {"mountPath": "/t"}, {"configMap": {"name": "t", "items": [{"key": "site.j2", "path": "a/b.j2"}]}}),
    Mount("/data/site.j2", {"mountPath": "/data", "subPathExpr": "$(FOLDER)"}, {"persistentVolumeClaim": {"claimName": "c"}}),
    Mount("/t/site.j2", {"mountPath": "/t"}, {"configMap": {"name": "t", "items": [{"key": "site.j2", "path": "b.j2"}]}}, False),
    Mount("/t/a/site.j2", {"mountPath": "/t"}, MAP, False),
    Mount("/t/site.j2", {"mountPath": "/t"}, {"configMap": {"name": "t", "defaultMode": 0o400}}, False),
    Mount("/t/site.j2", {"mountPath": "/t"}, EMPTY, False),
    Mount("/templates/site.j2", {"mountPath": "/temp"}, MAP, False),
    Mount("/app/site.j2", None, works=False),
    Mount("configmap/templates:site.j2", None),
    Mount("configMap/a.b:site.j2", None),
    Mount("configmap/templates/site.j2", None, works=False),
]  # fmt: skip
PID_MOUNTS = [
    Mount("/run/shared/app.pid", {"mountPath": "/run/shared"}, EMPTY),
    Mount("/run/app.pid", {"mountPath": "/run"}, EMPTY),
    Mount("/run/app.pid", {"mountPath": "/var/run"}, EMPTY),
    Mount("/tmp/$(SAFE_NODES).pid", {"mountPath": "/tmp", "subPath": "tmp"}, EMPTY),
    Mount("/pids/app.pid", {"mountPath": "/pids", "subPathExpr": "$(FOLDER)"}, EMPTY),
    Mount("/app/app.pid", None, works=False),
]
SELECTIONS = [
    {"": ("db:*", "odbc:*")},
    {"web": ("db:password as DATABASE_PASSWORD", "other/api as api.key", "odbc")},
    {"web": ("db:user", "mail as USER"), "side": ("odbc:uid as user", "db:*")},
]
VAULT_FILES = [("db", "shop/db"), ("db.json", "shop/db"), ("mail.txt", "shop/mail"), ("conf", "other/api"), ("API", "other/api")]  # fmt: skip


@dataclass
class Case:
    mode: str
    job: bool
    secrets: tuple[str, ...]
    rules: list[Rule]
    template: Mount
    env: dict[str, tuple[str, ...]]
    argument: str
    side_command: bool
    notify: str
    pid: Mount | None
    shared: bool
    verify: str
    group: str
    inject: str
    files: dict[str, str]
    once: str
    default: str
    only_web: bool
    mesh: bool
    bypass: str

    def annotations(self):
        ours = {
            "inject": "true",
            "mode": self.mode,
            "secrets": ", ".join(self.secrets),
            "render": self._render(),
            "env": "; ".join(f"{name}{'=' * bool(name)}{','.join(each)}" for name, each in self.env.items()),
            "notify": self.notify,
            "verify": self.verify,
            "file-group": self.group,
            "bypass-mesh": self.bypass,
        }
        theirs = {
            "agent-inject": self.inject,
            "agent-pre-populate-only": self.once,
            "agent-inject-default-template": self.default,
            "agent-inject-containers": "web" * self.only_web,
            **{f"agent-inject-secret-{path}": f"secret/data/{name}" for path, name in self.files.items()},
        }
        found = {f"raftsafe.io/{key}": text for key, text in ours.items()} | {V + k: v for k, v in theirs.items()}
        return {key: text for key, text in found.items() if text}

    def _render(self):
        if not any(rule.template for rule in self.rules):
            sources = (self.template.path if rule is FILE else ",".join(rule.secrets) for rule in self.rules)
            return "\n".join(
                f"{rule.path}={rule.format}:{each}" for rule, each in zip(self.rules, sources, strict=True)
            )
        bodies = [
            {"path": rule.path, "format": rule.format, "secrets": rule.secrets, "template": rule.template}
            | ({"template_file": self.template.path} if rule is FILE else {})
            for rule in self.rules
        ]
        return json.dumps(bodies)

    def pod(self):
        own = {"templates": self.template if FILE in self.rules else None, "pids": self.pid}
        own = {name: each for name, each in own.items() if each and each.mount}
        web = {
            "name": "web",
            "command": ["/web", "$$(OWN)", "$(OWN)"],
            "args": [self.argument],
            "env": [
                {"name": "OWN", "value": "own"},
                {"name": "SAFE_TARGET", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
                {"name": "FOLDER", "value": "of-$(SAFE_TARGET)"},
            ],
            "volumeMounts": [{"name": name, **each.mount} for name, each in own.items()],
        }
        spec = {
            "containers": [web, {"name": "side", **({"command": ["/side"]} if self.side_command else {})}],
            "volumes": [{"name": name, **each.volume} for name, each in own.items()],
            "restartPolicy": "Never" if self.job else "Always",
            "shareProcessNamespace": self.shared,
            "securityContext": {"supplementalGroups": [7]},
        }
        spec["containers"] += [{"name": "istio-proxy"}] * self.mesh
        owner = {"kind": "Job" if self.job else "ReplicaSet", "name": "web", "controller": True}
        metadata = {"name": "web-0", "annotations": self.annotations(), "ownerReferences": [owner]}
        return {"metadata": metadata, "spec": spec}


def case(seed):
    dice = random.Random(seed)

    def maybe(chance, choices, otherwise=""):
        return dice.choice(choices) if dice.random() < chance else otherwise

    rules = dice.sample(RULES, dice.choice([0, 0, 0, 1, 1, 2, 3])) + maybe(0.25, [[each] for each in TEMPLATES], [])
    pid = maybe(0.25, PID_MOUNTS, None)
    notifications = ["restart", "signal HUP web", "http POST http://127.0.0.1:1/r?a=$$&b=$(SAFE_NODES)"]
    inject = maybe(0.6, ["true", "true", "true", "True", "1", "false"])
    files = dict(dice.sample(VAULT_FILES, dice.randrange(4))) if inject else {}
    if inject in ("True", "1") and dice.random() < 0.3:  # left over from Vault, and unknown here
        files["old"] = "database/creds/team/app"
    return Case(
        mode=maybe(0.4, ["native", "init", "classic"]),
        job=dice.random() < 0.1,
        secrets=maybe(0.5, [("db",), ("mail",), ("db", "other/api"), ("shop/db", "mail", "odbc", "other/api")], ()),
        rules=list({rule.path: rule for rule in rules}.values()),
        template=dice.choice(TEMPLATE_MOUNTS),
        env=maybe(
            0.3, [{"": ("db",)}, {"web": ("odbc",)}, {"web": ("db", "mail")}, {"side": ("mail",)}, *SELECTIONS], {}
        ),
        argument=maybe(0.4, ["--password=$(PASSWORD)", "$(date)"], "-v"),
        side_command=dice.random() < 0.85,
        notify=f"signal HUP {pid.path} debounce=2" if pid else maybe(0.3, notifications),
        pid=pid,
        shared=dice.random() < 0.8,
        verify=maybe(0.2, ["http GET http://127.0.0.1:1/$(SAFE_TARGET)/$$ within=9"]),
        group=maybe(0.06, ["7", "8"]),
        inject=inject,
        files=files,
        once=maybe(0.25, ["true", "True", "false"]) if inject else "",
        default=maybe(0.2, ["json", "map"]) if inject else "",
        only_web=bool(inject) and dice.random() < 0.15,
        mesh=dice.random() < 0.2,
        bypass=maybe(0.3, ["true", "false"]),
    )
