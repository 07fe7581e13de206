"""Manifests of workloads, and the findings that `safe doctor -f` has for them."""

import dataclasses
import json

from raftsafe.cli.doctor.egress import Destination
from raftsafe.cli.doctor.facts import Unknown
from raftsafe.cli.doctor.moves import checks, prediction
from raftsafe.cli.doctor.moves.scene import Scene
from raftsafe.cli.input.manifest_files import parse
from raftsafe.control.injector.patch import InjectorSettings
from raftsafe.model.api.answers import Secret
from tests.fakes.answers import made

WEB = """\
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  template:
    metadata:
      labels: {app: web}
      annotations:
        raftsafe.io/inject: "true"
        raftsafe.io/replace-secrets: db
    spec:
      containers:
        - name: app
          image: web:1
          command: [/serve]
          resources: {limits: {cpu: 1}, requests: null}
          env: [{name: P, valueFrom: {secretKeyRef: {name: db, key: password}}}]
"""
OPTIONAL = WEB.replace("key: password", "key: password, optional: true")
ALL_KEYS = WEB + "          envFrom: [{secretRef: {name: db}}]\n"
NO_COMMAND = WEB.replace("command: [/serve]", "args: []")
HOOK = WEB.replace("Deployment", "Job").replace("{name: web}", "{name: web, annotations: {helm.sh/hook: pre-upgrade}}")
PLAIN_POD = "{containers: [{name: job, envFrom: [{secretRef: {name: db}}]}]}"
SPEC = {"containers": [{"name": "app", "resources": {"limits": {"memory": "100Mi"}}}]}
"""The sidecar adds 104Mi."""


def manifest(kind, name, rest="", api="v1"):
    return f"---\n{{apiVersion: {api}, kind: {kind}, metadata: {{name: {name}}}, {rest}}}\n"


def annotated(text, annotation):
    return text.replace("secrets: db\n", f"secrets: db\n        raftsafe.io/{annotation}\n")


NIGHTLY = manifest("CronJob", "nightly", "spec: {jobTemplate: {spec: {template: {spec: " + PLAIN_POD + "}}}}")
DENY = manifest("NetworkPolicy", "egress", "spec: {policyTypes: [Egress]}")
ALLOW = manifest("NetworkPolicy", "egress", "spec: {egress: [{}]}")
DECLARED = manifest("SafeSecret", "db", "spec: {generate: {password: x}, grants: [shop/default]}")
RETAINED = DECLARED.replace("spec: {", "spec: {deletionPolicy: Retain, ")
ENTRYPOINT = annotated(NO_COMMAND, "entrypoint: /serve")


def secret(name="shop/db", keys=("password",), grants=("shop/default",), **more):
    return made(Secret, name=name, fields=[{"name": key} for key in keys], grants=grants, **more)


def live_objects(text):
    return [dataclasses.replace(each, locate=None) for each in parse(text, "live", "shop")]


def examine(text="", live="", secrets=None, **more):
    more.setdefault("stored", {"shop": {each.name: each for each in ([secret()] if secrets is None else secrets)}})
    more.setdefault("control", Unknown("not listed"))
    injector = InjectorSettings("sidecar", "store:8400", pull_secrets=more.pop("pull_secrets", ()))
    objects = parse(text, "in.yaml", "shop"), live_objects(live) if isinstance(live, str) else live
    scene = Scene(Destination("raftsafe"), injector, 5000, *objects, **more)
    return checks.examine(scene, prediction.predict(scene))


def problems(*args, **more):
    found = (each for each in examine(*args, **more) if each.level in ("FAIL", "warn"))
    return "\n".join(f"{each.level} {each.check}: {each.what} -> {each.remedy}" for each in found)


SUB_PATH = """\
          volumeMounts: [{name: v, mountPath: /ca, subPath: ca.crt}]
      volumes: [{name: v, secret: {secretName: db}}]
"""


def document(kind, name, spec, **metadata):
    return (
        "---\n"
        + json.dumps({"apiVersion": "v1", "kind": kind, "metadata": {"name": name, **metadata}, "spec": spec})
        + "\n"
    )


def workload(kind="Deployment", name="web", pod=(), own=(), mode="native", **spec):
    annotations = {"raftsafe.io/inject": "true", "raftsafe.io/mode": mode}
    spec["template"] = {"metadata": {"annotations": annotations}, "spec": SPEC | dict(pod)}
    return document(kind, name, {"jobTemplate": {"spec": spec}} if kind == "CronJob" else spec, annotations=dict(own))


def quota(mebibytes, **spec):
    return document("ResourceQuota", "team", {"hard": {"limits.memory": f"{mebibytes}Mi"}, **spec})
