"""`safe move` with Helm 3 and Helm 4, on a real API server. tests/e2e/charts/guide.py does the same with pods."""

import base64
import itertools
import json
import re
import ssl
import time

import pytest
import yaml
from aiohttp import web

from ..cluster.webhook import serving
from .helm_releases import Terminal, admitting_cluster

NUMBERS = itertools.count()
NEW_PASSWORD = "second-password"
POD = """
    metadata:
      labels: {app: web}
      annotations: {{ toJson SETTING }}
    spec:
      restartPolicy: RESTART
      containers: [{name: app, image: "{{ .Values.image }}", envFrom: [{secretRef: {name: db}}]}]
"""
JOB = "apiVersion: batch/v1\nkind: Job\nmetadata: METADATA\nspec:\n  template:" + POD.replace("RESTART", "Never")
TEMPLATES = {
    "secret": """{{ if not .Values.existingSecret }}
apiVersion: v1
kind: Secret
metadata: {name: db}
type: kubernetes.io/basic-auth
data:
  {{- $live := lookup "v1" "Secret" .Release.Namespace "db" }}
  password: {{ b64enc .Values.password | default (dig "data" "password" (randAlphaNum 20 | b64enc) $live) }}
{{ end }}{{ if .Values.quote }}{{ fail (dig "data" "password" "" (lookup "v1" "Secret" .Release.Namespace "db")) }}{{ end }}
""",
    "web": "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: web}\nspec:\n  selector: {matchLabels: {app: web}}\n  template:"
    + POD.replace("RESTART", "Always").replace("SETTING", ".Values.podAnnotations"),
    "hook": JOB.replace("METADATA", "{name: migrate, annotations: {helm.sh/hook: pre-upgrade}}").replace(
        "SETTING", ".Values.migrate.annotations"
    )
    + "      serviceAccountName: migrate\n",
    "account": "apiVersion: v1\nkind: ServiceAccount\nmetadata: {name: migrate}\n",
}
VALUES = {"image": "web:1", "password": "", "podAnnotations": {"team": "a"}, "migrate": {"annotations": {}}}
CRANE = """#!/bin/sh
printf '{"config": {"Entrypoint": ["/%s"], "Cmd": ["serve"]}}' "$3"
"""
UPGRADE = "helm upgrade web ./chart --no-hooks -f values.yaml"


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    with admitting_cluster(tmp_path_factory.mktemp("plane")) as found:
        yield found


class Release(Terminal):
    def __init__(self, plane, folder, helm=4, **templates):
        super().__init__(plane, folder, f"shop-{next(NUMBERS)}", helm)
        self.name, self.file = f"{self.namespace}/db", folder / "raftsafe.yaml"
        (folder / "chart/templates").mkdir(parents=True)
        (folder / "chart/Chart.yaml").write_text("apiVersion: v2\nname: web\nversion: 1.0.0\n")
        (folder / "chart/values.yaml").write_text(json.dumps(VALUES))
        for name, text in (TEMPLATES | templates).items():
            (folder / f"chart/templates/{name}.yaml").write_text(text)
        (self.bin / "crane").write_text(CRANE)
        (self.bin / "crane").chmod(0o755)
        self.set_values(color="red")
        self.run("helm install web ./chart -f values.yaml")
        self.first_password = self.password()

    def set_values(self, **values):
        (self.folder / "values.yaml").write_text(json.dumps(values))

    def move(self, options="", code=0, helm=UPGRADE):
        said = self.run(f"safe move {self.name} {options} -- {helm}", code)
        written = self.file.read_text() if self.file.exists() else ""
        for value in (self.first_password, NEW_PASSWORD):
            assert value not in said + written and base64.b64encode(value.encode()).decode() not in said + written
        return said

    def deploy(self):
        self.run(f"{UPGRADE} -f raftsafe.yaml")

    def moved(self):
        self.move()
        self.deploy()
        self.run(f"printf {NEW_PASSWORD} | safe patch {self.name} --field password")
        return self

    def get(self, path, group="api/v1"):
        return self.plane.http.get(f"/{group}/namespaces/{self.namespace}/{path}").json()

    def password(self):
        return base64.b64decode(self.get("secrets/db")["data"]["password"]).decode()

    def annotations(self):
        return self.get("deployments/web", "apis/apps/v1")["spec"]["template"]["metadata"]["annotations"]

    def state(self):
        """Return all that `safe move` could change."""
        secrets = [
            (each["metadata"]["name"], each["metadata"]["resourceVersion"]) for each in self.get("secrets")["items"]
        ]
        stored = self.run(f"safe get {self.name} --json --ignore-not-found")
        return secrets, stored, self.file.exists() and (self.file.stat().st_mtime_ns, self.file.read_text())

    def changes_nothing(self, *arguments, **more):
        before, said = self.state(), self.move(*arguments, **more)
        assert self.state() == before
        return said


