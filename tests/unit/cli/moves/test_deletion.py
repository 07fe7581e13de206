"""What keeps the Kubernetes Secret of a moved release from being deleted."""

import json

import pytest
import yaml

from raftsafe.cli.doctor.egress import Destination
from raftsafe.cli.doctor.moves.objects import Object
from raftsafe.cli.doctor.moves.scene import Scene
from raftsafe.cli.moves import deletion
from raftsafe.cli.moves.release import Release
from raftsafe.control.injector.patch import InjectorSettings

from ..doctor.documents import WEB

UNMOVED = WEB.replace('inject: "true"', 'inject: "false"')
POD = "{kind: Pod, metadata: {name: old}, spec: {containers: [{name: a, envFrom: [{secretRef: {name: db}}]}]}}"
INGRESS = "{kind: Ingress, metadata: {name: site}, spec: {tls: [{secretName: db}]}}"
SCALER = "{kind: ScaledObject, metadata: {name: web}, spec: {scaleTargetRef: {name: web}}}"


def rendered(text=WEB):
    return Release(
        json.dumps({"name": "web", "namespace": "shop", "info": {"status": "pending-upgrade"}, "manifest": text})
    )


def obstacles(texts, **more):
    release = rendered()
    live = [Object(body["kind"], "shop", body["metadata"]["name"], body) for body in map(yaml.safe_load, texts)]
    scene = Scene(Destination("raftsafe"), InjectorSettings("sidecar", "node:8400"), 0, release.objects, live, **more)
    return "\n".join(deletion.reading_obstacles("shop/db", release, scene))


@pytest.mark.parametrize(
    ("live", "obstacle"),
    [
        ([UNMOVED], "still read by Deployment shop/web; run the upgrade"),
        ([WEB, UNMOVED.replace("name: web", "name: other")], "needed by Deployment shop/other"),
        ([WEB, POD], "Pod shop/old"),
        ([WEB, INGRESS], "Ingress shop/site"),
        ([WEB, SCALER], "KEDA stops scaling"),
        ([WEB + "status: {replicas: 2, readyReplicas: 1}"], "not ready"),
    ],
)
def test_whatever_needs_the_secret_is_named(live, obstacle):
    assert obstacle in obstacles(live)


def test_only_a_complete_view_proves_that_nothing_needs_it():
    assert obstacles([WEB]) == ""
    assert "you may not" in obstacles([WEB], unread={("Ingress", "shop"): "you may not read ingresses"})


def test_whatever_would_recreate_it_is_named():
    release = rendered("{apiVersion: v1, kind: Secret, metadata: {name: db}}")
    by_chart, by_tool = deletion.writing_obstacles("shop/db", release, "Flux")
    assert "existingSecret" in by_chart
    assert "Flux" in by_tool


@pytest.mark.parametrize(("tags", "count"), [("111", 0), ("121", 1), ("123", 0)], ids=["same", "looked up", "random"])
def test_a_random_field_is_not_taken_for_a_lookup(tags, count):
    renderings = [rendered(WEB.replace("web:1", f"web:{tag}")) for tag in tags]
    assert len(list(deletion.lookup_obstacles(*renderings))) == count
