"""The init container that holds a pod back until its native sidecar has written the files."""

import contextlib
import os
import signal
import subprocess
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.cli.doctor.moves import charges
from raftsafe.model.kube import pods as requested
from raftsafe.model.kube.pod import decode
from raftsafe.node.kube import health
from raftsafe.sidecar.files import tree
from raftsafe.sidecar.files.generations import Generations
from raftsafe.sidecar.files.inventory import FilesUpdate
from raftsafe.sidecar.settings.environment import load
from raftsafe.sidecar.wire.messages import Secret

from .webhook import container, env, injected, pod

IMAGE_PROGRAMS = Path(__file__).parents[4] / "statefulset/raftsafe/install/images"
REPLACING = {
    "annotations": {"raftsafe.io/replace-secrets": "db"},
    "containers": [{"name": "web", "image": "w", "command": ["/w"], "envFrom": [{"secretRef": {"name": "db"}}]}],
}


def init_names(document):
    return [each["name"] for each in document["spec"]["initContainers"]]


@pytest.mark.parametrize("policy", ["Always", "OnFailure", "Never"])
def test_an_init_container_that_exits_holds_back_all_others(policy):
    own = [{"name": "migrate", "image": "m"}, {"name": "proxy", "image": "p", "restartPolicy": "Always"}]
    done = injected(pod(initContainers=own, restartPolicy=policy))
    assert init_names(done) == ["raftsafe-sidecar", "raftsafe-init", "migrate", "proxy"]
    sidecar, gate, *_ = done["spec"]["initContainers"]
    assert sidecar["restartPolicy"] == "Always" and "restartPolicy" not in gate
    assert not {"startupProbe", "lifecycle"} & {*sidecar, *gate}, "a kubelet that restarts skips these"
    assert gate["securityContext"] == sidecar["securityContext"]
    assert injected(done) == done


@pytest.mark.parametrize("mode", ["native", "init", "classic"])
@pytest.mark.parametrize("kind", ["initContainers", "containers"])
def test_pod_with_its_own_container_of_that_name_waits_too(mode, kind):
    own = [{"name": name, "image": "own", "command": ["true"]} for name in ("raftsafe-init", "raftsafe-init-2", "web")]
    done = injected(
        pod(
            {"raftsafe.io/mode": mode, "raftsafe.io/env": "db"},
            **{"containers": own[2:], kind: own[:2] if kind == "initContainers" else own},
        )
    )
    before_own = [name for name in init_names(done) if name not in ("raftsafe-init", "raftsafe-init-2")]
    assert before_own == init_names(done)[: len(before_own)] and before_own[-1] == "raftsafe-init-3"
    assert requested.is_ours(container(done, "raftsafe-init-3")) and container(done, "raftsafe-init") == own[0]
    assert injected(done) == done


@pytest.fixture(params=[{}, REPLACING], ids=["files", "replaced"])
def gate(request, memory):
    """The running command of a pod's gate, whose volumes are in `memory`, and the sidecar's settings."""
    done = injected(pod(**request.param))
    spec, sidecar = container(done, "raftsafe-init"), container(done, "raftsafe-sidecar")

    def mounted(text, mounts):
        for mount in mounts:
            text = text.replace(mount["mountPath"], str(memory / mount["name"]))
        return text

    for mount in spec["volumeMounts"]:
        assert mount["readOnly"] and "subPath" not in mount, "the kubelet would create a subPath before the sidecar"
    command = [mounted(word, spec["volumeMounts"]) for word in spec["command"]]
    settings = load({name: mounted(value, sidecar["volumeMounts"]) for name, value in env(sidecar).items()}, "run")
    for directory in (settings.target, settings.visible_directory):
        os.makedirs(directory, exist_ok=True)
    options = {"env": {"PATH": f"{IMAGE_PROGRAMS}:{os.defpath}"}, "text": True, "start_new_session": True}
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, **options) as process:
        yield process, settings
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)


