"""The images' contents and labels, and that they run read-only and without root."""

import json
import os
import re
import ssl
import subprocess
import urllib.error
import urllib.request
from pathlib import Path

import pytest

from ...fakes.reserved_port import reserved_ports
from ...lab.images import NAMES
from ...waiting import until

IMAGES = Path(__file__).parents[3] / "statefulset/raftsafe/install/images"
MIB = 1 << 20
DRIVERS = {"psycopg", "pymysql", "redis"}
UNUSED = {"rich", "pygments", "markdown_it", "mdurl", "trustme", "aiohttp_retry", "cffi", "pycparser"}


def packages(image) -> set[str]:
    (folder,) = image.root.glob("opt/raftsafe/lib/python3*/site-packages")
    return {path.name for path in folder.iterdir() if path.is_dir() and not path.name.endswith(".dist-info")}


def parts(image) -> set[str]:
    """Return the packages inside raftsafe."""
    return {path.parent.name for path in image.root.glob("opt/raftsafe/lib/*/site-packages/raftsafe/*/__init__.py")}


def test_the_sizes_are_told_and_kept(images):
    for name in NAMES:
        ours = sum(p.lstat().st_size for p in (images[name].root / "opt/raftsafe").rglob("*") if p.is_file())
        print(f"\n{name}: {images[name].size / MIB:.0f} MiB, of which raftsafe and its packages {ours / MIB:.0f} MiB")
    assert images["sidecar"].size < 70 * MIB
    assert images["node"].size < 125 * MIB and images["control"].size < 125 * MIB
    assert images["applier"].size < 90 * MIB
    ours = sum(p.lstat().st_size for p in (images["sidecar"].root / "opt/raftsafe").rglob("*") if p.is_file())
    assert ours < 10 * MIB, "what every pod carries"


def test_debian_and_python_are_one_layer_for_all(images):
    assert len({image.layers[0] for image in images.values()}) == 1
    assert {len(image.layers) for image in images.values()} == {2}


def test_the_pinned_python_is_the_only_one_and_scanners_see_it(images):
    (pinned,) = set(re.findall(r"/python-([\d.]+)-", (IMAGES / "python.sha256").read_text()))
    for image in images.values():
        code = "import platform; print(platform.python_version())"
        assert image.run("-c", code, entrypoint=["python"]) == (0, f"{pinned}\n", "")
        assert not list(image.root.glob("usr/bin/python*"))
        record = json.loads((image.root / "usr/local/conda-meta/python.json").read_text())
        assert (record["name"], record["version"], record["license"]) == ("python", pinned, "Python-2.0")
        assert list(image.root.glob("usr/local/lib/python3*/LICENSE.txt"))


def test_python_brings_no_library_installer_or_build_path(images):
    local = images["sidecar"].root / "usr/local"
    assert [path for pattern in ("lib*.so*", "*.a", "*.h", "*.whl") for path in local.rglob(pattern)] == []
    code = "import sysconfig; print(sysconfig.get_config_var('LIBDIR'))"
    assert images["sidecar"].run("-c", code, entrypoint=["python"]) == (0, "/usr/local/lib\n", "")


LOADED = """
import pathlib, subprocess, sys
for path in (path for top in ("/usr", "/opt") for path in pathlib.Path(top).rglob("*")):
    if path.is_file() and not path.is_symlink() and path.open("rb").read(4) == b"\\x7fELF":
        told = subprocess.run(["/lib64/ld-linux-x86-64.so.2", "--list", path], capture_output=True, text=True).stdout
        print(*(f"{path}: {line}" for line in told.splitlines() if "not found" in line), sep="\\n", end="")
"""


@pytest.mark.parametrize("name", NAMES)
def test_no_library_is_missing(images, name):
    assert images[name].run("-c", LOADED, entrypoint=["python"]) == (0, "", "")


@pytest.mark.parametrize("name", NAMES)
def test_people_can_look_around(images, name):
    script = "cd / && ls etc/passwd && cat usr/lib/os-release | grep -c trixie && echo a | sed s/a/b/"
    returned, out, err = images[name].run("-c", script, entrypoint=["sh"])
    assert (returned, out.split()[0], out.split()[-1]) == (0, "etc/passwd", "b"), err


@pytest.mark.parametrize("name", NAMES)
def test_each_package_comes_with_its_licence(images, name):
    root = images[name].root
    debian = re.findall(r"^Package: (\S+)", (root / "var/lib/dpkg/status").read_text(), re.M)
    bare = [each for each in debian if not (root / "usr/share/doc" / each / "copyright").exists()]
    assert len(debian) > 20 and bare == []
    for each in root.glob("opt/raftsafe/lib/python3*/site-packages/*.dist-info"):
        assert re.search(r"^(License|Classifier: License)", (each / "METADATA").read_text(), re.M), each.name


