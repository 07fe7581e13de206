"""`safe doctor` checks manifests and live workloads with a team's rights, on a real API server."""

from __future__ import annotations

import json

from statefulset import installation
from tests.unit.statefulset.doctor.test_moves import ALL_KEYS

from . import kubelet
from .control_plane import Store, control_plane
from .programs import shell

VALUE = "hunter2hunter2"
SET_UP = f"""
bind() {{ kubectl -n $1 create rolebinding $3 --$2 $3 --serviceaccount shop:team; }}
kubectl -n shop create role lister --verb list --resource deployments,cronjobs,secrets
bind shop role lister && bind shop clusterrole raftsafe-viewer && bind raftsafe clusterrole raftsafe-connect
kubectl -n shop create secret generic db --from-literal password={VALUE} --from-literal user=app --save-config
kubectl -n shop annotate secret db meta.helm.sh/release-name=web
kubectl -n shop create cronjob nightly --image job --schedule @daily
kubectl -n shop set env cronjob/nightly --from secret/db
"""


def test_team_checks_its_own_namespace(tmp_path):
    def doctor(*arguments):
        command = f"safe --context test doctor --json {' '.join(arguments)} || true"
        printed = shell(command, tmp_path, KUBECONFIG=tmp_path / "team").stdout
        assert VALUE not in printed
        return "\n".join(f"{each['level']} {each['check']}: {each['what']}" for each in json.loads(printed)["checks"])

    with control_plane(tmp_path, "--disable-admission-plugins=Priority") as plane:
        plane.install()
        config = json.loads(plane.kubeconfig.read_text())
        audiences = installation.ADMIN_AUDIENCE, "https://kubernetes.default.svc"
        config["users"][0]["user"] = {"token": plane.token("shop", "team", *audiences)}
        config["contexts"][0]["context"]["namespace"] = "shop"
        (tmp_path / "team").write_text(json.dumps(config))
        (tmp_path / "web.yaml").write_text(ALL_KEYS)
        plane.shell(SET_UP)
        with Store(plane) as store, kubelet.as_pod(store):
            assert store.safe("put", "shop/db", "--field", "password", "--for", "shop/default", stdin=b"x").code == 0
            of_manifests, of_cluster = doctor("-f", "web.yaml"), doctor()

    assert "may lose keys: the Kubernetes Secret has 2, and shop/db has 1" in of_manifests
    assert "warn writers: shop/db: the Helm release web may still write" in of_manifests
    for said in (of_manifests, of_cluster):
        assert "warn references: CronJob shop/nightly still needs the Kubernetes Secret db" in said
        assert "skipped egress: incomplete: you may not read networkpolicies in shop" in said
