"""The identity under a KMS: turned on and off, rotated, restored and rewrapped, with a crash at every step."""

import base64
import itertools
import json

import pytest

from raftsafe.control.identity import decide
from raftsafe.install import installation
from raftsafe.model.errors import Rejected, Retry
from raftsafe.node.crypto import encrypted_identity, rings
from raftsafe.node.keys import identity_secret, kms, kms_switch
from raftsafe.node.keys.identity_secret import ENCRYPTED_LABEL, LAST_APPLIED_ANNOTATION, NAME, secret_data
from raftsafe.node.keys.kms import KmsError

from ....lab.kms.search import keys_in
from .kms_rig import MARK, SECRET, Crash, MemoryKms, Node, Rig, new_identity


@pytest.fixture(scope="module")
def first(tmp_path_factory):
    return new_identity(tmp_path_factory.mktemp("first") / "identity")


@pytest.fixture(autouse=True)
def no_pause(monkeypatch):
    monkeypatch.setattr(kms_switch, "POLL_INTERVAL_SECONDS", 0.001)


async def started(first, *, on: bool) -> Rig:
    rig = Rig(first)
    await rig.settle()
    if on:
        await rig.turn(True)
        await rig.settle()
    return rig


@pytest.fixture
async def plain(first):
    return await started(first, on=False)


@pytest.fixture
async def rig(first):
    return await started(first, on=True)


def wrapped(rig):
    return encrypted_identity.read(rig.secret()[encrypted_identity.FILE]).key


async def agreed(rig) -> rings.Rings:
    """What every node and a new pod have, once nothing changes any more."""
    await rig.settle()
    found = await rig.loaded()
    assert all(node.keys.rings == found for node in rig.nodes.values())
    assert set(rig.secret()) == ({encrypted_identity.FILE} if found.kms else set(found.files()))
    assert rig.cluster.get(MARK)["data"] == identity_secret.configmap_data(found)
    return found


def test_node_and_controller_use_the_same_kms_names():
    assert (encrypted_identity.FILE, ENCRYPTED_LABEL) == (decide.ENCRYPTED_FILE, installation.ENCRYPTED_COPY)


async def test_turning_the_kms_on_and_off_changes_no_key(plain, first):
    assert keys_in(plain.written(), first.files()) == set(rings.KINDS)
    since = len(plain.cluster.history)
    await plain.turn(True)
    assert (await agreed(plain)).rings == first.rings and not keys_in(plain.written(since), first.files())
    assert plain.nodes["safe-1"].switch.view().exposed == ("root", "data", "sealing", "peer-ca", "server-ca")
    await plain.turn(False, "safe-2")
    found = await agreed(plain)
    assert (found.rings, found.kms) == (first.rings, None) and json.loads(plain.secret()["keys.json"])["format"] == 1


async def turn_on(rig):
    await rig.turn(True, next(iter(rig.nodes)))


async def turn_off(rig):
    await rig.turn(False, next(iter(rig.nodes)))


async def rotate_root(rig):
    await next(iter(rig.nodes.values())).keeper.change(lambda found: found.with_next_key("root", 1))


async def rewrap(rig):
    rig.kms.rotate()
    await rig.settle()


async def lose_the_key(rig):
    rig.kms.keys.clear()
    await rewrap(rig)


async def delete_both(rig):
    for key in (SECRET, MARK):
        rig.cluster.delete(key)
    await rig.reconcile()


@pytest.mark.slow
@pytest.mark.parametrize("new_pod", [False, True], ids=["container restarts", "pod is recreated"])
@pytest.mark.parametrize("act", [turn_on, turn_off, rotate_root, rewrap, lose_the_key, delete_both])
async def test_a_crash_at_any_step_loses_no_key_and_writes_no_plaintext(first, act, new_pod):
    for step in itertools.count(1):
        rig = await started(first, on=act is not turn_on)
        since, rig.crash_in = len(rig.cluster.history), step
        try:
            await act(rig)
        except* Crash, Rejected:
            assert rig.crashed
        if rig.crashed is None:
            break
        name, found = rig.crashed.name, rig.crashed.keys.rings
        if new_pod:
            await rig.settle()
            found = await rig.loaded()
        rig.nodes[name] = Node(rig, name, found, rig.kms)
        await agreed(rig)
        await act(rig)
        found = await agreed(rig)
        assert found["root"].current == first["root"].current and (found.kms is None) is (act is turn_off)
        if act is not turn_off:
            assert not keys_in(rig.written(since), found.files()) and wrapped(rig).key_id == rig.kms.current
    assert step > 2


