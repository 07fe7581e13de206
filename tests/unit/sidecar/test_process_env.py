"""Secrets as environment variables, from the annotation to the application's environment.

The tests use a real sidecar, a pod from the real injector, and an image with one static program.
"""

import asyncio
import subprocess

import jsonpatch
import pytest

from raftsafe.control.injector.annotations import read_options
from raftsafe.control.injector.patch import InjectorSettings, patch

from ...fakes.namespaces import unshare
from ...fakes.programs import build, variables
from .with_launcher import start

pytestmark = pytest.mark.slow

CONTAINER = """
root=$1 files=$2 place=$3; shift 3
mount -t tmpfs none "$root$place" && cp -a "$files/." "$root$place" && mount -o remount,bind,ro "$root$place"
exec chroot "$root" "$@"
"""


def injected(annotations, *containers):
    given = {f"raftsafe.io/{name}": text for name, text in annotations.items()}
    asked = {"metadata": {"annotations": given}, "spec": {"containers": list(containers)}}
    operations = patch(asked, read_options(given, "shop"), InjectorSettings("sidecar", "127.0.0.1:1"))
    return jsonpatch.apply_patch(asked, operations)["spec"]


@pytest.fixture
def image(tmp_path):
    """The root of a container, with /bin/show and nothing else."""
    build(tmp_path / "built", "-static")
    root = tmp_path / "root"
    (root / "bin").mkdir(parents=True)
    (tmp_path / "built" / "bin" / "show").rename(root / "bin" / "show")
    return root


@pytest.mark.parametrize("mode", ["native", "init", "classic"])
async def test_an_image_with_one_program_gets_its_variables(rig, wait_until, tmp_path, image, mode):
    node = await rig.node("safe-0")
    node.put("shop/db", 1, {"user": b"u", "pass-word": b"it's\n= $HOME"})
    node.put("other/api", 1, {"value": b"key"})
    web = {"name": "web", "image": "web", "command": ["show"], "args": ["--all"]}
    worker = {"name": "worker", "image": "web", "command": ["/bin/show"]}
    spec = injected({"mode": mode, "env": "web=db; worker=db,other/api"}, web, worker)
    ours = spec["initContainers"][0]
    assert ({"name": "SAFE_SIDECAR_FOLLOWS", "value": "true"} in ours["env"]) == (mode == "classic")
    (wanted,) = (each["value"] for each in ours["env"] if each["name"] == "SAFE_ENV")
    await start(rig, tmp_path / "built", ours["args"][0], wanted)
    await wait_until((rig.mount / "..data" / "..complete").exists)

    def shown(container):
        (place,) = (each["mountPath"] for each in container["volumeMounts"] if each["subPath"] == "files")
        (image / place[1:]).mkdir(parents=True, exist_ok=True)
        command = [*container["command"], *container.get("args", ())]
        inside = [*unshare("--mount"), "sh", "-euc", CONTAINER, "sh", str(image), str(rig.mount), place, *command]
        env = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "USER": "image"}
        done = subprocess.run(inside, env=env, capture_output=True, check=False)
        assert (done.returncode, done.stderr) == (0, b"")
        return {name: text for name, text in variables(done.stdout).items() if name not in (b"PATH", b"PWD")}

    started = {each["name"]: shown(each) for each in spec["containers"] if each["name"] in ("web", "worker")}
    assert started == {
        "web": {b"USER": b"u", b"PASS_WORD": b"it's\n= $HOME"},
        "worker": {b"USER": b"image", b"DB_USER": b"u", b"DB_PASS_WORD": b"it's\n= $HOME", b"OTHER_API": b"key"},
    }


async def test_a_value_that_no_variable_can_hold_keeps_the_container_from_starting(rig, wait_until, tmp_path):
    build(tmp_path / "built")
    node = await rig.node("safe-0")
    node.put("shop/db", 1, {"key": b"a\0canary"})
    await start(rig, tmp_path / "built", "run", "db")
    await wait_until(lambda: "NUL byte" in str(rig.status().get("render")))
    assert not (rig.mount / "..data" / "..complete").exists() and "canary" not in str(rig.status())
    node.put("shop/db", 2, {"key": b"a"})
    await wait_until((rig.mount / "..data" / "..complete").exists)
    assert (rig.mount / ".environ").read_bytes() == b"KEY=a\0"


async def test_a_missing_field_is_named_and_a_chosen_name_reaches_the_program(rig, wait_until, tmp_path):
    build(tmp_path / "built")
    node = await rig.node("safe-0")
    node.put("shop/db", 1, {"uri": b"canary"})
    node.put("shop/tf", 1, {"TF_VAR_x": b"1", "es.user": b"2"})
    await start(rig, tmp_path / "built", "run", "db:url as DATABASE_URL, tf:*")
    await wait_until(lambda: "shop/db has no field url" in str(rig.status().get("render")))
    assert not (rig.mount / "..data" / "..complete").exists() and "canary" not in str(rig.status())
    node.put("shop/db", 2, {"url": b"u"})
    await wait_until((rig.mount / "..data" / "..complete").exists)
    command = [rig.mount / "..safe-env", rig.mount / ".environ", tmp_path / "built" / "bin" / "show"]
    shown = await asyncio.to_thread(subprocess.check_output, command, env={})
    assert variables(shown) == {b"DATABASE_URL": b"u", b"TF_VAR_x": b"1", b"es.user": b"2"}


async def test_sidecar_without_the_launcher_fails_at_once(rig, tmp_path):
    process = await start(rig, tmp_path, "run", "db")
    _, err = await process.communicate()
    assert process.returncode == 2 and b"SAFE_ENV: " in err and b"No such file" in err


async def test_an_application_that_reads_once_is_due_for_a_restart(rig, wait_until):
    """After a change, also if the sidecar itself was restarted since, and not after the first set."""

    def told(node):
        return [receipt.report.notify for peer in node.peers for receipt in peer.receipts()]

    node = await rig.node("safe-0")
    node.put("shop/db", 1, {"value": b"v1"})
    process = await rig.start("run", SAFE_NOTIFY="restart debounce=0.1")
    await wait_until(lambda: any(receipt.placed for peer in node.peers for receipt in peer.receipts()))
    assert set(told(node)) == {""}
    node.put("shop/db", 2, {"value": b"v2"})
    await wait_until(lambda: told(node)[-1] == "it has to be restarted")
    process.kill()
    await process.wait()
    node.peers.clear()
    await rig.start("run", SAFE_NOTIFY="restart debounce=0.1")
    await wait_until(lambda: told(node) and told(node)[-1] == "it has to be restarted")
