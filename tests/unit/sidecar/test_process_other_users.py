"""As with a Secret, only a process that has a container's environment can get its replaced variables.

The pod comes from the real webhook, and has a real sidecar and the real launcher. Its processes have different users.
"""

import asyncio
import os
import shutil
import subprocess
import sys

import pytest

from raftsafe.control.injector.pods import REPLACED_VOLUME

from ...e2e.charts.manifests import from_key, replacing
from ...fakes.namespaces import unshare
from ...fakes.programs import build
from ...process.upgrade import builds
from ..control.injector.launcher import expand, kubelet, web
from ..control.injector.webhook import container, env, injected, pod
from .with_launcher import SIDECAR

pytestmark = [pytest.mark.slow, pytest.mark.skipif(os.geteuid() != 0, reason="this needs root, to switch users")]

PREFIX = ["/.raftsafe/variables/..safe-env", "--exec", "/.raftsafe"]
PRINT = ["/usr/bin/printenv", "PASSWORD"]
SEARCH = ["/usr/bin/grep", "-Rahs", "PASSWORD=", "/.raftsafe"]
WORKER, FS_GROUP = 33, 2000
WITHOUT_CAPABILITIES = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"]


class Pod:
    """Does the work of the kubelet and the runtime. The image has the host's /usr, and chooses the `user`.

    The sidecar runs as root without capabilities, because another user may be unable to read this checkout.
    """

    def __init__(self, rig, image, user=0, annotations=None, fs_group=None):
        action = {"exec": {"command": PRINT}}
        asked = web(command=PRINT, env=[from_key("PASSWORD", "db", "password")], readinessProbe=action)
        context = {"fsGroup": fs_group} if fs_group else {}
        self.created = injected(pod(replacing("db", **annotations or {}), containers=[asked], securityContext=context))
        self.web = container(self.created, "web")
        self.rig, self.image, self.user = rig, image, user
        self.groups = f"--groups={fs_group}" if fs_group else "--clear-groups"
        self.root, self.volume = rig.folder / "root", rig.mount / "replaced"
        for name in ("usr", "dev"):
            (self.root / name).mkdir(parents=True)
        for name in ("bin", "lib", "lib64"):
            (self.root / name).symlink_to(f"usr/{name}")
        self.volume.mkdir()
        os.chown(self.volume, 0, fs_group or 0)
        self.volume.chmod(0o3777 if fs_group else 0o1777)

    async def start_sidecar(self):
        ours = self.created["spec"]["initContainers"][0]
        given = {
            name: expand(text, {}).replace("/run/raftsafe", str(self.rig.mount)) for name, text in env(ours).items()
        }
        settings = {
            name: text for name, text in given.items() if name.startswith(("SAFE_REPLACE", "SAFE_FILE", "SAFE_TAR"))
        }
        command = [*WITHOUT_CAPABILITIES, self.groups, sys.executable, "-P", "-c", self.image, *ours["args"]]
        process = await asyncio.create_subprocess_exec(*command, env=self.rig.environment(**settings))
        self.rig.processes.append(process)
        return process

    def start(self):
        """Start or restart the container."""
        (self.root / "dev" / "fd").unlink(missing_ok=True)
        (self.root / "dev" / "fd").symlink_to("/proc/self/fd")
        return self.execute(self.web["command"])

    def execute(self, command):
        """Run a command as a probe, a hook or `kubectl exec` does."""
        return self.run(command, self.user, kubelet(self.web, {})[0])

    def run(self, command, user, variables):
        script = [f"mount --bind -o ro /usr {self.root}/usr"]
        for mount in (each for each in self.web["volumeMounts"] if each["name"] == REPLACED_VOLUME):
            source, target = self.volume / mount["subPath"], self.root / mount["mountPath"][1:]
            if not source.exists():
                source.mkdir(parents=True)
                source.chmod(self.volume.stat().st_mode)
            target.mkdir(parents=True, exist_ok=True)
            script.append(f"mount --bind -o {'ro' if mount.get('readOnly') else 'rw'} {source} {target}")
        script.append(f'exec chroot {self.root} "$@"')
        switch = [*WITHOUT_CAPABILITIES, f"--reuid={user}", f"--regid={user}", self.groups]
        given = ["env", "-i", *(f"{name}={text}" for name, text in variables.items())]
        inside = [*unshare("--mount"), "sh", "-euc", "\n".join(script), "sh", *switch, *given, *command]
        return subprocess.run(inside, capture_output=True, text=True, check=False)

    def found_by(self, user):
        """Return what a process with an empty environment gets from the files and from the launcher."""
        assert self.run(["/usr/bin/ls", "-A", "/.raftsafe/variables"], user, {}).stdout
        return self.run(SEARCH, user, {}).stdout + self.run([*PREFIX, *PRINT], user, {}).stdout


