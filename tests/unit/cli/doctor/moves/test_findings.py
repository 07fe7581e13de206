"""A finding means that something is wrong: what a correct move may contain, and the mistakes that look like it."""

import base64
import json
import random
import string

import pytest

from raftsafe.cli.doctor.moves import renderings
from raftsafe.cli.doctor.moves.scene import LiveSecret
from raftsafe.cli.input.manifest_files import parse
from raftsafe.control.injector.entrypoint import Entrypoint

from ..documents import (
    ALL_KEYS,
    HOOK,
    NIGHTLY,
    NO_COMMAND,
    OPTIONAL,
    RETAINED,
    WEB,
    annotated,
    examine,
    manifest,
    problems,
    secret,
)

KEPT = {"live_secrets": {"shop/db": LiveSecret(1)}}
MOVED = 'metadata: {annotations: {raftsafe.io/inject: "true", raftsafe.io/replace-secrets: db}}, '
FILES = "spec: {containers: [{name: a, volumeMounts: [{name: v, mountPath: /v}]}], volumes: [{name: v, secret: {secretName: db}}]}"
OTHER = WEB + "          envFrom: [{secretRef: {name: other}}]\n"


def custom(kind, spec, api="example.com/v1"):
    return manifest(kind, "a", f"spec: {{{spec}}}", api)


def scaler(trigger="{type: cron}", target="name: web"):
    return custom("ScaledObject", f"scaleTargetRef: {{{target}}}, triggers: [{trigger}]", "keda.sh/v1alpha1")


def declared_hook(name, annotations):
    return RETAINED.replace("name: db", f"name: {name}, annotations: {{{annotations}}}")


def hashed(listed, referenced):
    return (
        WEB.replace("secrets: db", f"secrets: db, api-{listed}")
        + f"          envFrom: [{{secretRef: {{name: api-{referenced}}}}}]\n"
    )


DB_JOB = HOOK.replace("name: web,", "name: db,")
HASHES = {
    "secrets": [secret(), secret("shop/api-bbbbbbbbbb")],
    "live_secrets": {f"shop/api-{letter * 10}": LiveSecret(1) for letter in "bc"},
}
PRIMARY = WEB.replace("name: web", "name: web-primary").replace("name: db", "name: db-primary")
PRIMARY = PRIMARY.replace("secrets: db\n", "secrets: db\n        flagger-id: a\n")
CORRECT = {
    "optional for Flagger": (OPTIONAL, {"live": PRIMARY}),
    "Flagger's primary": ("", {"live": PRIMARY}),
    "account lists it": (WEB + manifest("ServiceAccount", "default", "secrets: [{name: db}]"), {}),
    "chart keeps writing it": (WEB + manifest("Secret", "db", "stringData: {password: a}"), KEPT),
    "test reads it": (WEB + NIGHTLY.replace("name: nightly", "name: t, annotations: {helm.sh/hook: test}"), KEPT),
    "nested template": (custom("ScaledJob", f"jobTargetRef: {{template: {{{MOVED}{FILES}}}}}"), {}),
    "templates in a list": (custom("Ray", f"groups: [{{template: {{{MOVED}{FILES}}}}}]"), {}),
    "policy's pattern": (WEB + custom("ClusterPolicy", f"pattern: {{template: {{{FILES.replace('db', 'any')}}}}}"), {}),
    "template of another schema": (WEB + custom("App", "template: {a: {spec: {containers: {a: 1}}}}"), {}),
    "optional for KEDA": (OPTIONAL + scaler(), {}),
    "KEDA scales another": (WEB + scaler(target="name: other"), {}),
    "KEDA reads another container": (
        WEB + "        - {name: b}\n" + scaler(target="name: web, envSourceContainerName: b"),
        {},
    ),
    "cert-manager creates the other": (OTHER + manifest("Certificate", "a", "spec: {secretName: other}"), {}),
    "other is optional": (OTHER.replace("name: other", "name: other, optional: true"), {}),
    "Secrets cannot be listed": (OTHER, {"unread": {("Secret", "shop"): "forbidden"}}),
    "lighter hook": (
        DB_JOB + declared_hook("db", "helm.sh/hook: pre-upgrade, helm.sh/hook-weight: '-1'"),
        {"secrets": []},
    ),
    "same hash": (hashed("b" * 10, "b" * 10), HASHES),
}


