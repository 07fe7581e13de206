"""When the pod of a real sidecar with `hold=yes` and `notify: restart` is Ready, by the webhook's own probe."""

import pytest

from raftsafe.sidecar.wire import messages as m

from ...fakes.held import application, is_ready, probe

__all__ = ["application"]  # a fixture

pytestmark = pytest.mark.slow


def report(node):
    receipts = [receipt for peer in node.peers for receipt in peer.receipts()]
    return receipts[-1].report if receipts else m.Report()


@pytest.fixture
async def node(rig):
    made = await rig.node("safe-0")
    made.put("shop/key", 2, {"value": b"new"})
    made.put("shop/other", 1, {"value": b"o1"})
    made.trials = {"shop/key": 2}
    return made


@pytest.fixture
def start(rig, node, application):
    def start(mode="run", **more):
        node.peers.clear()
        return rig.start(mode, SAFE_NOTIFY="restart debounce=0.1", **application.settings(), **more)

    return start


async def kill(process):
    process.kill()
    _, log = await process.communicate()
    return log.decode()


@pytest.mark.parametrize("trials", [{}, None], ids=["no canary", "older store"])
async def test_ordinary_start_needs_no_application_and_no_quorum(rig, node, start, wait_until, trials):
    node.trials = trials
    node.stale = True
    assert not is_ready(rig.mount)
    process = await start()
    await wait_until(lambda: rig.status().get("complete"))
    assert is_ready(rig.mount)
    node.trials = {"shop/key": 3}
    node.put("shop/key", 3, {"value": b"later"})
    await wait_until(lambda: rig.status()["secrets"]["shop/key"] == 3)
    assert is_ready(rig.mount), "a running pod is never held"
    assert ("hold=yes has no effect" in await kill(process)) == (trials is None)


async def test_wrong_value_is_reported_and_its_undo_releases_nothing(rig, node, start, application, wait_until):
    application.listen()
    process = await start()
    await wait_until(lambda: report(node).unwell)
    assert report(node).told == node.index
    assert report(node).held_for == {"shop/key": 2}
    assert "500" in report(node).held
    assert report(node).held in probe(rig.mount).stdout
    assert "shop/key" in probe(rig.mount).stdout
    node.trials = {}
    node.put("shop/key", 3, {"value": b"old"})
    await wait_until(lambda: "undone" in report(node).held)
    assert not is_ready(rig.mount)
    assert "held until verify passes: it started with shop/key v2 on trial" in await kill(process)

    application.status = 200  # as from a check that reads the file again
    await start()
    await wait_until(lambda: report(node).notify)
    assert "undone" in report(node).held
    assert not is_ready(rig.mount)


async def test_pod_that_an_init_container_began_is_released_without_the_store(
    rig, node, start, application, wait_until
):
    init = await start("init", SAFE_SIDECAR_FOLLOWS="true")
    assert await init.wait() == 0
    assert node.peers[0].hello.holds
    assert not is_ready(rig.mount)
    await node.kill()
    application.status = 200
    application.listen()
    process = await start()
    await wait_until(lambda: is_ready(rig.mount))

    await kill(process)
    application.status = 500
    await node.start()
    await start()
    await wait_until(lambda: report(node).verified == {"shop/key": 2})
    assert is_ready(rig.mount), "a sidecar that restarts does not hold its pod again"


async def test_restart_that_is_due_for_another_secret_does_not_end_the_checks(
    rig, node, start, application, wait_until
):
    await start()
    await wait_until(lambda: report(node).held)
    node.put("shop/other", 2, {"value": b"o2"})
    await wait_until(lambda: report(node).notify)
    assert not is_ready(rig.mount)
    assert not report(node).unwell
    application.status = 200
    application.listen()
    await wait_until(lambda: report(node).verified == {"shop/key": 2})
    assert is_ready(rig.mount)
    assert report(node).notify, "the restart is still due"


async def test_later_version_of_the_same_value_releases_the_pod(rig, node, start, wait_until):
    await start()
    await wait_until(lambda: report(node).held)
    node.trials = {}
    node.put("shop/key", 3, {"value": b"new"})
    await wait_until(lambda: not report(node).held)
    assert is_ready(rig.mount)
    assert not report(node).verified


async def test_check_that_ends_the_hold_is_not_repeated(rig, node, start, application, wait_until):
    application.status = 200
    application.listen()
    await start()
    await wait_until(lambda: report(node).verified and report(node).told == node.index)
    assert application.requests == 1
    assert not report(node).unwell
