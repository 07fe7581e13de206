"""Which volumes count as copies at startup."""

import shutil
from pathlib import Path

import pytest

from raftsafe.model.claim import claim_file
from raftsafe.node.raft import origin
from raftsafe.node.settings import Address, Settings

from .... import waiting


class Volume:
    def __init__(self, folder: Path) -> None:
        self.data, self.snapshot = folder / "data", folder / "snapshot"
        self.data.mkdir()
        self.settings = Settings(
            name="safe-0",
            peers={"safe-0": Address("127.0.0.1", 8300)},
            data_dir=self.data,
            identity_dir=folder / "identity",
        )

    def start(self, claim: str = "", member: str = "safe-0.1", store: str = "first") -> origin.Origin:
        claim_file(self.settings.identity_dir).write_text(claim)
        found = origin.read(self.settings, member, store)
        origin.write(self.data, found)
        return found


@pytest.fixture
def volume(tmp_path: Path) -> Volume:
    return Volume(tmp_path)


@pytest.mark.parametrize(
    ("claims", "is_copy"),
    [(["a", "a"], False), (["", "a"], False), (["a", ""], False), (["a", "b"], True), (["a", "", "b", "b"], True)],
)
def test_a_volume_in_another_claim_is_a_copy(volume: Volume, claims: list[str], is_copy: bool) -> None:
    assert [volume.start(claim) for claim in claims][-1].is_copy == is_copy


def test_copied_files_are_a_copy_until_the_volume_has_a_new_member(volume: Volume) -> None:
    volume.start()
    shutil.copytree(volume.data, volume.snapshot)

    def is_recognized() -> bool:
        """The clock of a file system moves in steps of milliseconds."""
        shutil.rmtree(volume.data)
        shutil.copytree(volume.snapshot, volume.data)
        return volume.start().is_copy

    assert waiting.poll(is_recognized)
    assert not volume.start(member="safe-0.2").is_copy


def test_a_change_of_permissions_or_a_damaged_record_makes_no_copy(volume: Volume) -> None:
    volume.start("a")
    (file := volume.data / origin.NAME).chmod(0o660)
    assert not volume.start("a").is_copy
    file.write_bytes(file.read_bytes()[:-1])
    assert not volume.start("b").is_copy


def test_divergence_lasts_until_the_store_is_recovered(volume: Volume) -> None:
    origin.write(volume.data, volume.start()._replace(diverged=("safe-0.1",)))
    assert volume.start().diverged == ("safe-0.1",)
    assert volume.start(store="recovered").diverged == ()