@pytest.mark.parametrize("helm", [3, 4])
def test_a_release_moves_gets_a_new_password_and_an_upgrade_and_moves_back(plane, tmp_path, helm):
    release = Release(plane, tmp_path, helm)
    said = release.move()
    assert (
        f"imported {release.name}, and granted it to {release.namespace}/default, {release.namespace}/migrate" in said
    )
    assert "\npassed" in said and "the chart still writes" in said
    assert said.endswith(f"next: {UPGRADE} -f raftsafe.yaml --wait\n")
    assert release.annotations() == {"team": "a"}, "it has deployed"
    assert yaml.safe_load(release.file.read_text())["migrate"]["annotations"]["raftsafe.io/replace-secrets"] == "db"
    release.changes_nothing()

    release.deploy()
    assert release.annotations()["raftsafe.io/entrypoint"] == 'app=["/web:1"] ["serve"]'
    release.run(f"printf {NEW_PASSWORD} | safe patch {release.name} --field password")
    release.run(f"printf added | safe patch {release.name} --field extra")
    release.file.write_text(release.file.read_text().replace("notify: restart", "notify: none  # mine"))
    release.set_values(image="web:2")
    release.move()
    release.deploy()
    assert release.annotations()["raftsafe.io/entrypoint"] == 'app=["/web:2"] ["serve"]'
    assert release.file.read_text().count("notify: none  # mine") == 2

    release.move("--back")
    release.changes_nothing("--back")
    release.deploy()
    assert release.password() == NEW_PASSWORD and release.annotations()["raftsafe.io/inject"] == "false"
    assert "nothing to move back" in release.changes_nothing("--back", 1)
    release.run(f"{UPGRADE} -f raftsafe.yaml --set password=third")  # Helm 4 must still own the key
    assert release.password() == "third" and "extra" in release.get("secrets/db")["data"]


@pytest.mark.parametrize("helm", [pytest.param(3, marks=pytest.mark.nightly), 4])
def test_a_secret_that_the_chart_drops_is_kept_and_can_return_after_its_deletion(plane, tmp_path, helm):
    release = Release(plane, tmp_path, helm)
    release.set_values(existingSecret="db")
    assert "the chart does not write" in release.move()
    assert f"still read by Deployment {release.namespace}/web; run the upgrade" in release.move()
    release.deploy()
    assert release.password() == release.first_password
    verdict, _, command = release.changes_nothing().splitlines()[-1].partition(": ")
    assert verdict == f"the Secret {release.name} can be deleted now"
    release.run(f"{command}; printf {NEW_PASSWORD} | safe patch {release.name} --field password")
    assert release.move().endswith("is already deleted\n")
    release.set_values()
    release.move("--back")
    release.deploy()
    assert release.password() == NEW_PASSWORD and release.get("secrets/db")["type"] == "kubernetes.io/basic-auth"


# No pod runs here, so a canary that starts at once would end before it can be undone.
LATER = "--not-before 2099-01-01"


def test_an_undone_canary_does_not_make_equal_copies_differ(plane, tmp_path):
    release = Release(plane, tmp_path)
    release.move()
    release.run(f"printf {NEW_PASSWORD} | safe patch {release.name} --field password --canary {LATER}")
    release.run(f"safe rollout undo {release.name}")
    assert "helm upgrade" in release.changes_nothing()


def test_a_move_compares_the_copies_of_a_secret_that_requires_a_canary(plane, tmp_path):
    release = Release(plane, tmp_path)
    release.move()
    release.run(f"safe patch {release.name} --always-canary")
    release.run(f"printf {NEW_PASSWORD} | safe patch {release.name} --field password --canary {LATER}")
    release.run(f"safe rollout undo {release.name}")
    assert "helm upgrade" in release.changes_nothing()


