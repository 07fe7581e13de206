"""Generations of files: what a reader, a crash and a full volume see."""

import errno
import os

import pytest

from raftsafe.sidecar.files import generations as files_module
from raftsafe.sidecar.files import manifest as mf
from raftsafe.sidecar.files import tree as tree_module
from raftsafe.sidecar.files.generations import Generations, RenderedFile
from raftsafe.sidecar.files.inventory import FilesUpdate
from raftsafe.sidecar.files.tree import WriteError, write_status
from raftsafe.sidecar.wire import reasons
from raftsafe.sidecar.wire.messages import Secret

from ....fakes.failing_os import Faulty, Full, calls


def secret(name, version=1, **fields):
    return Secret(name, version, version, fields or {"value": b"v%d" % version})


def apply(files, *secrets, gone=(), complete=True, index=1):
    changes = {one.name: one for one in secrets} | dict.fromkeys(gone)
    return files.apply(FilesUpdate(changes, index, complete, {}), "shop")


@pytest.fixture
def files(memory):
    made = Generations(str(memory))
    made.recover()
    return made


def tree(root):
    """What an application sees: every file reachable through a name of the mount that is not hidden."""
    seen = {}
    for top in sorted(os.listdir(root)):
        if top.startswith("."):
            continue
        path = root / top
        for folder, _, names in os.walk(path):
            for name in names:
                seen[os.path.relpath(os.path.join(folder, name), root)] = (root / folder / name).read_bytes()
        if path.is_file():
            seen[top] = path.read_bytes()
    return seen


def test_generation_has_the_expected_layout_modes_and_links(files, memory):
    apply(files, secret("shop/db"), secret("shop/api", user=b"u", password=b"p"), secret("other/db", 2))
    assert tree(memory) == {"db": b"v1", "api/user": b"u", "api/password": b"p", "@other/db": b"v2"}
    assert os.readlink(memory / "db") == "..data/db" and os.readlink(memory / "@other") == "..data/@other"
    assert (memory / "db").stat().st_mode & 0o777 == 0o444
    assert (memory / "api").stat().st_mode & 0o777 == 0o755
    assert (memory / "..data").stat().st_mode & 0o777 == 0o755


def test_file_modes_ignore_the_umask(files, memory):
    old = os.umask(0o077)
    try:
        apply(files, secret("shop/db"), secret("shop/api", k=b"x"))
    finally:
        os.umask(old)
    assert (memory / "db").stat().st_mode & 0o777 == 0o444
    assert (memory / "api").stat().st_mode & 0o777 == 0o755


def test_stricter_file_mode_is_applied(memory):
    strict = Generations(str(memory), 0o400)
    strict.recover()
    apply(strict, secret("shop/db"))
    assert (memory / "db").stat().st_mode & 0o777 == 0o400


def test_update_without_changes_causes_no_swap(files, memory):
    assert apply(files, secret("shop/db"))
    before = os.readlink(memory / "..data")
    assert not apply(files)
    assert not apply(files, secret("shop/db"))
    assert not apply(files, gone=["shop/never"])
    assert os.readlink(memory / "..data") == before


def test_higher_version_with_the_same_bytes_causes_no_swap(files, memory):
    """What the pods outside a canary get when it is undone."""
    apply(files, secret("shop/db"), secret("shop/api", user=b"u", password=b"p"))
    files.clear_pending_notification()

    def visible():  # not the time of access, which the comparison of the bytes changes
        found = [(memory / name).stat() for name in ("db", "api")]
        return os.readlink(memory / "..data"), [(each.st_ino, each.st_mtime_ns, each.st_ctime_ns) for each in found]

    seen = visible()
    changes = {
        "shop/db": secret("shop/db", 3, value=b"v1"),
        "shop/api": secret("shop/api", 2, password=b"p", user=b"u"),
    }
    assert not files.apply(FilesUpdate(changes, 9, True, {"shop/db": 3}), "shop", notify=True)
    assert visible() == seen
    assert not files.notification_pending and files.effective_changes(changes) == {}
    again = Generations(str(memory)).recover()
    assert again == files.manifest and again.versions() == {"shop/db": 3, "shop/api": 2}
    assert (again.index, again.floors) == (9, {"shop/db": 3})
    before = (memory / "db").stat().st_ino
    assert apply(files, secret("shop/db", 4, value=b"v1"), secret("shop/api", 3)), "one is another"
    assert (memory / "db").stat().st_ino == before and files.manifest.versions() == {"shop/db": 4, "shop/api": 3}


