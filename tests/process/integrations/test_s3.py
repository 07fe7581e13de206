"""The recipe "Copy backups to S3", typed from the manual, with rclone and SeaweedFS.

A real API server admits the objects. The commands of both CronJobs run as local processes, with folders as volumes.
"""

import base64
import json
import shlex
from pathlib import Path

import pytest

from ...fakes.reserved_port import reserved_ports
from .control_plane import Store, control_plane
from .programs import HOST, ROOT, blocks, need, serving, shell

CONFIG, APPLY, RESTORE = blocks("backup.md", "Copy backups to S3")
OLD = "raftsafe-20200101T000000Z.backup"
PORTS = [f"{part}.port{kind}" for part in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]


@pytest.fixture
def bucket(tmp_path: Path):
    """Writes rclone.conf. Its key can only read, write and list one bucket."""
    need("weed", "rclone")
    ports = dict(zip(PORTS, reserved_ports(len(PORTS)), strict=True))
    rights = {"ADMIN_KEY": ["Admin"], "ACCESS_KEY": [f"{each}:raftsafe-backups" for each in ("Read", "Write", "List")]}
    identities = [
        {"name": key, "credentials": [{"accessKey": key, "secretKey": "SECRET_KEY"}], "actions": actions}
        for key, actions in rights.items()
    ]
    (folder := tmp_path / "s3").mkdir()
    (folder / "s3.json").write_text(json.dumps({"identities": identities}))
    assert "https://s3.example.com" in CONFIG
    (tmp_path / "rclone.conf").write_text(CONFIG.replace("https://s3.example.com", f"http://{HOST}:{ports['s3.port']}"))
    weed = f"""weed server -dir=. -ip={HOST} -ip.bind={HOST} -master.telemetry=false -master.volumeSizeLimitMB=16
        -master.peers=none -s3 -s3.config=s3.json -s3.port.iceberg=0 -s3.localSocket=s3.sock -filer.localSocket=filer.sock"""
    create = """rclone --config rclone.conf --s3-access-key-id ADMIN_KEY --s3-no-check-bucket=false --retries 1 \\
        --low-level-retries 1 touch s3:raftsafe-backups/prod/unrelated.txt"""
    command = [*weed.split(), *(f"-{name}={port}" for name, port in ports.items())]
    with serving(folder, command, lambda: shell(create, tmp_path, check=False).returncode == 0):
        yield


def test_a_lost_store_is_restored_from_the_copy(bucket, tmp_path):
    (tmp_path / "docs").symlink_to(ROOT / "docs")
    folders = {name: tmp_path / name for name in ("backups", "config")}
    for folder in folders.values():
        folder.mkdir()

    def local(pod) -> str:
        (container,) = pod["containers"]
        return shlex.join(
            f".{word}" if word.startswith(("/backups", "/config")) else word for word in container["command"]
        )

    def copies() -> list[str]:
        return shell("rclone --config rclone.conf lsf offsite:", tmp_path).stdout.split()

    with control_plane(tmp_path) as plane:
        (cron,) = (each for each in plane.install("safe install --backup '17 3 * * *'") if each["kind"] == "CronJob")
        plane.shell(APPLY)
        backup = cron["spec"]["jobTemplate"]["spec"]["template"]["spec"]
        copy = plane.http.get("/apis/batch/v1/namespaces/raftsafe/jobs/first-copy").json()["spec"]["template"]["spec"]
        # The namespace enforces the restricted Pod Security Standard.
        plane.token("raftsafe", "default")
        plane.create("/api/v1/namespaces/raftsafe/pods", metadata={"name": "copy"}, spec=copy)
        volumes = {each["name"]: each for each in copy["volumes"]}
        assert volumes["backups"] in backup["volumes"]
        assert copy["securityContext"]["runAsUser"] == backup["securityContext"]["runAsUser"]
        secret = plane.http.get(f"/api/v1/namespaces/raftsafe/secrets/{volumes['config']['secret']['secretName']}")
        for name, data in secret.json()["data"].items():
            (folders["config"] / name).write_bytes(base64.b64decode(data))

        with Store(plane) as store:
            env = store.client_env()
            shell("safe backup keygen recovery.key; printf hunter2 | safe put shop/db --for shop/api", tmp_path, **env)
            empty = shell(RESTORE, tmp_path, check=False, **env)
            assert empty.returncode != 0 and "no backup found" in empty.stderr
            shell(local(backup), tmp_path, **env)
        (latest,) = folders["backups"].iterdir()
        old = folders["backups"] / OLD
        old.write_text("an older backup")
        (folders["backups"] / ".raftsafe-20990101T000000Z.backup.7.part").write_text("unfinished")
        shell(f"{local(copy)}\n{local(copy)}", tmp_path)
        assert copies() == [OLD, latest.name, "unrelated.txt"]

        old.write_text("AN OLDER BACKUP")
        changed = shell(local(copy), tmp_path, check=False)
        assert changed.returncode != 0 and "immutable" in changed.stderr
        old.unlink()
        latest.unlink()
        shell(local(copy), tmp_path)
        assert shell(f"rclone --config rclone.conf cat offsite:{OLD}", tmp_path).stdout == "an older backup"

        with Store(plane) as new:
            shell(RESTORE, tmp_path, **new.client_env())
            assert new.safe("get", "shop/db", "--reveal").out == "hunter2"
            assert "shop/api" in new.safe("get", "shop/db").out
