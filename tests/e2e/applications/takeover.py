"""Follows docs/databases.md for each database, from a running application and its Kubernetes Secret to a leak.

`web` takes a user and a password from the Secret, `worker` a connection URL, and the CronJob `report` runs each minute.

The server must count no failed login in the move and three rotations. After a `--now` and a restart, it must still
refuse the original password, and tables and views must have kept their owner.
"""

import json
import re
import shlex
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

import yaml

from ...lab.host import LabError
from ..healing.store import Store
from .load import say
from .runbook import Runbook
from .servers import POSTGRESQL, REDIS, SERVERS, login_variables, variables
from .shop import GUIDE, Shop, blocks, document, require
from .workloads import Document

ROTATIONS: Final = 3
CLIENTS: Final = ("web", "worker", "report")
ALARMS: Final = frozenset({"LoginsAtRisk", "NotRestarted"})


class Takeover(Shop):
    def measure(self) -> str:
        self.start_database()
        at_start = self.failed_logins()
        self._start_and_move()
        self.give_applier_a_login()
        self._set_schedule()
        self.start_appliers(self.applier())
        for _ in range(ROTATIONS):
            self._rotate()
        self.wait_for_visits(*CLIENTS)
        logins, failed = len(self.visits()), self.failed_logins() - at_start
        require(not failed, f"{failed} logins failed, and {logins} succeeded")
        reasons = self.kubectl("get", "events", "-o", "jsonpath={..reason}").split()
        require(ALARMS.isdisjoint(reasons), f"healthy rotations caused the Events {ALARMS.intersection(reasons)}")
        require(not self.accepts_original(), "the database accepts the original password")
        self.wait("the server counts that refusal", lambda: self.failed_logins() > at_start)
        after_leak = self._handle_leak()
        self._check_owners()
        self.kubectl("delete", "pod", "database-0")
        self.wait_for_visits("web", "worker")
        require(not self.accepts_original(), "a restart of the database has brought the original password back")
        return f"{failed} of {logins} logins failed in the move and {ROTATIONS} rotations; {after_leak}"

    def _start_and_move(self) -> None:
        web = self.deployment("web", login_variables())
        worker = self.deployment("worker", variables("db", DATABASE_URL="url"))
        job = self.visitor("report", "report", login_variables(), "--once")
        job["spec"]["restartPolicy"] = "Never"
        spec = {"schedule": "* * * * *", "concurrencyPolicy": "Forbid", "jobTemplate": {"spec": {"template": job}}}
        report = document("CronJob", "report", apiVersion="batch/v1", spec=spec)
        self.apply(document("ServiceAccount", "web"), document("ServiceAccount", "report"), web, worker, report)
        self.wait_for_visits("web", "worker")

        self.type(blocks("## 1.")[0] + "safe grant shop/db shop/report")
        _, annotations, _, render = blocks("## 2.")
        web["spec"]["template"]["metadata"]["annotations"] = yaml.safe_load(annotations)
        job["metadata"]["annotations"] = yaml.safe_load(annotations)
        del job["metadata"]["annotations"]["raftsafe.io/notify"]
        _render_url(worker["spec"]["template"], yaml.safe_load(annotations + render))
        self.apply(web, worker, report)
        self.wait_for_rollouts()
        self.wait("doctor names only the database", lambda: self._needing_the_secret() == {"database"})

    def _set_schedule(self) -> None:
        said = self.type(f"{self.schedule_command().rstrip()} --remove url")
        require("a rotation of" not in said, f"a login is reported to be at risk: {said}")
        require(f"is still used by StatefulSet {self.namespace}/database" in said, f"step 4 names no workload: {said}")

    def _needing_the_secret(self) -> set[str]:
        report = json.dumps(self.store.ask("doctor", "-n", self.namespace))
        return set(re.findall(rf"{self.namespace}/(\S+) still needs", report))

    def _rotate(self) -> None:
        def is_idle() -> bool:
            secret = self.store.ask("get", f"{self.namespace}/db")
            return secret["rotation"]["step"] == "idle" and "applying" not in secret

        said = self.type(blocks("## 6.")[0].replace(" --timeout 300 && ", "\n"))
        alarms = re.findall(".*(?:warning|may have ended|recreated).*", said)
        # The database's pod keeps its Kubernetes Secret, and the guide says to expect that warning.
        expected = f"is still used by StatefulSet {self.namespace}/database, and"
        require(all(expected in line for line in alarms), f"a healthy rotation causes an alarm: {said}")
        self.wait("the rotation ends", is_idle)

    def _handle_leak(self) -> str:
        before, began = self.failed_logins(), time.time()
        self.type(blocks("## After a leak")[0])
        self.wait_for_visits(*CLIENTS)
        self.wait_for_rollouts()
        failed = self.failed_logins() - before
        require(failed, "the database never refused the leaked password")
        seconds = max(end - start for start, end in self.outages(("web", "worker"), began))
        return f"after --now, {failed} failed, and a workload had no login for {seconds:.0f} s"

    def _check_owners(self) -> None:
        if self.server.owners:
            owners = self.query(self.server.owners).split()
            require(set(owners) == {self.server.user}, f"the owners are {owners}")
            require(self.server is not POSTGRESQL or len(owners) > 2, "no new login has created a table")


def _render_url(template: Document, annotations: dict[str, str]) -> None:
    """Make a pod take its URL from the rendered file, with the guide's command line."""
    (container,) = template["spec"]["containers"]
    (command,) = re.findall(r"`(sh -c .*?)`", GUIDE)
    container["command"] = shlex.split(command.replace("/bin/server", " ".join(container["command"])))
    del container["env"]
    template["metadata"]["annotations"] = annotations


def _problem_of(shop: Shop) -> str:
    """Print the measurements, or return what went wrong. A failed namespace stays, for inspection."""
    try:
        missing = [path for path in shop.server.host_paths if not Path(path).exists()]
        require(not missing, f"{missing} not found: run tests/process/integrations/install-databases")
        shop.remove()
        say(f"RESULT {shop.namespace}: {shop.measure()}")
        shop.remove()
    except LabError as error:
        say(f"{shop.namespace}: {error}\n{shop.kubectl('get', 'pods')}")
        return f"{shop.namespace}: {error}"
    return ""


def run(store: Store, patience_seconds: float, pattern: str) -> list[str]:
    """Run the matching databases side by side, and then the runbook. Return what went wrong."""
    shops = [Takeover(each.name, each, store, patience_seconds) for each in SERVERS if re.search(pattern, each.name)]
    with ThreadPoolExecutor(len(SERVERS)) as pool:
        problems = list(pool.map(_problem_of, shops))
    if re.search(pattern, "runbook"):
        problems.append(_problem_of(Runbook("runbook", REDIS, store, patience_seconds)))
    return list(filter(None, problems)) if problems else [f"no takeover matches {pattern}"]