def test_crash_while_replacing_the_manifest_keeps_the_files(files, memory):
    apply(files, secret("shop/db"))
    for crash_after in (0, 1):
        changes = {"shop/db": secret("shop/db", 2 + crash_after, value=b"v1")}
        steps = files.steps(FilesUpdate(changes, 2, True, {}), "shop", {})
        for _ in range(crash_after + 1):
            next(steps)
        files = Generations(str(memory))
        assert files.recover().versions() == {"shop/db": 3 if crash_after else 1}
        assert tree(memory) == {"db": b"v1"}


def test_full_volume_keeps_the_old_manifest(files, memory, monkeypatch):
    apply(files, secret("shop/db"))
    calls(monkeypatch, Full(-1))
    with pytest.raises(WriteError) as caught:
        apply(files, secret("shop/db", 2, value=b"v1"))
    assert caught.value.code == reasons.NO_SPACE and files.manifest.versions() == {"shop/db": 1}


def test_an_empty_first_set_is_a_generation(files, memory):
    assert apply(files, complete=True)
    assert Generations(str(memory)).recover().complete


def test_unchanged_secret_is_hard_linked_into_the_next_generation(files, memory):
    apply(files, secret("shop/db"), secret("shop/api"))
    before = (memory / "db").stat().st_ino
    apply(files, secret("shop/api", 2))
    assert (memory / "db").stat().st_ino == before and (memory / "api").read_bytes() == b"v2"


def test_file_is_copied_if_linking_is_forbidden(files, memory, monkeypatch):
    apply(files, secret("shop/db"), secret("shop/mail", user=b"u"))

    def forbidden(*_, **__):
        raise PermissionError(errno.EPERM, "not permitted")

    monkeypatch.setattr(os, "link", forbidden)
    apply(files, secret("shop/api"))
    assert tree(memory) == {"db": b"v1", "api": b"v1", "mail/user": b"u"}


def test_secret_changes_between_a_file_and_a_directory(files, memory):
    apply(files, secret("shop/db"))
    apply(files, secret("shop/db", 2, user=b"u", password=b"p"))
    assert tree(memory) == {"db/user": b"u", "db/password": b"p"}
    apply(files, secret("shop/db", 3))
    assert tree(memory) == {"db": b"v3"}


def test_removed_secret_is_deleted(files, memory):
    apply(files, secret("shop/db"), secret("other/a"), secret("other/b"))
    apply(files, gone=["shop/db", "other/a"])
    assert tree(memory) == {"@other/b": b"v1"}
    apply(files, gone=["other/b"])
    assert tree(memory) == {} and not os.path.lexists(memory / "@other")


def test_a_superseded_generation_stays_until_it_is_swept(files, memory):
    apply(files, secret("shop/db"))
    old = (memory / "..data").resolve()
    apply(files, secret("shop/db", 2))
    assert (old / "db").read_bytes() == b"v1" and files.superseded == old.name
    files.sweep(old.name)
    assert not old.exists() and files.superseded == ""
    files.sweep(old.name)


def test_superseded_generations_are_bounded(files, memory):
    for version in range(1, 30):
        apply(files, secret("shop/db", version))
    assert len([name for name in os.listdir(memory) if name.startswith("..g")]) <= files_module.MAX_SUPERSEDED + 1
    files.sweep()
    assert len([name for name in os.listdir(memory) if name.startswith("..g")]) == 1


