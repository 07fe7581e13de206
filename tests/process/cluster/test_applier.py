"""An applier on real nodes and sidecars: a rotation with a dead leader, a canary, and a restore after a total loss."""

import http.server
import json
import signal
import threading
from collections.abc import Iterator

import pytest

from raftsafe.dev.harness import Options

from .patience import poll
from .rotating import Cluster
from .store_steps import lose_everything, scraped

pytestmark = pytest.mark.slow

NAME = "demo/db"
SETTINGS = ("--generate", "password=[a-z]{20}", "--overlap", "1s")


class Database:
    """Accepts the passwords in the applier's files whenever the applier is verified, unless it is down."""

    def __init__(self) -> None:
        self.passwords: set[bytes] = set()
        self.is_down, self.read_files, self.recheck_seconds = False, dict, 0
        database = self

        class Verify(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                if not database.is_down:
                    database.passwords = set(database.read_files().values())
                self.send_response(503 if database.is_down else 200)
                self.send_header("Content-Length", "0")
                self.send_header("Raftsafe-Recheck", str(database.recheck_seconds))
                self.end_headers()

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Verify)


class WithApplier(Cluster):
    def __init__(self, database: Database) -> None:
        super().__init__(Options(port=0, private=True, restart=False, workloads=1))
        self._verify = f"http GET http://127.0.0.1:{database.server.server_port}/ within=1 delay=0"

    def add_workload(self, name, *, settings=None, **options):
        """The test reads each application's files again, as `notify: none` declares."""
        return super().add_workload(name, settings={"SAFE_NOTIFY": "none", **(settings or {})}, **options)

    def start_applier(self) -> None:
        self.add_workload("applier", settings={"SAFE_VERIFY": self._verify})

    def waiting(self) -> dict:
        return json.loads(self.run("get", NAME, "--json")).get("applying", {})


@pytest.fixture
def database() -> Iterator[Database]:
    database = Database()
    threading.Thread(target=database.server.serve_forever, daemon=True).start()
    yield database
    database.server.shutdown()
    database.server.server_close()


def test_application_always_has_a_password_that_the_database_accepts(database, tmp_path):
    with WithApplier(database) as cluster:
        database.read_files = lambda: cluster.held("db", "applier")

        def is_settled():
            fields = cluster.held("db")
            is_accepted = not fields or fields["password"] in database.passwords
            assert is_accepted or fields != cluster.held("db"), "a login is rejected"
            return database.passwords == {fields.get("password")} and not cluster.waiting()

        cluster.run("put", NAME, *SETTINGS, "--applier", "demo/applier", "--for", "demo/*")
        assert poll(lambda: cluster.waiting().get("cause") == "absent") and not cluster.held("db")
        assert "has no running pod" in cluster.safe("doctor").out
        cluster.start_applier()
        assert poll(is_settled)

        first, database.is_down = cluster.held("db"), True
        cluster.run("rotate", NAME)
        assert poll(lambda: cluster.waiting().get("cause") == "unhealthy") and cluster.held("db") == first
        leader = cluster.leader()
        cluster.supervisor.end(leader, signal.SIGKILL)
        database.is_down = False
        assert poll(lambda: is_settled() and cluster.held("db") != first, seconds=90)
        cluster.restart(leader)

        second = cluster.held("db")
        cluster.add_checked_workload("checked")
        cluster.run("put", NAME, *SETTINGS, "--canary")
        assert poll(lambda: is_settled() and cluster.held("db") != second, seconds=90)

        saved = cluster.held("db")
        cluster.run("backup", "keygen", str(tmp_path / "recovery.key"))
        cluster.run("backup", "save", str(tmp_path / "backup"))
        lose_everything(cluster)
        cluster.run("backup", "restore", str(tmp_path / "backup"))
        assert poll(is_settled) and cluster.held("db") == saved
        assert json.loads(cluster.run("get", NAME, "--json"))["applier"] == "demo/applier"


def failing_appliers(cluster: Cluster) -> float:
    return scraped(cluster)["raftsafe_appliers_failing"]


def test_drift_is_repaired_or_else_reported(database):
    database.recheck_seconds = 1
    with WithApplier(database) as cluster:
        database.read_files = lambda: cluster.held("db", "applier")
        cluster.run("put", NAME, *SETTINGS, "--applier", "demo/applier", "--for", "demo/*")
        cluster.start_applier()
        assert poll(lambda: cluster.held("db") and not cluster.waiting())
        current, database.passwords = {cluster.held("db")["password"]}, {b"from a snapshot"}
        assert poll(lambda: database.passwords == current)
        assert cluster.safe("rollout", "status", NAME).code == 0 and failing_appliers(cluster) == 0

        database.is_down = True
        assert poll(lambda: "may refuse the current login" in cluster.safe("rollout", "status", NAME).out)
        doctor = cluster.safe("doctor")
        assert doctor.code == 1 and "an applier is unhealthy: demo/applier" in doctor.out
        assert failing_appliers(cluster) == 1

        database.is_down = False
        assert poll(lambda: failing_appliers(cluster) == 0) and cluster.safe("doctor").code == 0
