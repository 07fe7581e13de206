"""Injected pods under runc (runtime.py): who can read the files, and what a restart changes."""

import asyncio
import contextlib

import jsonpatch
import pytest
import trustme

from raftsafe.control.injector.annotations import read_options
from raftsafe.control.injector.patch import InjectorSettings, patch

from ...fakes.programs import build, variables
from ...unit.sidecar.fake_node import FakeNode, make_token
from ...waiting import eventually
from .host import install
from .runtime import Pod, protected_links

SIDECAR, GATE, FILES = "raftsafe-sidecar", "raftsafe-init", "/run/secrets/raftsafe"
TEMPLATE = '[{"path": "app.conf", "format": "template", "template": "{{ secret(\'db\') }}!"}]'


@pytest.fixture
def links():
    with protected_links():
        yield


@contextlib.asynccontextmanager
async def made(given, spec, roots):
    """A node that has shop/db, and the pod as it is injected."""
    authority = trustme.CA(key_type=trustme.KeyType.ECDSA)
    node = FakeNode("safe-0", authority)
    await node.start()
    node.put("shop/db", 1, {"value": b"first"})
    given = {"raftsafe.io/inject": "true", **given}
    asked = {"metadata": {"annotations": given}, "spec": spec}
    injector = InjectorSettings("sidecar", f"127.0.0.1:{node.port}")
    document = jsonpatch.apply_patch(asked, patch(asked, read_options(given, "shop"), injector))
    identity = {"token": make_token().encode(), "ca.crt": authority.cert_pem.bytes()}
    pod = Pod(document, roots, identity)
    try:
        yield node, pod
    finally:
        await asyncio.to_thread(pod.close)
        await node.kill()


async def wait_for_output(pod, name, command, expected):
    results = []

    async def has_output():
        results.append(await asyncio.to_thread(pod.run, name, *command))
        return results[-1] == (0, expected)

    await eventually(has_output, lambda: f"{results[-1]}; {pod.log(SIDECAR)}", seconds=30, pause=0.1)


async def opened(pod):
    """Starts the sidecar, and waits until the gate has exited."""
    pod.start(SIDECAR)
    assert await asyncio.to_thread(pod.start(GATE).wait, 60) == 0, pod.log(SIDECAR)


@pytest.mark.parametrize(
    ("general", "own"),
    [
        ({}, {"runAsUser": 1000}),
        ({}, {"runAsUser": 0}),
        ({"runAsUser": 1000}, {}),
        ({"runAsUser": 1000, "fsGroup": 2000}, {}),
        ({"fsGroup": 2000}, {"runAsUser": 1000}),
    ],
    ids=["another user", "root", "the same user", "the same user and fsGroup", "another user and fsGroup"],
)
async def test_an_injected_pod_has_its_files(images, links, general, own):
    web = {"name": "web", "image": "node", "command": ["sleep", "600"], "securityContext": own}
    web["resources"] = {"requests": {"cpu": "10m"}}  # so that the sidecar has its memory limit
    mode = "0440" if "fsGroup" in general else "0444"
    given = {"raftsafe.io/render": TEMPLATE, "raftsafe.io/file-mode": mode}
    roots = {name: images[name].root for name in ("node", "sidecar")}
    shown = ["cat", f"{FILES}/db", f"{FILES}/app.conf"]
    async with made(given, {"containers": [web], "securityContext": general}, roots) as (node, pod):
        await opened(pod)
        pod.start("web")
        await wait_for_output(pod, "web", shown, "firstfirst!")
        node.put("shop/db", 2, {"value": b"second"})
        await wait_for_output(pod, "web", shown, "secondsecond!")
        assert await asyncio.to_thread(pod.stop, SIDECAR) == 0
        pod.start(SIDECAR)
        node.put("shop/db", 3, {"value": b"third"})
        await wait_for_output(pod, "web", shown, "thirdthird!")
        await asyncio.to_thread(pod.stop, "web", "KILL")
        pod.start("web")
        await wait_for_output(pod, "web", shown, "thirdthird!")


@pytest.mark.parametrize("own", [{"runAsUser": 1000, "readOnlyRootFilesystem": True}, {"runAsUser": 0}, {}])
async def test_an_image_with_one_program_gets_its_variables(images, links, tmp_path, own):
    """By the launcher of the sidecar's image; a container that starts again has the newest ones."""
    install(gcc="gcc", **{"musl-gcc": "musl-tools"})
    tmp_path.chmod(0o755)
    _, program = build(tmp_path / "built", "-static")
    for folder in ("bin", "proc", "dev", FILES[1:]):
        (tmp_path / "root" / folder).mkdir(parents=True)
    program.rename(tmp_path / "root" / "bin" / "show")
    web = {"name": "web", "image": "show", "command": ["show"], "securityContext": own}
    roots = {"sidecar": images["sidecar"].root, "show": tmp_path / "root"}
    async with made({"raftsafe.io/env": "db"}, {"containers": [web]}, roots) as (node, pod):
        await opened(pod)
        assert await asyncio.to_thread(pod.start("web").wait, 60) == 0, pod.log("web")
        assert variables(pod.log("web").encode())[b"DB"] == b"first"
        node.put("shop/db", 2, {"value": b"second"})
        await wait_for_output(pod, SIDECAR, ["cat", "/run/raftsafe/volume/files/db"], "second")
        assert await asyncio.to_thread(pod.start("web").wait, 60) == 0
        assert pod.log("web").count("DB=second") == 1
