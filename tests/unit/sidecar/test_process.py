"""What a pod sees when a real sidecar runs against a fake node."""

import os
import signal
import tempfile
from pathlib import Path

import pytest

from raftsafe.dev.check.plaintext import MAX_SIDECAR_KIB, resident_kib
from raftsafe.sidecar.wire import messages as m

pytestmark = pytest.mark.slow

CANARY = b"canary-3f9a"


def value(rig, name):
    try:
        return (rig.mount / name).read_bytes()
    except FileNotFoundError:
        return None


def renew_token(rig, text):
    """Replace the file in one step, as the kubelet does."""
    (rig.folder / "next-token").write_text(text)
    (rig.folder / "next-token").replace(rig.token_file)


async def exit_code_at_deadline(rig, cause, **settings):
    """Run `init` until it gives up with this cause. A slow machine needs a longer deadline to get that far."""
    for seconds in (1, 4, 16, 64):
        process = await rig.start("init", SAFE_DEADLINE=str(seconds), **settings)
        _, err = await process.communicate()
        if cause in err.splitlines()[-1]:
            return process.returncode
    pytest.fail(err.decode())


async def test_secrets_are_written_and_acknowledged_across_a_failover(rig, wait_until):
    one = await rig.node("safe-0")
    one.put("shop/db", 1, {"value": CANARY})
    one.put("shop/api", 1, {"user": b"u1", "password": b"p1"})
    one.put("other/shared", 1, {"value": b"s1"})
    process = await rig.start("run", SAFE_NODES=f"localhost:{one.port}")
    await wait_until(lambda: one.live() and one.live()[0].receipts())
    assert value(rig, "db") == CANARY
    assert value(rig, "api/user") == b"u1"
    assert value(rig, "@other/shared") == b"s1"
    receipt = one.live()[0].receipts()[-1]
    assert receipt.placed == {"shop/db": 1, "shop/api": 1, "other/shared": 1}
    assert (receipt.index, receipt.error) == (one.index, "")

    one.put("shop/api", 2, {"value": b"plain now"})
    await wait_until(lambda: (rig.mount / "api").is_file())
    assert value(rig, "api") == b"plain now"
    one.delete("other/shared")
    await wait_until(lambda: not (rig.mount / "@other").is_symlink())

    process.send_signal(signal.SIGTERM)
    out, err = await process.communicate()
    assert process.returncode == 0
    await wait_until(lambda: isinstance(one.peers[-1].received[-1], m.Bye))
    assert value(rig, "db") == CANARY, "the files stay"
    assert CANARY not in out + err and b"p1" not in out + err
    assert b"eyJ" not in out + err, "no token"
    assert one.violations == []


async def test_unverified_token_does_not_change_file_paths(rig, wait_until, token):
    one = await rig.node("safe-0")
    one.put("shop/db", 1, {"value": b"v1"})
    rig.token_file.write_text(token(lifetime=8.0))
    await rig.start("run")
    await wait_until(lambda: value(rig, "db") == b"v1")
    renew_token(rig, token(namespace="other", lifetime=8.0))
    peer = one.live()[0]
    await wait_until(lambda: any(isinstance(message, m.Token) for message in peer.received))
    one.put("shop/db", 2, {"value": b"v2"})  # the node has not got round to judging the token
    await wait_until(lambda: peer.receipts()[-1].placed == {"shop/db": 2})
    assert value(rig, "db") == b"v2" and not (rig.mount / "@shop").is_symlink()
    one.refusal = m.Refused("token_malformed", "no token", "", 100)
    renew_token(rig, "rubbish")
    peer.end()
    await wait_until(lambda: rig.status().get("error") == "token_malformed")
    renew_token(rig, valid := token())
    await wait_until(lambda: any(each.hello and each.hello.token == valid for each in one.peers))
    one.refusal = None
    one.put("shop/db", 3, {"value": b"v3"})
    await wait_until(lambda: value(rig, "db") == b"v3")
    assert one.violations == []


async def test_a_killed_node_is_replaced_and_nothing_older_is_taken(rig, wait_until):
    one, two = await rig.node("safe-0"), await rig.node("safe-1")
    for node in (one, two):
        node.put("shop/db", 1, {"value": b"v1"})
    await rig.start("run")
    await wait_until(lambda: value(rig, "db") == b"v1")
    first, second = (one, two) if one.live() else (two, one)
    first.put("shop/db", 2, {"value": b"v2"})
    await wait_until(lambda: value(rig, "db") == b"v2")
    second.index, second.secrets["shop/db"] = first.index, first.secrets["shop/db"]
    await first.kill()
    await wait_until(second.live)
    hello = second.live()[0].hello
    assert hello.have == {"shop/db": 2} and hello.index == first.index
    second.put("shop/db", 3, {"value": b"v3"})
    await wait_until(lambda: value(rig, "db") == b"v3")
    assert rig.status()["node"] == second.name