@pytest.mark.parametrize("name", NAMES)
def test_what_an_image_says_of_itself(images, name):
    config = images[name].config
    assert config["User"] == "65532:65532"
    assert config["Entrypoint"][0].startswith("safe-") and "/bin/sh" not in config["Entrypoint"]
    assert not config.get("Cmd")
    labels = config["Labels"]
    assert labels["org.opencontainers.image.title"] == f"raftsafe {name}"
    assert re.fullmatch(r"\d+\.\d+\.\d+", labels["org.opencontainers.image.version"])
    assert labels["org.opencontainers.image.licenses"] == "Apache-2.0" + (" AND LGPL-3.0-only" * (name == "applier"))


@pytest.mark.parametrize("name", NAMES)
def test_nothing_is_left_to_compile_or_to_install(images, name):
    (folder,) = images[name].root.glob("opt/raftsafe/lib/python3*/site-packages")
    sources = list(folder.rglob("*.py"))
    bare = [
        path for path in sources if not list((path.parent / "__pycache__").glob(f"{path.stem}.cpython-*.pyc"))
    ]  # fmt: skip
    assert sources and bare == []
    assert not {"pip", "setuptools"} & packages(images[name])


IMPORT_ALL = """
import importlib, os, pkgutil, sys
import raftsafe
for module in pkgutil.walk_packages(raftsafe.__path__, "raftsafe.", onerror=lambda name: None):
    try:
        importlib.import_module(module.name)
    except ModuleNotFoundError as error:
        print("missing", error.name.partition(".")[0], module.name)
for name, module in list(sys.modules.items()):
    spec = vars(module).get("__spec__")
    if spec and spec.cached and not os.path.exists(spec.cached):
        print("uncompiled", name)
"""


@pytest.mark.parametrize("name", ["node", "control"])
def test_all_that_raftsafe_imports_is_present_and_compiled(images, name):
    returned, out, err = images[name].run("-c", IMPORT_ALL, entrypoint=["python"])
    assert returned == 0, err
    assert out == ""


@pytest.mark.parametrize("name", ["node", "control"])
def test_packages_that_no_image_loads_are_left_out(images, name):
    assert not UNUSED & packages(images[name])
    (kubernetes,) = images[name].root.glob("opt/raftsafe/lib/python3*/site-packages/kubernetes")
    assert (kubernetes / "client").is_dir() and not (kubernetes / "aio").exists()
    assert {path.stem for path in kubernetes.glob("client/api/*.py")} == {"__init__", "coordination_v1_api"}
    assert not (kubernetes.parent / "raftsafe/dev/harness.py").exists()


def programs(image) -> set[str]:
    return {path.name for path in (image.root / "opt/raftsafe/bin").glob("safe*")}


@pytest.mark.parametrize("name", ["node", "control", "sidecar"])
def test_only_the_applier_has_database_clients(images, name):
    assert not DRIVERS & packages(images[name])
    assert "safe-applier" not in programs(images[name])
    assert not list(images[name].root.glob("usr/lib/*/libpq*"))


def test_the_applier_has_only_itself_and_the_drivers(images):
    assert packages(images["applier"]) == {"raftsafe", "cryptography", *DRIVERS}
    assert parts(images["applier"]) == {"applier"}
    assert programs(images["applier"]) == {"safe-applier"}


DRIVERS_WORK = """
import importlib, pkgutil, ssl
import psycopg, pymysql._auth, raftsafe.applier
for module in pkgutil.walk_packages(raftsafe.applier.__path__, "raftsafe.applier."):
    importlib.import_module(module.name)
print(psycopg.pq.version() // 10_000, pymysql._auth._have_cryptography, bool(ssl.create_default_context().get_ca_certs()))
"""


def test_the_read_only_applier_finds_libpq_rsa_and_the_public_cas(images):
    assert images["applier"].run("-c", DRIVERS_WORK, entrypoint=["python"]) == (0, "17 True True\n", "")


def test_scanners_see_the_applier_s_libpq_beside_the_system_s_packages(images):
    def listed(name):
        return set(re.findall(r"^Package: (\S+)", (images[name].root / "var/lib/dpkg/status").read_text(), re.M))

    assert listed("applier") > listed("node") | {"libpq5"}


def test_the_sidecar_has_only_the_sidecar(images):
    assert packages(images["sidecar"]) == {"raftsafe", "msgpack", "uvloop", "jinja2", "markupsafe"}
    assert parts(images["sidecar"]) == {"sidecar"}
    assert programs(images["sidecar"]) == {"safe-sidecar"}


@pytest.mark.parametrize(
    ("name", "program", "arguments", "code", "words"),
    [
        ("node", None, ["--help"], 0, "Runs one node"),
        ("node", None, [], 70, "SAFE_NAME is not set"),
        ("node", ["safe"], ["--version"], 0, "safe 0."),
        ("node", ["safe"], ["install", "--review"], 0, "StatefulSet"),
        ("node", ["safe"], ["chaos", "pods", "--help"], 0, "chaos pods"),
        ("node", ["safe"], ["dev"], 2, "images do not include `safe dev`"),
        ("node", ["safe-sidecar"], ["--help"], 0, "usage: safe-sidecar"),
        ("node", ["safe-control"], ["--version"], 0, "safe-control 0."),
        ("control", None, ["--version"], 0, "safe-control 0."),
        ("control", ["safe-control"], ["run"], 70, "SAFE_SIDECAR_IMAGE"),
        ("control", ["safe-node"], ["serving-certificate", "--help"], 0, "serving-certificate"),
        ("sidecar", None, ["--help"], 0, "usage: safe-sidecar"),
        ("applier", None, ["--help"], 0, "usage: safe-applier"),
    ],
)
def test_it_runs_read_only_and_without_root(images, name, program, arguments, code, words):
    returned, out, err = images[name].run(*arguments, entrypoint=program)
    assert (returned, words in out + err) == (code, True), out + err


