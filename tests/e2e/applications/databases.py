"""The examples with an applier: PostgreSQL and Redis."""

import abc
import contextlib
import json
import math
import re
import time
from collections.abc import Iterator
from typing import ClassVar, Final

from ...lab.host import ROOT, LabError, run, until
from .example import GeneratedExample
from .load import StatusError, get

UNREACHABLE: Final = 503
"""The status of the sample applications if they cannot reach the database. A rejected login is 403."""
RECOVERY_REQUESTS: Final = 10
"""Successful requests in a row after which the database counts as running again."""
Login = dict[str, str]
GUIDE: Final = ROOT / "docs" / "examples" / "postgresql" / "README.md"


class Database(GeneratedExample):
    secret_name = "db"
    field = "password"
    overlap = "1s"
    login_fields: ClassVar[tuple[str, ...]]
    _stopped_until = -math.inf
    """The monotonic time when the database was back; infinite while it is stopped."""

    @abc.abstractmethod
    def accepts(self, login: Login) -> bool:
        """Log in with the database's own client. Raises LabError for any failure but a rejected login."""

    def request(self) -> None:
        get(self.address, 8080)

    def record_failure(self, error: Exception, sent_at: float) -> None:
        if sent_at < self._stopped_until and isinstance(error, StatusError) and error.status == UNREACHABLE:
            self.row.database_stopped += 1
        else:
            super().record_failure(error, sent_at)

    def wrong_value(self) -> tuple[str, bytes]:
        """An applier makes any password right, so the mistake is in another field: there is no such database."""
        return "database", b"99"

    def rotate(self) -> None:
        old = self._login()
        self.safe("rotate", self.secret)
        self._check_rotated(old)

    def rotate_with_faults(self) -> None:
        for name, fault in (("the applier is Pending", self._applier_pending), ("the database is down", self._stopped)):
            old = self._login()
            with fault():
                self.safe("rotate", self.secret)
                self.wait("doctor reports the applier", self._doctor_reports_applier, pause=3)
                is_held = self.pods.common("password.next") == old["password"].encode()
                self.require(is_held, f"pods got a new password while {name}")
                self.say(f"the rotation waits while {name}")
            self._check_rotated(old)
            self.count_rotation()

    def _login(self) -> Login:
        values = {field: self.pods.common(field) for field in self.login_fields}
        self.require(None not in values.values(), "the pods have different logins")
        return {field: value.decode() for field, value in values.items()}

    def _check_rotated(self, old: Login) -> None:
        self.wait_until_rotated(old["password"].encode())
        self.require(not self.accepts(old), "the rotation has finished, but the database accepts the old password")

    def _doctor_reports_applier(self) -> bool:
        findings = (each for each in self.store.ask("doctor")["checks"] if each["level"] in ("FAIL", "warn"))
        return any(self.secret in text and "applier" in text for text in map(json.dumps, findings))

    def finish(self) -> None:
        """Check that the current login works, and that no password is in a log or a pod spec."""
        self.require(self.accepts(self._login()), "the database rejects the current password")
        own = self.store.safe("get", f"{self.namespace}/applier", "--reveal", "--timeout", "60").stdout
        visible = self.kubectl("logs", "--selector=app", "--all-containers", "--tail=-1")
        visible += self.kubectl("get", "pods,configmaps", "-o", "json")
        for password in (own, self._login()["password"]):
            self.require(password not in visible, "a password is in a log or a manifest")

    @contextlib.contextmanager
    def _applier_pending(self) -> Iterator[None]:
        def select_nodes(selector: dict[str, str] | None) -> None:
            patch = {"spec": {"template": {"spec": {"nodeSelector": selector}}}}
            self.kubectl("patch", "deployment", "applier", "--patch", json.dumps(patch))

        def is_pending() -> bool:
            pods = self.store.lab.get("-n", self.namespace, "pods", "--selector=app=applier")["items"]
            return [pod["spec"].get("nodeName") for pod in pods] == [None]

        select_nodes({"no-such": "node"})
        until(is_pending, "the applier is Pending", seconds=self.patience_seconds, pause=1)
        yield
        select_nodes(None)

    @contextlib.contextmanager
    def _stopped(self) -> Iterator[None]:
        self._stopped_until = math.inf
        self.kubectl("scale", "statefulset", "database", "--replicas=0")
        self.kubectl("wait", "--for=delete", "pod/database-0", f"--timeout={self.patience_seconds:g}s")
        # A request to the address of the deleted pod fails only at the application's timeout.
        until(lambda: self.row.database_stopped, "a request fails without the database", seconds=self.patience_seconds)
        yield
        self.kubectl("scale", "statefulset", "database", "--replicas=1")
        self.wait("the database is back", self._responds_steadily, pause=1)
        self._stopped_until = time.monotonic()

    def _responds_steadily(self) -> bool:
        """Each machine's kube-proxy learns of the database in its own time."""
        for _ in range(RECOVERY_REQUESTS):
            self.responds()
            time.sleep(0.3)
        return True

    def in_database(self, script: str, *lines: str) -> str:
        """Run a shell script in the database's container, with these lines as its input."""
        return self.kubectl("exec", "-i", "database-0", "--", "sh", "-c", script, stdin="\n".join([*lines, ""]))


class PostgreSQL(Database):
    """Installed, rotated and checked with the commands of the guide."""

    name = "postgresql"
    login_fields = ("user", "password")

    def _follow(self, *steps: int) -> str:
        """Run the commands of these steps of the guide, and return their output."""
        sections = dict(re.findall(r"^## (\d)\. .*?^```sh\n(.*?)^```", GUIDE.read_text(), re.MULTILINE | re.DOTALL))
        # A busy host needs more than the default timeout.
        script = 'safe() { command safe "$@" --timeout 60; }\n' + "".join(sections[str(step)] for step in steps)
        return run("env", "-C", ROOT, "bash", "-euo", "pipefail", "-c", script, env=self.store.lab.env)

    def install(self) -> None:
        self._follow(2, 3)
        self.safe("patch", self.secret, "--overlap", self.overlap)

    def rotate(self) -> None:
        old = self._login()
        self._follow(4)
        self._check_rotated(old)

    def accepts(self, login: Login) -> bool:
        script = 'read -r user; read -r password; PGPASSWORD=$password psql -h 127.0.0.1 -U "$user" shop -c ""'
        try:
            self.in_database(script, login["user"], login["password"])
        except LabError as error:
            if "password authentication failed" not in str(error):
                raise
            return False
        return True

    def finish(self) -> None:
        super().finish()
        owner = self._query("SELECT tableowner FROM pg_tables WHERE tablename = 'visits'")
        self.require(owner == ["shop"], f"the application's table belongs to {owner}")
        user, *roles = self._follow(5).split()
        self.require(user == self._login()["user"], "the store and the pods have different users")
        self.require(set(roles) == {"applier", user}, f"these roles can log in: {roles}")

    def _query(self, statement: str) -> list[str]:
        return self.in_database("psql --no-align --tuples-only --set ON_ERROR_STOP=1 shop", statement).split()


class Redis(Database):
    name = "redis"
    login_fields = ("password",)

    def accepts(self, login: Login) -> bool:
        answer = self.in_database("redis-cli", f"AUTH shop {login['password']}").strip()
        self.require(answer.startswith(("OK", "WRONGPASS")), f"Redis answered {answer}")
        return answer == "OK"

    def finish(self) -> None:
        super().finish()
        self.require("NOAUTH" in self.in_database("redis-cli", "GET visits"), "Redis answers without a login")
