"""All three volumes are restored from copies of different moments, as a cluster backup takes them under writes."""

import contextlib
import random
import shutil
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftsafe.client.errors import ClientError
from raftsafe.dev.harness import DevCluster, Options
from raftsafe.model.api import queries, requests, routes

from .patience import PATIENCE, poll

pytestmark = pytest.mark.slow
DIVERGED = "restored from copies of different moments"
DAMAGED = "the volume is damaged"


class Backup:
    """A store that gets numbered secrets, and copies of its volumes."""

    def __init__(self, cluster: DevCluster, folder: Path) -> None:
        self.cluster, self.folder, self.client = cluster, folder, cluster.client(PATIENCE)
        self.written: list[str] = []

    def write(self, count: int, size: int = 1) -> None:
        for _ in range(count):
            self.written.append(f"demo/{len(self.written):04}")
            self.client.send(routes.PUT_SECRET, self.written[-1], requests.Put(fields={"value": b"x" * size}))

    def snapshot(self, name: str) -> None:
        """Copy a volume as it is at one moment."""
        self.cluster.node(name).signal(signal.SIGSTOP)
        shutil.copytree(self.cluster.folders.node_data(name), self.folder / name)
        self.cluster.node(name).signal(signal.SIGCONT)

    def copy_files(self, name: str, chance: random.Random) -> None:
        """List a volume's files, and copy those that still exist, with writes in between."""
        files = sorted(self.cluster.folders.node_data(name).iterdir())
        (self.folder / name).mkdir()
        for file in chance.sample(files, len(files)):
            with contextlib.suppress(FileNotFoundError):
                shutil.copy(file, self.folder / name)
            self.write(chance.randrange(8), size=8192)  # enough for snapshots

    def restore(self) -> None:
        self.cluster.kill_all()
        for name in self.cluster.names:
            shutil.rmtree(volume := self.cluster.folders.node_data(name))
            shutil.move(self.folder / name, volume)

    def secrets_of(self, name: str) -> list[str] | None:
        with contextlib.suppress(ClientError), self.cluster.client(nodes=[name]) as client:
            pages = client.pages(queries.ListQuery(consistency="local", namespace="demo"))
            return [secret.name for page in pages for secret in page.data.secrets]
        return None

    def is_settled(self) -> bool:
        """Whether the running nodes are all ready, or too few for a store."""
        ready = {name for name, status in self.cluster.ask(routes.STATUS).items() if status.ready}
        return len(self.cluster.running()) < 2 or ready == set(self.cluster.running())

    def agreed_secrets(self) -> list[str]:
        """Write a last secret, and return the others once every running node has the same ones."""
        self.client.send(routes.PUT_SECRET, "demo/last", requests.Put(fields={"value": b"x"}))

        def agreed() -> list[str] | None:
            first, *others = map(self.secrets_of, self.cluster.running())
            return first if first and "demo/last" in first and all(first == each for each in others) else None

        found = poll(agreed)
        assert found, f"the running nodes differ: {self.cluster.status()}"
        return found[:-1]

    def log_of(self, name: str) -> str:
        return "\n".join(self.cluster.node(name).tail())


@pytest.fixture
def backup(tmp_path: Path) -> Iterator[Backup]:
    settings = {"SAFE_SNAPSHOT_BYTES": "65536", "SAFE_ERASE_EVERY": "3600"}
    options = Options(port=0, private=True, restart=False, workloads=0, settings=settings)
    with DevCluster(options) as cluster:
        made = Backup(cluster, tmp_path)
        made.write(20)
        cluster.wait_applied(PATIENCE)
        yield made


@pytest.mark.parametrize("has_election", [False, True])
def test_the_newest_copy_refuses_to_join_a_store_that_went_on_without_it(backup: Backup, has_election: bool) -> None:
    cluster, leader = backup.cluster, backup.cluster.leader()
    older, newest = (name for name in cluster.names if name != leader)
    backup.snapshot(older)
    backup.write(5)
    cluster.wait_applied(PATIENCE)
    backup.snapshot(leader)
    if has_election:
        cluster.kill(leader)
    backup.write(10)
    cluster.wait_applied(PATIENCE)
    backup.snapshot(newest)
    backup.restore()

    cluster.restart(older, leader)
    cluster.wait_ready([older, leader])  # until then, one node can report that there is no quorum, which ends a put
    backup.write(11)
    cluster.restart(newest)
    assert backup.agreed_secrets() == backup.written[:25] + backup.written[35:]
    assert DIVERGED in backup.log_of(newest) and f"safe replace {newest}" in backup.log_of(newest)

    shutil.rmtree(cluster.folders.node_data(newest))
    cluster.folders.node_data(newest)
    cluster.restart(newest)
    assert len(backup.agreed_secrets()) == 36 and len(cluster.running()) == 3


@pytest.mark.parametrize("seed", range(3))
def test_copies_made_file_by_file_give_the_store_of_one_moment_or_a_refusal(backup: Backup, seed: int) -> None:
    cluster, chance = backup.cluster, random.Random(seed)
    for name in cluster.names:
        backup.copy_files(name, chance)
    backup.restore()
    cluster.restart(*cluster.names)
    assert poll(backup.is_settled), cluster.status()
    if len(cluster.running()) >= 2:
        found = backup.agreed_secrets()
        assert len(found) >= 20 and found == backup.written[: len(found)]
    for name in set(cluster.names) - set(cluster.running()):
        assert DIVERGED in backup.log_of(name) or DAMAGED in backup.log_of(name)
