"""A running node restores the store's identity Secret, with only the permissions in the manifests."""

import base64
import itertools

import pytest

from raftsafe.control.identity import decide, start
from raftsafe.install import installation, manifests
from raftsafe.model.errors import Retry
from raftsafe.node.base.clock import SystemClock
from raftsafe.node.crypto import rings
from raftsafe.node.crypto.identity import create_identity, load
from raftsafe.node.keys.identity_keeper import NAME, IdentityKeeper, is_own_root_key
from raftsafe.node.keys.node_keys import NodeKeys

from .place import AUDIT, MARK, SECRET, Place

pytestmark = pytest.mark.extended


def test_node_and_controller_use_the_same_object_names():
    assert (NAME, rings.FILES, rings.FILE) == (installation.IDENTITY, decide.FILES, decide.ROTATED_KEYS_FILE)
    assert start.ROOT_KEY == "root-key"


def test_root_key_is_ours_if_either_object_names_it_or_both_are_missing():
    good = {
        pair for pair in itertools.product(("", "a", "b", "damaged"), ("", "a", "b")) if is_own_root_key("a", *pair)
    }
    assert good == {("", ""), ("", "a"), ("a", ""), ("a", "a"), ("a", "b"), ("b", "a"), ("damaged", "a")}


@pytest.fixture
async def place(tmp_path):
    found = Place(tmp_path)
    assert await found.keeper.reconcile() is None  # makes both
    yield found
    await found.api.close()
    found.server.stop()


async def test_deleted_secret_and_configmap_are_restored(place):
    assert {name: base64.b64decode(text) for name, text in place.held().items()} == place.files
    before = place.held(), place.held(MARK)
    for gone in ([SECRET], [MARK], [SECRET, MARK]):
        for key in gone:
            place.cluster.delete(key)
        assert await place.keeper.reconcile() is None
        assert (place.held(), place.held(MARK)) == before
    assert place.cluster.denied == []


async def test_modified_secret_is_restored_and_its_other_key_is_saved(place):
    before, other = place.held(), base64.b64encode(b"x" * 32).decode()
    place.cluster.patch(SECRET, {"data": {"root.key": other}})
    assert await place.keeper.reconcile() is None
    assert place.held() == before
    (kept,) = [each for each in place.cluster.list("", "secrets", "") if each["metadata"]["name"] != NAME]
    assert kept["data"] == {**before, "root.key": other} and kept["metadata"]["name"].startswith(f"{NAME}-")
    for change in ({"root-key": "00000000"}, {"ca.crt": "nonsense"}, {"ca.crt": None}):
        place.cluster.patch(MARK, {"data": change})
        assert await place.keeper.reconcile() is None
        assert place.held(MARK)["root-key"] == place.keys.root.id and "BEGIN" in place.held(MARK)["ca.crt"]


async def test_identity_of_another_store_is_reported_and_not_overwritten(place):
    """As when somebody has given this one up, and a pod of it is still there."""
    place.cluster.patch(SECRET, {"data": {"root.key": base64.b64encode(b"x" * 32).decode()}})
    for gone in (False, True):
        if gone:
            place.cluster.delete(MARK)
        else:
            place.cluster.patch(MARK, {"data": {"root-key": "00000000"}})
        version = place.cluster.get(SECRET)["metadata"]["resourceVersion"]
        said = await place.keeper.reconcile()
        assert "nothing was changed" in said and f"kubectl -n raftsafe delete secret,configmap {NAME}" in said
        assert place.cluster.get(SECRET)["metadata"]["resourceVersion"] == version


async def test_objects_from_before_a_retirement_are_repaired_and_the_retired_key_is_not_kept(place):
    old = {key: place.held(key) for key in (SECRET, MARK)}
    await place.keeper.change(
        lambda found: found.with_next_key("root", 1).with_next_key_current("root", 2).retired("root")
    )
    current = place.held(), place.held(MARK)
    place.cluster.patch(SECRET, {"data": old[SECRET] | {"keys.json": None}})
    place.cluster.patch(MARK, {"data": old[MARK]})
    assert await place.keeper.reconcile() is None and place.keeper.restart_trouble == ""
    assert (place.held(), place.held(MARK)) == current
    assert len(place.cluster.list("", "secrets", "")) == 1


