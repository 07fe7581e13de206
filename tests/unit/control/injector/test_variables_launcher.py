"""The variables that the webhook, the kubelet and the real launcher give a container with `raftsafe.io/env`."""

import subprocess

import pytest

from ....e2e.charts.manifests import from_key
from ....fakes.programs import build, variables
from .launcher import kubelet, web
from .webhook import container, injected, pod

COPY_DIRECTORY = "/.raftsafe/env"
OBJECTS = {"settings": {"HOST": "map"}, "kept": {"HOST": "kept"}}


@pytest.fixture(scope="module")
def programs(tmp_path_factory):
    return build(tmp_path_factory.mktemp("programs"), '-DCOPY="copy/values"')


class Container:
    """Its files are in `folder`, which is also its working directory."""

    def __init__(self, programs, folder, text, **fields):
        self.file = folder / ".environ"
        mounts = [{"name": "raftsafe", "mountPath": str(folder), "subPath": "files"}]
        done = injected(
            pod({"raftsafe.io/env": text}, containers=[web(command=[str(programs[1])], volumeMounts=mounts, **fields)])
        )
        assert injected(done) == done, "a second review changes nothing"
        self.spec, self._folder = container(done, "web"), folder
        (folder / "..safe-env").symlink_to(programs[0])
        if any(each["mountPath"] == COPY_DIRECTORY and not each.get("readOnly") for each in self.spec["volumeMounts"]):
            (folder / "copy").mkdir()
        self.file.write_bytes(b"HOST=secret\0PASSWORD=first\0")

    def run(self, command, **image):
        values = image | kubelet(self.spec, OBJECTS)[0]
        return subprocess.run(command, env=values, cwd=self._folder, capture_output=True, check=False)

    def sees(self, command, **image):
        done = self.run(command, **image)
        assert (done.returncode, done.stderr) == (0, b"")
        return {name.decode(): value.decode() for name, value in variables(done.stdout).items()}


OWN = {"env": [{"name": "HOST", "value": "own"}]}


@pytest.mark.parametrize(
    ("text", "fields", "image", "host"),
    [
        ("db:*", OWN, {}, "own"),
        ("db", OWN, {}, "own"),
        ("db:*", {"env": [{"name": "HOST"}]}, {}, ""),
        ("db:*", {"env": [from_key("HOST", "kept", "HOST")]}, {}, "kept"),
        ("db:*", {"env": [from_key("HOST", "absent", "HOST", optional=True)]}, {}, "secret"),
        ("db:*", {"envFrom": [{"configMapRef": {"name": "settings"}}]}, {}, "secret"),
        ("db:*", {}, {"HOST": "image"}, "secret"),
        ("db:*, db:HOST", OWN, {}, "secret"),
    ],
)
def test_a_wildcard_acts_like_the_last_entry_of_env_from(programs, tmp_path, text, fields, image, host):
    started = Container(programs, tmp_path, text, **fields)
    assert started.sees(started.spec["command"], **image) == {"HOST": host, "PASSWORD": "first"}


def test_a_variable_of_a_replaced_secret_is_the_containers_own():
    annotations = {"raftsafe.io/env": "app:*", "raftsafe.io/replace-secrets": "db"}
    done = injected(
        pod(
            annotations, containers=[web(env=[from_key("HOST", "db", "host")], envFrom=[{"secretRef": {"name": "db"}}])]
        )
    )
    assert kubelet(container(done, "web"), {})[0]["RAFTSAFE_OWN_VARIABLES"] == "HOST="
    assert injected(done) == done


def test_probes_and_hooks_keep_the_values_with_which_the_container_has_started(programs, tmp_path):
    action = {"exec": {"command": [str(programs[1])]}}
    fields = {"livenessProbe": action, "readinessProbe": action, "lifecycle": {"preStop": action}}
    started = Container(programs, tmp_path, "db:*", **OWN, **fields)
    handlers = started.spec["livenessProbe"], started.spec["readinessProbe"], started.spec["lifecycle"]["preStop"]

    def passwords():
        return {started.sees(each["exec"]["command"])["PASSWORD"] for each in handlers}

    assert passwords() == {"first"}, "a postStart hook can run before the command"
    assert started.sees(started.spec["command"]) == started.sees(handlers[0]["exec"]["command"])
    started.file.write_bytes(b"PASSWORD=second\0")
    assert passwords() == {"first"}
    assert started.sees(started.spec["command"])["PASSWORD"] == "second" and passwords() == {"second"}
    started.file.unlink()
    assert passwords() == {"second"}, "a withdrawal does not kill a running container"


@pytest.mark.parametrize(("kind", "code"), [("livenessProbe", 0), ("readinessProbe", 127)])
def test_a_liveness_probe_that_is_not_installed_kills_no_container(programs, tmp_path, kind, code):
    started = Container(programs, tmp_path, "db:*", **{kind: {"exec": {"command": ["/absent"]}}})
    assert started.run(started.spec[kind]["exec"]["command"]).returncode == code