def test_the_containers_here_are_what_they_claim_to_be(images):
    code = "import os; print(os.getuid(), os.getgroups()); open('/opt/x', 'w')"
    returned, out, err = images["node"].run("-c", code, entrypoint=["python"])
    assert returned == 1 and out == "65532 [65532]\n" and "Read-only file system" in err


def test_the_sidecar_checks_its_target(images):
    options = {"env": {"SAFE_TARGET": "/secrets"}, "memory": ("/secrets",)}
    assert images["sidecar"].run("check", **options) == (
        1, "", "safe-sidecar: the first set of secrets is not in place yet; this container's log shows what it is waiting for\n",
    )  # fmt: skip


def status(port: int, ca: str) -> int:
    context = ssl.create_default_context(cadata=ca)
    try:
        with urllib.request.urlopen(f"https://localhost:{port}/readyz", timeout=5, context=context) as answer:
            return int(answer.status)
    except urllib.error.HTTPError as error:
        return error.code
    except OSError:
        return 0


def resident(process: subprocess.Popen[str]) -> int:
    """Bytes."""
    text = Path(f"/proc/{process.pid}/status").read_text()
    return int(re.search(r"VmRSS:\s+(\d+)", text)[1]) * 1024


def test_three_pods_start_from_nothing_and_become_a_cluster(images, api, tmp_path, started):
    """Init container and node of each pod, in the image: identity from the API in memory, then a quorum."""
    (api.folder / "ca.crt").chmod(0o644)
    addresses = reserved_ports(9)
    peers = ",".join(f"safe-{i}=127.0.0.1:{addresses[3 * i]}" for i in range(3))
    pods = []
    for i in range(3):
        memory, volume = Path(f"/dev/shm/raftsafe-images-{os.getpid()}-{i}"), tmp_path / f"volume-{i}"
        memory.mkdir()
        volume.mkdir()
        for place in (memory, volume):
            os.chown(place, 65532, 65532)
        env = api.env | {
            "SAFE_ACCOUNT_DIR": "/account",
            "SAFE_NAME": f"safe-{i}",
            "SAFE_PEERS": peers,
            "SAFE_DATA_DIR": "/var/lib/raftsafe/node",
            "SAFE_IDENTITY_DIR": "/run/raftsafe/identity",
            "SAFE_ISSUER": "https://127.0.0.1:1",
            "SAFE_API_CA": "/account/ca.crt",
            "SAFE_API_TOKEN_FILE": "/account/token",
            "SAFE_PEER_LISTEN": f"127.0.0.1:{addresses[3 * i]}",
            "SAFE_DELIVERY_LISTEN": f"127.0.0.1:{addresses[3 * i + 1]}",
            "SAFE_ADMIN_LISTEN": f"127.0.0.1:{addresses[3 * i + 2]}",
        }
        binds = {str(memory): "/run/raftsafe", str(volume): "/var/lib/raftsafe", str(api.folder): "/account"}
        pods.append((env, binds, memory))
    try:
        node = images["node"]
        first = [
            started(node.popen("identity", entrypoint=["safe-control"], env=env, binds=binds)) for env, binds, _ in pods
        ]
        errors = [process.communicate(timeout=120)[1] for process in first]
        assert [process.returncode for process in first] == [0, 0, 0], errors
        nodes = [started(node.popen(env=env, binds=binds)) for env, binds, _ in pods]
        ca = api.objects["configmaps", "raftsafe-identity"]["data"]["ca.crt"]

        def all_are_ready():
            ended = [each.communicate()[1] for each in nodes if each.poll() is not None]
            assert not ended, ended
            return [status(addresses[3 * i + 2], ca) for i in range(3)] == [200] * 3

        until(all_are_ready, "all nodes are ready", seconds=120, pause=0.2)
        print("\nidle nodes, resident:", ", ".join(f"{resident(each) / MIB:.0f} MiB" for each in nodes))
        for each in nodes:
            each.terminate()
        outputs = [each.communicate(timeout=60) for each in nodes]
        assert [each.returncode for each in nodes] == [0, 0, 0], outputs
        key = json.dumps(api.objects["secrets", "raftsafe-identity"]["data"]["root.key"])
        assert not any(key.strip('"') in text for pair in outputs for text in pair)
    finally:
        for _, _, memory in pods:
            subprocess.run(["rm", "-rf", str(memory)], check=True)