async def test_no_key_from_before_a_rotation_decrypts_the_identity_after_it(rig):
    before = await rig.kms.decrypt(wrapped(rig))
    await rotate_root(rig)
    found = await agreed(rig)
    assert found["root"].next and await rig.kms.decrypt(wrapped(rig)) != before
    with pytest.raises(ValueError, match="cannot be decrypted"):
        encrypted_identity.read(rig.secret()["kms.json"]).decrypt(before)


def test_keys_count_as_exposed_until_they_are_retired(first):
    found = first.with_kms(1000)
    for kind in rings.KINDS:
        found = found.with_next_key(kind, 2000).with_next_key_current(kind, 2000)
    assert kms_switch.exposed_kinds(found, [0, 3000]) == ("root", "data", "peer-ca", "server-ca")
    assert kms_switch.exposed_kinds(found, [3000]) == ("root", "peer-ca", "server-ca")
    found = rings.read(found.retired("root").retired("peer-ca").retired("server-ca").files())
    assert (kms_switch.exposed_kinds(found, [0, 3000]), kms_switch.exposed_kinds(found, [3000])) == (("data",), ())
    assert kms_switch.exposed_kinds(first.with_kms(1000, ever_stored=False), [0]) == ()


def test_a_data_key_that_an_exposed_root_key_wrapped_is_exposed(first):
    found = first.with_kms(1000)
    assert "data" in kms_switch.exposed_kinds(found, [1500])
    for now in (2000, 4000):
        found = rings.read(found.with_next_key("root", now).with_next_key_current("root", now).retired("root").files())
        assert "data" in kms_switch.exposed_kinds(found, [1500]) and "data" not in kms_switch.exposed_kinds(
            found, [3000]
        )


async def test_during_a_kms_outage_the_secret_is_restored_and_rotation_is_refused(rig):
    before, rig.kms.away = rig.secret(), True
    await rig.settle()
    assert all("is away" in node.switch.view().trouble for node in rig.nodes.values())
    await delete_both(rig)
    assert rig.secret() == before and rig.cluster.read(*MARK)
    with pytest.raises(KmsError, match="safe-0: the KMS plugin is away"):
        await rotate_root(rig)
    rig.kms.away = False
    await rig.reconcile()
    assert not any(node.switch.view().trouble for node in rig.nodes.values()) and rig.secret() == before


async def test_a_healthy_store_calls_the_kms_only_for_its_checks(rig):
    rig.kms.calls = 0
    await rig.reconcile()
    assert rig.kms.calls == 0
    await rig.settle()
    assert rig.kms.calls == 3 * len(rig.nodes)


@pytest.mark.parametrize("restarted", [False, True])
async def test_one_node_can_turn_off_a_lost_kms(rig, first, restarted):
    rig.kms.keys.clear()
    rig.nodes = {"safe-1": rig.nodes["safe-1"]}
    if restarted:  # it has no encrypted form to put back
        rig.nodes["safe-1"] = Node(rig, "safe-1", rig.nodes["safe-1"].keys.rings, rig.kms)
        rig.cluster.delete(SECRET)
    await rig.settle()
    await turn_off(rig)
    assert (await agreed(rig)).rings == first.rings


async def test_lost_kms_can_be_turned_off_when_the_secret_is_an_old_copy(rig, first):
    rig.kms.keys.clear()
    rig.nodes = {"safe-1": Node(rig, "safe-1", rig.nodes["safe-1"].keys.rings, rig.kms)}  # its container restarted
    rig.cluster.patch(SECRET, {"data": {**secret_data(first), "kms.json": None}})
    await rig.settle()
    await turn_off(rig)
    assert (await agreed(rig)).kms is None


async def test_turning_off_a_lost_kms_does_not_overwrite_unknown_keys(rig, first, tmp_path):
    other = new_identity(tmp_path / "other")
    rig.kms.keys.clear()
    rig.cluster.patch(SECRET, {"data": {**secret_data(other), "kms.json": None}})
    await rig.settle()
    with pytest.raises(Retry, match="not this store's identity") as refusal:
        await turn_off(rig)
    assert rig.secret() == other.files() and f"delete secret {NAME}" in refusal.value.hint
    rig.cluster.delete(SECRET)
    await turn_off(rig)
    assert (await agreed(rig)).rings == first.rings


