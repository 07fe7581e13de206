"""Runs the Helm commands of docs/moving.md with Helm 3 and 4, and compares what the application sees after each step."""

import contextlib
import json
import os
import re
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final, NamedTuple

from ...lab import host
from ...lab.host import LabError
from ..applications.load import get, repeating, say
from ..applications.pods import is_ready
from .guide_chart import BACKUP_HOOK, Chart
from .manifests import Document
from .namespace import Namespace, require
from .report import PLAIN, Report
from .scenarios import PORT, service_address

PAGE: Final = host.ROOT / "docs" / "moving.md"
NEW_PASSWORD: Final = 'it\'s $(the) "second"'
IGNORED: Final = "AsLongAsTheRandomOne"
OF_WORKLOADS: Final = re.compile(r"^(FAIL|warn) +(admission|secrets|references|writers|readers): ", re.MULTILINE)
NOT_NEEDED: Final = re.compile(r"^ok +references: no workload needs the replaced Secrets:\s+\S+/db\b", re.MULTILINE)
CHARTS: Final = (
    Chart("RollingUpdate"),
    Chart("Recreate", looks_up=True, helm=4),
    Chart("StatefulSet", looks_up=True, demands_secret=True),
    Chart("Recreate", takes_existing=False),
    Chart("Recreate", takes_existing=False, helm=4),
    Chart("Recreate", keeps_writing=True, helm=4),
)
CRANE: Final = f"#!/bin/sh\necho '{json.dumps({'config': {'Entrypoint': PLAIN.entrypoint}})}'\n"
"""The lab has no registry, so this stands in for the program that reads the image."""


class Blocks(NamedTuple):
    """The code blocks of the section on Helm, in their order."""

    prepare: str
    upgrade: str
    verify: str
    delete: str
    change: str
    move_back: str

    @classmethod
    def read(cls, namespace: str) -> Blocks:
        section = PAGE.read_text().split("\n## Move a Helm release\n")[1].partition("\n## ")[0]
        blocks = re.findall(r"^```\w+\n(.*?)^```", section, re.MULTILINE | re.DOTALL)
        return cls(*(block.replace("shop", namespace) for block in blocks))


