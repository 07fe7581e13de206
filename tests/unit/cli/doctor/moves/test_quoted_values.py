"""A policy's message can quote the pod of a dry run, and with it whatever the chart has copied there."""

import json

import pytest

from raftsafe.cli.doctor.moves import verdicts
from raftsafe.cli.doctor.moves.prediction import Workload
from raftsafe.cli.doctor.moves.scene import Answer, Scene, Trial
from raftsafe.cli.input import manifest_files
from raftsafe.control.injector.patch import InjectorSettings

PASSWORD, CHECKSUM = "hunter2hunter2", "73cb3858" * 8
VALUES = {"password": PASSWORD, "old-password": PASSWORD[:7], "token": "approved", "user": "ledger"}
MESSAGE = f"ledger is not approved: --login={PASSWORD} {CHECKSUM}"


def helm_output():
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"}, "stringData": VALUES}
    pod = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "ledger", "annotations": {"checksum/secret": CHECKSUM}},
        "spec": {"containers": [{"name": "ledger", "image": "ledger", "args": [f"--login={PASSWORD}"]}]},
    }
    release = {"name": "web", "namespace": "shop", "info": {"status": "pending-upgrade"}, "chart": {"values": VALUES}}
    return json.dumps(release | {"manifest": f"{json.dumps(secret)}\n---\n{json.dumps(pod)}"})


@pytest.mark.parametrize(
    "trial",
    [
        Trial(Answer(MESSAGE), Answer()),
        Trial(Answer(MESSAGE), Answer(MESSAGE)),
        Trial(Answer("", [MESSAGE]), Answer()),
    ],
    ids=["denial", "denial of the twin too", "warning"],
)
def test_values_and_checksums_of_the_inputs_secrets_are_hidden(trial):
    secret, pod = manifest_files.parse(helm_output(), "input", "shop")
    scene = Scene(None, InjectorSettings("sidecar", "node:8400"), 0, manifests=[secret, pod], trials={pod: trial})
    [finding] = verdicts.judge(scene, [Workload(pod)])
    assert finding.what.endswith("`ledger is not approved: --login=(hidden) (hidden)`")


def test_place_of_an_object_does_not_show_helms_values():
    _, pod = manifest_files.parse(helm_output(), "input", "shop")
    assert PASSWORD not in repr(pod.locate)
