"""What Helm, kubectl and Argo CD's health check make of a SafeSecret, judged by a sidecar's files."""

import contextlib
import json

import pytest
import yaml

from raftsafe.control.controller.safesecrets import hooks

from .deployments import HOOK, Team, running_site
from .programs import blocks, need, shell, until

pytestmark = pytest.mark.slow

APPLY = "kubectl apply -f one.yaml"
PRUNE = """kubectl create configmap other -n $NS --dry-run=client -o yaml | kubectl label --local -f - app=web -o yaml |
    kubectl apply -n $NS -f - --prune -l app=web --prune-allowlist raftsafe.io/v1alpha1/SafeSecret"""
RECREATE_NAMESPACE = "kubectl delete namespace $NS; kubectl create namespace $NS; kubectl apply -f two.yaml"
# Each action's annotations, the commands before it, itself, and the value that it deploys.
ACTIONS = {
    "replace": ({}, APPLY, "kubectl replace --force -f two.yaml", "two"),
    "prune-and-revert": ({}, APPLY, f"{PRUNE}; {APPLY}", "one"),
    "orphan": ({}, APPLY, "kubectl delete --cascade=orphan -f one.yaml", "one"),
    "namespace": ({}, APPLY, RECREATE_NAMESPACE, "two"),
}
for major in (3, 4):
    install, upgrade = f"$HELM{major} install web ./one", f"$HELM{major} upgrade web ./two --timeout 20s"
    for form, marks in (("resource", {}), ("hook", HOOK)):
        for verb, before, command, value in (
            ("upgrade", install, upgrade, "two"),
            ("rollback", f"{install}; {upgrade}", f"$HELM{major} rollback web 1 --timeout 20s", "one"),
            ("uninstall", install, f"$HELM{major} uninstall web", "one"),
        ):
            ACTIONS[f"helm{major}-{form}-{verb}"] = (marks, before, command, value)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with running_site(tmp_path_factory.mktemp("site")) as running:
        yield running


@pytest.fixture
def team(site, tmp_path):
    with contextlib.ExitStack() as cleanup:
        yield Team(site, tmp_path, cleanup)


@pytest.mark.parametrize("control", ["stopped", pytest.param("running", marks=pytest.mark.nightly)])
@pytest.mark.parametrize("action", ACTIONS)
def test_pods_keep_their_files_and_generated_values_by_default(team, action, control):
    annotations, before, command, value = ACTIONS[action]
    team.declare(annotations)
    team.run(before)
    team.catch_up()
    pod = team.start_pod()
    _, key = pod.files()

    done = team.run_without_control(command) if control == "stopped" else team.run(command, check=False)
    team.catch_up()

    assert done.returncode == 0, done.stderr
    assert None not in pod.seen and {each for _, each in pod.seen} == {key} and pod.files() == (value, key)


def test_delete_spares_a_workload_that_is_scaled_to_zero_and_keeps_generated_values(team):
    def key():
        return team.run("safe get $NS/db --reveal --field key").stdout

    team.declare(deletionPolicy="Delete", grants=["default"])
    team.run(APPLY)
    team.catch_up()
    first = key()
    team.run("kubectl delete -f one.yaml")
    assert team.run("safe get $NS/db --reveal --field key", check=False).returncode == 1
    team.run(APPLY)
    team.catch_up()
    annotations = json.dumps({"raftsafe.io/secrets": "db"})
    template = f'{{"metadata": {{"labels": {{"raftsafe.io/inject": "true"}}, "annotations": {annotations}}}}}'
    team.run("kubectl create deployment web -n $NS --image web --replicas 0")
    team.run(f"""kubectl patch deployment web -n $NS -p '{{"spec": {{"template": {template}}}}}'""")
    team.run("kubectl delete -f one.yaml")
    assert key() == first


def test_emergency_value_outlasts_a_recreated_safesecret(team):
    team.declare()
    team.run(APPLY)
    team.catch_up()
    patch = "printf fresh | safe patch $NS/db --field value"
    assert f"the SafeSecret {team.name}" in team.run(patch, check=False).stderr
    team.run(f"{patch} --no-canary; kubectl replace --force -f one.yaml")
    team.run("kubectl wait -f one.yaml --for=condition=Stalled --timeout=30s")
    assert team.run("safe get $NS/db --reveal --field value").stdout.strip() == "fresh"


@pytest.mark.parametrize("major", [pytest.param(3, marks=pytest.mark.nightly), 4])
def test_retained_hook_that_an_earlier_release_has_reconciled_is_updated(team, major):
    team.declare(HOOK, deletionPolicy="Retain")
    team.run(f"$HELM{major} install web ./one")
    pod = team.start_pod()
    _, key = pod.files()
    team.run("""kubectl patch -f one.yaml --type merge -p '{"metadata": {"finalizers": ["raftsafe.io/store"]}}'""")
    team.catch_up()
    assert team.run_without_control(f"$HELM{major} upgrade web ./two").returncode == 0
    team.catch_up()
    assert pod.seen == [("one", key), ("two", key)]


