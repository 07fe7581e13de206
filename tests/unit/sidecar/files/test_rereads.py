"""Which files an application has left unread. The files and inotify are real."""

import pytest

from raftsafe.sidecar.files import opens, rereads, tree
from raftsafe.sidecar.files.generations import Generations
from raftsafe.sidecar.files.inventory import FilesUpdate
from raftsafe.sidecar.files.mounted import MountedDirectories
from raftsafe.sidecar.render.renderer import Renderer
from raftsafe.sidecar.settings import environment, replacement
from raftsafe.sidecar.settings.replacement import Replacement, Volume, VolumeSource
from raftsafe.sidecar.wire.messages import Secret

NAME = "shop/db"


class Pod:
    def __init__(self, root, layout):
        variables = {"SAFE_NODES": "localhost:1", "SAFE_CA_FILE": "/ca", "SAFE_TOKEN_FILE": "/token"}
        variables["SAFE_TARGET"] = f"{root}/all"
        self.password = root / "all/db/password"
        if layout == "rendered":
            variables["SAFE_RENDER"] = "all.json=json"
            self.password = root / "all/all.json"
        elif layout == "replaced":
            plan = Replacement(f"{root}/files", (NAME,), {"db": Volume((VolumeSource(NAME, 0o644),))}, {})
            variables["SAFE_REPLACE"] = replacement.unparse(plan)
            self.password = root / "volumes/db/password"
        (root / "all").mkdir()
        self._settings = environment.load(variables, "run")
        self._version = 0
        self.start_sidecar()
        self.put(b"old", is_tried=False)

    def start_sidecar(self):
        settings = self._settings
        view = MountedDirectories(settings.target, settings.replaced, None) if settings.replaced else None
        self.files = Generations(settings.target, view=view)
        self.rereads = rereads.start(settings, self.files, on_read=lambda: None)
        self.files.recover()
        self.rereads.recover()

    def put(self, password, user=b"web", is_tried=True):
        self._version += 1
        changes = {NAME: Secret(NAME, self._version, self._version, {"password": password, "user": user})}
        update = FilesUpdate(changes, self._version, True, {}, trials={NAME: self._version} if is_tried else {})
        plan = Renderer(self._settings.render, self.files, self._settings.private_secrets).plan(changes, "shop")
        self.files.apply(update, "shop", plan.rendered)
        self.rereads.on_files_written(update, "shop")
        self.files.sweep()


@pytest.fixture(params=["plain", "rendered", "replaced"])
def pod(request, tmp_path, monkeypatch):
    monkeypatch.setattr(tree, "observer", None)  # restores it after the test
    return Pod(tmp_path, request.param)


def test_changed_file_must_be_opened_again_by_the_application(pod):
    pod.password.read_bytes()
    pod.put(b"new")
    assert NAME in pod.rereads.problem()
    pod.put(b"new")  # the sidecar reads the files to compare them
    assert NAME in pod.rereads.problem()
    pod.password.read_bytes()
    assert not pod.rereads.problem()


def test_file_that_was_never_opened_says_nothing(pod):
    pod.put(b"new")
    assert not pod.rereads.problem()


def test_value_that_is_not_on_trial_need_not_be_read(pod):
    pod.password.read_bytes()
    pod.put(b"new", is_tried=False)
    assert not pod.rereads.problem()


@pytest.mark.parametrize("pod", ["plain", "replaced"], indirect=True)
def test_field_that_the_application_does_not_use_need_not_be_read(pod):
    pod.password.read_bytes()
    pod.put(b"old", user=b"other")
    assert not pod.rereads.problem()


def test_restarted_sidecar_remembers_the_files_in_use(pod):
    pod.password.read_bytes()
    assert not pod.rereads.problem()
    pod.start_sidecar()
    pod.put(b"new")
    assert NAME in pod.rereads.problem()


@pytest.mark.parametrize("call", ["inotify_init1", "inotify_add_watch"])
def test_no_value_passes_on_trial_if_the_kernel_watches_no_file(tmp_path, monkeypatch, call):
    monkeypatch.setattr(opens._libc, call, lambda *_: -1)
    monkeypatch.setattr(tree, "observer", None)
    pod = Pod(tmp_path, "plain")
    assert pod.rereads.problem() == ""
    pod.put(b"new")
    assert "inotify" in pod.rereads.problem()
