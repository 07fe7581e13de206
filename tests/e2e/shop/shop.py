"""One team's shop: a folder with the chart, a pipeline, a provider, and a namespace for each environment.

release.py       one environment's Helm release: its values, its keys, and what its processes saw
environment.py   a namespace with any web application: its pods, its requests and its measured runs
pipeline.py      runs shell commands as the CI service account
provider.py      accepts or rejects keys, sometimes slowly, and records its calls
traffic.py       sends requests, and counts the failures
sharing.py       lets the tests share two CPUs and one store
outcomes.py      what is expected after a wrong and after a right key
servers.py       the images, and the web servers in nextjs/ and rails/
chart/, jobs.c   the application, whose web server is chart/files/shop.py
"""

import contextlib
import secrets
import shutil
from pathlib import Path
from typing import Any

import yaml

from ..applications.load import REQUEST_PAUSE_SECONDS
from ..applications.starts import Starts
from ..healing.store import Store
from . import provider, sharing
from .environment import Environment, until
from .pipeline import Pipeline
from .release import Release, Source
from .servers import HERE, JOBS_IMAGE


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
        values["image"] = JOBS_IMAGE
        values["provider"] = {"host": self.provider.host, "port": self.provider.port}
        values["starts"] = str(self._starts)
        file.write_text(yaml.safe_dump(values))

    def environment(self, name: str, secret_name: str) -> Environment:
        """Create an empty namespace for another application."""
        environment = Environment(self.store, self.ci, f"{self.name}-{name}", secret_name)
        self._create(environment)
        return environment

    def release(self, name: str) -> Release:
        """Create the empty namespace of a release, for a test that deploys in its own way."""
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

    def install(
        self,
        name: str,
        source: Source = Source.PUT,
        verify: str = "",
        *,
        web: dict[str, Any] | None = None,
        at_once: bool = False,
    ) -> Release:
        """Create and deploy `staging` or `production`. `web` has values for the chart's web server."""
        release = self.release(name)
        release.values["web"] |= web or {}
        self.deploy(release, source, verify, at_once=at_once)
        return release

    def deploy(
        self,
        release: Release,
        source: Source = Source.PUT,
        verify: str = "",
        *,
        at_once: bool = False,
        pause_seconds: float = REQUEST_PAUSE_SECONDS,
    ) -> None:
        """Install a release with Helm and its first key, and start its requests.

        `at_once` skips the queue of installations, for a test that others wait for.
        """
        with contextlib.ExitStack() as turn:
            if not at_once:
                turn.enter_context(sharing.turn_to_install(self.lab))
            release.configure(source, verify)
            helm = self.ci.start(release.upgrade())
            # The warm-up takes no CPU time, so the next installation can begin.
            until(lambda: helm.done() or release.have_all_started(release.first_key), "all pods start")
        assert helm.result().code == 0, helm.result().stderr
        release.wait_until_all_have(release.first_key)
        release.send_requests(pause_seconds=pause_seconds)

    def kill_store_node(self, name: str) -> None:
        """Send SIGKILL, so that a leader cannot hand over. Call it within `sharing.disturbed_store`."""
        pod = self.store.pod(name)
        (node,) = (each for each in pod["status"]["containerStatuses"] if each["name"] == "node")
        container = node["containerID"].removeprefix("containerd://")
        machine = self.lab[pod["spec"]["nodeName"]]
        machine.inside.run("ctr", "-n", "k8s.io", "tasks", "kill", "--signal=KILL", container)
        self.ci.log(f"killed {name}")
