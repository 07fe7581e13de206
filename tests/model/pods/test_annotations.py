"""For any combination of annotations, a pod is denied with the cause, or it starts and gets what they request.

The real admission code, kubelet.py and sidecar_run.py run in turn, and the result is compared with oracle.py.
MODEL_PODS sets the number of pods for a longer run. A failure prints its seed and the pod.
"""

import collections
import json
import os
import tempfile
from pathlib import Path

import pytest

from raftsafe.control.injector.patch import InjectorSettings

from . import kubelet, sidecar_run
from .cases import case
from .oracle import OURS, VAULTS, Oracle, parsed

PODS = int(os.environ.get("MODEL_PODS", "600"))


def check(seed, root):
    """What became of the pod."""
    always_json = seed % 7 == 0
    injector = InjectorSettings("sidecar", "node:8400", **({"vault_json": True} if always_json else {}))
    given, oracle = case(seed), Oracle(case(seed), always_json)
    pod, said = kubelet.admit(given.pod(), injector)
    if causes := oracle.causes():
        assert pod is None, f"admitted, but it lacks something: {causes}"
        assert any(each in said[0] for each in causes), said
        return "denied"
    assert pod is not None, said
    assert kubelet.admit(pod, injector)[0] == pod, "a second review changes nothing"
    excluded = pod["metadata"]["annotations"].get("traffic.sidecar.istio.io/excludeOutboundPorts")
    assert excluded == ("8400" if given.mesh and given.bypass != "false" else None)
    if oracle.waits():
        with pytest.raises(kubelet.CannotStart, match=r"site\.conf: .* there is no secret db"):
            kubelet.start(pod, root, sidecar_run.run)
        return "waits"
    started = kubelet.start(pod, root, sidecar_run.run)
    expected = oracle.warnings()
    assert [words for words in expected if not any(words in each for each in said)] == [], said
    assert [each for each in said if not any(words in each for words in expected)] == []
    check_files(oracle, started)
    check_processes(oracle, started)
    check_sidecar(oracle, started)
    return "as written"


def check_files(oracle, started):
    for name in ("web", "side"):
        for place in (OURS, VAULTS):
            expected = oracle.folder() if place in oracle.places(name) else {}
            found = started[name].files(place)
            assert found.keys() == expected.keys(), (name, place)
            assert {path: (kind, parsed(kind, found[path])) for path, (kind, _) in expected.items()} == expected


def check_processes(oracle, started):
    own = {"OWN": "own", "SAFE_TARGET": "web-0", "FOLDER": "of-web-0"}
    assert started["web"].process() == (["/web", "$(OWN)", "own", oracle.case.argument], own | oracle.variables("web"))
    assert started["side"].process() == (["/side"] * oracle.case.side_command, oracle.variables("side"))


def check_sidecar(oracle, started):
    given, sidecar = oracle.case, started.get("raftsafe-sidecar")
    assert (sidecar is not None, "raftsafe-init" in started) == (oracle.mode != "init", True)
    if sidecar is None:
        return
    settings = sidecar.settings
    assert sidecar.mounts.keys() - sidecar.read_only == {os.path.dirname(settings.target)}, "it writes nowhere else"
    assert (settings.verify.target if settings.verify else "") == "".join(given.verify.split()[2:3])
    if given.pid and given.pid.works:
        started["web"].path(given.pid.path).write_text("42")
        found = sidecar.path(settings.notify.target)
        assert found and found.read_text() == "42" and settings.notify.debounce == 2, "it reads the pid file"
    else:
        assert (settings.notify.target if settings.notify else "") == "".join(given.notify.split()[2:3])


@pytest.mark.extended
def test_a_pod_is_denied_with_the_cause_or_has_what_its_annotations_say():
    outcomes = collections.Counter()
    for seed in range(PODS):
        with tempfile.TemporaryDirectory(prefix="raftsafe-test-", dir="/dev/shm") as root:
            try:
                outcomes[check(seed, Path(root))] += 1
            except (AssertionError, kubelet.CannotStart) as error:
                error.add_note(f"seed {seed}: {json.dumps(case(seed).pod(), indent=1)[:4000]}")
                raise
    assert min(outcomes[each] for each in ("denied", "as written")) > PODS / 4, outcomes
