"""A template fails by its own limit before the container's. The real process reads a cgroup's files from a folder."""

import os
import subprocess
import sys

import msgpack
import pytest

from raftsafe.sidecar.render import headroom

pytestmark = pytest.mark.slow

MIB = 1 << 20
PROGRAM = "import sys; from raftsafe.sidecar.render import headroom, template; headroom._CGROUP = sys.argv[1]; template.main()"


def cgroup(folder, version, limit, processes=24, files=0):
    """The sizes are in MiB. The page cache fills the rest of the limit."""
    amount = "max" if version == 2 else (1 << 63) - 4096
    amount = amount if limit is None else limit * MIB
    if version == 2:
        (folder / "memory.max").write_text(f"{amount}\n")
        (folder / "memory.stat").write_text(f"anon {processes * MIB}\nfile {900 * MIB}\nshmem {files * MIB}\n")
    else:
        (folder / "memory").mkdir()
        (folder / "memory/memory.limit_in_bytes").write_text(f"{amount}\n")
        statistics = f"total_cache {900 * MIB}\ntotal_rss {processes * MIB}\ntotal_shmem {files * MIB}\n"
        (folder / "memory/memory.stat").write_text(statistics)
    return folder


def renders(folder, mebibytes, **environment):
    """Return whether a template that holds this much memory is rendered."""
    text = f"{{% set large = secret('db') * {mebibytes * MIB} %}}{{{{ large | length }}}}"
    request = msgpack.packb(["shop", {"shop/db": {"value": b"x"}}, [["f", text, ["shop/db"]]], []])
    command = [sys.executable, "-c", PROGRAM, str(folder)]
    done = subprocess.run(command, input=request, capture_output=True, check=True, env=os.environ | environment)
    contents, _, failed = msgpack.unpackb(done.stdout)
    assert contents == {"f": str(mebibytes * MIB).encode()} or failed == {"f": "f: it needs too much memory"}
    return bool(contents)


@pytest.mark.parametrize("version", [1, 2])
@pytest.mark.parametrize(
    ("limit", "files", "fits", "too_much"), [(104, 0, 64, 76), (104, 16, 48, 60), (64, 0, 24, 36), (36, 0, 1, 8)]
)
def test_template_gets_what_the_container_has_left(tmp_path, version, limit, files, fits, too_much):
    folder = cgroup(tmp_path, version, limit, files=files)
    assert renders(folder, fits) and not renders(folder, too_much)


@pytest.mark.parametrize(
    ("environment", "fits"),
    [
        ({"SAFE_NOTIFY": "http POST http://127.0.0.1:1/"}, False),
        ({"SAFE_VERIFY": "http GET http://127.0.0.1:1/"}, False),
        ({"SAFE_NOTIFY": "signal HUP nginx"}, True),
    ],
)
def test_room_is_left_for_an_http_request_only_if_there_can_be_one(tmp_path, environment, fits):
    assert renders(cgroup(tmp_path, 2, 104), 64, **environment) == fits


def test_ordinary_template_is_rendered_in_a_small_container_with_http_requests(tmp_path):
    assert renders(cgroup(tmp_path, 2, 40), 1, SAFE_VERIFY="http GET http://127.0.0.1:1/")


@pytest.mark.parametrize("version", [1, 2, None])
def test_only_the_fixed_limit_applies_without_one_of_the_container(tmp_path, version):
    folder = cgroup(tmp_path, version, None) if version else tmp_path
    assert renders(folder, 80) and not renders(folder, 128)


@pytest.mark.parametrize("free", [-MIB, 0, MIB, 11 * MIB, 80 * MIB])
def test_allowance_never_exceeds_the_free_memory(free):
    assert 0 <= headroom.allowance(free, 50 * MIB, False) <= max(0, free)
