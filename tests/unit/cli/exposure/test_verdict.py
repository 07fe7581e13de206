"""Whether a value is still current, against a real admin API and its own audit lines."""

import json

import pytest

from raftsafe.cli.run import run

from ...node.api.rig import ADMIN

pytestmark = pytest.mark.slow

VIEWER = {(verb, what, "*", "*") for verb, what in (("get", "safesecrets"), ("list", "safesecrets"))}


@pytest.fixture
def store(safe, server, audited, tmp_path, monkeypatch, capsys):
    for key, value in safe.env.items():
        monkeypatch.setenv(key, value)

    class Store:
        def do(self, line, **fields):
            (tmp_path / "fields").write_text(json.dumps(fields))
            code = run([*line.split(), *["--from-json", str(tmp_path / "fields")] * bool(fields)])
            out, err = capsys.readouterr()
            assert code == 0, err
            return out

        def put(self, password, more=""):
            self.do(f"put a/b {more}", password=password)

        def leak(self):
            """Mallory reads the current version."""
            self.do("get a/b --reveal --json")
            self.stolen = audited[-1]
            self.stolen["subject"] = "mallory"

        def ask(self, options="--user mallory", *, viewer=False, only=""):
            lines = [json.dumps(line) for line in audited if only in line["event"]]
            (tmp_path / "log").write_text("\n".join(lines))
            rights, before = server.node.authorizer.rights, len(audited)
            own, rights[ADMIN] = rights[ADMIN], VIEWER if viewer else rights[ADMIN]
            found = json.loads(self.do(f"audit exposure {tmp_path / 'log'} --json {options}"))
            rights[ADMIN] = own
            assert not [line for line in audited[before:] if line["result"] == "ok"], "it read no value"
            return [(row["version"], row["state"], *row["current_fields"]) for row in found["exposures"]]

        def states(self):
            """With the right to read values; without it; and without it and the lines of the writes."""
            (full,), (traced,), (blind,) = self.ask(), self.ask(viewer=True), self.ask(viewer=True, only="value")
            return full[1], traced[1], blind[1]

    made = Store()
    made.put("stolen")
    made.leak()
    return made


def test_a_rollback_brings_the_value_back_under_a_new_number(store):
    assert store.states() == ("current", "current", "current")
    store.put("new")
    assert store.states() == ("replaced", "overwritten", "unknown")
    store.do("rollback a/b --to 1")
    assert store.states() == ("current", "current", "unknown")
    for _ in range(12):  # the history forgets version 1
        store.do("patch a/b", other=str(_))
    assert store.states() == ("current", "current", "unknown")
    store.do("patch a/b", password="newer")
    store.do("patch a/b --expires 30d")
    assert store.states() == ("overwritten", "overwritten", "unknown")


def test_a_restore_during_a_canary_gives_the_old_number_to_another_value(store, tmp_path):
    store.put("tried", "--canary")
    store.do(f"backup keygen {tmp_path}/key")
    store.do(f"backup save {tmp_path}/backup")
    store.do("purge a/b --yes")
    store.do(f"backup restore {tmp_path}/backup --recovery-key {tmp_path}/key --yes")
    restored = json.loads(store.do("history a/b --json"))["versions"]
    assert len({one["created_ms"] for one in restored}) == 1 < len(restored)
    store.stolen["version"] = restored[-1]["version"]  # as in a new store, whose numbers start again
    assert [state for _, state, *_ in store.ask()] == ["current"]


def test_a_put_of_the_same_value_is_found_by_the_store(store):
    store.do("put a/b", previous="stolen", password="new")
    assert store.ask() == [(1, "current", "password")]
    for number in range(12):
        store.do("put a/b", password="stolen", other=str(number))
    assert store.ask() == [(1, "unknown")]


def test_a_canary_replaces_nothing_until_it_has_passed(store):
    store.put("new", "--canary")
    assert store.states() == ("current", "current", "current")
    store.do("rollout undo a/b")
    assert store.states() == ("current", "current", "current")


def test_a_restore_brings_the_value_back(store, tmp_path):
    store.do(f"backup keygen {tmp_path / 'key'}")
    store.do(f"backup save {tmp_path / 'saved'}")
    store.put("new")
    store.do(f"backup restore {tmp_path / 'saved'} --replace --yes")
    assert store.states() == ("current", "current", "current")
    store.do("purge a/b --yes")
    assert store.states() == ("deleted",) * 3
    store.do(f"backup restore {tmp_path / 'saved'}")
    assert store.states() == ("current", "current", "current")


