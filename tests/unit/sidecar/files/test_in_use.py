"""Which versions an application started with, through changes of the files and restarts of the sidecar."""

import json
import tempfile

from hypothesis import given, settings
from hypothesis import strategies as st

from raftsafe.sidecar.files import in_use
from raftsafe.sidecar.files.generations import Generations
from raftsafe.sidecar.files.inventory import FilesUpdate
from raftsafe.sidecar.files.manifest import FILE
from raftsafe.sidecar.settings import notify_rule, render_rules
from raftsafe.sidecar.settings.environment import Settings
from raftsafe.sidecar.wire import names
from raftsafe.sidecar.wire.messages import Secret


def opened(folder):
    files = Generations(str(folder), track_started=True)
    files.recover()
    return files


def place(files, name, version, value, complete=True, **more):
    change = None if value is None else Secret(name, version, 1, {"value": value})
    files.apply(FilesUpdate({name: change}, version, complete, {}, **more), "a")
    return files.manifest.started


@settings(max_examples=40, deadline=None)
@given(
    st.lists(st.tuples(st.sampled_from(["a/x", "a/y"]), st.sampled_from([b"1", b"2", None]), st.booleans()), max_size=8)
)
def test_the_version_reported_holds_the_value_that_the_application_started_with(steps):
    with tempfile.TemporaryDirectory() as folder:
        files, values = opened(folder), {("a/x", 1): b"1"}
        place(files, "a/x", 1, b"1")
        for version, (name, value, restart) in enumerate(steps, 2):
            files = opened(folder) if restart else files
            values[name, version] = value
            started = place(files, name, version, value)
            used = files.manifest.versions() | started
            assert (values["a/x", used["a/x"]], used.get("a/y", 0)) == (b"1", 0)


def test_no_version_is_in_use_before_the_first_complete_set(memory):
    files = opened(memory)
    place(files, "a/x", 1, b"1", complete=False)
    assert place(files, "a/x", 2, b"2") == {}
    assert place(files, "a/x", 3, b"3") == {"a/x": 2}
    assert place(files, "a/x", 4, b"2") == {"a/x": 2}, "a container may have restarted with version 3"


def test_a_secret_that_comes_back_unchanged_is_in_use_again(memory):
    files = opened(memory)
    place(files, "a/x", 1, b"1")
    assert place(files, "a/x", 1, None) == {"a/x": 1}
    assert place(files, "a/x", 1, b"1") == {}
    (memory / "..data" / "x").unlink()
    assert place(opened(memory), "a/x", 2, b"2") == {"a/x": 1}, "somebody removed its file"


def test_versions_of_a_replaced_store_are_not_known(memory):
    files = opened(memory)
    place(files, "a/x", 7, b"1", store="old")
    assert place(files, "a/x", 1, b"1", store="new") == {}
    assert place(files, "a/x", 1, b"2", store="newer") is None
    assert place(opened(memory), "a/x", 2, b"3", store="newer") is None


def test_started_versions_are_unknown_in_files_of_an_older_sidecar(memory):
    place(opened(memory), "a/x", 1, b"1")
    path = memory / "..data" / FILE
    older = {key: value for key, value in json.loads(path.read_text()).items() if key != "started"}
    path.unlink()
    path.write_text(json.dumps(older))
    assert place(opened(memory), "a/x", 2, b"2") is None


def test_pinned_secrets_follow_from_the_settings():
    variables = tuple(render_rules.parse_env("web=db; worker=db,b/api").values())
    assert in_use.pinned_secrets(Settings("run", "/x", render=render_rules.parse("app.env=env:db"))) == ()
    assert in_use.pinned_secrets(Settings("run", "/x", render=variables)) == ("b/api", "db")
    assert in_use.pinned_secrets(Settings("run", "/x", notify=notify_rule.parse("restart"))) == names.ALL_PINNED
    assert in_use.pinned_secrets(Settings("init", "/x")) == names.ALL_PINNED
    assert in_use.pinned_secrets(Settings("init", "/x", render=variables, followed=True)) == ()
    many = tuple(render_rules.parse_env(",".join(f"s{n}" for n in range(names.MAX_PINNED + 1))).values())
    assert in_use.pinned_secrets(Settings("run", "/x", render=many)) == names.ALL_PINNED


def test_secret_of_a_former_store_is_reported_as_missing(memory):
    files = opened(memory)
    place(files, "a/x", 1, b"1", store="old")
    place(files, "a/y", 1, b"1", store="new", former=frozenset({"a/x"}))
    pod = Settings("run", "/x", render=tuple(render_rules.parse_env("x").values()))
    assert in_use.usage(pod, files.manifest, "a").missing == ("a/x",)


def test_another_value_under_the_same_number_is_not_called_in_use(memory):
    files = opened(memory)
    place(files, "a/x", 2, b"wrong")
    assert place(files, "a/x", 2, b"wrong") == {}
    assert place(files, "a/x", 2, b"right") is None


def test_the_write_times_of_versions_outlast_a_restart(memory):
    changes = {"a/x": Secret("a/x", 1, 1, {"value": b"1"}, 1234), "a/y": Secret("a/y", 1, 1, {"value": b"1"})}
    opened(memory).apply(FilesUpdate(changes, 1, True, {}), "a", {}, False)
    assert opened(memory).manifest.written == {"a/x": 1234}
    place(opened(memory), "a/x", 2, b"from an older node")
    assert opened(memory).manifest.written == {}
