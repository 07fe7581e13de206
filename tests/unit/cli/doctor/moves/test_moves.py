"""The checks of workloads, from the text of manifests to the findings."""

import subprocess
import sys
from pathlib import Path

import pytest

from raftsafe.cli.doctor.facts import Unknown
from raftsafe.cli.doctor.findings import report
from raftsafe.cli.doctor.moves.scene import LiveSecret
from raftsafe.kube.secret_writers import Writer

from ..documents import (
    ALL_KEYS,
    ALLOW,
    DECLARED,
    DENY,
    ENTRYPOINT,
    HOOK,
    NIGHTLY,
    NO_COMMAND,
    OPTIONAL,
    PLAIN_POD,
    SUB_PATH,
    WEB,
    annotated,
    examine,
    live_objects,
    manifest,
    problems,
    secret,
)

NO_REFERENCE = WEB[: WEB.index("          env:")]
RENDERED = """render: '[{"path": "url", "format": "template", "secrets": ["db"], "template": "x"}]'"""


CORRECT = {
    "plain": (WEB, {}),
    "only in a rendered file": (annotated(annotated(NO_REFERENCE, RENDERED), "secrets: (referenced)"), {}),
    "only as files": (annotated(NO_REFERENCE, "secrets: db"), {}),
    "only in raftsafe.io/env": (annotated(NO_REFERENCE, "env: db:password as P"), {}),
    "wildcard grant": (WEB, {"secrets": [secret(grants=["shop/*"])]}),
    "optional and absent from both": (OPTIONAL, {"secrets": []}),
    "declared with the release": (WEB + DECLARED, {"secrets": []}),
    "granted without a namespace": (WEB + DECLARED.replace("shop/default", "default"), {"secrets": []}),
    "policy overridden": (WEB + ALLOW, {"live": DENY}),
    "hook before the policy": (HOOK + DENY, {}),
    "another group's policy": (WEB + DENY.replace("v1", "projectcalico.org/v3"), {}),
    "another Secret stays": (WEB + NIGHTLY.replace("name: db", "name: other") + manifest("Secret", "other"), {}),
    "live self is not moved yet": (WEB, {"live": WEB.replace("raftsafe.io", "example.com")}),
}


@pytest.mark.parametrize(("text", "more"), CORRECT.values(), ids=CORRECT)
def test_correct_move_has_no_finding(text, more):
    assert problems(text, **more) == ""


def test_report_shows_that_a_move_is_complete():
    text = " ".join(report(examine(live=WEB), "here").split())
    assert "ok references: no workload needs the replaced Secrets: shop/db" in text


ON_TRIAL = {"state": "running", "version": 2, "before": 1}


@pytest.mark.parametrize(
    ("newest", "levels"),
    [
        ({"canary": ON_TRIAL}, {"skipped"}),
        ({"applying": {"released": 1}}, {"skipped"}),
        ({"canary": ON_TRIAL, "not_before_ms": 9000}, {"skipped"}),
        ({"canary": ON_TRIAL, "keys": ["other"]}, {"skipped", "FAIL"}),
        ({"canary": ON_TRIAL | {"absent": True}}, {"FAIL"}),
        ({"applying": {"released": 0}}, {"FAIL"}),
        ({"applying": {"released": 2}}, {"ok"}),
    ],
)
def test_newest_version_proves_nothing_while_new_pods_get_an_older_one(newest, levels):
    found = examine(WEB, secrets=[secret(version=2, **newest)])
    assert {each.level for each in found if each.check == "secrets"} == levels


