"""A real sidecar does no needless work before its first files, because the application waits for them."""

import asyncio
import json
import sys

import pytest

OBSERVED_SIDECAR = """
import atexit, gc, json, sys

preloaded, early_collections = set(sys.modules), []

def on_collection(phase, info):
    if "raftsafe.sidecar.settings" in sys.modules and "raftsafe.sidecar.files.volume" not in sys.modules:
        early_collections.append(list(sys.modules)[-1])

def report():
    modules = list(set(sys.modules) - preloaded)
    print(json.dumps({"modules": modules, "early_collections": early_collections, "collects": gc.isenabled()}))

gc.callbacks.append(on_collection)
atexit.register(report)
from raftsafe.sidecar.__main__ import main
main()
"""
NOT_FOR_PLAIN_PODS = {
    "raftsafe.sidecar.files.mirror",
    "raftsafe.sidecar.files.mounted",
    "raftsafe.sidecar.notify",
    "raftsafe.sidecar.render.replaced",
    "raftsafe.sidecar.render.template",
    "raftsafe.sidecar.render.values",
    "raftsafe.sidecar.settings.saved_text",
    "argparse",
    "email",
    "encodings.idna",
    "hashlib",
    "http",
    "ipaddress",
    "jinja2",
    "pathlib",
    "random",
    "shutil",
    "tempfile",
    "textwrap",
    "tokenize",
    "urllib",
}


async def observe(rig, mode):
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", OBSERVED_SIDECAR, mode, env=rig.environment(), stdout=asyncio.subprocess.PIPE
    )
    rig.processes.append(process)
    output, _ = await process.communicate()
    assert process.returncode == 0
    return json.loads(output)


@pytest.fixture
async def plain_start(rig):
    node = await rig.node("safe-0")
    node.put("shop/db", 1, {"value": b"first"})
    observed = await observe(rig, "init")
    assert (rig.mount / "db").read_bytes() == b"first"
    return observed


async def test_a_plain_start_loads_no_optional_feature_or_costly_library(plain_start):
    assert "raftsafe.sidecar.client" in plain_start["modules"]
    assert not NOT_FOR_PLAIN_PODS.intersection(plain_start["modules"])


async def test_garbage_is_collected_only_after_the_imports(rig, plain_start):
    assert plain_start["early_collections"] == []
    assert plain_start["collects"]
    assert (await observe(rig, "check"))["collects"]