async def test_node_that_lost_its_data_changes_no_files(rig, wait_until):
    node = await rig.node("safe-0")
    node.put("shop/db", 5, {"value": b"v5"})
    await rig.start("run")
    await wait_until(lambda: value(rig, "db") == b"v5")
    await node.kill()
    node.index, node.secrets = 0, {}
    await node.start()
    await wait_until(lambda: rig.status().get("error") == "behind")
    assert value(rig, "db") == b"v5"
    assert rig.status()["secrets"] == {"shop/db": 5}


@pytest.mark.parametrize("version", [1, 5])
async def test_recreated_store_replaces_the_secrets_that_it_sends(rig, wait_until, version):
    """Its index is past the old one's and its versions begin again, also at the one that is in the files."""
    node = await rig.node("safe-0")
    node.store = "one"
    node.put("shop/db", 5, {"value": b"old"})
    node.put("shop/api", 2, {"value": b"only the former has it"})
    process = await rig.start("run", SAFE_NOTIFY="none")
    await wait_until(lambda: value(rig, "api") is not None)
    await node.kill()
    node.index, node.secrets, node.store = 100, {}, "two"
    node.put("shop/db", version, {"value": b"new"})
    node.peers.clear()
    await node.start()
    await wait_until(lambda: value(rig, "db") == b"new")
    await wait_until(lambda: any(peer.receipts() for peer in node.peers))
    (peer,) = [peer for peer in node.peers if peer.receipts()]
    assert peer.hello.store == "one" and peer.receipts()[-1].placed == {"shop/db": version}
    assert value(rig, "api") == b"only the former has it", "nothing was said of it"
    await wait_until(lambda: (rig.status()["former"], rig.status()["store"]) == (["shop/api"], "two"))
    process.kill()
    await process.wait()
    node.peers.clear()
    await rig.start("run")
    await wait_until(lambda: any(peer.receipts() for peer in node.peers))
    assert node.live()[0].hello.have == {"shop/db": version} and node.live()[0].hello.store == "two"
    assert value(rig, "api") == b"only the former has it"
    node.put("shop/api", 1, {"value": b"its own"})
    await wait_until(lambda: value(rig, "api") == b"its own")
    await wait_until(lambda: rig.status()["secrets"] == {"shop/api": 1, "shop/db": version})
    assert rig.status()["former"] == []
    node.delete("shop/api")
    await wait_until(lambda: not (rig.mount / "api").exists())


async def test_a_restart_of_the_sidecar_continues_from_the_files(rig, wait_until):
    node = await rig.node("safe-0")
    node.put("shop/db", 4, {"value": b"v4"})
    process = await rig.start("run")
    await wait_until(lambda: value(rig, "db") == b"v4")
    process.kill()
    await process.wait()
    await wait_until(lambda: not node.live())
    generation = os.readlink(rig.mount / "..data")
    await rig.start("run")
    await wait_until(node.live)
    await wait_until(lambda: node.live()[0].receipts())
    assert node.live()[0].hello.have == {"shop/db": 4}
    assert os.readlink(rig.mount / "..data") == generation, "nothing new, nothing swapped"


async def test_a_refusal_is_reported_and_the_files_stay(rig, wait_until):
    node = await rig.node("safe-0")
    node.put("shop/db", 1, {"value": b"v1"})
    process = await rig.start("run")
    await wait_until(lambda: value(rig, "db") == b"v1")
    node.refusal = m.Refused("token_audience", "this token is for another service", "see the docs", 0)
    for peer in node.live():
        peer.write(peer.wire.send(node.refusal))
        peer.end()
    await wait_until(lambda: rig.status().get("error") == "token_audience")
    assert value(rig, "db") == b"v1"
    assert process.returncode is None


async def test_init_writes_the_set_and_exits(rig):
    node = await rig.node("safe-0")
    node.put("shop/db", 1, {"value": b"v1"})
    process = await rig.start("init", SAFE_SECRETS="shop/db")
    _, err = await process.communicate()
    assert process.returncode == 0, err
    assert value(rig, "db") == b"v1"
    check = await rig.start("check")
    assert await check.wait() == 0


