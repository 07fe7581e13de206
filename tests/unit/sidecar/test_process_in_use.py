"""What a real sidecar reports about restarts, and about the versions that its application uses."""

import json
import signal

import pytest

from raftsafe.sidecar.settings.notify_rule import RESTART_DUE
from raftsafe.sidecar.wire import messages as m

from ...fakes.programs import build
from .with_launcher import start

pytestmark = pytest.mark.slow

RESTART = "restart debounce=0.1"


def last(node):
    receipts = [receipt for peer in node.peers for receipt in peer.receipts()]
    return receipts[-1] if receipts else m.Receipt(0, {}, "", 0)


@pytest.fixture
async def node(rig):
    made = await rig.node("safe-0")
    made.put("shop/db", 1, {"value": b"v1"})
    made.put("shop/other", 1, {"value": b"o1"})
    return made


async def test_a_process_keeps_its_variables_also_when_the_sidecar_restarts(rig, node, wait_until, tmp_path):
    build(tmp_path / "built")
    process = await start(rig, tmp_path / "built", "run", "db")
    await wait_until(lambda: last(node).placed)
    assert node.peers[0].hello.pinned == ("db",) and last(node).report.started == {}
    node.put("shop/db", 2, {"value": b"v1"})
    node.put("shop/other", 2, {"value": b"o2"})
    await wait_until(lambda: last(node).placed == {"shop/db": 2, "shop/other": 2})
    assert last(node).report.started == {}, "the same value, and a secret that is read from its file"
    node.put("shop/db", 3, {"value": b"v3"})
    await wait_until(lambda: last(node).placed["shop/db"] == 3)
    assert last(node).report.started == {"shop/db": 2}
    process.kill()
    await process.wait()
    node.peers.clear()
    node.delete("shop/db")
    await start(rig, tmp_path / "built", "run", "db")
    await wait_until(lambda: last(node).placed == {"shop/other": 2})
    assert (last(node).report.started, last(node).report.missing) == ({"shop/db": 2}, ("shop/db",))


@pytest.mark.parametrize(
    "render", ["app.env=env:db", json.dumps([{"path": "dsn", "format": "template", "template": "{{ secret('db') }}"}])]
)
async def test_restart_is_requested_for_secrets_that_the_application_uses(rig, node, wait_until, render):
    await rig.start("run", SAFE_NOTIFY=RESTART, SAFE_RENDER=render)
    await wait_until(lambda: last(node).placed)
    node.put("shop/other", 2, {"value": b"o2"})
    await wait_until(lambda: last(node).placed["shop/other"] == 2)
    assert (last(node).report.told, last(node).report.notify) == (last(node).index, ""), "nothing is pending"
    assert last(node).report.started == {}, "a secret that causes no restart must not hold up its rotation"
    node.put("shop/db", 2, {"value": b"v2"})
    await wait_until(lambda: last(node).report.notify == RESTART_DUE)
    node.put("shop/other", 3, {"value": b"o3"})
    await wait_until(lambda: last(node).placed["shop/other"] == 3)
    assert (rig.mount / "..data" / "..owed").exists(), "the next sidecar has to ask for the restart, too"
    node.delete("shop/db")
    await wait_until(lambda: "shop/db" not in last(node).placed)
    assert "shop/db" in last(node).report.render


async def test_application_starts_with_the_versions_of_its_init_container(rig, node, wait_until):
    for version in (1, 2):  # the kubelet runs it again when it recreates the pod's sandbox
        assert await (await rig.start("init", SAFE_NOTIFY=RESTART)).wait() == 0
        assert last(node).report.started == {}
        node.put("shop/db", version + 1, {"value": b"v%d" % (version + 1)})
        process = await rig.start("run", SAFE_NOTIFY=RESTART)
        await wait_until(lambda: last(node).report.notify == RESTART_DUE)
        assert last(node).report.started == {"shop/db": version}
        process.send_signal(signal.SIGTERM)
        await process.wait()


async def test_stopping_pod_reports_that_its_application_was_failing(rig, node, wait_until):
    process = await rig.start("run", SAFE_NOTIFY="signal HUP /nowhere.pid debounce=0.1 retries=10")
    await wait_until(lambda: last(node).placed)
    node.put("shop/db", 2, {"value": b"v2"})
    await wait_until(lambda: last(node).report.notify)
    assert last(node).report.unwell == "", "it is still being tried"
    process.send_signal(signal.SIGTERM)
    await wait_until(lambda: "/nowhere.pid" in last(node).report.unwell)


def overlapping(previous, current, following):
    return {"password.previous": previous, "password": current, "password.next": following}


@pytest.mark.parametrize("more", [{}, {"SAFE_SECRETS": "shop/db,shop/other"}])
async def test_rotation_restarts_a_pod_only_in_the_step_that_changes_its_variable(
    rig, node, wait_until, tmp_path, more
):
    build(tmp_path / "built")
    node.put("shop/db", 2, overlapping(b"a", b"a", b"a"))
    await start(rig, tmp_path / "built", "run", "db:password", SAFE_NOTIFY=RESTART, **more)
    await wait_until(lambda: last(node).placed)
    node.put("shop/db", 3, overlapping(b"a", b"a", b"b"))
    await wait_until(lambda: last(node).placed["shop/db"] == 3)
    assert (last(node).report.started, last(node).report.told, last(node).report.notify) == ({}, last(node).index, "")
    node.put("shop/db", 4, overlapping(b"a", b"b", b"b"))
    await wait_until(lambda: last(node).report.notify == RESTART_DUE)
    assert last(node).report.started == {"shop/db": 3}


@pytest.mark.parametrize(
    ("variables", "changed"),
    [("db:*", {"password.next": b"b"}), ("db:password", {"ca.crt": b"read from its file"})],
)
async def test_change_that_the_application_may_use_requests_a_restart(
    rig, node, wait_until, tmp_path, variables, changed
):
    build(tmp_path / "built")
    node.put("shop/db", 2, overlapping(b"a", b"a", b"a"))
    await start(rig, tmp_path / "built", "run", variables, SAFE_NOTIFY=RESTART)
    await wait_until(lambda: last(node).placed)
    node.put("shop/db", 3, overlapping(b"a", b"a", b"a") | changed)
    await wait_until(lambda: last(node).report.notify == RESTART_DUE)
    assert last(node).report.started == {"shop/db": 2}