@pytest.mark.parametrize("helm", [pytest.param(3, marks=pytest.mark.nightly), 4])
@pytest.mark.parametrize("command", [UPGRADE, "helm rollback web 1"], ids=["upgrade", "rollback"])
def test_the_pods_go_back_to_an_outdated_secret_only_with_a_move_back(plane, tmp_path, helm, command):
    release = Release(plane, tmp_path, helm).moved()
    assert f"`safe move {release.name} --back" in release.run(command, 1)
    assert release.annotations()["raftsafe.io/inject"] == "true"
    release.move("--back")
    release.deploy()
    release.run(UPGRADE)
    assert (release.password(), release.annotations()) == (NEW_PASSWORD, {"team": "a"})


def test_a_rollback_to_before_the_second_move_is_denied_and_a_move_back_is_not(plane, tmp_path):
    with_two_secrets = TEMPLATES["web"].replace("envFrom: [", "envFrom: [{secretRef: {name: api}}, ")
    release = Release(plane, tmp_path, web=with_two_secrets)
    release.run("kubectl create secret generic api --from-literal key=first-key")
    release.run(f"safe move {release.namespace}/api -- {UPGRADE}")
    release.deploy()
    release.moved()
    assert f"`safe move {release.name} --back" in release.run("helm rollback web 2", 1)
    release.move("--back")
    release.deploy()
    assert release.password() == NEW_PASSWORD
    assert re.fullmatch(r"api, -db@\d+", release.annotations()["raftsafe.io/replace-secrets"])
    assert "helm upgrade" in release.run(f"safe move {release.namespace}/api -- {UPGRADE}")  # the Job uses only db
    release.move()
    release.deploy()
    assert release.annotations()["raftsafe.io/replace-secrets"] == "api, db"
    release.run(f"printf third-password | safe patch {release.name} --field password")
    assert f"`safe move {release.name} --back" in release.run("helm rollback web 5", 1)


def test_a_rollback_to_a_move_back_is_denied_once_the_secret_has_changed_again(plane, tmp_path):
    release = Release(plane, tmp_path).moved()
    release.move("--back")
    release.deploy()
    release.move()
    release.deploy()
    release.run("helm rollback web 3")
    release.deploy()
    release.run(f"printf third-password | safe patch {release.name} --field password")
    assert f"`safe move {release.name} --back" in release.run("helm rollback web 3", 1)
    assert release.annotations()["raftsafe.io/inject"] == "true"


def test_turning_injection_off_is_denied_until_it_names_the_copied_values(plane, tmp_path):
    release = Release(plane, tmp_path).moved()

    def patch(code, **annotations):
        template = {"metadata": {"annotations": {f"raftsafe.io/{key}": text for key, text in annotations.items()}}}
        return release.run(f"kubectl patch deployment web -p '{json.dumps({'spec': {'template': template}})}'", code)

    (entry,) = re.findall(r"write `(.*?)`", patch(1, inject="false"))
    patch(0, **{"inject": "false", "replace-secrets": entry})
    assert release.annotations()["raftsafe.io/inject"] == "false"


@pytest.mark.parametrize(("helm", "option"), [(3, "--atomic"), (4, "--rollback-on-failure")])
def test_a_failed_first_move_is_rolled_back_even_after_an_undone_canary(plane, tmp_path, helm, option):
    release = Release(plane, tmp_path, helm)
    release.move()
    release.run(f"printf {NEW_PASSWORD} | safe patch {release.name} --field password --canary {LATER}")
    release.run(f"safe rollout undo {release.name}")
    release.run(f"{UPGRADE} -f raftsafe.yaml {option} --timeout 2s", 1)  # no pod becomes ready here
    deployment = release.get("deployments/web", "apis/apps/v1")
    assert (deployment["metadata"]["generation"], release.annotations()) == (3, {"team": "a"})


def test_a_stale_value_is_never_imported(plane, tmp_path):
    release = Release(plane, tmp_path).moved()
    release.changes_nothing()
    release.move("--back")
    release.deploy()
    release.run(f"printf third-password | safe patch {release.name} --field password")
    assert "not known to be the same" in release.changes_nothing(code=1)
    release.run("helm rollback web 2")
    release.run(f"safe purge {release.name} --yes")
    assert "has moved, but the store lacks it" in release.changes_nothing(code=1)