def test_the_gate_says_what_is_missing_and_exits_with_the_complete_set(gate):
    process, settings = gate
    files = Generations(settings.target)
    files.recover()
    files.apply(FilesUpdate({}, 1, False, {}), "shop")
    status = {"missing": {"shop/db": "not_granted"}, "left_out": {"a/b": "x"}, "render": "", "trouble": "no route"}
    tree.write_status(settings.visible_directory, status)
    assert "not in place yet" in process.stdout.readline()
    assert process.stdout.readline() == '"missing": {"shop/db": "not_granted"}\n'
    assert process.stdout.readline() == '"trouble": "no route"\n'
    assert process.poll() is None
    files.apply(FilesUpdate({"shop/db": Secret("shop/db", 1, 1, {"value": b"x"})}, 2, True, {}), "shop")
    assert process.wait(30) == 0
    assert process.stdout.read().endswith("the remedy\nthe secrets are in place\n")


def test_the_gate_says_that_a_pod_has_no_secret_and_lets_it_start(gate):
    process, settings = gate
    files = Generations(settings.target)
    files.recover()
    files.apply(FilesUpdate({}, 1, True, {}), "shop")
    assert process.wait(30) == 0
    assert process.stdout.readlines()[-1].startswith("this pod has no secret")


@pytest.mark.parametrize("gate", [{}], indirect=True)
def test_a_gate_that_is_stopped_fails_without_waiting_for_its_check(gate):
    process, _ = gate
    process.stdout.readline()  # the next check waits for a minute
    process.send_signal(signal.SIGTERM)
    assert process.wait(30) == 143, "process 1 of a container gets only the signals that it handles"


@pytest.mark.parametrize("order", [(0, 2, 1), (1, 0, 2)])
def test_the_gate_returns_to_its_place_after_another_webhook_has_sorted_the_containers(order):
    done = injected(pod(initContainers=[{"name": "proxy", "image": "p", "restartPolicy": "Always"}]))
    inits = done["spec"]["initContainers"]
    assert injected(done | {"spec": done["spec"] | {"initContainers": [inits[each] for each in order]}}) == done


@st.composite
def amounts(draw):
    resources = {"requests": {}, "limits": {}}
    for resource, unit in (("cpu", "m"), ("memory", "Mi")):
        request, limit = sorted(draw(st.lists(st.sampled_from([1, 16, 64, 4096]), min_size=2, max_size=2)))
        for kind, amount in [("requests", request), ("limits", limit)][: draw(st.integers(0, 2))]:
            resources[kind][resource] = f"{amount}{unit}"
    return resources


@given(st.lists(amounts(), min_size=1, max_size=3))
def test_the_gate_changes_neither_the_totals_of_a_pod_nor_its_class(all_resources):
    own = [{"name": f"c{number}", "image": "i", "resources": each} for number, each in enumerate(all_resources)]
    spec = injected(pod(containers=own))["spec"]
    sidecar, gate = spec["initContainers"]
    assert charges.of(spec) == charges.of(spec | {"initContainers": [sidecar]})
    for kind in ("requests", "limits"):
        everywhere = set.intersection(*(set(each["resources"].get(kind, ())) for each in (sidecar, *own)))
        assert everywhere <= set(gate["resources"].get(kind, ())), "a policy may require it of each container"


def test_the_store_takes_the_gate_neither_for_a_sidecar_nor_for_the_application():
    done = injected(pod({"raftsafe.io/secrets": "db"}))
    assert requested.requests(done, "raftsafe") == [requested.Request("run", frozenset({"shop/db"}))]
    states = [{"name": name, "state": {"running": {}}, "restartCount": 1} for name in init_names(done)]
    observed = decode(done | {"status": {"phase": "Pending", "initContainerStatuses": states}})
    status = health.of(observed)
    assert (status.running, status.crashes) == (False, 0)