ORIGINAL = {"live_secrets": {"shop/db": LiveSecret(2)}}
MISTAKES = [
    (NO_COMMAND, {}, "FAIL admission", "raftsafe.io/entrypoint"),
    (annotated(WEB, "notfy: restart"), {}, "FAIL admission", "line 11)"),
    (WEB.replace("name: web", "name: web, namespace: kube-system"), {}, "FAIL admission", "never injected"),
    (WEB, {"namespace_labels": {"shop": {"raftsafe.io/store": "second"}}}, "FAIL admission", "store in second"),
    (WEB, {"pull_secrets": ("registry",)}, "warn admission", "shop/registry"),
    (WEB, {"control": []}, "FAIL webhook", "not ready"),
    (WEB, {"secrets": [], **ORIGINAL}, "FAIL secrets", "get secret db -o yaml | safe apply -f -"),
    (WEB, {"secrets": []}, "FAIL secrets", "`safe put shop/db --field password --for shop/default`"),
    (OPTIONAL, {"secrets": [], **ORIGINAL}, "FAIL secrets", "would start without shop/db"),
    (OPTIONAL, {"secrets": [secret(grants=["shop/web"])]}, "FAIL secrets", "`safe grant shop/db shop/default`"),
    (annotated(WEB, "secrets: pay/key"), {}, "FAIL secrets", "ask the owners of namespace pay"),
    (WEB, {"secrets": [secret(deleted=True)]}, "FAIL secrets", "`safe undelete shop/db`"),
    (WEB, {"secrets": [secret(expires_ms=4000)]}, "FAIL secrets", "has expired"),
    (WEB, {"secrets": [secret(keys=["pass"])]}, "FAIL secrets", "line 17) needs the key password"),
    (WEB + SUB_PATH, {}, "FAIL secrets", "`safe patch shop/db --field ca.crt`"),
    (ALL_KEYS, ORIGINAL, "FAIL secrets", "may lose keys"),
    (ALL_KEYS + manifest("Secret", "db", "data: {new: eA==}"), {}, "FAIL secrets", "needs the key new"),
    (annotated(WEB, "secrets: api"), {}, "FAIL secrets", "needs shop/api"),
    (WEB + DECLARED.replace("shop/default", ""), {}, "FAIL secrets", "to the grants of SafeSecret shop/db"),
    (HOOK + DECLARED, {"secrets": []}, "FAIL secrets", "this hook runs before SafeSecret"),
    (WEB, {"stored": {"shop": Unknown("forbidden", refused=True)}}, "FAIL secrets", "cannot be checked"),
    (WEB + "      serviceAccountName: wbe\n", {}, "warn secrets", "wbe does not exist"),
    (WEB + NIGHTLY, {}, "FAIL references", "CronJob shop/nightly (in.yaml, document 2, line 19) still needs"),
    (WEB, {"live": NIGHTLY}, "warn references", "CronJob shop/nightly still needs"),
    (NIGHTLY, {"secrets": []}, "FAIL references", "nothing would use the store"),
    (WEB.replace("secrets: db", "secrets: bd"), {}, "FAIL references", "the pods refer to shop/db"),
    (NO_REFERENCE, {}, "FAIL references", "to which no pod template refers"),
    (WEB + "      imagePullSecrets: [{name: db}]\n", {}, "FAIL references", "imagePullSecrets[0]"),
    (WEB + manifest("Ingress", "a", "spec: {tls: [{secretName: db}]}"), {}, "FAIL references", "tls[0].secretName"),
    (WEB + manifest("Monitor", "a", "spec: {password: {name: db, key: k}}"), {}, "warn references", "may still"),
    (WEB + manifest("Role", "a", "rules: [{resources: [secrets], resourceNames: [db]}]"), {}, "warn ref", "Role"),
    (WEB + manifest("Certificate", "a", "spec: {secretName: db}"), {}, "FAIL writers", "Certificate shop/a"),
    (WEB, {"live_secrets": {"shop/db": LiveSecret(1, Writer("cert-manager", True))}}, "FAIL writers", "cert-manager"),
    (WEB, {"live_secrets": {"shop/db": LiveSecret(1, None, 4000)}}, "warn writers", "values may differ"),
    (WEB.replace("raftsafe.io/replace", "replace"), {"secrets": []}, "FAIL references", "still read shop/db"),
    (HOOK.replace("key: password", "key: old") + "---\n" + HOOK, {}, "FAIL secrets", "needs the key old"),
    (annotated(WEB, 'user: "0"'), {}, "warn admission", "runs as root"),
    (WEB, {"live": DENY}, "FAIL egress", "shop/egress blocks Deployment shop/web from the store"),
    (HOOK + ALLOW, {"live": DENY}, "FAIL egress", "this hook runs before"),
    (ENTRYPOINT.replace("web:1", "web:2"), {"live": ENTRYPOINT}, "warn entrypoints", "changes to web:2"),
]