def test_moving_back_stops_if_the_chart_has_the_old_password_and_mentions_a_prefixed_hook(plane, tmp_path):
    release = Release(plane, tmp_path).moved()
    release.set_values(password=release.first_password)
    release.run(f"printf added | safe patch {release.name} --field extra")
    before = release.get("secrets/db")["data"]
    assert "would overwrite password" in release.move("--back", 1)
    assert "'true'" in release.file.read_text() and release.get("secrets/db")["data"] == before
    release.move()  # the user stays with the store
    release.set_values(
        podAnnotations={"k8up.io/backupcommand": "/.raftsafe/variables/..safe-env --exec /.raftsafe dump"}
    )
    assert "remove the safe-env prefix" in release.move("--back")


ORDINARY_JOB = JOB.replace("METADATA", "{name: once}").replace("SETTING", ".Values.podAnnotations")


@pytest.mark.parametrize(
    ("templates", "cause"),
    [
        ({"hook": TEMPLATES["hook"].replace(".Values.migrate.annotations", "dict")}, "annotates the pods of Job"),
        ({"job": ORDINARY_JOB}, "already exists"),
    ],
    ids=["a hook without a setting", "an immutable Job"],
)
def test_a_chart_that_cannot_move_gets_its_cause_before_any_write(plane, tmp_path, templates, cause):
    said = Release(plane, tmp_path, **templates).changes_nothing(code=1)
    assert cause in said and "nothing was written" in said


@pytest.mark.parametrize(
    ("helm", "error"),
    [
        ("helm upgrade web ./chart", "would drop the release's other values"),
        (f"{UPGRADE} --set quote=true", "execution error at (web/templates/secret.yaml:9:"),
        (f"{UPGRADE} --description", "Helm has failed"),
        pytest.param("helm upgrade other ./chart", '"other" has no deployed releases', marks=pytest.mark.nightly),
    ],
)
def test_a_wrong_command_changes_nothing(plane, tmp_path, helm, error):
    assert error in Release(plane, tmp_path).changes_nothing(code=2, helm=helm)


@pytest.mark.nightly
def test_an_entrypoint_that_cannot_be_read_is_stated_once(plane, tmp_path):
    release = Release(plane, tmp_path)
    (release.bin / "crane").unlink()
    assert "--entrypoint web:1=COMMAND" in release.changes_nothing(code=2)
    assert "not proved: entrypoints" in release.move("--entrypoint 'web:1=/serve --all'")
    assert "up to date" in release.changes_nothing()


def test_a_secret_is_created_from_the_manifest_of_a_reveal(plane, tmp_path):
    terminal = Terminal(plane, tmp_path, "revealed")
    terminal.run(
        r"printf '\0\377' | safe put revealed/key; safe get revealed/key --reveal -o secret | kubectl create -f -"
    )
    assert plane.http.get("/api/v1/namespaces/revealed/secrets/key").json()["data"] == {"value": "AP8="}


@pytest.mark.nightly
def test_manifests_that_another_tool_has_applied_get_the_same_file(plane, tmp_path):
    release = Release(plane, tmp_path)
    release.run("helm uninstall web; helm template web ./chart --no-hooks | kubectl apply -f -")
    said = release.move(helm=f"{UPGRADE} --install --take-ownership")
    assert "next: commit raftsafe.yaml" in said and "web" not in release.run("helm list")
    release.run("helm template web ./chart --no-hooks -f raftsafe.yaml | kubectl apply -f -")
    assert release.annotations()["raftsafe.io/replace-secrets"] == "db"


def release_of_an_editor(plane, tmp_path):
    release = Release(plane, tmp_path)
    subject = f"--serviceaccount {release.namespace}:team"
    release.run(f"""
        kubectl create role all --verb '*' --resource pods,secrets,serviceaccounts,deployments,statefulsets,daemonsets,jobs,cronjobs
        kubectl create rolebinding all --role all {subject}
        kubectl create rolebinding editor --clusterrole raftsafe-editor {subject}
        kubectl -n raftsafe create rolebinding {release.namespace} --clusterrole raftsafe-connect {subject}""")
    release.log_in(release.namespace, "team")
    return release


