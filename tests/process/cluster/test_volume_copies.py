"""Volumes are restored from copies: one of them, or all three from different moments, as a cluster backup has them."""

import contextlib
import random
import shutil
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftsafe.client.errors import ClientError
from raftsafe.dev.harness import DevCluster, Options
from raftsafe.model.api import queries, requests, routes

from .patience import PATIENCE, poll

pytestmark = pytest.mark.slow
DIVERGED = "has acknowledged writes that the store has lost"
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

    def restore(self, *names: str) -> None:
        """Stop all nodes, and put the copies of these volumes back, by default of all."""
        self.cluster.kill_all()
        for name in names or self.cluster.names:
            shutil.rmtree(volume := self.cluster.folders.node_data(name))
            shutil.move(self.folder / name, volume)

    def forget_a_write(self) -> list[str]:
        """Return the node that has the last write, one whose restored copy lacks it, and one that missed it."""
        holder, restored, absent = self.cluster.names
        self.snapshot(restored)
        self.cluster.kill(absent)
        self.cluster.leader()
        self.write(1)
        time.sleep(2)  # until the holder has stored its commit index
        self.restore(restored)
        return [holder, restored, absent]

    def failed_status(self, code: int, words: str) -> str:
        """Wait until `safe status` fails for this reason, and return its error."""
        status = poll(lambda: self.cluster.safe("status"), accept=lambda result: words in result.err, pause=1.0)
        assert status.code == code and words in status.err, status
        return status.err

    def members(self) -> list[str]:
        """The running nodes that have not diverged."""
        return [name for name in self.cluster.running() if DIVERGED not in self.own_faults(name)]

    def own_faults(self, name: str) -> str:
        status = self.cluster.ask(routes.STATUS).get(name)
        return " ".join(fault.message for fault in status.volume_faults if fault.node == name) if status else ""

    def secrets_of(self, name: str) -> list[str] | None:
        with contextlib.suppress(ClientError), self.cluster.client(nodes=[name]) as client:
            pages = client.pages(queries.ListQuery(consistency="local", namespace="demo"))
            return [secret.name for page in pages for secret in page.data.secrets]
        return None

    def is_settled(self) -> bool:
        """Whether the members are all ready, or too few for a store."""
        ready = {name for name, status in self.cluster.ask(routes.STATUS).items() if status.ready}
        return len(members := self.members()) < 2 or ready == set(members)

    def agreed_secrets(self) -> list[str]:
        """Write a last secret, and return the others once every member has the same ones."""
        self.client.send(routes.PUT_SECRET, "demo/last", requests.Put(fields={"value": b"x"}))

        def agreed() -> list[str] | None:
            first, *others = map(self.secrets_of, self.members())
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
    backup.failed_status(1, f"{newest} {DIVERGED}")

    cluster.kill(newest)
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
    if len(backup.members()) >= 2:
        found = backup.agreed_secrets()
        assert len(found) >= 20 and found == backup.written[: len(found)]
    for name in set(cluster.names) - set(cluster.running()):
        assert DAMAGED in backup.log_of(name)


def test_one_old_copy_waits_for_the_holder_of_a_write(backup: Backup) -> None:
    cluster = backup.cluster
    holder, restored, absent = backup.forget_a_write()
    cluster.restart(restored, absent)
    backup.failed_status(3, f"the volume of {restored} is a copy")
    assert cluster.safe("get", backup.written[0], "--timeout", "5").code == 3

    cluster.restart(holder)
    cluster.wait_ready(cluster.names)
    assert backup.agreed_secrets() == backup.written and cluster.safe("status").code == 0


def test_writes_that_an_unrecognized_copy_has_cost_are_saved_from_their_holder(backup: Backup, tmp_path: Path) -> None:
    cluster = backup.cluster
    holder, restored, absent = backup.forget_a_write()
    (cluster.folders.node_data(restored) / "origin").unlink()  # as in a copy that was made under 0.11.0
    cluster.restart(restored, absent)
    cluster.wait_ready([restored, absent])
    cluster.restart(holder)
    error = backup.failed_status(1, f"{holder} {DIVERGED}")
    assert error.index("safe backup save") < error.index(f"safe replace {holder}")
    assert poll(lambda: "safe backup save" in backup.log_of(holder))
    assert f"{holder} {DIVERGED}" in cluster.safe("doctor", "--json").out

    assert poll(lambda: sum(bool(status.volume_faults) for status in cluster.ask(routes.STATUS).values()) == 3)
    time.sleep(1)  # until they have stored that
    cluster.kill_all()
    cluster.restart(restored, absent)
    cluster.wait_ready([restored, absent])
    backup.failed_status(1, f"{holder} {DIVERGED}")  # which keeps safe-control from replacing it
    cluster.restart(holder)
    assert poll(lambda: backup.own_faults(holder))

    file = str(tmp_path / "holder.backup")
    server = cluster.servers()[cluster.names.index(holder)]
    saved = cluster.safe("backup", "save", file, "--local", env={"SAFE_SERVER": server})
    assert saved.code == 0, saved
    listed = cluster.safe("backup", "restore", file, "--replace", "--dry-run")
    assert listed.code == 0 and backup.written[-1] in listed.out, listed
    added = cluster.safe("backup", "restore", file, "--secret", backup.written[-1], "--replace")
    assert added.code == 0, added
    cluster.kill(holder)
    shutil.rmtree(cluster.folders.node_data(holder))
    cluster.restart(holder)
    cluster.wait_ready(cluster.names)
    assert backup.agreed_secrets() == backup.written and cluster.safe("status").code == 0