@pytest.mark.parametrize(("text", "more", "head", "detail"), MISTAKES, ids=[each[-1] for each in MISTAKES])
def test_mistake_is_named(text, more, head, detail):
    said = problems(text, **more)
    assert any(line.startswith(head) and detail in line for line in said.splitlines()), said


@pytest.mark.parametrize(("count", "can_be_imported"), [(0, False), (1, True), (64, True), (65, False)])
def test_import_is_advised_only_if_the_store_can_hold_the_secret(count, can_be_imported):
    found = problems(WEB, secrets=[], live_secrets={"shop/db": LiveSecret(count)})
    assert found.startswith("FAIL secrets") and ("safe apply" in found) == can_be_imported
    assert (f"has {count} keys; keep that Secret" in found) != can_be_imported


def test_a_field_that_the_webhook_would_drop_is_named():
    text = WEB + SUB_PATH.replace("ca.crt", "password").replace("secretName: db", "secretName: db, defaultUser: 1000")
    (line,) = problems(text).splitlines()
    assert line.startswith("warn") and "secret.defaultUser of the volume v" in line


def test_limit_range_in_the_input_overrides_the_live_one():
    tight = manifest(
        "LimitRange", "limits", "spec: {limits: [{type: Container, max: {memory: 8Mi}, defaultRequest: {memory: 1Mi}}]}"
    )
    assert "admission" in problems(WEB, tight)
    assert problems(WEB + tight.replace("8Mi", "1Gi"), tight) == ""


def test_what_was_not_read_is_never_ok():
    findings = examine(WEB, unread={("NetworkPolicy", "shop"): "forbidden", ("CronJob", "shop"): "forbidden"})
    assert [each.level for each in findings if each.check in ("egress", "references")] == ["skipped", "skipped"]


def test_ready_workload_that_names_a_secret_is_not_said_to_name_none():
    ready = WEB.replace("raftsafe.io/replace-secrets", "raftsafe.io/secrets")
    [finding] = (each for each in examine(live=ready, **ORIGINAL) if each.check == "secrets")
    assert finding.level == "ok" and not finding.note and "not ready" in finding.what


def test_live_workloads_only_warn():
    written = {"shop/db": LiveSecret(1, Writer("cert-manager", is_controller=True))}
    said = problems(live=NO_COMMAND + NIGHTLY, live_secrets=written)
    heads = [line.partition(":")[0] for line in said.splitlines()]
    assert heads == ["warn admission", "warn references", "warn writers"]


def test_live_workload_that_never_moved_is_named_only_if_its_secret_is_granted():
    assert problems(live=NIGHTLY + DENY, secrets=[]) == ""
    assert problems(live=NIGHTLY, secrets=[secret(grants=["shop/other"])], **ORIGINAL) == ""
    assert "nightly still needs" in problems(live=NIGHTLY, **ORIGINAL)


def reader(kind, image):
    pod = PLAIN_POD.replace("name: job", f"name: main, image: '{image}'")
    return manifest(kind, "data", f"spec: {pod}" if kind == "Pod" else f"spec: {{template: {{spec: {pod}}}}}")


@pytest.mark.parametrize(
    ("kind", "image", "may_be_database"),
    [
        ("StatefulSet", "in-house:1", True),
        ("Deployment", "registry.example:5000/library/postgres:17", True),
        ("Pod", "mariadb@sha256:00", True),
        ("Deployment", "postgres-exporter:1", False),
        ("Job", "postgres:17", False),
    ],
)
def test_database_is_advised_to_keep_its_secret(kind, image, may_be_database):
    said = problems(live=WEB + reader(kind, image), **ORIGINAL)
    assert "shop/data still needs" in said and ("do not annotate it" in said) == may_be_database