def test_a_patch_leaves_the_other_fields(store):
    store.do("put a/b", password="second", host="db")
    store.leak()
    store.do("patch a/b", password="third")
    assert store.ask() == [(1, "replaced"), (2, "current", "host")]
    assert store.ask(viewer=True) == [(1, "overwritten"), (2, "current", "host")]
    assert store.ask("--user mallory --ignore-field host") == [(1, "replaced"), (2, "replaced")]
    store.do("delete a/b")
    assert store.ask() == [(1, "replaced"), (2, "deleted", "host")]


def test_user_is_exposed_to_written_values_and_backup_contents(store, audited, tmp_path):
    def by_alice(line, **fields):
        before = len(audited)
        store.do(line, **fields)
        for each in audited[before:]:
            each["subject"] = "alice"

    by_alice("patch a/b --expires 30d")
    by_alice("patch a/b", note="hers")
    assert store.ask("--user alice") == [(2, "current", "note")]
    store.do("patch a/b", note="another")
    by_alice("rollback a/b --to 1")
    assert store.ask("--user alice") == [(2, "replaced")]
    store.do(f"backup keygen {tmp_path / 'key'}")
    by_alice(f"backup save {tmp_path / 'saved'}")
    store.do("patch a/b", note="later")
    expected = [(version, "current", "password") for version in (1, 2, 3, 4)]
    assert store.ask("--user alice") == store.ask("--user alice", only="backup") == expected


def test_a_store_that_is_down_leaves_everything_to_be_rotated(store, monkeypatch, nowhere):
    store.put("new")
    monkeypatch.setenv("SAFE_SERVER", nowhere)
    assert store.ask("--user mallory --timeout 0.2") == [(1, "unchecked")]


def test_a_generated_value_is_current_until_no_field_holds_it(store, tmp_path):
    """The stolen password is adopted, kept by an apply, and moves to `previous`."""
    (file := tmp_path / "file").write_text("secrets: {a/b: {fields: {password: {generate: 'bytes:9'}}, overlap: 1h}}")
    store.do(f"apply -f {file}")
    for line in ("rotate a/b", "rotate a/b --force"):
        assert store.states()[:2] in (("current", "current"), ("current", "unknown"))
        store.do(line)
    assert store.states()[:2] == ("current", "unknown")
    store.do("rotate a/b --now")
    assert store.states()[:2] == ("replaced", "overwritten")
    assert [row for row in store.ask(f"--user {ADMIN}") if row[0] > 1] == [], "nobody has seen the new values"


def test_a_value_of_a_lost_store_may_have_been_applied_again(store):
    """After a total loss, Git puts the same value as version 1, and nothing is left to compare it with."""
    store.stolen["written_ms"] -= 60_000
    assert store.ask() == [(1, "unknown")]


def test_a_purged_value_may_have_been_applied_again(store):
    store.do("purge a/b --yes")
    store.put("stolen")
    assert store.ask() == [(1, "unknown")]
    store.put("new")
    assert store.ask() == [(1, "overwritten")]


def last_line(audited, event):
    return next(line for line in reversed(audited) if line["event"] == event)


def test_a_change_during_another_change_is_not_traced_to_the_version_before_it(store, audited):
    store.put("new")
    store.do("patch a/b", other="x")
    assert store.ask(viewer=True) == [(1, "overwritten")]
    last_line(audited, "admin.secret.patch")["in_progress"] = {"canary": "continued"}
    assert store.states()[:2] == ("replaced", "unknown")


def test_a_change_that_is_logged_twice_is_traced_only_if_both_lines_agree(store, audited):
    store.do("patch a/b", password="new")
    audited.append(copy := dict(last_line(audited, "admin.secret.patch")))
    assert store.ask(viewer=True) == [(1, "overwritten")]
    copy |= {"event": "admin.secret.put", "at_ms": copy["at_ms"] + 1}
    assert store.ask(viewer=True) == [(1, "unknown")]


def test_a_rollback_may_have_moved_a_value_to_another_field(store, audited):
    store.do("put a/b", previous="stolen")
    store.put("new")
    store.do("rollback a/b --to 2")
    last_line(audited, "admin.secret.rollback")["to"] = 1  # as if it had derived `previous` from `password`
    assert store.ask(viewer=True) == [(1, "unknown")]
