"""A mounted directory shows exactly the files that it was last given."""

import os
import tempfile

from hypothesis import given, settings
from hypothesis import strategies as st

from raftsafe.sidecar.files import mirror
from raftsafe.sidecar.files.mirror import Mirror
from raftsafe.sidecar.files.snapshots import File

PATHS = st.sampled_from(["a", "b", ".hidden", "a/b", "dir/a", "dir/deep/a", "dir"])
FILES = st.dictionaries(PATHS, st.builds(File, st.binary(max_size=2), st.sampled_from([0o400, 0o644, 0o755]))).filter(
    lambda files: not any(other.startswith(f"{path}/") for path in files for other in files)
)


def visible(directory):
    found = {}
    for parent, directories, names in os.walk(directory, followlinks=True):
        directories[:] = [name for name in directories if not name.startswith("..")]
        found |= {os.path.relpath(f"{parent}/{name}", directory): mirror.read(f"{parent}/{name}") for name in names}
    return found


@settings(max_examples=50)
@given(st.lists(FILES, min_size=1, max_size=4), st.booleans())
def test_any_sequence_of_file_sets(sets, uses_slots):
    with tempfile.TemporaryDirectory() as root:
        directory, before = Mirror(f"{root}/volume", uses_slots=uses_slots), None
        directory.create()
        for number, files in enumerate(sets):
            copy = directory.prepare(f"..g{number}", mirror.unpack(mirror.pack(files)))
            assert visible(directory.path) == (before or {}) and bool(copy) == (files != before)
            directory.switch(copy)
            directory.remove_copies(keep_current=True)
            assert visible(directory.path) == files
            assert sum(name.startswith("..g") for name in os.listdir(directory.path)) == 1
            before = files


def test_a_required_sub_path_stays_a_dangling_link_so_that_the_kubelet_creates_no_directory(tmp_path):
    directory = Mirror(str(tmp_path), required_paths=["key"], mount_points=["inner"])
    directory.create()
    directory.switch(directory.prepare("..g1", {}))
    assert (tmp_path / "key").is_symlink() and not (tmp_path / "key").exists() and (tmp_path / "inner").is_dir()


def test_a_directory_that_the_kubelet_created_for_an_optional_sub_path_stays(tmp_path):
    (tmp_path / "key").mkdir()
    directory = Mirror(str(tmp_path))
    directory.switch(directory.prepare("..g1", {"key": File(b"value", 0o644)}))
    assert (tmp_path / "key").is_dir() and (tmp_path / "..data" / "key").read_bytes() == b"value"