@pytest.mark.nightly
def test_an_editor_cannot_move_to_a_copy_that_is_older_than_the_secret(plane, tmp_path):
    release = release_of_an_editor(plane, tmp_path)
    release.move()
    time.sleep(1)  # Kubernetes records whole seconds
    password = base64.b64decode(release.run("kubectl get secret db -o jsonpath={.data.password}"))
    release.run(f"kubectl patch secret db -p '{json.dumps({'stringData': {'password': 'x' * len(password)}})}'")
    assert "not known to be the same" in release.changes_nothing(code=1)


@pytest.mark.nightly
def test_an_editor_who_may_not_reveal_moves_a_release_but_not_back(plane, tmp_path):
    release = release_of_an_editor(plane, tmp_path)
    release.move()
    assert "only its sizes were compared" in release.changes_nothing()
    release.deploy()
    assert "(forbidden)" in release.changes_nothing("--back", 1)


@pytest.mark.nightly
def test_moving_one_release_back_leaves_another_of_the_same_folder_on_the_store(plane, tmp_path):
    staging = Release(plane, tmp_path / "staging").moved()
    production = Release(plane, tmp_path / "production")
    file_of_staging = staging.file.read_text()
    said = staging.run(f"safe move {production.name} -- {UPGRADE} -n {production.namespace}")
    assert staging.file.read_text() == file_of_staging
    staging.move("--back")
    staging.run(said.partition("next: ")[2].replace("--wait", ""))
    assert production.annotations()["raftsafe.io/inject"] == "true"


def test_secrets_are_listed_and_each_that_is_still_needed_outlives_the_upgrade(plane, tmp_path):
    secrets = {
        name: TEMPLATES["secret"].replace("name: db", f"name: {name}") for name in ("mail", "pull", "shared", "unused")
    }
    web = TEMPLATES["web"].replace("envFrom: [", "envFrom: [{secretRef: {name: mail}}, ")
    release = Release(plane, tmp_path, web=web + "      imagePullSecrets: [{name: pull}]\n", **secrets)
    release.run("kubectl create deployment other --image other; kubectl set env deployment/other --from secret/shared")
    listed = release.run(f"safe move -- {UPGRADE}")
    assert f"{release.namespace}/mail is read from Kubernetes by Deployment {release.namespace}/web\n" in listed
    assert not release.file.exists()

    release.set_values(existingSecret="db")
    release.move()
    release.deploy()
    left = {each["metadata"]["name"] for each in release.get("secrets")["items"]}
    assert left & secrets.keys() == {"mail", "pull", "shared"}


def test_a_secret_that_the_chart_looks_up_stays_and_helm_says_why(plane, tmp_path):
    demand = """{{ if and .Release.IsUpgrade (not (lookup "v1" "Secret" .Release.Namespace "db")) }}
{{ fail (printf "give the old password, and not %s" .Values.word) }}{{ end }}"""
    release = Release(plane, tmp_path, demand=demand)
    release.set_values(existingSecret="db", word=NEW_PASSWORD)
    assert "cannot be deleted yet:\n  - the chart fails if `lookup` finds nothing" in release.moved().move()
    release.run("kubectl delete secret db")
    assert "give the old password, and not [...]" in release.move(code=2)


@pytest.mark.nightly
def test_moving_back_waits_until_the_secrets_writer_has_the_current_value(plane, tmp_path):
    release = Release(plane, tmp_path)
    release.set_values(existingSecret="db")
    release.moved().run("kubectl label secret db kustomize.toolkit.fluxcd.io/name=apps")
    assert "Flux writes the Secret" in release.changes_nothing("--back", 1)
    patch = json.dumps({"stringData": {"password": NEW_PASSWORD}})
    release.run(f"kubectl patch secret db -p '{patch}'")
    assert "warning: Flux writes the Secret" in release.move("--back")

    release.run(f"printf third | safe patch {release.name} --field password")
    release.run("kubectl annotate secret db kustomize.toolkit.fluxcd.io/reconcile=disabled")
    release.move("--back")
    assert release.password() == "third"