def test_recover_loads_the_state_of_an_earlier_process(files, memory):
    files.apply(FilesUpdate({"shop/db": secret("shop/db", 7)}, 42, True, {"shop/db": 7, "shop/old": 3}), "shop")
    found = Generations(str(memory)).recover()
    assert (found.versions(), found.index, found.complete) == ({"shop/db": 7}, 42, True)
    assert found.floors == {"shop/db": 7, "shop/old": 3}
    assert b"v7" not in (memory / "..data" / "..manifest.json").read_bytes()


def test_recover_removes_crash_leftovers_and_keeps_other_files(files, memory):
    apply(files, secret("shop/db"))
    (memory / "..g99").mkdir()
    (memory / "..g99" / "half").write_text("x")
    (memory / "..data_tmp").symlink_to("..g99")
    (memory / "..status.json_tmp").write_text("{")
    (memory / "late").symlink_to("..data/late")
    (memory / "readme").write_text("of somebody else")
    (memory / "link").symlink_to("/etc")
    again = Generations(str(memory))
    again.recover()
    left = set(os.listdir(memory))
    assert left == {"..data", os.readlink(memory / "..data"), "db", "readme", "link"}
    apply(again, secret("shop/db", 2))
    assert int(os.readlink(memory / "..data").removeprefix("..g")) == 100


def test_recover_recreates_a_missing_link(files, memory):
    apply(files, secret("shop/db"))
    (memory / "db").unlink()
    Generations(str(memory)).recover()
    assert tree(memory) == {"db": b"v1"}


def test_recover_omits_a_secret_with_a_missing_file(files, memory):
    apply(files, secret("shop/db"), secret("shop/api"))
    (memory / "..data" / "db").unlink()
    assert Generations(str(memory)).recover().versions() == {"shop/api": 1}


def test_a_file_lost_while_running_is_noticed(files, memory):
    apply(files, secret("shop/db"), secret("shop/api"))
    (memory / "..data" / "db").unlink()
    with pytest.raises(WriteError) as caught:
        apply(files, secret("shop/api", 2))
    assert caught.value.damaged
    assert files.recover().versions() == {"shop/api": 1}
    apply(files, secret("shop/api", 2), secret("shop/db"))
    assert tree(memory) == {"db": b"v1", "api": b"v2"}


@pytest.mark.parametrize("target", ["/", "nowhere", "..data_tmp", "../..", "/etc"])
def test_a_data_link_that_is_not_ours_is_not_followed(memory, target):
    (memory / "..data").symlink_to(target)
    files = Generations(str(memory))
    assert files.recover().versions() == {}
    apply(files, secret("shop/db"))
    assert tree(memory) == {"db": b"v1"}


def test_a_generation_that_is_a_link_is_not_followed(memory, tmp_path):
    (tmp_path / "keep").write_text("x")
    (memory / "..g5").symlink_to(tmp_path)
    (memory / "..data").symlink_to("..g5")
    files = Generations(str(memory))
    files.recover()
    apply(files, secret("shop/db"))
    files.sweep()
    assert (tmp_path / "keep").exists()


@pytest.mark.parametrize("name", ["shop/../x", "shop/..data", "../x", "shop/a/b", "/x", "shop/.x", "shop/x\0"])
def test_unsafe_name_cannot_escape_the_mount(files, memory, name):
    with pytest.raises(WriteError):
        files.apply(FilesUpdate({name: Secret(name, 1, 1, {"value": b"x"})}, 1, True, {}), "shop")
    with pytest.raises(WriteError):
        files.apply(FilesUpdate({"shop/db": Secret("shop/db", 1, 1, {"../x": b"x"})}, 1, True, {}), "shop")
    assert os.listdir(memory) == []


