"""One team's shop: a folder with the chart, a pipeline, a provider, and a namespace for each environment.

release.py       one environment's Helm release: its values, its keys, and what its processes saw
environment.py   a namespace with any web application: its pods, its requests and its measured runs
pipeline.py      runs shell commands as the CI service account
provider.py      accepts or rejects keys
traffic.py       sends requests, and counts the failures
sharing.py       lets the tests share two CPUs and one store
chart/, shop.c   the application
"""

from __future__ import annotations

import contextlib
import hashlib
import secrets
import shutil
import tempfile
from pathlib import Path
from typing import Final

import yaml

from ...lab import images
from ...lab.lab import Lab
from ..applications.starts import Starts
from ..healing.store import Store
from . import provider, sharing
from .environment import Environment
from .pipeline import Pipeline
from .release import Release, Source

HERE: Final = Path(__file__).parent
CODE: Final = (HERE / "shop.c").read_text()
IMAGE: Final = f"localhost/raftsafe-lab/shop:{hashlib.sha256(CODE.encode()).hexdigest()[:12]}"


def load_image(lab: Lab) -> None:
    if not lab.has_image(IMAGE):
        with tempfile.TemporaryDirectory(prefix="raftsafe-shop-") as folder:
            lab.load(images.static(Path(folder, "shop.tar"), IMAGE, "shop", CODE))


class Shop:
    """`closing` removes all that it creates. Two shops share only the lab and the store."""

    def __init__(self, store: Store, home: Path, closing: contextlib.ExitStack) -> None:
        self.store = store
        self.lab = store.lab
        self.name = f"shop-{secrets.token_hex(3)}"
        self.folder = home / "repository"
        """Where the pipeline runs. It has ./chart, and a file of values for each release."""
        self.environments: list[Environment] = []
        self._closing = closing
        self._starts = self.lab.folder / self.name
        closing.callback(shutil.rmtree, self._starts, ignore_errors=True)
        self.provider = closing.enter_context(provider.serving(self.lab))
        self._copy_chart()
        self.ci = Pipeline(self.lab, self.name, self.folder, home)
        self.ci.log_in()
        closing.callback(self.ci.close)

    def _copy_chart(self) -> None:
        """No value or template names a namespace, so `helm template` gives a base for Kustomize overlays."""
        shutil.copytree(HERE / "chart", self.folder / "chart")
        file = self.folder / "chart" / "values.yaml"
        values = yaml.safe_load(file.read_text())
        values["image"] = IMAGE
        values["provider"] = {"host": self.provider.host, "port": self.provider.port}
        values["starts"] = str(self._starts)
        file.write_text(yaml.safe_dump(values))

    def environment(self, name: str, secret_name: str) -> Environment:
        """Create an empty namespace for another application."""
        environment = Environment(self.store, self.ci, f"{self.name}-{name}", secret_name)
        self._create(environment)
        return environment

    def release(self, name: str) -> Release:
        """Create the empty namespace of `staging` or `production`, for a test that deploys in its own way."""
        namespace = f"{self.name}-{name}"
        starts = Starts(self._starts / namespace)
        starts.folder.mkdir(parents=True)
        file = self.folder / f"{name}.yaml"
        release = Release(self.store, self.ci, namespace, provider=self.provider, file=file, starts=starts)
        self._create(release)
        return release

    def _create(self, environment: Environment) -> None:
        self._closing.enter_context(environment.created())
        self.environments.append(environment)

    def install(self, name: str, source: Source = Source.PUT, verify: str = "", *, at_once: bool = False) -> Release:
        """Install `staging` or `production` with Helm and its first key, and start its requests.

        `at_once` skips the queue of installations, for a test that others wait for.
        """
        with contextlib.ExitStack() as turn:
            if not at_once:
                turn.enter_context(sharing.turn_to_install(self.lab))
            release = self.release(name)
            release.configure(source, verify)
            self.ci.must(release.upgrade())
        release.wait_until_all_have(release.first_key)
        release.send_requests()
        return release

    def kill_store_node(self, name: str) -> None:
        """Send SIGKILL, so that a leader cannot hand over. Call it within `sharing.disturbed_store`."""
        pod = self.store.pod(name)
        (node,) = (each for each in pod["status"]["containerStatuses"] if each["name"] == "node")
        container = node["containerID"].removeprefix("containerd://")
        machine = self.lab[pod["spec"]["nodeName"]]
        machine.inside.run("ctr", "-n", "k8s.io", "tasks", "kill", "--signal=KILL", container)
        self.ci.log(f"killed {name}")
