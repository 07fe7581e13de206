"""The nightly job as it runs in a cluster: its own command, its own account, real nodes."""

import json
import os
import time
from pathlib import Path

import pytest

from raftsafe.dev.harness import CommandResult, DevCluster
from raftsafe.install import installation, manifests

pytestmark = pytest.mark.slow

OLDER = "raftsafe-20200101T000000Z.backup"


def test_the_job_saves_proves_keeps_and_tells(cluster: DevCluster, tmp_path: Path) -> None:
    documents = manifests.install(manifests.load(), manifests.Options(backup="@daily", backup_keep=2))
    (job,) = (each for each in documents if each["kind"] == "CronJob")
    (binding,) = (
        e for e in documents if e["kind"] == "ClusterRoleBinding" and e["metadata"]["name"] == "raftsafe-backup"
    )
    (subject,) = binding["subjects"]
    pod = job["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    assert pod["serviceAccountName"] == subject["name"]
    name = f"system:serviceaccount:{subject['namespace']}:{subject['name']}"
    cluster.issuer.api.bind(binding["roleRef"]["name"], name)
    token, folder = tmp_path / "token", tmp_path / "backups"
    token.write_text(
        cluster.issuer.token(subject["namespace"], subject["name"], audience=installation.ADMIN_AUDIENCE, lifetime=900)
    )
    folder.mkdir()
    safe, *command = pod["containers"][0]["command"]
    command = [str(folder) if each == "/backups" else "5" if each == "300" else each for each in command]
    assert safe == "safe" and str(folder) in command

    def run(*arguments: str) -> CommandResult:
        return cluster.safe(*arguments, env={"SAFE_TOKEN_FILE": str(token)})

    def finding() -> str:
        checks = json.loads(cluster.safe("doctor", "--json").out)["checks"]
        (found,) = (each for each in checks if each["check"] == "backups")
        return f"{found['level']}: {found['what']}"

    assert finding().startswith("warn: no backup"), "from the first day"
    early = run(*command)
    assert early.code == 1 and "safe backup keygen" in early.err and not list(folder.iterdir())
    assert cluster.safe("backup", "keygen", str(tmp_path / "key")).code == 0
    for other in (OLDER, OLDER.replace("2020", "2019"), "notes.txt", ".raftsafe-20200101T000000Z.backup.7.part"):
        (folder / other).write_text("x")
    os.utime(folder / ".raftsafe-20200101T000000Z.backup.7.part", (0, 0))
    done = run(*command)
    assert done.code == 0 and "every value in it can be decrypted" in done.out, done
    (new,) = (each for each in folder.iterdir() if each.name not in (OLDER, "notes.txt"))
    assert sorted(each.name for each in folder.iterdir()) == sorted(["notes.txt", OLDER, new.name]), "the newest two"
    assert finding().startswith("ok: the newest verified backup is ") and "1 secret" in finding()
    known = json.loads(cluster.safe("status", "--json").out)["nodes"][1]["proven_backup"]
    assert known["bytes"] == new.stat().st_size and abs(known["made_ms"] / 1000 - time.time()) < 60
    assert cluster.safe("backup", "verify", str(new), "--recovery-key", str(tmp_path / "key")).code == 0
    for forbidden in (
        ["list"],
        ["status"],
        ["get", "raftsafe/recovery-key", "--reveal"],
        ["backup", "restore", str(new)],
    ):
        assert run(*forbidden).code == 1, forbidden