# -- hooks --
@pytest.mark.parametrize(
    ("annotations", "is_denied"),
    [
        ({}, False),
        (HOOK, False),
        ({"helm.sh/hook": "pre-install", "helm.sh/hook-delete-policy": "before-hook-creation,hook-succeeded"}, False),
        ({"helm.sh/hook": "pre-install"}, True),
        ({"helm.sh/hook": "pre-install,pre-upgrade"}, True),
        (HOOK | {"helm.sh/hook-delete-policy": "before-hook-creation,hook-succeeded"}, True),
        ({"helm.sh/hook": "test", "helm.sh/hook-delete-policy": "hook-succeeded"}, False),
        ({"argocd.argoproj.io/hook": "PreSync"}, False),
        ({"argocd.argoproj.io/hook": "PreSync", "argocd.argoproj.io/hook-delete-policy": "HookSucceeded"}, True),
    ],
)
def test_api_server_denies_the_hooks_for_which_doctor_fails(site, annotations, is_denied):
    def manifest(annotations):
        metadata, spec = {"name": "db", "annotations": annotations}, {"sealed": {"key": "safe1.AAAA"}}
        return {"apiVersion": "raftsafe.io/v1alpha1", "kind": "SafeSecret", "metadata": metadata, "spec": spec}

    def denies(annotations):
        path = "/apis/raftsafe.io/v1alpha1/namespaces/default/safesecrets?dryRun=All"
        response = site.plane.http.post(path, json=manifest(annotations))
        assert response.is_success or "raftsafe-retain" in response.text, response.text
        return not response.is_success

    until(lambda: denies({"helm.sh/hook": "pre-upgrade"}), "the policy is in effect")
    found = hooks.mistake(manifest(annotations))
    assert denies(annotations) == bool(found and found.is_denied) == is_denied


# -- pipelines --
def lua(value):
    if isinstance(value, dict):
        return "{" + ", ".join(f"[{lua(key)}] = {lua(each)}" for key, each in value.items()) + "}"
    return "{" + ", ".join(map(lua, value)) + "}" if isinstance(value, list) else json.dumps(value)


def health(resource, folder):
    """Run the manual's check as Argo CD does: in Lua 5.1, without the libraries."""
    need("lua5.1")
    (block,) = blocks("git.md", "Argo CD")
    (folder / "health.lua").write_text(yaml.safe_load(block)["resource.customizations.health.raftsafe.io_SafeSecret"])
    scope = f"{{obj = {lua(resource)}, ipairs = ipairs}}"
    (folder / "run.lua").write_text(f"io.write(setfenv(assert(loadfile('health.lua')), {scope})().status)")
    return shell("lua5.1 run.lua", folder).stdout


@pytest.mark.parametrize("deploy", ["apply", "replace --force"])
def test_pipeline_never_sees_success_for_the_previous_version(team, deploy):
    def outcome():
        commands = ("status $NS/db --wait", "resume $NS/db --check false")
        codes = [team.run(f"safe rollout {each} --timeout 1", check=False).returncode for each in commands]
        return health(team.resource(), team.folder), *codes

    team.declare(deletionPolicy="Retain", canary=True, pause=True)
    team.run(APPLY)
    pods = [team.start_pod(), team.start_pod()]
    assert outcome() == ("Healthy", 0, 0)

    with team.site.control_stopped:
        team.run(f"sed 's/  value:/  other:/' two.yaml | kubectl {deploy} -f -")
        assert outcome() == ("Progressing", 3, 3)
    team.catch_up()
    assert outcome() == ("Degraded", 1, 1)

    team.run(f"kubectl {deploy} -f two.yaml")
    until(lambda: health(team.resource(), team.folder) == "Suspended", team.resource)
    team.run("safe rollout undo $NS/db")
    team.catch_up()
    assert outcome() == ("Degraded", 1, 1)
    assert all(pod.files() == pod.seen[0] and None not in pod.seen for pod in pods)
    assert any(len(pod.seen) == 1 for pod in pods), "the canary has kept the value from one pod"

    team.run(f"kubectl {deploy} -f one.yaml; safe rollout status $NS/db --wait")
    assert health(team.resource(), team.folder) == "Healthy"


def test_helm_4_fails_at_once_for_a_refused_spec_and_can_roll_back(team):
    team.declare()
    team.run("$HELM4 install web ./one --wait")
    team.run("sed -i 's/  value:/  other:/' two/templates/db.yaml")
    upgrade = team.run("$HELM4 upgrade web ./two --wait --rollback-on-failure --timeout 60s", check=False)
    assert "status: Failed" in upgrade.stderr
    assert "deadline exceeded" not in upgrade.stderr
    assert "has been rolled back" in upgrade.stderr


def test_revert_during_a_pause_ends_it(team):
    team.declare(deletionPolicy="Retain", canary=True, pause=True)
    team.run(APPLY)
    pods = [team.start_pod(), team.start_pod()]
    team.run("kubectl apply -f two.yaml")
    until(lambda: any(pod.files()[0] == "two" for pod in pods), team.resource)

    pipeline = team.run(f"{APPLY}; safe rollout resume $NS/db --check false; safe rollout status $NS/db --wait")
    assert "nothing to check" in pipeline.stdout
    team.catch_up()
    assert all(pod.files() == pod.seen[0] for pod in pods) and any(len(pod.seen) == 1 for pod in pods)
    assert health(team.resource(), team.folder) == "Healthy"


def test_argo_cd_waits_for_an_applier_unless_it_has_yet_to_deploy_it(team):
    team.declare(applier="pods/applier", grants=["pods/applier"], allowSuspicious=True)
    team.run(APPLY)
    team.catch_up()
    resource = team.resource()
    waiting = resource["status"]["conditions"][1]
    assert waiting["status"] == "True" and health(resource, team.folder) == "Progressing"
    waiting["reason"] = "Absent"  # as after 30 seconds
    assert health(resource, team.folder) == "Healthy"
    resource["status"]["releasedGeneration"] = 0  # an earlier spec has reached the applications
    assert health(resource, team.folder) == "Progressing"
