"""The admission policy that protects the backup PVC, on a real API server."""

import yaml

from .control_plane import control_plane
from .programs import until

CLAIM = "/api/v1/namespaces/other/persistentvolumeclaims/safe-backup"
CONTROLLER = {"Impersonate-User": "system:serviceaccount:ops:admin"}


def test_controller_deletes_bound_backup_volume_only_with_its_namespace(tmp_path):
    with control_plane(tmp_path) as plane:
        documents = plane.install("safe install --namespace other --backup @daily")
        needed = [
            each for each in documents if each["metadata"]["labels"].get("app.kubernetes.io/component") == "backup"
        ]
        (tmp_path / "backup.yaml").write_text(yaml.safe_dump_all(needed))
        plane.shell("kubectl apply -f backup.yaml")
        plane.shell("""kubectl -n other patch pvc safe-backup -p '{"spec":{"volumeName":"backups"}}'""")

        def delete(headers=None):
            return plane.http.delete(f"{CLAIM}?dryRun=All", headers=headers)

        until(lambda: "would delete the backups" in delete(CONTROLLER).text, lambda: delete(CONTROLLER).text)
        assert delete().is_success
        plane.shell("kubectl delete namespace other --wait=false")
        until(lambda: delete(CONTROLLER).is_success, lambda: delete(CONTROLLER).text)