class Release:
    """One release, and what its application must see."""

    def __init__(self, namespace: Namespace, chart: Chart, folder: Path) -> None:
        self.namespace, self.chart, self.folder = namespace, chart, folder
        self.page = Blocks.read(namespace.name)
        self.address, self.version_and_color = "", b"1.0.0 red"
        self.first_password = self.password = b""
        self.pods = self.requests = 0
        self.values: dict[str, str] = {}

    def follow_guide(self) -> None:
        self.install()
        for step in (self.prepare, self.move, self.delete, self.change, self.upgrade, self.move_back):
            stays_up = self.chart.replicas > 1 or step in (self.prepare, self.delete)
            with repeating(self.request, 0.2) if stays_up else contextlib.nullcontext():
                step()
            say(f"{self.namespace.name}: {step.__name__} passed")
        say(f"guide: {self.chart}: none of {self.requests} requests failed")

    def install(self) -> None:
        """Install the chart with its own Secret."""
        self.chart.write(self.folder / "chart", "1.0.0")
        (self.folder / "crane").write_text(CRANE)
        (self.folder / "crane").chmod(0o755)
        self.set_values(color="red")
        self.shell(f"helm install web ./chart -n {self.namespace.name} -f values.yaml --wait")
        self.address = service_address(self.namespace)
        self.first_password = self.password = get(self.address, PORT).split()[0]
        self.require_one_rollout(injected=False)

    # The steps

    def prepare(self) -> None:
        self.namespace.put({"other": {"password": b"of another release"}})
        self.set_values(existingSecret="db")
        self.shell(self.page.prepare)
        require(not NOT_NEEDED.search(self.verify()), "the verification passes before the move")
        said = self.shell(self.page.prepare)  # only a repeated command is about deleting the Secret
        require(not OF_WORKLOADS.search(said), f"a correct move has a finding: {said}")
        require(f"next: {self.page.upgrade}" in said, f"the guide has another command: {said}")
        require("cannot be deleted yet" in said, f"the Secret may go before the move: {said}")

    def move(self) -> None:
        self.shell(self.page.upgrade)
        self.require_one_rollout(injected=True)
        require(self.has_secret(), "Helm has deleted the Secret before the move was verified")
        said, count = self.verify(), self.chart.replicas
        require(not OF_WORKLOADS.search(said), f"a correct move leaves a finding: {said}")
        require(NOT_NEEDED.search(said), f"the verification lacks its proof: {said}")
        require(f"{count} of {count} pod" in said, f"not all pods are counted: {said}")
        other = self.shell(f"safe rollout status {self.namespace.name}/other 2>&1")
        require("no pod uses this secret" in other, f"the pods get a secret that they do not reference: {other}")

    def verify(self) -> str:
        """Doctor's exit code is about the installation, which other scenarios share."""
        return self.shell(f"{self.page.verify.rstrip()} || [ $? = 1 ]")

    def delete(self) -> None:
        said = self.shell(self.page.prepare)
        if said.endswith(f"can be deleted now: {self.page.delete}"):
            self.shell(self.page.delete)
        must_stay = self.chart.demands_secret or self.chart.keeps_writing or not self.chart.takes_existing
        require(self.has_secret() == must_stay, f"the Secret must {'stay' if must_stay else 'go'}: {said}")
        self.require_working_cron_job()

    def change(self) -> None:
        self.shell(self.page.change, stdin=NEW_PASSWORD)
        self.shell(f"safe rollout status {self.namespace.name}/db --wait")
        self.password = NEW_PASSWORD.encode()
        self.require_one_rollout(injected=True)

    def upgrade(self) -> None:
        self.chart.write(self.folder / "chart", "2.0.0")
        if not self.chart.takes_existing:
            said = self.failure_of(f"{self.page.prepare.rstrip()} --set password={IGNORED}")
            require(re.search("FAIL +writers", said), f"a password that reaches no pod passes the check: {said}")
        self.set_values(color="blue")
        said = self.shell(self.page.prepare + self.page.upgrade)
        require(not OF_WORKLOADS.search(said), f"a correct upgrade has a finding: {said}")
        self.version_and_color = b"2.0.0 blue"
        self.require_one_rollout(injected=True)

    def move_back(self) -> None:
        if self.chart.keeps_writing or not self.chart.takes_existing:
            require("would overwrite" in self.failure_of(self.page.move_back), "it moves back to another password")
            self.set_values(password=NEW_PASSWORD)
        self.shell(self.page.move_back)
        self.require_one_rollout(injected=False)
        if not self.chart.takes_existing:  # Helm 4 must still own the Secret's keys
            self.shell(
                f"helm upgrade web ./chart -n {self.namespace.name} --reuse-values --set password=third --no-hooks"
            )

    # What the application sees

    def request(self) -> None:
        self.requests += 1
        response, passwords = get(self.address, PORT), (self.first_password, NEW_PASSWORD.encode())
        require(response.startswith(passwords) and response.endswith(passwords), f"it serves {response!r}")

    def require_one_rollout(self, *, injected: bool) -> None:
        """The step has replaced each pod once, like an ordinary upgrade."""
        self.pods += self.chart.replicas
        self.require_healthy_pods(injected=injected)

    def require_healthy_pods(self, *, injected: bool) -> None:
        """No container has crashed, and no pod has started except in the expected rollouts."""

        def settled_pods() -> list[Document]:
            pods = self.namespace.get("pods", "--selector=app=web")["items"]
            found = [is_ready(pod) and ("initContainers" in pod["spec"]) == injected for pod in pods]
            return pods if found == [True] * self.chart.replicas else []

        for pod in self.namespace.wait("only the new pods run", settled_pods, pause=2):
            name, hook = pod["metadata"]["name"], json.loads(pod["metadata"]["annotations"][BACKUP_HOOK])
            response = get(pod["status"]["podIP"], PORT)
            require(response == self.password + b" " + self.password, f"{name} serves {response!r}")
            require(not pod["status"]["containerStatuses"][0]["restartCount"], f"{name} has crashed")
            self.require_values(self.namespace.kubectl("exec", name, "-c", "web", "--", *hook))
        events = self.namespace.get("events", "--field-selector=reason=Scheduled")["items"]
        started = {each["involvedObject"]["uid"] for each in events if each["involvedObject"]["name"].startswith("web")}
        require(len(started) == self.pods, f"{len(started)} pods have started, not {self.pods}")

    def require_working_cron_job(self) -> None:
        self.namespace.kubectl("create", "job", "once", "--from=cronjob/cleanup")
        self.namespace.wait("the CronJob runs", lambda: self.namespace.get("job", "once")["status"].get("succeeded"), 2)
        self.require_values(self.namespace.kubectl("logs", "job/once", "-c", "web"))
        self.namespace.kubectl("delete", "job", "once")

    def require_values(self, output: str) -> None:
        report = Report.parse(output)
        seen = [*report.values("PASSWORD"), report.content("/mnt/db/user"), *report.values("RELEASE")]
        expected = [self.password, b"app", self.version_and_color]
        require(seen == expected, f"a process sees {seen}, not {expected}")

    def has_secret(self) -> bool:
        return bool(self.namespace.kubectl("get", "secret", "db", "--ignore-not-found"))

    # The terminal

    def set_values(self, **values: str) -> None:
        self.values |= values
        (self.folder / "values.yaml").write_text(json.dumps(self.values))

    def shell(self, commands: str, stdin: str = "") -> str:
        env = self.namespace.lab.env | {"HOME": str(self.folder)}
        env["PATH"] = os.pathsep.join(map(str, (self.folder, host.HELM[self.chart.helm].parent, env["PATH"])))
        return host.run("env", "-C", self.folder, "bash", "-eo", "pipefail", "-c", commands, stdin=stdin, env=env)

    def failure_of(self, commands: str) -> str:
        """Return what the commands print if they fail, and otherwise ""."""
        try:
            self.shell(commands)
        except LabError as error:
            return str(error)
        return ""


def _follow_guide(namespace: Namespace, chart: Chart) -> None:
    with tempfile.TemporaryDirectory(prefix="raftsafe-charts-") as folder:
        try:
            Release(namespace, chart, Path(folder)).follow_guide()
        except LabError as error:
            say(f"guide: {chart}: {error}\n{namespace.describe()}")
            raise


def guide(namespace: Namespace) -> None:
    """Each kind of chart moves to the store, gets a new password and an upgrade, and moves back with both."""
    others = [Namespace(namespace.store, "guide", namespace.patience_seconds) for _ in CHARTS[1:]]
    with ThreadPoolExecutor(len(CHARTS)) as pool:
        list(pool.map(_follow_guide, [namespace, *others], CHARTS))