async def test_lost_kms_key_is_replaced_although_one_plugin_stays_broken(rig):
    rig.nodes["safe-2"].backend = MemoryKms()
    rig.nodes["safe-2"].backend.away = True
    await lose_the_key(rig)
    assert wrapped(rig).key_id == rig.kms.current and rig.audit.count("keys.identity_encrypted") == 1


async def test_a_new_key_waits_until_all_plugins_have_it(rig):
    """As during a rolling change of the plugin's configuration."""
    before, new = wrapped(rig), MemoryKms()
    new.keys = rig.kms.keys = new.keys | rig.kms.keys
    for node in rig.nodes.values():
        assert wrapped(rig) == before
        node.backend = new
        await rig.settle()
    assert wrapped(rig).key_id == new.current and rig.audit.count("keys.identity_encrypted") == 1


async def test_plugins_that_only_know_the_new_key_reencrypt_without_plaintext(rig, first):
    """As in the manual's steps for a new key version on Azure."""
    before, since, new = wrapped(rig), len(rig.cluster.history), MemoryKms()
    for node in rig.nodes.values():
        assert wrapped(rig) == before
        node.backend = new
        await rig.settle()
    rig.kms = new
    assert (await agreed(rig)).rings == first.rings and wrapped(rig).key_id == new.current
    assert not keys_in(rig.written(since), first.files())


class LateStatusKms(MemoryKms):
    """Reports the key that it saw in its previous Status call."""

    seen = "a key without a version"

    async def status(self):
        reported, self.seen = self.seen, await super().status()
        return reported


async def test_a_plugin_that_reports_its_key_one_call_late_is_healthy(plain):
    node = plain.nodes["safe-0"]
    node.backend = LateStatusKms()
    await node.monitor.test_plugin(new_probe=True)
    assert (node.monitor.report.failure, node.monitor.report.probe.key.key_id) == ("", node.backend.current)


async def test_one_plugin_with_another_key_does_not_take_over(rig):
    before, rig.nodes["safe-0"].backend = rig.secret(), MemoryKms()
    await rig.settle()
    assert rig.secret() == before and "has no such key" in rig.nodes["safe-0"].switch.view().trouble
    with pytest.raises(Retry):
        await rotate_root(rig)
    with pytest.raises(KmsError, match="safe-0 cannot decrypt what the plugin of safe-1 encrypts"):
        await rig.nodes["safe-1"].keeper.change(lambda found: found.with_next_key("root", 1))


@pytest.mark.parametrize(
    ("arrange", "cause"),
    [
        (lambda rig: setattr(rig.nodes["safe-0"], "backend", MemoryKms()), "safe-1 cannot decrypt what the plugin of"),
        (lambda rig: setattr(rig.nodes["safe-2"], "backend", MemoryKms()), "safe-2 cannot decrypt what the plugin of"),
        (lambda rig: setattr(rig.kms, "away", True), "safe-0: the KMS plugin is away"),
        (lambda rig: rig.nodes.pop("safe-1"), "safe-1 is not connected"),
        (lambda rig: without_plugin(rig, "safe-0"), "safe-0 has no KMS plugin"),
        (lambda rig: without_plugin(rig, "safe-2"), "safe-2 has not reported a KMS plugin"),
    ],
)
async def test_kms_stays_off_unless_every_plugin_works(plain, arrange, cause):
    before = len(plain.cluster.history)
    arrange(plain)
    with pytest.raises(Retry if "not reported" in cause else Rejected, match=f"the KMS stays off: {cause}"):
        await plain.turn(True)
    assert len(plain.cluster.history) == before


async def test_a_plugin_that_was_just_repaired_is_tested_again(plain):
    plain.kms.away = True
    await plain.settle()
    plain.kms.away = False
    await plain.turn(True)
    assert (await agreed(plain)).kms


async def test_a_node_that_failed_to_start_announces_nothing(rig, first):
    node = Node(rig, "safe-0", first, MemoryKms())
    await node.keeper.load_newer()
    assert node.keeper.kms_problem() and not node.parts


def without_plugin(rig, name):
    rig.nodes[name] = Node(rig, name, rig.nodes[name].keys.rings, None)