@pytest.fixture(scope="module")
def image(tmp_path_factory):
    build(prefix := tmp_path_factory.mktemp("image") / "built", "-static")
    return SIDECAR.format(str(prefix))


@pytest.fixture(scope="module")
def last_release(tmp_path_factory):
    folder = tmp_path_factory.mktemp("release")
    try:
        source = builds.unpacked(builds.LAST_RELEASE, folder / "source")
    except builds.Missing as missing:
        pytest.skip(str(missing))
    build(folder / "built", "-static", launcher=next(source.rglob("safe-env.c")))
    yield f"import sys; sys.path.insert(0, {str(source)!r}); " + SIDECAR.format(str(folder / "built")).replace(
        "raftsafe.sidecar", "sidecar"
    )
    shutil.rmtree(source)


@pytest.fixture
async def node(rig):
    started = await rig.node("safe-0")
    started.put("shop/db", 1, {"password": b"first"})
    return started


@pytest.mark.parametrize(
    ("user", "other", "annotations", "fs_group"),
    [
        (0, WORKER, {}, None),
        (0, WORKER, {}, FS_GROUP),
        (1000, 0, {}, None),  # the other user is the sidecar's
        (1000, WORKER, {"file-mode": "0400"}, None),
        (1000, WORKER, {"file-mode": "0440"}, FS_GROUP),
    ],
)
async def test_another_user_cannot_get_the_variables(rig, node, image, user, other, annotations, fs_group):
    running = Pod(rig, image, user, {"mode": "init", **annotations}, fs_group)
    assert await (await running.start_sidecar()).wait() == 0
    assert running.start().stdout == "first\n"
    assert running.execute(running.web["readinessProbe"]["exec"]["command"]).stdout == "first\n"
    assert running.execute([*PREFIX, "/usr/bin/env"]).stdout == "PASSWORD=first\n"
    assert running.found_by(other) == ""


async def test_the_variables_stay_hidden_through_changes_and_restarts(rig, node, image, wait_until):
    running = Pod(rig, image, 1000)
    sidecar = await running.start_sidecar()
    await wait_until(lambda: (running.volume / "all" / "..data" / "..complete").exists())
    assert running.start().stdout == "first\n"
    sidecar.kill()
    await sidecar.wait()
    node.put("shop/db", 2, {"password": b"second"})
    await running.start_sidecar()
    await wait_until(lambda: rig.holds(b"PASSWORD=second"))
    assert running.execute([*PREFIX, *PRINT]).stdout == "first\n"
    await wait_until(lambda: running.start().stdout == "second\n")
    assert running.found_by(WORKER) == ""

    node.delete("shop/db")
    await wait_until(lambda: running.start().returncode == 125)
    assert running.start().stderr == (
        "safe-env: /.raftsafe/variables/values: No such file or directory; `safe doctor` names the missing secret or key\n"
    )
    shutil.rmtree(running.volume / "started")
    await wait_until(lambda: not rig.holds(b"first") and not rig.holds(b"second"))


@pytest.mark.parametrize(("annotations", "fs_group"), [({}, None), ({"file-mode": "0440"}, FS_GROUP)])
async def test_a_pinned_image_of_the_last_release_works_as_it_did(rig, node, last_release, annotations, fs_group):
    running = Pod(rig, last_release, 1000, {"mode": "init", **annotations}, fs_group)
    assert await (await running.start_sidecar()).wait() == 0
    assert running.start().stdout == "first\n"
    assert running.execute([*PREFIX, "/usr/bin/env"]).stdout == "PASSWORD=first\n"
    running.groups = "--clear-groups"
    assert ("first" in running.found_by(WORKER)) == (fs_group is None)
