"""When a real sidecar with `verify: container NAME` shows the file `.trial` to that container."""

import pytest

from raftsafe.sidecar.settings import replacement
from raftsafe.sidecar.settings.replacement import Replacement
from raftsafe.sidecar.wire import messages as m

pytestmark = pytest.mark.slow


class Pod:
    def __init__(self, rig, node, *, replaces):
        self._rig = rig
        self.node = node
        self._settings = {"SAFE_NOTIFY": "restart debounce=0.1", "SAFE_VERIFY": "container check-key"}
        self.files = rig.mount
        if replaces:
            self.files = rig.mount / "files"
            plan = replacement.unparse(Replacement(str(self.files), (), {}, {}))
            self._settings |= {"SAFE_TARGET": f"{rig.mount}/all", "SAFE_REPLACE": plan}

    async def start(self, mode="run", **more):
        self.node.peers.clear()
        return await self._rig.start(mode, **self._settings, **more)

    @property
    def report(self):
        receipts = [receipt for peer in self.node.peers for receipt in peer.receipts()]
        return receipts[-1].report if receipts else m.Report()

    @property
    def is_on_trial(self):
        return (self.files / ".trial").exists()


@pytest.fixture(params=[False, True], ids=["files", "replaced Secrets"])
async def pod(rig, request):
    node = await rig.node("safe-0")
    node.put("shop/key", 2, {"value": b"new"})
    node.trials = {"shop/key": 2}
    return Pod(rig, node, replaces=request.param)


async def test_file_comes_with_the_first_files_and_goes_when_the_value_settles(pod, wait_until):
    init = await pod.start("init", SAFE_SIDECAR_FOLLOWS="true")
    assert await init.wait() == 0
    assert pod.node.peers[0].hello.holds and pod.node.peers[0].hello.verifies
    assert (pod.files / ".trial").read_bytes() == b""

    await pod.start()
    await wait_until(lambda: pod.report.told)
    assert (pod.report.held_for, pod.report.held, pod.report.unwell) == ({"shop/key": 2}, "", "")
    pod.node.put("shop/other", 1, {"value": b"o"})
    await wait_until((pod.files / "other").exists)
    assert pod.is_on_trial

    pod.node.trials = {}
    pod.node.put("shop/key", 3, {"value": b"new"})
    await wait_until(lambda: not pod.report.held_for)
    assert ".trial" not in {path.name for path in pod.files.iterdir()}
    assert (pod.files / "key").read_bytes() == b"new"


async def test_file_outlasts_an_undo_and_a_restart_of_the_sidecar(pod, wait_until):
    process = await pod.start()
    await wait_until(lambda: pod.report.held_for)
    pod.node.trials = {}
    pod.node.put("shop/key", 3, {"value": b"old"})
    await wait_until(lambda: pod.report.notify)
    assert (pod.files / "key").read_bytes() == b"old"
    assert pod.report.started == {"shop/key": 2}
    process.kill()
    await process.wait()
    await pod.start()
    await wait_until(lambda: pod.report.notify)
    assert pod.is_on_trial


async def test_pod_that_starts_outside_a_canary_never_has_the_file(pod, wait_until):
    pod.node.trials = {}
    await pod.start()
    await wait_until(lambda: pod.report.told)
    assert not pod.is_on_trial
    pod.node.trials = {"shop/key": 3}
    pod.node.put("shop/key", 3, {"value": b"later"})
    await wait_until(lambda: pod.report.notify)
    assert not (pod.is_on_trial or pod.report.held_for)
