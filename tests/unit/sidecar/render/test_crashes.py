"""Templates that get the sidecar killed neither keep it down, nor stay suspended for good."""

import json
import os

import msgpack
import pytest

from raftsafe.sidecar import child_process
from raftsafe.sidecar.files.generations import Generations
from raftsafe.sidecar.render.crashes import Crashes
from raftsafe.sidecar.render.renderer import Renderer, render_templates
from raftsafe.sidecar.render.template import render_all
from raftsafe.sidecar.settings.render_rules import parse
from raftsafe.sidecar.wire.messages import Secret

MINUTE = 60
HOUR = 60 * MINUTE


class KilledError(Exception):
    """The kernel has killed the sidecar's container."""


class Pod:
    """Plays the kernel and the kubelet: a `fatal` template kills the sidecar, which restarts with the same volume."""

    def __init__(self, root):
        self.root = root
        self.paths = ["a"]
        self.fatal = {"a"}
        self.kills = 0
        self.crashes = Crashes(str(root))

    async def run_child(self, module, request, timeout_seconds):
        namespace, secrets, templates, removed = msgpack.unpackb(request)
        if any(path in self.fatal for path, _, _ in templates):
            raise KilledError(list(self.root.iterdir()))
        return msgpack.packb(render_all(namespace, secrets, templates, removed))

    async def deliver(self, value=b"1"):
        """Restart the sidecar until it has a plan to write, and return the paths that it has rendered."""
        rules = [{"path": path, "format": "template", "template": "{{ secrets|length }}"} for path in self.paths]
        renderer = Renderer(parse(json.dumps(rules)), Generations(str(self.root)))
        for _ in range(50):
            plan = renderer.plan({"shop/db": Secret("shop/db", 1, 1, {"value": value})}, "shop")
            try:
                plan = await render_templates(plan, "shop", self.crashes)
            except KilledError as killed:
                self.restart(*killed.args)
            else:
                return set(plan.rendered)
        pytest.fail("the sidecar keeps crashing")

    def restart(self, files_at_kill):
        self.kills += 1
        for file in files_at_kill:
            if not file.exists():
                file.touch()
        self.crashes = Crashes(str(self.root))

    def wait(self, seconds):
        for file in self.root.iterdir():
            earlier = file.stat().st_mtime - seconds
            os.utime(file, (earlier, earlier))


@pytest.fixture
def pod(memory, monkeypatch, real_time):
    made = Pod(memory)
    monkeypatch.setattr(child_process, "run", made.run_child)
    return made


@pytest.mark.parametrize("seconds", [MINUTE, -HOUR], ids=["later", "clock set back"])
async def test_wrongly_suspected_template_recovers_without_a_change(pod, seconds):
    assert await pod.deliver() == set()
    pod.fatal.clear()
    pod.wait(seconds)
    assert await pod.deliver() == {"a"}
    assert not list(pod.root.iterdir())


async def test_many_templates_do_not_cost_a_kill_each(pod):
    pod.paths = list("abcdefgh")
    pod.fatal = set(pod.paths)
    await pod.deliver()
    assert pod.kills <= 3


async def test_many_changes_do_not_cost_a_kill_each(pod):
    for number in range(20):
        await pod.deliver(b"%d" % number)
    assert pod.kills <= 4
    pod.fatal.clear()
    pod.wait(15 * MINUTE)
    assert await pod.deliver(b"corrected") == {"a"}


async def test_attempts_become_rare_but_never_end(pod):
    for _ in range(24 * 6):
        await pod.deliver()
        pod.wait(10 * MINUTE)
    assert pod.kills <= 12
    pod.fatal.clear()
    pod.wait(6 * HOUR)
    assert await pod.deliver() == {"a"}


async def test_fatal_template_does_not_keep_another_suspended(pod):
    pod.paths = ["a", "b"]
    pod.fatal = {"a", "b"}
    await pod.deliver()
    pod.fatal = {"a"}
    for _ in range(2):
        pod.wait(6 * HOUR)
        rendered = await pod.deliver()
    assert rendered == {"b"}
