"""A real sidecar maintains the directories that stand in for Kubernetes Secret volumes."""

import contextlib
import stat

import pytest

from raftsafe.sidecar.settings import replacement
from raftsafe.sidecar.settings.replacement import Item, Replacement, Volume, VolumeSource

WHOLE = Volume((VolumeSource("shop/db", 0o640),))
ITEM = Volume((VolumeSource("shop/db", 0o644, items=(Item("password", "conf/pass", 0o400),)),))
OPTIONAL = Volume((VolumeSource("shop/extra", 0o644, optional=True),))


def settings(rig, **volumes):
    plan = Replacement(f"{rig.mount}/files", ("shop/db", "shop/extra"), volumes, {})
    return {"SAFE_TARGET": f"{rig.mount}/all", "SAFE_REPLACE": replacement.unparse(plan)}


def files(directory):
    """Return what an application finds, or None if that changes meanwhile."""
    with contextlib.suppress(FileNotFoundError):
        tops = [path for path in directory.iterdir() if not path.name.startswith("..")]
        paths = [path for top in tops for path in (top.resolve().rglob("*") if top.is_dir() else [top])]
        return {path.name: (path.read_bytes(), stat.S_IMODE(path.stat().st_mode)) for path in paths}
    return None


async def test_a_directory_follows_changes_and_a_withdrawal_without_being_replaced(rig, wait_until):
    node = await rig.node("safe-0")
    node.put("shop/db", 1, {"password": b"first-value", "user": b"u"})
    node.put("shop/plain", 1, {"value": b"p"})
    await rig.start("run", replacement.ARGUMENT, **settings(rig, whole=WHOLE, item=ITEM, optional=OPTIONAL))
    whole, item, optional = (rig.mount / "volumes" / name for name in ("whole", "item", "optional"))
    await wait_until((rig.mount / "all" / "..data" / "..complete").exists)
    assert files(whole) == {"password": (b"first-value", 0o640), "user": (b"u", 0o640)}
    assert (files(item), files(optional)) == ({"pass": (b"first-value", 0o400)}, {})
    assert files(rig.mount / "files") == {"plain": (b"p", 0o444)}, "replaced secrets are not among the ordinary files"
    inode = whole.stat().st_ino

    node.put("shop/db", 2, {"password": b"second-value"})
    node.put("shop/extra", 1, {"value": b"e"})
    await wait_until(lambda: files(whole) == {"password": (b"second-value", 0o640)})
    await wait_until(lambda: files(optional) == {"value": (b"e", 0o644)} and not rig.holds(b"first-value"))

    node.delete("shop/db")
    await wait_until(lambda: (files(whole), files(item)) == ({}, {}) and not rig.holds(b"second-value"))
    assert whole.stat().st_ino == inode


@pytest.mark.parametrize("fields", [None, {"user": b"u"}])
async def test_a_pod_does_not_start_without_a_required_secret_or_key(rig, fields):
    node = await rig.node("safe-0")
    if fields:
        node.put("shop/db", 1, fields)
    sidecar = await rig.start("init", replacement.ARGUMENT, SAFE_DEADLINE="1", **settings(rig, item=ITEM))
    await sidecar.communicate()
    assert sidecar.returncode == 1 and not (rig.mount / "all" / "..data" / "..complete").exists()


async def test_a_restarted_sidecar_keeps_the_files_while_the_store_is_down(rig, wait_until):
    node = await rig.node("safe-0")
    node.put("shop/db", 1, {"password": b"first"})
    first = await rig.start("init", replacement.ARGUMENT, **settings(rig, whole=WHOLE))
    assert await first.wait() == 0
    await node.kill()
    copy = (rig.mount / "volumes" / "whole" / "..data").readlink()
    (status := rig.mount / "files" / "..status.json").unlink()
    await rig.start("run", replacement.ARGUMENT, **settings(rig, whole=WHOLE))
    await wait_until(status.exists)
    assert files(rig.mount / "volumes" / "whole") == {"password": (b"first", 0o640)}
    assert (rig.mount / "volumes" / "whole" / "..data").readlink() == copy


async def test_the_longest_names_and_many_volumes_are_written_and_survive_a_restart(rig):
    secret, key, path = f"shop/{'s' * 253}", "K" * 253, "/".join(["p" * 255, "a b", "..c", "\u00fc", "q" * 255])
    node = await rig.node("safe-0")
    node.put(secret, 1, {key: b"long"})
    node.put(f"{'n' * 63}/{'f' * 253}", 1, {key: b"foreign"})
    source = VolumeSource(secret, 0o777)
    volumes = {f"{number:063}": Volume((source,)) for number in range(40)}
    volumes["item"] = Volume((source._replace(items=(Item(key, path, 0o400),)),))
    for _ in range(2):
        sidecar = await rig.start("init", replacement.ARGUMENT, SAFE_POD="p" * 253, **settings(rig, **volumes))
        assert await sidecar.wait() == 0
        assert files(rig.mount / "volumes" / f"{39:063}") == {key: (b"long", 0o777)}
        assert (rig.mount / "volumes" / "item" / path).read_bytes() == b"long"
        assert (rig.mount / "files" / f"@{'n' * 63}" / ("f" * 253) / key).read_bytes() == b"foreign"
