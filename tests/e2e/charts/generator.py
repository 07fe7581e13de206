"""Makes a random pod from a seed, with the Secrets and the ConfigMap that it refers to. The kubelet can run each one."""

import dataclasses
import json
import random
from typing import Any, Final

from . import manifests
from .manifests import Document, Fields, mount
from .report import CMD_ONLY, IMAGES, PLAIN, PROGRAM, Image

KEYS: Final = ("A", "B", "C", "P_A", "FROM_IMAGE", "value", "tls.crt", "a-b", ".hidden", "1st")
"""Few, so that keys and variables collide."""
PIECES: Final = (
    "word", " ", "\n", "\r\n", "\t", "'", '"', "\\", "`id`", "=", "%s", "{{ x }}", "café✓", "$", "$$", "$$$", "$(", ")",
    "$()", "${A}", "$A", "$(UNSET)",
)  # fmt: skip
"""Each starts with an ASCII character. After a `$`, the kubelet corrupts any other, and cannot start the container."""
MODES: Final = (0o400, 0o440, 0o444, 0o600, 0o640, 0o644, 0o500, 0o555, 0o755)
INIT_CONTAINERS: Final = 2
CONTAINERS: Final = 4
VOLUMES: Final = 5


@dataclasses.dataclass(frozen=True)
class Case:
    seed: int
    restricted: bool
    """Whether its namespace enforces that Pod Security Standard."""
    replaced: dict[str, Fields]
    """The Secrets that one run gets from the store."""
    others: list[Document]
    """A Secret and a ConfigMap that exist in both runs."""
    annotations: dict[str, str]
    spec: Document

    @property
    def name(self) -> str:
        return f"seed-{self.seed}"

    @property
    def reports(self) -> list[str]:
        """The names of the reports that its processes write."""
        names = []
        for container in (*self.spec["initContainers"], *self.spec["containers"]):
            names.append(f"{container['name']}.main")
            names += [f"{container['name']}.probe" for field in container if field.endswith("Probe")]
            names += [f"{container['name']}.hook" for field in container if field == "lifecycle"]
        return names


