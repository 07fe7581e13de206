"""The backup component is valid, meets the restricted standard, and has only the permissions that it needs."""

import subprocess
from typing import Any

import kubernetes_validate
import yaml

from raftsafe.install import manifests, rights
from raftsafe.model.api.routes import BY_ACTION
from raftsafe.terminal import output

from ...fakes import pod_security


def the(documents: list[dict[str, Any]], kind: str) -> dict[str, Any]:
    (found,) = (each for each in documents if each["kind"] == kind and "backup" in each["metadata"]["name"])
    return found


def pod(documents: list[dict[str, Any]]) -> dict[str, Any]:
    spec: dict[str, Any] = the(documents, "CronJob")["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    return spec


def test_a_kustomization_takes_it_as_a_component(kubectl, build, tmp_path):
    """With the patch that the head of the component shows."""
    for name, path in (("base", manifests.BASE), ("backup", manifests.BACKUP)):
        (tmp_path / name).symlink_to(path)
    head = (manifests.BACKUP / "kustomization.yaml").read_text().partition("\napiVersion")[0].splitlines()
    patches = "\n".join(line.removeprefix("#   ") for line in head[head.index("#   patches:") : -1])
    (tmp_path / "kustomization.yaml").write_text(
        f"sortOptions: {{order: fifo}}\nresources: [base]\ncomponents: [backup]\n{patches}\n"
    )
    command = [kubectl, "kustomize", "--load-restrictor=LoadRestrictionsNone", str(tmp_path)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0 and done.stderr == "", done.stderr
    built = list(yaml.safe_load_all(done.stdout))
    chosen = manifests.Options(backup="17 3 * * *", backup_storage_class="elsewhere")
    assert built == manifests.install(manifests.load(), chosen), "`safe install` prints the same"
    for document in built:
        kubernetes_validate.validate(document, "1.36", strict=True)
    assert pod_security.violations(pod(built)) == []


def test_the_job_may_take_backups_and_nothing_else():
    documents = manifests.install(manifests.load(), manifests.Options(backup="@daily"))
    table = rights.table(documents)
    print(f"\n{output.table(rights.HEAD, table)}")
    account = f"raftsafe/{pod(documents)['serviceAccountName']}"
    assert [row for row in table if row[0] == account] == [
        (account, "everywhere", "get", "safeclusters/backup.raftsafe.io", "any")
    ]
    for action in ("backup.save", "backup.verify"):
        (need,) = BY_ACTION[action].needs
        assert (need.verb, need.resource, need.subresource) == ("get", "safeclusters", "backup")
    every = [
        source for volume in pod(documents)["volumes"] for source in volume.get("projected", {}).get("sources", ())
    ]
    assert not [volume for volume in pod(documents)["volumes"] if "secret" in volume]
    assert sorted(key for source in every for key in source) == ["configMap", "serviceAccountToken"], "and has no key"


def test_what_can_be_chosen_arrives():
    chosen = manifests.Options(
        namespace="vault",
        image="r.example/node:2",
        backup="5 * * * *",
        backup_keep=3,
        backup_storage_class="",
        backup_storage_size="2Ti",
        storage_class="fast",
    )
    documents = manifests.install(manifests.load(), chosen)
    (container,), command = pod(documents)["containers"], pod(documents)["containers"][0]["command"]
    assert the(documents, "CronJob")["spec"]["schedule"] == "5 * * * *" and container["image"] == "r.example/node:2"
    assert command[command.index("--keep") + 1] == "3"
    claim = the(documents, "PersistentVolumeClaim")
    assert claim["spec"]["storageClassName"] == "" and claim["spec"]["resources"]["requests"]["storage"] == "2Ti"
    assert {each["metadata"].get("namespace", "vault") for each in documents} == {"vault"}


def test_the_store_lets_the_job_in():
    """By the policies of both, and by a name that every node's certificate has."""
    documents = manifests.install(manifests.load(), manifests.Options(backup="@daily"))
    env = {each["name"]: each["value"] for each in pod(documents)["containers"][0]["env"]}
    assert env["SAFE_SERVER"] == "https://safe-admin:8500"
    labels = the(documents, "CronJob")["spec"]["jobTemplate"]["spec"]["template"]["metadata"]["labels"]
    (node,) = (
        each for each in documents if each["kind"] == "NetworkPolicy" and each["metadata"]["name"] == "safe-node"
    )
    (admin,) = (rule for rule in node["spec"]["ingress"] if rule["ports"][0]["port"] == 8500)
    assert admin["from"][0]["podSelector"]["matchLabels"].items() <= labels.items()
    assert the(documents, "NetworkPolicy")["spec"]["podSelector"]["matchLabels"].items() <= labels.items()