def test_existing_file_of_another_program_is_not_replaced(files, memory):
    apply(files, secret("shop/api"))
    (memory / "db").write_text("of somebody else")
    with pytest.raises(WriteError, match="not created by the sidecar"):
        apply(files, secret("shop/api", 2), secret("shop/db"), secret("shop/aaa"))
    assert (memory / "db").read_text() == "of somebody else"
    assert (memory / "api").read_bytes() == b"v1"
    assert not os.path.lexists(memory / "aaa"), "nothing of the failed generation is left"


@pytest.mark.parametrize(
    ("number", "code"),
    [(errno.ENOSPC, reasons.NO_SPACE), (errno.EDQUOT, reasons.NO_SPACE), (errno.EIO, reasons.WRITE_FAILED)],
)
def test_failure_of_any_system_call_keeps_the_old_files_and_cleans_up(files, memory, monkeypatch, number, code):
    apply(files, secret("shop/db"), secret("shop/api", k=b"1"))
    before = tree(memory)
    listing = set(os.listdir(memory))
    failures = 0
    for at in range(1, 60):
        calls(monkeypatch, Faulty(at, number))
        try:
            swapped = apply(files, secret("shop/db", 2), secret("shop/new", k=b"2"), secret("other/x"))
        except WriteError as error:
            failures += 1
            assert error.code == code and not error.damaged
            assert tree(memory) == before and set(os.listdir(memory)) == listing
            assert files.manifest.versions() == {"shop/db": 1, "shop/api": 1}
        else:
            assert swapped
            break
        finally:
            calls(monkeypatch, os)
    assert failures > 15
    assert tree(memory) == {"db": b"v2", "api/k": b"1", "new/k": b"2", "@other/x": b"v1"}


def test_a_full_volume_is_swept_before_giving_up(files, memory, monkeypatch):
    for version in (1, 2, 3):
        apply(files, secret("shop/db", version))
    calls(monkeypatch, Faulty(3, errno.ENOSPC))
    assert apply(files, secret("shop/db", 4))
    calls(monkeypatch, os)
    assert tree(memory) == {"db": b"v4"}


def test_complete_marker_agrees_with_the_manifest(files, memory):
    """Whoever wrote the generation: an earlier sidecar made no mark, and an unusable manifest counts as none."""
    mark = memory / "..data" / "..complete"
    apply(files, secret("shop/db"), complete=False)
    assert not mark.exists()
    apply(files, secret("shop/db", 2))
    assert mark.exists()
    mark.unlink()
    Generations(str(memory)).recover()
    assert mark.exists()
    (memory / "..data" / "..manifest.json").unlink()
    Generations(str(memory)).recover()
    assert not mark.exists()


@pytest.mark.parametrize("lost", [0, 2, 9])
def test_removal_succeeds_on_a_completely_full_volume(files, memory, monkeypatch, lost):
    """`lost`: pages that somebody else takes as soon as they are free."""
    before = {
        "db.env": RenderedFile(1, b"DB=v1\n"),
        "all.env": RenderedFile(2, b"API=v1\nDB=v1\n"),
        "api.env": RenderedFile(3, b"A"),
    }
    changes = {one.name: one for one in (secret("shop/db"), secret("shop/api"), secret("other/x", user=b"u"))}
    floors = dict.fromkeys(changes, 1)
    files.apply(FilesUpdate(changes, 1, True, floors), "shop", before)
    after = {"all.env": RenderedFile(2, b"API=v1\n"), "api.env": RenderedFile(3)}
    calls(monkeypatch, Full(-lost))
    removals = FilesUpdate({"shop/db": None, "other/x": None}, 1, True, floors, partial=True)
    with pytest.raises(WriteError):
        files.apply(removals, "shop", after)
    assert tree(memory)["db"] == b"v1", "as any other change"
    assert files.remove(removals, "shop", after, notify=True)
    assert files.changed and files.notification_pending
    left = {"api": b"v1", "api.env": b"A", **({} if lost == 9 else {"all.env": b"API=v1\n"})}
    assert tree(memory) == left
    files.sweep()
    everything = [path.read_bytes() for path in memory.rglob("*") if path.is_file() and path.name != mf.FILE]
    assert not any(b"DB" in data or data == b"u" for data in everything), "in no generation"
    calls(monkeypatch, os)
    again = Generations(str(memory))
    assert again.recover().versions() == {"shop/api": 1} == files.manifest.versions() and again.notification_pending
    assert again.manifest.floors == floors and again.manifest.rendered.keys() == files.manifest.rendered.keys()
    assert again.apply(FilesUpdate({}, 2, True, floors), "shop", {**after, "all.env": RenderedFile(2, b"API=v1\n")})
    assert tree(memory) == {**left, "all.env": b"API=v1\n"}, "whole again when there is room"


