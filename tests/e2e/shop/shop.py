"""One team's shop: a folder with the chart, a pipeline, a provider, and a namespace for each environment.

release.py       one environment's Helm release: its values, its keys, and what its processes saw
environment.py   its namespace: its pods, its requests and its measured runs
recipe.py        the SafeSecret and the Helm command of docs/git.md
pipeline.py      runs shell commands as the CI service account
provider.py      accepts or rejects keys, sometimes slowly, and records its calls
traffic.py       sends requests, and counts the failures
sharing.py       lets the tests share one store
outcomes.py      what is expected after a wrong and after a right key
servers.py       the images, and the web servers in nextjs/ and rails/
chart/, shop.c   the application, which has another web server in chart/files/shop.py
"""

import contextlib
import secrets
import shutil
from pathlib import Path

import yaml

from ..applications.starts import Starts
from ..healing.store import Store
from . import provider
from .environment import Environment
from .pipeline import Pipeline
from .release import Release
from .servers import HERE, SHOP_IMAGE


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
        values["image"] = SHOP_IMAGE
        values["provider"] = {"host": self.provider.host, "port": self.provider.port}
        values["starts"] = str(self._starts)
        file.write_text(yaml.safe_dump(values))

    def release(self, name: str = "staging") -> Release:
        """Create the empty namespace of a release. Change its values, and then install it."""
        namespace = f"{self.name}-{name}"
        starts = Starts(self._starts / namespace)
        starts.folder.mkdir(parents=True)
        file = self.folder / f"{name}.yaml"
        release = Release(self.store, self.ci, namespace, provider=self.provider, file=file, starts=starts)
        self._closing.enter_context(release.created())
        self.environments.append(release)
        return release

    def kill_store_node(self, name: str) -> None:
        """Send SIGKILL, so that a leader cannot hand over. Call it within `sharing.disturbed_store`."""
        pod = self.store.pod(name)
        (node,) = (each for each in pod["status"]["containerStatuses"] if each["name"] == "node")
        container = node["containerID"].removeprefix("containerd://")
        machine = self.lab[pod["spec"]["nodeName"]]
        machine.inside.run("ctr", "-n", "k8s.io", "tasks", "kill", "--signal=KILL", container)
        self.ci.log(f"killed {name}")