@pytest.mark.parametrize(("text", "more"), CORRECT.values(), ids=CORRECT)
def test_correct_move_has_no_finding(text, more):
    assert problems(text, **more) == ""


FROM_ENV = "{type: redis, metadata: {passwordFromEnv: P}}"
AUTHENTICATED = scaler("{authenticationRef: {name: a}}") + custom("TriggerAuthentication", "env: [{name: P}]")
WAVED = WEB.replace("{name: web}", "{name: web, annotations: {wave.pusher.com/update-on-config-change: 'true'}}")
MISTAKES = [
    (WAVED, KEPT, "FAIL admission", "this manifest is denied: Wave does not see changes of db"),
    (annotated(WAVED, "notify: restart"), {}, "FAIL references", "Wave can keep the pods Pending"),
    (OTHER.replace("\nspec:", "\nspec:\n  replicas: 0"), {}, "warn references", "Secret other, which is in neither"),
    (OTHER, {}, "FAIL references", "Secret other, which is in neither"),
    (OTHER + custom("Cluster", "instances: 1"), {}, "warn references", "unless Cluster shop/a does"),
    (OTHER + manifest("Role", "a", "rules: [{resources: [secrets], verbs: [create]}]"), {}, "warn ref", "unless Role"),
    (hashed("b" * 10, "c" * 10), HASHES, "FAIL references", "lists api-bbbbbbbbbb"),
    (WEB + manifest("ServiceAccount", "a", "imagePullSecrets: [{name: db}]"), {}, "FAIL references", "imagePull"),
    (WEB + scaler(), {}, "FAIL references", "KEDA stops scaling Deployment shop/web"),
    (WEB, {"live": scaler(), **KEPT}, "warn references", "ScaledObject shop/a: KEDA stops scaling"),
    (OPTIONAL + scaler(FROM_ENV), KEPT, "FAIL references", "KEDA reads P from"),
    (OPTIONAL + AUTHENTICATED, KEPT, "FAIL references", "reads P from the Kubernetes Secret db"),
    (ALL_KEYS + scaler(FROM_ENV.replace(": P", ": password")), KEPT, "FAIL references", "KEDA reads password"),
    (WEB, {"live": PRIMARY}, "FAIL references", "Flagger promotes no release without"),
    (
        custom("Ray", f"head: {{template: {{{MOVED}{FILES}}}}}, groups: [{{template: {{{FILES}}}}}]"),
        KEPT,
        "FAIL references",
        "keep the Secret until spec.groups.0.template.metadata.annotations has",
    ),
    (custom("App", f"podTemplate: {{{MOVED}{FILES}}}, tls: {{secretName: db}}"), KEPT, "FAIL ref", "tls.secretName"),
    (custom("App", f"podTemplate: {{{MOVED}{FILES}}}"), {"secrets": []}, "FAIL secrets", "App shop/a"),
    (DB_JOB + declared_hook("db", "helm.sh/hook: pre-upgrade"), {"secrets": []}, "FAIL secrets", "a lower weight"),
    (WEB + declared_hook("db", "helm.sh/hook: post-upgrade"), {"secrets": []}, "FAIL secrets", "an earlier event"),
]


@pytest.mark.parametrize(("text", "more", "head", "detail"), MISTAKES, ids=[each[-1] for each in MISTAKES])
def test_mistake_is_named(text, more, head, detail):
    said = problems(text, **more)
    assert any(line.startswith(head) and detail in line for line in said.splitlines()), said


def drawn(seed, length=16, alphabet=string.ascii_letters + string.digits):
    return "".join(random.Random(seed).choices(alphabet, k=length))


def pem(seed, length):
    return f"-----BEGIN KEY-----\n{drawn(seed, 64)}\n{drawn(seed + 9, length)}\n-----END KEY-----\n"