def test_a_pending_notification_outlives_the_process(files, memory):
    def write(version, notify=True, index=1):
        changes = {"shop/db": secret("shop/db", version)}
        return files.apply(FilesUpdate(changes, index, True, {}), "shop", notify=notify)

    write(1, notify=False)
    assert not files.notification_pending
    write(2)
    assert files.notification_pending
    files = Generations(str(memory))
    files.recover()
    assert files.notification_pending, "known after a restart"
    files.apply(FilesUpdate({}, 2, False, {}), "shop", notify=True)
    assert files.notification_pending, "also if a generation follows that changes nothing to read"
    files.clear_pending_notification()
    again = Generations(str(memory))
    again.recover()
    assert not files.notification_pending and not again.notification_pending
    again.clear_pending_notification()
    assert not again.apply(FilesUpdate({}, 3, False, {}), "shop", notify=True) and not again.notification_pending


def test_sweep_reports_a_generation_that_cannot_be_removed(files, memory, monkeypatch):
    apply(files, secret("shop/db"))
    apply(files, secret("shop/db", 2))
    monkeypatch.setattr(tree_module, "os", Faulty(1, errno.EACCES, ("rmdir",)))
    assert not files.sweep()


def test_status_file_is_replaced_on_a_full_volume(memory, monkeypatch):
    write_status(str(memory), {"a": 1})
    calls(monkeypatch, Full())
    write_status(str(memory), {"a": 2})
    assert (memory / "..status.json").read_text() == '{"a": 2}\n'
    calls(monkeypatch, Full(-1))
    with pytest.raises(OSError, match="No space"):
        write_status(str(memory), {"a": 3})
    assert not (memory / "..status.json").exists(), "none is better than one that is not true"


def test_status_file_is_replaced_atomically(memory):
    write_status(str(memory), {"a": 1})
    write_status(str(memory), {"a": 2})
    assert (memory / "..status.json").read_text() == '{"a": 2}\n'
    assert os.listdir(memory) == ["..status.json"]


def test_value_from_another_store_is_written_even_with_the_same_version(files, memory):
    one, two = secret("shop/db"), Secret("shop/db", 1, 1, {"value": b"another"})
    assert files.apply(FilesUpdate({"shop/db": one, "shop/api": secret("shop/api")}, 5, True, {}, store="one"), "shop")
    assert files.apply(FilesUpdate({"shop/db": two}, 1, True, {}, False, "two", frozenset({"shop/api"})), "shop")
    assert files.changed and tree(memory) == {"db": b"another", "api": b"v1"}
    again = Generations(str(memory))
    found = again.recover()
    assert (found.store, found.former, found.index) == ("two", {"shop/api"}, 1)
    own = FilesUpdate({"shop/api": secret("shop/api", 1, value=b"its own")}, 2, True, {}, store="two")
    assert again.apply(own, "shop")
    assert again.changed and tree(memory) == {"db": b"another", "api": b"its own"} and not again.manifest.former
    assert not again.apply(own, "shop")