@pytest.mark.parametrize("alone", [False, True])
async def test_node_that_cannot_load_the_encrypted_identity_does_not_restore_plaintext(rig, first, alone):
    rig.nodes["safe-2"] = Node(rig, "safe-2", first, MemoryKms())
    if alone:  # it has seen the encrypted Secret; otherwise it has only heard of it
        rig.nodes = {"safe-2": rig.nodes["safe-2"]}
        await rig.reconcile()
    rig.cluster.delete(SECRET)
    await rig.reconcile("safe-2")
    assert rig.secret() == {}


async def test_a_node_that_missed_the_change_altogether_does_not_restore_its_plaintext(rig, first):
    rig.nodes = {"safe-2": Node(rig, "safe-2", first, rig.kms)}
    rig.cluster.delete(SECRET)
    await rig.reconcile("safe-2")
    assert rig.secret() == {}


async def test_newer_secret_that_no_node_can_decrypt_is_kept_until_it_is_deleted(rig):
    await rotate_root(rig)
    del rig.nodes["safe-0"]
    before = rig.secret()
    await lose_the_key(rig)
    with pytest.raises(Retry) as refusal:
        await turn_off(rig)
    assert rig.secret() == before and f"delete secret {NAME}" in refusal.value.hint
    rig.cluster.delete(SECRET)
    assert (await agreed(rig)).kms


async def test_an_old_plaintext_copy_that_is_applied_leaves_no_trace(rig, first):
    before, old = rig.secret(), secret_data(first)
    rig.cluster.patch(
        SECRET, {"data": old, "metadata": {"annotations": {LAST_APPLIED_ANNOTATION: json.dumps({"data": old})}}}
    )
    since = len(rig.cluster.history)
    await agreed(rig)
    assert rig.secret() == before and not keys_in(rig.written(since), first.files())
    assert len(rig.cluster.list("", "secrets", "")) == 1


@pytest.mark.parametrize("was_on", [True, False])
async def test_objects_from_before_a_retirement_are_repaired_without_plaintext(first, was_on):
    rig = await started(first, on=was_on)
    old = {key: rig.cluster.get(key)["data"] for key in (SECRET, MARK)}
    await rig.turn(True)
    keeper = next(iter(rig.nodes.values())).keeper
    for step in (
        lambda found: found.with_next_key("root", 1),
        lambda found: found.with_next_key_current("root", 2),
        lambda found: found.retired("root"),
    ):
        await keeper.change(step)
        current = await agreed(rig)
    for key, data in old.items():
        rig.cluster.patch(key, {"data": dict.fromkeys(rig.cluster.get(key)["data"]) | data})
    since = len(rig.cluster.history)
    assert await agreed(rig) == current
    assert not keys_in(rig.written(since), current.files()) and len(rig.cluster.list("", "secrets", "")) == 1


async def test_an_old_encrypted_copy_does_not_turn_the_kms_on_again(rig):
    old = rig.cluster.get(SECRET)["data"]
    await turn_off(rig)
    rig.cluster.patch(SECRET, {"data": old})
    assert (await agreed(rig)).kms is None and len(rig.cluster.list("", "secrets", "")) == 1


async def test_the_keys_of_another_store_are_saved_encrypted(rig, tmp_path):
    other = new_identity(tmp_path / "other")
    rig.cluster.patch(SECRET, {"data": {**secret_data(other), "kms.json": None}})
    since, rig.kms.away = len(rig.cluster.history), True
    await rig.settle()
    assert rig.secret() == other.files()
    rig.kms.away = False
    await agreed(rig)
    (copy,) = (each for each in rig.cluster.list("", "secrets", "") if each["metadata"]["name"] != NAME)
    assert await kms.decrypt(rig.kms, identity_secret.encrypted_in(copy["data"])) == other.files()
    assert ENCRYPTED_LABEL in copy["metadata"]["labels"] and not keys_in(rig.written(since), other.files())


async def test_a_changed_byte_of_the_secret_is_repaired(rig):
    good = rig.secret()["kms.json"]
    for at in (*range(0, 330, 23), len(good) // 2):
        damaged = good[:at] + bytes([good[at] ^ 0x20]) + good[at + 1 :]
        rig.cluster.patch(SECRET, {"data": {"kms.json": base64.b64encode(damaged).decode()}})
        assert (await agreed(rig)).kms
