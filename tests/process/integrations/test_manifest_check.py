"""`safe doctor` checks manifests and live workloads with a team's rights, on a real API server."""

import json
import re

from raftsafe.install import installation

from ...unit.cli.doctor.documents import ALL_KEYS, WEB, manifest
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
LET_READ = """
kubectl -n shop create role reader --verb get --resource secrets
kubectl -n shop create rolebinding reader --role reader --serviceaccount shop:team
kubectl create clusterrolebinding revealer --clusterrole raftsafe-revealer --serviceaccount shop:admin
kubectl -n shop create rolebinding admin --role reader --serviceaccount shop:admin
kubectl -n shop create rolebinding admin-lister --role lister --serviceaccount shop:admin
kubectl -n raftsafe create rolebinding admin --clusterrole raftsafe-connect --serviceaccount shop:admin
"""


def test_team_checks_its_own_namespace(tmp_path):
    def doctor(*arguments, user="team"):
        command = f"safe --context test doctor --json {' '.join(arguments)} || true"
        printed = shell(command, tmp_path, KUBECONFIG=tmp_path / user).stdout
        assert VALUE not in printed
        return "\n".join(f"{each['level']} {each['check']}: {each['what']}" for each in json.loads(printed)["checks"])

    def upgrade(password, user="team"):
        rendered = manifest("Secret", "db", f"stringData: {{password: {password}}}")
        (tmp_path / "upgrade.yaml").write_text(WEB + rendered)
        return doctor("-f", "upgrade.yaml", user=user)

    with control_plane(tmp_path, "--disable-admission-plugins=Priority") as plane:
        plane.install()
        config = json.loads(plane.kubeconfig.read_text())
        audiences = installation.ADMIN_AUDIENCE, "https://kubernetes.default.svc"
        config["contexts"][0]["context"]["namespace"] = "shop"
        for user in ("team", "admin"):
            config["users"][0]["user"] = {"token": plane.token("shop", user, *audiences)}
            (tmp_path / user).write_text(json.dumps(config))
        (tmp_path / "web.yaml").write_text(ALL_KEYS)
        plane.shell(SET_UP)
        with Store(plane) as store, kubelet.as_pod(store):
            assert store.safe("put", "shop/db", "--field", "password", "--for", "shop/default", stdin=b"x").code == 0
            of_manifests, of_cluster = doctor("-f", "web.yaml"), doctor()
            assert "skipped writers: unknown whether" in upgrade(VALUE)
            plane.shell(LET_READ)
            assert "ok writers: no controller" in upgrade(VALUE)  # although the store's value has moved on
            assert "FAIL writers: Secret shop/db" in upgrade(VALUE.upper())
            assert "the store has a value of that size, which you may not read" in upgrade("z")
            assert "FAIL writers: Secret shop/db" in upgrade("z", "admin")
            assert "ok writers: no controller" in upgrade("x", "admin")  # the store has this change
            of_namespace = doctor("-n", "shop")

    assert "may lose keys: the Kubernetes Secret has 2, and shop/db has 1" in of_manifests
    assert "warn writers: shop/db: the Helm release web may still write" in of_manifests
    assert "ok access: in the namespace shop, you may list secrets; not" in of_namespace
    assert "because no dry run is possible: you may not create pods in shop" in of_manifests
    assert "dry run" not in of_cluster
    assert "ok canaries" in of_namespace, of_namespace
    for said in (of_manifests, of_cluster):
        assert "warn references: CronJob shop/nightly still needs the Kubernetes Secret db" in said
        assert re.search("skipped egress: incomplete: .*you may not read networkpolicies in shop", said), said