async def test_init_says_which_secret_is_missing_and_why(rig):
    node = await rig.node("safe-0")
    node.denied["shop/db"] = "not_granted"
    assert await exit_code_at_deadline(rig, b"shop/db (not_granted)", SAFE_SECRETS="shop/db") == 1
    check = await rig.start("check")
    assert await check.wait() == 1


async def test_init_ends_when_every_node_refuses(rig):
    node = await rig.node("safe-0")
    node.refusal = m.Refused("token_expired", "the token has expired", "", 0)
    process = await rig.start("init")
    _, err = await process.communicate()
    assert process.returncode == 1
    assert b"token_expired" in err


async def test_init_without_a_node_has_its_own_exit_code(rig):
    assert await exit_code_at_deadline(rig, b"Connection refused") == 3


async def test_certificate_of_another_ca_is_rejected(rig, memory):
    import trustme

    node = await rig.node("safe-0")
    trustme.CA().cert_pem.write_to_path(str(rig.ca_file))
    assert await exit_code_at_deadline(rig, b"certificate was rejected") == 3
    assert all(peer.hello is None for peer in node.peers), "no token was shown to it"


async def test_a_disk_is_refused(rig):
    folder = tempfile.mkdtemp(dir=Path.home())
    try:
        process = await rig.start("run", SAFE_TARGET=folder)
        _, err = await process.communicate()
        assert process.returncode == 2
        assert b"not in memory" in err and b"write-plaintext-to-disk" in err
        assert os.listdir(folder) == []
    finally:
        os.rmdir(folder)


async def test_second_sidecar_on_one_mount_is_refused(rig, wait_until):
    node = await rig.node("safe-0")
    await rig.start("run")
    await wait_until(node.live)
    second = await rig.start("run")
    _, err = await second.communicate()
    assert second.returncode == 2
    assert b"another safe-sidecar" in err


@pytest.mark.slow
async def test_the_token_is_renewed_on_the_open_stream(rig, wait_until, token):
    node = await rig.node("safe-0")
    rig.token_file.write_text(token(lifetime=12, mark="one"))
    await rig.start("run")
    await wait_until(node.live)
    fresh = token(lifetime=3600, mark="two")
    renew_token(rig, fresh)
    peer = node.live()[0]
    await wait_until(lambda: any(isinstance(got, m.Token) and got.token == fresh for got in peer.received))


async def test_sidecar_disconnects_from_a_silent_node(rig, wait_until):
    one, two = await rig.node("safe-0"), await rig.node("safe-1")
    for node in (one, two):
        node.mute, node.heartbeat_ms = True, 300
    await rig.start("run")

    def was_asked_and_left(node):
        return any(peer.gone and isinstance(got, m.Ping) for peer in node.peers for got in peer.received)

    await wait_until(lambda: was_asked_and_left(one) and was_asked_and_left(two))


async def test_files_that_somebody_removed_are_fetched_again(rig, wait_until):
    node = await rig.node("safe-0")
    node.put("shop/db", 1, {"value": b"v1"})
    node.put("shop/api", 1, {"value": b"a1"})
    await rig.start("run")
    await wait_until(lambda: value(rig, "api") == b"a1" and value(rig, "db") == b"v1")
    (rig.mount / "..data" / "db").unlink()
    node.put("shop/api", 2, {"value": b"a2"})
    await wait_until(lambda: value(rig, "api") == b"a2" and value(rig, "db") == b"v1")
    assert node.live()[-1].hello.have == {"shop/api": 1}


async def test_memory_stays_within_its_budget(rig, wait_until):
    node = await rig.node("safe-0")
    for number in range(40):
        node.put(f"shop/s{number}", 1, {"value": os.urandom(2048)})
    # Compiling the sources costs megabytes that an installed package does not pay: the first run fills the cache.
    cache = {"PYTHONPYCACHEPREFIX": str(rig.folder / "cache"), "PYTHONDONTWRITEBYTECODE": ""}
    first = await rig.start("init", **cache)
    assert await first.wait() == 0
    await wait_until(lambda: not node.live())
    process = await rig.start("run", SAFE_NODES=f"localhost:{node.port}", **cache)
    await wait_until(lambda: node.live() and node.live()[0].receipts())
    for version in range(2, 30):
        node.put("shop/s0", version, {"value": os.urandom(1 << 20)})
        await wait_until(lambda: value(rig, "s0") == node.secrets["shop/s0"].fields["value"])
    await wait_until(lambda: resident_kib(process.pid) <= MAX_SIDECAR_KIB)
    assert resident_kib(process.pid) > 8 << 10, "the measure itself works"
