"""A canary ends with a true verdict if all nodes change their version while it runs, in either direction.

The store keeps the storage level of the last release, as in the hours after an upgrade. Each case has a secret and two
pods of its own. Its applications hang over their notification until the nodes have been replaced.
"""

import dataclasses
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from raftsafe.dev.harness import CommandResult, silent

from ..cluster.patience import poll
from . import builds
from .cluster import NEW, Cluster

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

OLD_VALUE, NEW_VALUE = b"old", b"new"
CURRENT = builds.Build(
    "new", NEW.commands | {"safe-node": (sys.executable, f"{Path(__file__).parents[1]}/short_watch.py")}
)


@dataclasses.dataclass(frozen=True)
class Case:
    """`hangs_in` and `fails_in` count the pods in the order in which they get the new value. 0 is none."""

    name: str
    hangs_in: int
    fails_in: int = 0
    pauses: bool = False

    @property
    def secret(self) -> str:
        return f"demo/{self.name}"

    @property
    def pods(self) -> tuple[str, str]:
        return f"{self.name}-a", f"{self.name}-b"


CASES = (
    Case("right-first", hangs_in=1),
    Case("wrong-first", hangs_in=1, fails_in=1),
    Case("right-released", hangs_in=2),
    Case("wrong-released", hangs_in=2, fails_in=2),
    Case("paused", hangs_in=0, pauses=True),
)


class Application(BaseHTTPRequestHandler):
    """Of the pod that the path names."""

    server: Applications

    def do_POST(self) -> None:
        case, place = self.server.look(self.path[1:])
        if place and place == case.hangs_in:
            self.server.may_go_on.wait()
        self._answer(200)

    def do_GET(self) -> None:
        case, place = self.server.look(self.path[1:])
        self._answer(503 if place and place == case.fails_in else 200)

    def _answer(self, status: int) -> None:
        self.send_response(status)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


class Applications(ThreadingHTTPServer):
    def __init__(self, cluster: Cluster) -> None:
        super().__init__(("127.0.0.1", 0), Application)
        self._cluster = cluster
        self.may_go_on = threading.Event()
        self.reached: dict[Case, list[str]] = {case: [] for case in CASES}
        """The pods that have had the new value, in order."""

    def value(self, case: Case, pod: str) -> bytes | None:
        return self._cluster.files(pod).get(case.name)

    def look(self, pod: str) -> tuple[Case, int]:
        """Return the pod's case, and its place among the pods with the new value, or 0 if it has the old one."""
        (case,) = (each for each in CASES if pod in each.pods)
        if self.value(case, pod) != NEW_VALUE:
            return case, 0
        if pod not in self.reached[case]:
            self.reached[case].append(pod)
        return case, self.reached[case].index(pod) + 1


class Shop(Cluster):
    rendered = ""

    def start(self) -> None:
        super().start()
        self.applications = Applications(self)
        threading.Thread(target=self.applications.serve_forever, daemon=True).start()
        self._closing.callback(self.applications.server_close)
        self._closing.callback(self.applications.shutdown)
        self._closing.callback(self.applications.may_go_on.set)

    def type(self, *words: str, stdin: bytes = b"") -> CommandResult:
        """Run the `safe` of the nodes' version."""
        return self.tool(self.builds[self.names[0]], *words, stdin=stdin)

    def add_case(self, case: Case) -> None:
        assert self.type("put", case.secret, "--for", case.secret, stdin=OLD_VALUE).code == 0
        for pod in case.pods:
            url = f"http://127.0.0.1:{self.applications.server_port}/{pod}"
            settings = {
                "SAFE_NOTIFY": f"http POST {url} timeout=60",
                "SAFE_VERIFY": f"http GET {url} within=2 delay=0 timeout=60",
            }
            self.add_workload(pod, serviceaccount=case.name, settings=settings)

    def roll(self, to: builds.Build) -> None:
        for name in self.names:
            self.replace(name, to)
            self.wait_readyz(name)

    def all_have(self, case: Case, value: bytes) -> bool:
        return all(self.applications.value(case, pod) == value for pod in case.pods)


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> builds.Build:
    try:
        return builds.of_revision(builds.LAST_RELEASE, tmp_path_factory.mktemp("builds") / "old")
    except builds.Missing as missing:
        pytest.skip(str(missing))


@pytest.fixture
def shop(old: builds.Build, tmp_path: Path) -> Iterator[Shop]:
    with Shop(old, tmp_path, silent) as made:
        for case in CASES:
            made.add_case(case)
        for case in CASES:
            assert poll(lambda case=case: "you can revoke" in made.type("history", case.secret, "--pods").out)
        yield made


@pytest.mark.parametrize("direction", ["upgrade", "rollback"])
def test_running_canary_ends_with_a_true_verdict(shop: Shop, old: builds.Build, direction: str) -> None:
    reached = shop.applications.reached
    (level,) = {status["level"] for status in shop.status().values()}
    if direction == "rollback":
        shop.roll(CURRENT)
    for case in CASES:
        done = shop.type("put", case.secret, "--canary", *["--pause"] * case.pauses, stdin=NEW_VALUE)
        assert done.code == 0, done
    assert poll(lambda: all(len(reached[case]) == max(1, case.hangs_in) for case in CASES)), reached

    shop.roll(CURRENT if direction == "upgrade" else old)
    shop.applications.may_go_on.set()

    for case in CASES:
        done = shop.type("rollout", "status", case.secret, "--wait")
        if case.pauses:
            assert (done.code, len(reached[case])) == (3, 1), done
            assert shop.type("rollout", "resume", case.secret).code == 0
            done = shop.type("rollout", "status", case.secret, "--wait")
        code, outcome, value = (1, "undone", OLD_VALUE) if case.fails_in else (0, "passed", NEW_VALUE)
        assert done.code == code and done.out.splitlines()[-1].startswith(outcome), (case, done)
        assert poll(lambda case=case, value=value: shop.all_have(case, value)), case
        if case.fails_in:
            assert len(reached[case]) == case.fails_in, case
            assert f"demo/{reached[case][-1]}" in done.out and "503" in done.out, (case, done)
    assert {status["level"] for status in shop.status().values()} == {level}
    assert not shop.died()


def test_plain_put_is_tried_before_the_level_rises(shop: Shop) -> None:
    case = CASES[1]
    (level,) = {status["level"] for status in shop.status().values()}
    shop.applications.may_go_on.set()
    shop.roll(CURRENT)
    done = shop.type("put", case.secret, stdin=NEW_VALUE)
    assert done.code == 1 and done.err.splitlines()[-1].startswith("undone"), done
    assert len(shop.applications.reached[case]) == 1
    assert {status["level"] for status in shop.status().values()} == {level}