class Generator:
    def __init__(self, seed: int) -> None:
        self._seed, self._random = seed, random.Random(seed)
        self._restricted = seed % 3 == 0
        self._db, self._tls, self._single, self._binary, self._kept, self._absent, self._config = (
            f"{name}-{seed}" for name in ("db", "app.tls", "single", "binary", "kept", "absent", "config")
        )
        self._secrets = {name: self._fields() for name in (self._db, self._tls, self._kept)}
        self._secrets[self._single] = {"value": self._text().encode()}
        self._secrets[self._binary] = self._fields() | {"keystore": b"\0\xff" + self._random.randbytes(3000)}
        self._config_data = {key: value.decode() for key, value in self._fields().items()}
        self._volumes: list[Document] = []
        self._sub_paths: dict[str, list[str]] = {}
        """By the name of a volume with secrets: the files and directories that it is certain to have."""
        self._entrypoints: dict[str, Image] = {}
        """By the name of a container without a command."""

    def case(self) -> Case:
        for number in range(VOLUMES):
            self._add_secret_volume(f"secret-{number}")
        self._volumes.append({"name": "config", "configMap": {"name": self._config}})
        images = self._random.choice([IMAGES, IMAGES, [self._random.choice(IMAGES)]])
        init = [self._container(f"init-{n}", images, self._chance(0.7), "Always") for n in range(INIT_CONTAINERS)]
        main = [self._container(f"main-{n}", images, False, "") for n in range(CONTAINERS)]
        spec = manifests.pod_spec(main, self._volumes, initContainers=init, securityContext=self._pod_security())
        replaced = {name: fields for name, fields in self._secrets.items() if name != self._kept}
        others = [
            manifests.secret(self._kept, self._secrets[self._kept]),
            manifests.named("ConfigMap", self._config, data=self._config_data),
        ]
        settings = self._some(mode=self._random.choice(["native", "init", "classic"])) | self._entrypoint_setting()
        annotations = manifests.replacing(*replaced, self._absent, "not-in-this-pod", **settings)
        return Case(self._seed, self._restricted, replaced, others, annotations, spec)

    # -- values --------------------------------------------------------------------------------------------------------

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    def _some(self, **fields: Any) -> Document:
        return {name: value for name, value in fields.items() if self._chance(0.5)}

    def _text(self) -> str:
        """Return text that a shell, a template or the kubelet's expansion would change. It can be empty."""

        def piece() -> str:
            reference = f"$({self._random.choice(KEYS)})"
            return self._random.choice([reference, reference, f"${reference}", *self._random.sample(PIECES, 3)])

        return "".join(piece() for _ in range(self._random.choice([0, 1, 1, 2, 3, 4, 6])))

    def _texts(self) -> list[str]:
        return [self._text() for _ in range(self._random.randint(1, 3))]

    def _fields(self) -> dict[str, bytes]:
        keys = self._random.sample(KEYS, self._random.randint(2, 6))
        return {
            key: (self._text() + self._random.choice(["", f"#{self._random.randrange(1000)}"])).encode() for key in keys
        }

    # -- variables -----------------------------------------------------------------------------------------------------

    def _variable(self) -> Document:
        name = self._random.choice(KEYS)
        secret = self._random.choice(list(self._secrets))
        key = self._random.choice([key for key in self._secrets[secret] if key in KEYS])
        config_key = {"name": self._config, "key": self._random.choice(list(self._config_data))}
        choices = [
            (5, manifests.from_key(name, secret, key, **self._some(optional=self._chance(0.5)))),
            (1, manifests.from_key(name, secret, "absent", optional=True)),
            (1, manifests.from_key(name, self._absent, key, optional=True)),
            (5, {"name": name, "value": self._text()}),
            (1, {"name": name, "valueFrom": {"configMapKeyRef": config_key}}),
            (1, {"name": name, "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}),
        ]
        weights, variables = zip(*choices, strict=True)
        return self._random.choices(variables, weights)[0]

    def _variable_source(self) -> Document:
        """The kubelet cannot pass binary values as variables."""
        secret = self._random.choice([self._db, self._tls, self._single, self._kept])
        present = {"secretRef": {"name": secret, **self._some(optional=self._chance(0.5))}}
        absent = {"secretRef": {"name": self._absent, "optional": True}}
        source = self._random.choice([present, present, present, absent, {"configMapRef": {"name": self._config}}])
        return source | ({"prefix": "P_"} if self._chance(0.3) else {})

    # -- volumes -------------------------------------------------------------------------------------------------------

    def _add_secret_volume(self, name: str) -> None:
        mode = self._some(defaultMode=self._random.choice(MODES))
        if self._chance(0.6):
            source, paths = self._secret_source(self._random.choice([*self._secrets, self._absent]), "")
            self._volumes.append(manifests.secret_volume(name, source.pop("name"), **source, **mode))
        else:
            names = self._random.sample([self._db, self._tls, self._single, self._binary, self._absent], 3)
            parts = [self._secret_source(secret, str(number)) for number, secret in enumerate(names)]
            paths = [path for _, part in parts for path in part]
            sources = [{"secret": source} for source, _ in parts]
            self._volumes.append({"name": name, "projected": {"sources": sources, **mode}})
        self._sub_paths[name] = paths

    def _secret_source(self, secret: str, suffix: str) -> tuple[Document, list[str]]:
        """Return a reference to the Secret, and the paths that it yields. `suffix` keeps those of items apart."""
        keys = list(self._secrets.get(secret, ()))
        source: Document = {"name": secret} | ({"optional": True} if not keys or self._chance(0.3) else {})
        if self._chance(0.5):
            return source, keys
        paths = self._random.sample([f"file{suffix}", f"conf/a{suffix}", f"conf/deep/b{suffix}.pem"], 2)
        items = [{"key": self._random.choice(keys or KEYS), "path": path} for path in paths]
        if source.get("optional"):
            items.append({"key": "absent", "path": f"absent{suffix}"})
        source["items"] = [item | self._some(mode=self._random.choice(MODES)) for item in items]
        return source, [*paths, "conf"] if keys else []

    def _mounts(self, container: str) -> list[Document]:
        return [each for number in range(self._random.randint(0, 3)) for each in self._mount(f"{container}-{number}")]

    def _mount(self, unique: str) -> list[Document]:
        """Return one mount, or one inside another."""
        path, (volume, other) = f"/mnt/{unique}", self._random.sample(list(self._sub_paths), 2)
        whole = mount(volume, path + self._random.choice(["", "/"]), **self._some(readOnly=True))
        kind = self._random.choice(["whole", "whole", "subPath", "subPath", "inside", "around", "absent subPath"])
        if kind == "subPath" and self._sub_paths[volume]:
            field = self._random.choice(["subPath", "subPath", "subPathExpr"])
            part = mount(volume, f"{path}/part", **{field: self._random.choice(self._sub_paths[volume])})
            return [part, self._empty_dir(unique, path)] if self._chance(0.3) else [part]
        if kind == "inside":
            return [self._empty_dir(unique, path), mount(volume, f"{path}/inner")]
        # For the next two, the kubelet creates a directory in the volume, at a time that other mounts could notice.
        if kind == "around":
            self._volumes.append(manifests.secret_volume(unique, self._db))
            return [mount(unique, path), mount(self._random.choice([other, "config"]), f"{path}/inner")]
        if kind == "absent subPath":
            secret = self._random.choice([self._db, self._absent])
            self._volumes.append(manifests.secret_volume(unique, secret, optional=True))
            return [mount(unique, path, subPath="absent")]
        return [whole]

    def _empty_dir(self, name: str, path: str) -> Document:
        self._volumes.append({"name": name, "emptyDir": {}})
        return mount(name, path)

    # -- containers ----------------------------------------------------------------------------------------------------

    def _container(self, name: str, images: Any, exits: bool, restart_policy: str) -> Document:
        env = [self._variable() for _ in range(self._random.randint(0, 7))]
        container = manifests.container(name, "once" if exits else "", env, self._mounts(name))
        container["envFrom"] = [self._variable_source() for _ in range(self._random.choice([0, 0, 1, 2, 4]))]
        container["securityContext"] = self._container_security()
        self._set_command(container, self._random.choice(images))
        if exits:
            return container
        if restart_policy:
            container["restartPolicy"] = restart_policy
        if self._chance(0.5):
            kind = self._random.choice(["startupProbe", "readinessProbe", "livenessProbe"])
            container[kind] = manifests.probe(*self._texts(), period_seconds=5)
        if self._chance(0.4):
            container["lifecycle"] = {"postStart": manifests.exec_action("hook", *self._texts())}
        return container

    def _set_command(self, container: Document, image: Image) -> None:
        container |= {"image": image.name} | self._some(args=self._texts())
        if self._chance(0.5):
            container["command"] = [self._random.choice([PROGRAM, "server"]), *self._texts()[1:]]
            return
        del container["command"]
        self._entrypoints[container["name"]] = image
        if image == CMD_ONLY and "args" in container:
            container["args"].insert(0, PROGRAM)

    def _entrypoint_setting(self) -> dict[str, str]:
        def command(image: Image) -> str:
            inspected = f"{json.dumps(image.entrypoint)} {json.dumps(image.cmd)}"
            return self._random.choice([inspected, PROGRAM, json.dumps([PROGRAM])]) if image == PLAIN else inspected

        images = list(self._entrypoints.values())
        if not images:
            return {}
        if all(image == images[0] for image in images):
            return {"entrypoint": command(images[0])}
        entries = [f"{name}={command(image)}" for name, image in self._entrypoints.items()]
        return {"entrypoint": "; ".join([*entries, "not-in-this-pod=/bin/false"])}

    def _pod_security(self) -> Document:
        context = self._some(runAsUser=self._random.choice([1000, 65532]), runAsGroup=3000, fsGroup=2000)
        if "runAsGroup" in context:
            context.setdefault("runAsUser", 0)  # containerd cannot start a sandbox with only a group
        if self._restricted:
            context["runAsUser"] = context.get("runAsUser") or 1000
            return {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}} | context
        return context

    def _container_security(self) -> Document:
        users = [1001] if self._restricted else [0, 1001]
        context = self._some(runAsUser=self._random.choice(users), runAsGroup=self._random.choice([0, 3001]))
        hardened = {"capabilities": {"drop": ["ALL"]}, "allowPrivilegeEscalation": False}
        if self._seed % 2:
            hardened["capabilities"] = {"drop": ["ALL"], "add": ["NET_BIND_SERVICE"]}
        context |= hardened if self._restricted or self._chance(0.3) else {}
        return context | self._some(readOnlyRootFilesystem=True)
