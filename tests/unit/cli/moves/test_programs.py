"""How `safe move` calls Helm and the readers of images. Scripts stand in for them, and PATH has nothing else."""

import json
from pathlib import Path

import pytest

from raftsafe.cli.moves.plan import Release
from raftsafe.cli.moves.programs import Helm, Images
from raftsafe.cli.moves.values_file import ValuesFile
from raftsafe.client.errors import ClientError
from raftsafe.control.injector.entrypoint import Entrypoint

UPGRADE = "helm upgrade web ./chart -f values.yaml"
SECRET = "{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {password: hunter2}}"
RELEASE = json.dumps({"name": "web", "namespace": "shop", "info": {"status": "pending-upgrade"}, "manifest": SECRET})
CONFIG = """echo '{"config": {"Entrypoint": [""], "Cmd": ["/serve"]}}'"""


@pytest.fixture(autouse=True)
def install(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.delenv("HELM_KUBECONTEXT", raising=False)

    def write(name, script):
        (tmp_path / name).write_text(f'#!/bin/sh\necho {name} "$@" >> calls\n{script}\n')
        (tmp_path / name).chmod(0o755)

    return write


def helm(command, names_context=False):
    return Helm(command.split(), ValuesFile(Path("raftsafe.yaml")), "prod", names_context=names_context)


@pytest.mark.parametrize(
    "command",
    [
        "sh -c helm upgrade",
        "helmfile upgrade",
        "helm uninstall web",
        "helm upgrade web -- ./chart",
        f"{UPGRADE} -f -",
        f"{UPGRADE} --values=/dev/fd/63",
        f"{UPGRADE} --kube-context test",
        f"{UPGRADE} --kubeconfig=other",
    ],
)
def test_a_command_that_could_deploy_or_mislead_is_refused(command):
    with pytest.raises(ClientError) as raised:
        helm(command)
    assert raised.value.exit_code == 2


@pytest.mark.extended
def test_helm_gets_the_context_and_a_dry_run_and_may_report_downloads(install):
    install("helm", f"echo Pulled: chart; echo '{RELEASE}'")
    assert helm(f"{UPGRADE} -f raftsafe.yaml", names_context=True).current().secret("shop/db")
    assert Path("calls").read_text() == f"{UPGRADE} --kube-context prod -o json -f=- --dry-run=server\n"


@pytest.mark.parametrize(
    ("more", "step"),
    [
        ("--wait", f"{UPGRADE} --wait -f raftsafe.yaml"),
        ("--set db.pwd=other", "run your Helm command"),
        ("--set-string=a=other", "run your Helm command"),
        ("--set-json a=1 --kube-context prod", "run your Helm command with `--kube-context prod -f raftsafe.yaml"),
        ("--set auth.password=other", "run your Helm command"),
        ("--set word=hunter2", "run your Helm command"),
        ("--password other", "run your Helm command"),
        ("--install --take-ownership", "commit raftsafe.yaml"),
    ],
)
def test_the_next_step_has_no_value_and_takes_nothing_over(more, step):
    assert helm(f"{UPGRADE} {more}").next_step(Release(RELEASE)).startswith(step)


@pytest.mark.extended
def test_an_image_is_read_once_by_the_first_program_that_can(install):
    install("crane", "echo unauthorized >&2; exit 1")
    install("skopeo", CONFIG)
    install("docker", CONFIG)
    images = Images()
    assert images.read("web:1@sha256:ab") == images.read("web:1@sha256:ab") == Entrypoint((), ("/serve",))
    calls = Path("calls").read_text().splitlines()
    assert [each.split()[0] for each in calls] == ["crane", "skopeo", "skopeo"]
    assert calls[-1].endswith(" docker://web@sha256:ab")


@pytest.mark.extended
@pytest.mark.parametrize("answer", ["{}", "[]", "text", '{"config": {"Entrypoint": [1]}}'])
def test_each_failure_to_read_an_image_is_kept(install, answer):
    install("crane", "echo unauthorized >&2; exit 1")
    install("docker", f"echo '{answer}'")
    images = Images()
    assert images.read("web:1") is None
    assert images.failures == {"web:1": ["crane: unauthorized", "docker: no Entrypoint or Cmd was returned"]}


@pytest.mark.parametrize(
    ("more", "step"),
    [
        ("--wait=legacy", f"{UPGRADE} --wait=legacy -f raftsafe.yaml"),
        ("--dry-run=server --hide-secret", f"{UPGRADE} -f raftsafe.yaml --wait"),
        (
            "--set a=b --wait=legacy --dry-run",
            "run your Helm command with `-f raftsafe.yaml` at its end, and without --dry-run",
        ),
    ],
)
def test_the_next_step_deploys_and_waits_as_the_user_does(more, step):
    assert helm(f"{UPGRADE} {more}").next_step(Release(RELEASE)) == step


@pytest.mark.extended
def test_an_old_helm_is_told_the_version_that_has_the_flag(install):
    install("helm", "echo 'Error: unknown flag: --take-ownership' >&2; exit 1")
    with pytest.raises(ClientError) as raised:
        helm(f"{UPGRADE} --take-ownership").current()
    assert raised.value.hint == "--take-ownership needs Helm 3.17 or later"