async def test_objects_of_another_store_prevent_a_restart_until_they_are_deleted(place, tmp_path):
    """Its revision is lower, as an earlier one of this store's would be."""
    await place.keeper.change(lambda found: found.with_next_key("sealing", 1))
    create_identity(tmp_path / "stranger", "raftsafe")
    stranger = load(tmp_path / "stranger")
    data = {name: base64.b64encode(data).decode() for name, data in stranger.files().items()}
    place.cluster.patch(SECRET, {"data": {"keys.json": None} | data})
    place.cluster.patch(MARK, {"data": {"root-key": stranger["root"].current.id}})
    await place.keeper.reconcile()
    assert f"this node uses {place.keys.root.id}" in place.keeper.restart_trouble and place.held() == data
    for key in (SECRET, MARK):
        place.cluster.delete(key)
    await place.keeper.reconcile()
    assert place.keeper.restart_trouble == ""


async def test_refused_restore_is_reported(place):
    place.cluster.delete(SECRET)
    place.cluster.rights = [each for each in manifests.load() if "Role" in each["kind"]]
    for rule in next(each for each in place.cluster.rights if each["metadata"]["name"] == "safe-node")["rules"]:
        rule["verbs"] = [verb for verb in rule["verbs"] if verb != "create"]
    assert "is gone, and the API server refused to restore it: 403" in await place.keeper.reconcile()
    assert place.cluster.read(*SECRET) is None and "is gone" in place.keeper.restart_trouble


def other(place, folder):
    """A second node of the same store."""
    folder.mkdir()
    for name, data in place.files.items():
        (folder / name).write_bytes(data)
    keys = NodeKeys(folder, "safe-1", (), SystemClock().wall_ms)
    return keys, IdentityKeeper(place.api, "raftsafe", keys, SystemClock(), AUDIT)


async def test_key_rotated_by_one_node_reaches_the_others_and_persists(place, tmp_path):
    keys, keeper = other(place, tmp_path / "other")
    old = place.keys.root.id
    for step in (lambda found: found.with_next_key("root", 1), lambda found: found.with_next_key_current("root", 2)):
        await place.keeper.change(step)
        with pytest.raises(Retry):  # it has not heard of it yet
            await keeper.change(lambda found: found.with_next_key("sealing", 1))
        assert await keeper.reconcile() is None
        assert keys.rings == place.keys.rings == load(tmp_path / "other")
    assert keys.root.id == place.held(MARK)["root-key"] != old
    assert old in {key.id for key in keys.rings["root"].keys}
    # Somebody applies the copy that he made on the first day.
    before = place.held(), place.held(MARK)
    data = {name: base64.b64encode(data).decode() for name, data in place.files.items()}
    place.cluster.patch(SECRET, {"data": data | {"keys.json": None}})
    assert await keeper.reconcile() is None
    assert (place.held(), place.held(MARK)) == before


async def test_newer_identity_of_another_store_is_not_loaded(place, tmp_path):
    create_identity(tmp_path / "stranger", "raftsafe")
    found = load(tmp_path / "stranger").with_next_key("root", 1)
    data = {name: base64.b64encode(data).decode() for name, data in found.files().items()}
    before = place.held()
    place.cluster.patch(SECRET, {"data": data})
    await place.keeper.load_newer()
    assert place.keys.rings.revision == 0
    assert await place.keeper.reconcile() is None  # the ConfigMap knows
    assert place.held() == before


async def test_applying_an_old_copy_does_not_bring_back_a_retired_key(place):
    old = place.held()
    await place.keeper.change(
        lambda found: found.with_next_key("root", 1).with_next_key_current("root", 2).retired("root")
    )
    new = place.held()
    document = {**place.cluster.get(SECRET), "data": old}
    assert (await place.api.request("PUT", f"/api/v1/namespaces/raftsafe/secrets/{NAME}", document))[0] == 200
    assert await place.keeper.reconcile() is None and place.held() == new
    assert [key for key in place.cluster._objects if key[1] == "secrets"] == [SECRET]