def encoded(text):
    return base64.b64encode(text.encode()).decode()


def change(old, new, values=None):
    """Return the verdict on a key that Helm renders from these values. Without any, the input is plain manifests."""
    text = manifest("Secret", "db", f"data: {{key: {encoded(new)}}}")
    release = {"name": "web", "namespace": "shop", "info": {"status": "pending-upgrade"}, "manifest": text}
    release |= {"config": values, "chart": {"templates": [{"data": encoded("mode = {{ if .a }}primary{{ end }}")}]}}
    [source] = parse(text if values is None else json.dumps(release), "in.yaml", "shop")
    return renderings.compare(source.rendering, {"key": old.encode()}).get("key")


@pytest.mark.parametrize(
    ("old", "new", "values", "verdict"),
    [
        ("a", "a", None, None),
        ("signup = open", "signup = closed", {}, "changed"),
        ("signup = open", "signup = shut", {}, "changed"),
        ("mode = standby", "mode = primary", {}, "changed"),
        (drawn(1), drawn(2), {}, "generated"),
        (drawn(1), drawn(2), None, "changed"),
        (drawn(1), drawn(2), {"auth": [{"password": drawn(2)}]}, "changed"),
        (drawn(1), drawn(2), {"password": encoded(drawn(2))}, "changed"),
        (encoded(drawn(1)), encoded(drawn(2)), {"password": drawn(2)}, "changed"),
        (f"db://u:{drawn(1)}@db", f"db://u:{drawn(2)}@db", {"password": drawn(2)}, "changed"),
        (f"key = {drawn(1)}\nport = 80", f"key = {drawn(2)}\nport = 80", {}, "generated"),
        (f"key = {drawn(1)}\nport = 80", f"key = {drawn(2)}\nport = 81", {}, "changed"),
        (pem(1, 20), pem(2, 24), {}, "generated"),
        (pem(1, 20), pem(2, 24), {"key": pem(2, 24)}, "changed"),
    ],
)
def test_rendering_is_compared_with_the_previous_one(old, new, values, verdict):
    assert change(old, new, values) == verdict


def test_random_values_are_recognized_although_they_agree_in_places():
    pairs = ((drawn(seed, 32, "0123456789abcdef"), drawn(-seed - 0.5, 32, "0123456789abcdef")) for seed in range(50))
    assert {change(old, new, {}) for old, new in pairs} == {"generated"}


@pytest.mark.parametrize(
    ("verdict", "head"), [("changed", "FAIL"), ("removed", "FAIL"), ("unconfirmed", "warn"), ("generated", "")]
)
def test_verdict_decides_the_finding_and_no_value_is_printed(verdict, head):
    text = WEB + manifest("Secret", "db", "stringData: {password: hunter2}")
    said = problems(text, WEB, changes={"shop/db": {"password": verdict}}, **KEPT)
    assert said.partition(" ")[0] == head
    assert "hunter2" not in said


SECOND_CONTAINER = "        - {name: second, image: other, envFrom: [{secretRef: {name: db}}]}\n"


@pytest.mark.parametrize(
    ("text", "whole"),
    [
        (NO_COMMAND + SECOND_CONTAINER, "append `; second=OUTPUT`"),
        (annotated(NO_COMMAND, "entrypoint: /serve") + SECOND_CONTAINER, "app=COMMAND; second=COMMAND"),
        (annotated(NO_COMMAND, "entrypoint: app="), "CONTAINER=COMMAND; CONTAINER=COMMAND"),
    ],
)
def test_a_denial_is_not_split_within_an_example(text, whole):
    assert f"{whole} -> correct the pod template" in problems(text)


@pytest.mark.parametrize(("read", "level"), [("/serve", "ok"), ("/other", "skipped")])
def test_an_entrypoint_is_proved_if_its_image_has_the_same(read, level):
    found = examine(annotated(NO_COMMAND, "entrypoint: app=/serve"), entrypoints={"web:1": Entrypoint((read,))})
    assert [each.level for each in found if each.check == "entrypoints"] == [level]