def test_a_chart_that_quotes_by_hand_moves_with_the_suggested_lines(plane, tmp_path):
    by_hand = '{{ range $key, $text := .Values.podAnnotations }}\n        {{ $key }}: "{{ $text }}"{{ end }}'
    release = Release(plane, tmp_path, web=TEMPLATES["web"].replace("{{ toJson .Values.podAnnotations }}", by_hand))
    lines = re.findall(r"`(\w+: \{.*?)`", release.move(code=1))
    (tmp_path / "values.yaml").write_text("\n".join(lines))
    release.move()
    release.deploy()
    assert release.annotations()["raftsafe.io/entrypoint"] == "app=/web:1 serve"


def test_an_unlisted_subchart_moves_unless_an_option_replaces_its_setting(plane, tmp_path):
    release = Release(plane, tmp_path)
    subchart = tmp_path / "chart/charts/front"
    (subchart / "templates").mkdir(parents=True)
    (subchart / "Chart.yaml").write_text("apiVersion: v2\nname: front\nversion: 1.0.0\n")
    (subchart / "values.yaml").write_text(json.dumps(VALUES))
    (tmp_path / "chart/templates/web.yaml").rename(subchart / "templates/web.yaml")
    said = release.move(code=1, helm=UPGRADE + """ --set-json 'front.podAnnotations={"a": "b"}'""")
    assert "--set-json or --set replaces all of front.podAnnotations" in said
    release.move()
    release.deploy()
    assert release.annotations()["raftsafe.io/replace-secrets"] == "db"


@pytest.mark.nightly
def test_in_a_mixed_cluster_the_nodes_of_the_pods_choose_the_entrypoint(plane, tmp_path):
    release = Release(plane, tmp_path)
    images = []
    for name in ("amd64", "arm64"):
        node = {"metadata": {"name": name}, "status": {"nodeInfo": {"architecture": name}}}
        plane.http.post("/api/v1/nodes", json=node).raise_for_status()
        images.append({"digest": name, "platform": {"os": "linux", "architecture": name}})
    index = json.dumps({"manifests": images})
    (release.bin / "crane").write_text(f"#!/bin/sh\n[ $1 = manifest ] && echo '{index}' && exit\n{CRANE}")
    assert "differs between amd64 and arm64" in release.move(code=2)

    spec = release.get("deployments/web", "apis/apps/v1")["spec"]["template"]["spec"]
    pod = {"metadata": {"name": "web"}, "spec": spec | {"nodeName": "arm64"}}
    plane.http.post(f"/api/v1/namespaces/{release.namespace}/pods", json=pod).raise_for_status()
    assert "keep the pods on arm64" in release.move()
    assert "/web:1@arm64" in release.file.read_text()


def test_the_kubelet_gets_a_hook_of_velero_with_the_launcher_and_other_commands_as_they_are(plane, tmp_path):
    async def refuse(request):
        return web.Response(status=400, text=f"the kubelet got `{' '.join(request.query.getall('command'))}`")

    kubelet = web.Application()
    kubelet.router.add_route("*", "/exec/{rest:.*}", refuse)
    (context := ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)).load_cert_chain(plane.folder / "server.pem")
    release = Release(plane, tmp_path).moved()
    template = release.get("deployments/web", "apis/apps/v1")["spec"]["template"]
    with serving(kubelet, context) as url:
        endpoints = {"kubeletEndpoint": {"Port": int(url.rpartition(":")[2])}}
        status = {"addresses": [{"type": "InternalIP", "address": "127.0.0.1"}], "daemonEndpoints": endpoints}
        plane.create("/api/v1/nodes", metadata={"name": "hooks"}, status=status)
        pods = f"/api/v1/namespaces/{release.namespace}/pods"
        plane.create(
            pods, metadata=template["metadata"] | {"name": "web"}, spec=template["spec"] | {"nodeName": "hooks"}
        )

        def executed_by(account):
            user = f"--as system:serviceaccount:ops:{account} --as-group system:masters"
            return release.run(f"kubectl {user} exec web -c app -- /dump all", 1)

        try:
            assert "got `/.raftsafe/variables/..safe-env --exec /.raftsafe /dump all`" in executed_by("velero")
            assert "got `/dump all`" in executed_by("runner")
        finally:
            plane.http.delete("/api/v1/nodes/hooks").raise_for_status()
