"""The CRD, safe-control and `safe` of 0.9.0 refuse a grant or an applier without a namespace."""

import json
import shlex
import subprocess

import pytest

from raftsafe.install import installation

from ...checkout import ROOT
from ...waiting import until
from ..upgrade import builds
from .clusters import RECONCILE_ONCE, account, reconciler
from .control_plane import Store, control_plane
from .programs import shell

pytestmark = pytest.mark.slow

WITHOUT_BARE_ACCOUNTS = "c263f047"
BARE = ("--for api", "--for '*'", "--for shop/api --applier api")


@pytest.fixture
def old(tmp_path_factory):
    try:
        return builds.of_revision(WITHOUT_BARE_ACCOUNTS, tmp_path_factory.mktemp("old"))
    except builds.Missing as missing:
        pytest.skip(str(missing))


@pytest.fixture
def plane(tmp_path, old):
    with control_plane(tmp_path) as started:
        started.token("shop", "web")
        started.install(f"{shlex.join(old.commands['safe'])} install")
        yield started


def deploy(store, options):
    """Skip validation, with which an old CRD would drop an unknown field."""
    plane = store.plane
    (plane.folder / "db.yaml").write_text(store.safe("seal", "shop/db", *shlex.split(options), stdin=b"value").out)
    return shell("kubectl apply --validate=false -f db.yaml", plane.folder, check=False, KUBECONFIG=plane.kubeconfig)


def reconcile_with(old, store):
    token = store.plane.folder / "old-control.token"
    token.write_text(store.plane.token("raftsafe", "safe-control", installation.ADMIN_AUDIENCE))
    folder, environment = account(store.plane, "safe-control")
    python, source, _ = old.commands["safe"]
    command = [python, "-c", RECONCILE_ONCE, store.servers()[0], store.folders.ca_file, token, folder]
    subprocess.run(command, env=environment, cwd=source, check=True)


def reason(plane):
    resource = plane.http.get("/apis/raftsafe.io/v1alpha1/namespaces/shop/safesecrets/db").json()
    return resource["status"]["conditions"][0]["reason"]


def access(store):
    secret = json.loads(store.safe("get", "shop/db", "--json").out)
    return secret["grants"], secret.get("applier")


def test_each_old_part_refuses_the_short_form_and_accepts_the_long_one(plane, old):
    with Store(plane) as store, reconciler(store) as control:
        for options in BARE:
            assert "should match" in deploy(store, options).stderr
            command = f"{shlex.join(old.commands['safe'])} seal shop/db {options} < /dev/null"
            assert "NAMESPACE/SERVICEACCOUNT" in shell(command, plane.folder, check=False).stderr
        assert deploy(store, "--for shop/web --canary --pause").returncode == 0
        control.reconcile("shop/db")
        assert reason(plane) == "Stored"
        assert "SafeSecret shop/db" in store.safe("history", "shop/db").out, "an author needs nothing of the CRD"

        plane.install(f"PYTHONPATH={shlex.quote(str(ROOT))} safe install")
        until(lambda: deploy(store, BARE[0]).returncode == 0, "the new CRD is served", seconds=60)
        for options in BARE:
            assert deploy(store, options).returncode == 0
            reconcile_with(old, store)
            assert reason(plane) == "Invalid"
            assert access(store) == (["shop/web"], None)

        control.reconcile("shop/db")
        assert access(store) == (["shop/api"], "shop/api")


def test_rollback_keeps_the_grants_of_a_short_form_and_reports_it(plane, old):
    plane.install(f"PYTHONPATH={shlex.quote(str(ROOT))} safe install")
    with Store(plane) as store, reconciler(store) as control:
        until(lambda: deploy(store, "--for api").returncode == 0, "the new CRD is served", seconds=60)
        control.reconcile("shop/db")

        plane.install(f"{shlex.join(old.commands['safe'])} install")
        copy = "sed 's/name: db/name: copy/' db.yaml | kubectl create --dry-run=server -f - 2>&1 || true"
        until(lambda: "should match" in plane.shell(copy), "the old CRD is served", seconds=60)
        reconcile_with(old, store)
        assert access(store) == (["shop/api"], None)
        assert reason(plane) == "Invalid"

        assert deploy(store, "--for shop/api").returncode == 0
        reconcile_with(old, store)
        assert reason(plane) == "Stored"