def test_manifests_may_keep_the_secret_for_a_database_that_has_an_applier():
    database, applied = WEB + reader("StatefulSet", "postgres:17"), [secret(applier="shop/applier")]
    assert "references" not in problems(database, secrets=applied, **ORIGINAL)
    assert "FAIL references" in problems(database, **ORIGINAL)
    assert "FAIL references" in problems(WEB + reader("StatefulSet", "web:1"), secrets=applied, **ORIGINAL)
    deleted = problems(database, secrets=applied)
    assert "FAIL references" in deleted and "recreate the Secret" in deleted


def test_denial_by_another_admission_plugin_is_named():
    [web] = live_objects(WEB)
    web.body["status"] = {"conditions": [{"type": "ReplicaFailure", "status": "True", "message": "exceeded quota"}]}
    assert "shop/web: new pods are denied: exceeded quota" in problems(live=[web])


def test_grant_to_a_missing_account_is_noted():
    granted = secret(grants=["shop/default", "shop/wbe", "shop/*", "unlisted/web"])
    findings = examine(live=manifest("ServiceAccount", "default"), secrets=[granted])
    [note] = (each for each in findings if each.check == "accounts")
    assert (note.level, note.what.partition(" (")[0]) == ("ok", "no such service account: shop/wbe")


def pod_of_web(spec, annotations="{}"):
    owner = "ownerReferences: [{kind: ReplicaSet, name: web-a, controller: true}], labels: {pod-template-hash: a}"
    return manifest("Pod", f"web-a-1, annotations: {annotations}, {owner}", f"spec: {spec}")


def test_old_pod_needs_the_secret_until_it_is_replaced():
    assert "Pod shop/web-a-1 still needs" in problems(live=WEB + pod_of_web(PLAIN_POD))
    assert problems(WEB, live=pod_of_web(PLAIN_POD)) == ""


def test_run_of_a_cron_job_needs_the_secret_although_its_template_is_replaced():
    owner = "ownerReferences: [{kind: Job, name: nightly-29000000, controller: true}]"
    run = manifest("Pod", f"run, {owner}", f"spec: {PLAIN_POD}")
    assert "Pod shop/run still needs" in problems(WEB + NIGHTLY.replace("name: db", "name: other"), live=run)
    assert problems(WEB, live=NIGHTLY + run).count("still needs") == 1


def test_outdated_entrypoint_is_named_until_it_is_corrected():
    pod = pod_of_web("{containers: [{name: app, image: 'web:1'}]}", "{raftsafe.io/entrypoint: /serve}")
    live = live_objects(ENTRYPOINT + pod)
    live[1].body["status"] = {"containerStatuses": [{"name": "app", "lastState": {"terminated": {"exitCode": 127}}}]}
    assert "shop/web: the entrypoint of container app exits with code 127" in problems(live=live)
    assert problems(ENTRYPOINT.replace("/serve", "/new"), live) == ""


def test_only_templates_are_skipped_without_the_servers_packages():
    text = annotated(WEB, """render: '[{"path": "a", "format": "template", "template": "x"}]'""")
    script = f"""
import sys
sys.modules.update(dict.fromkeys(["jinja2", "aiohttp", "jwt", "pysyncobj", "jsonpatch"]))
import raftsafe.cli.doctor.moves.gathering.gather
from tests.unit.cli.doctor.documents import examine
print(examine({text!r}, secrets=[]))
"""
    said = subprocess.check_output([sys.executable, "-c", script], cwd=Path(__file__).parents[5], text=True)
    assert "only with Jinja2" in said
    assert "not in the store" in said


@pytest.mark.parametrize(
    ("hook", "workload", "warns"),
    [
        ("pre-install,pre-upgrade", WEB, True),
        ("pre-install", WEB, False),
        ("pre-upgrade", annotated(WEB, "notify: restart"), False),
        ("pre-upgrade", annotated(WEB, "verify: ':8080/pay'"), False),
        ("pre-upgrade", WEB.replace("Deployment", "Job"), False),
    ],
)
def test_service_account_that_a_hook_recreates_is_found(hook, workload, warns):
    account = manifest("ServiceAccount", f"default, annotations: {{helm.sh/hook: '{hook}'}}")
    assert ("its service account default is a hook" in problems(workload + account)) == warns
